//! Client requests: a stream must parse identically in one piece and split in two.
#![no_main]

mod memory;

use almandine_protocol::{Batch, Limits, Parser};
use libfuzzer_sys::fuzz_target;

/// Returns the arguments of all requests, and whether parsing stopped at an error.
fn read(pieces: [&[u8]; 2]) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut parser, mut batch, limits) = (Parser::default(), Batch::default(), Limits::default());
    let (mut requests, mut unread) = (Vec::new(), Vec::new());
    for piece in pieces {
        unread.extend_from_slice(piece);
        loop {
            let parsed = parser.parse(&unread, &limits, &mut batch);
            for i in 0..batch.requests.len() {
                let (bytes, spans) = batch.slices(&unread, i);
                requests.push(
                    spans
                        .iter()
                        .map(|span| bytes[span.range()].to_vec())
                        .collect(),
                );
            }
            match parsed {
                Ok(0) => break,
                Ok(consumed) => drop(unread.drain(..consumed)),
                Err(_) => return (requests, true),
            }
            if unread.is_empty() {
                break;
            }
        }
    }
    (requests, false)
}

fuzz_target!(|input: &[u8]| {
    let Some((&split, stream)) = input.split_first() else {
        return;
    };
    let unsplit = memory::bounded(stream.len(), || read([stream, b""]));
    let (head, tail) = stream.split_at(usize::from(split).min(stream.len()));
    assert_eq!(read([head, tail]), unsplit);
});
