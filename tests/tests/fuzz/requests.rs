//! The request parser: results do not depend on how the input is split, and memory is proportional to the input
//! received.

use almandine_protocol::{Batch, Limits, Parser, ProtocolError};

use crate::allocations::allocated;
use crate::{FuzzRng, inputs};

/// Bytes allowed per input byte. A one-word request is 2 bytes of input and 24 bytes in the batch, and a growing vector
/// can double that.
const PER_BYTE: usize = 64;
/// Bytes allowed regardless of the input.
const BASE_ALLOWANCE: usize = 1024;

/// Parser output, flattened into one buffer so that it is cheap to compare.
#[derive(Default, PartialEq, Eq)]
struct Output {
    words: Vec<u8>,
    requests: usize,
    error: Option<ProtocolError>,
}

/// Feeds the pieces to a parser, as a connection does.
fn parse_pieces<'a>(
    limits: &Limits,
    pieces: impl Iterator<Item = &'a [u8]>,
    batch: &mut Batch,
) -> Output {
    let mut parser = Parser::default();
    let (mut output, mut buffer, mut done) = (Output::default(), Vec::new(), 0);
    for piece in pieces {
        buffer.extend_from_slice(piece);
        while output.error.is_none() && done < buffer.len() {
            let rest = &buffer[done..];
            let parsed = parser.parse(rest, limits, batch);
            for i in 0..batch.requests.len() {
                let (bytes, spans) = batch.slices(rest, i);
                output.requests += 1;
                output
                    .words
                    .extend_from_slice(&(spans.len() as u32).to_le_bytes());
                for span in spans {
                    let word = &bytes[span.range()];
                    output
                        .words
                        .extend_from_slice(&(word.len() as u32).to_le_bytes());
                    output.words.extend_from_slice(word);
                }
            }
            match parsed {
                Ok(0) => break,
                Ok(consumed) => done += consumed,
                Err(error) => output.error = Some(error),
            }
        }
    }
    output
}

/// Generates a valid, partly valid or random stream.
fn stream(rng: &mut FuzzRng) -> Vec<u8> {
    match rng.below(8) {
        0 => rng.bytes(60),
        1 | 2 => tokens(rng),
        3 => [pipeline(rng), tokens(rng)].concat(),
        4 => pipeline(rng),
        _ => {
            let mut stream = pipeline(rng);
            mutate(&mut stream, rng);
            stream
        }
    }
}

fn pipeline(rng: &mut FuzzRng) -> Vec<u8> {
    let mut stream = Vec::new();
    for _ in 0..=rng.below(3) {
        match rng.below(6) {
            0 => stream.extend_from_slice(rng.one_of(&[
                &b"*0\r\n"[..],
                b"*-1\r\n",
                b"\r\n",
                b" \n",
                b"PING\r\n",
            ])),
            1 => stream.extend_from_slice(b"SET \"k\\x00\" 'v w'\r\n"),
            _ => {
                let words = rng.below(5) + 1;
                stream.extend_from_slice(format!("*{words}\r\n").as_bytes());
                for _ in 0..words {
                    let bound = [2, 8, 14, 120][rng.below(4)];
                    let word = rng.bytes(bound);
                    stream.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                    stream.extend_from_slice(&word);
                    stream.extend_from_slice(b"\r\n");
                }
            }
        }
    }
    stream
}

/// Generates a random sequence of RESP fragments.
fn tokens(rng: &mut FuzzRng) -> Vec<u8> {
    const TOKENS: &[&[u8]] = &[
        b"*1\r\n",
        b"*2\r\n",
        b"*3\r\n",
        b"*10\r\n",
        b"*11\r\n",
        b"*0\r\n",
        b"*-1\r\n",
        b"*1000000\r\n",
        b"*2147483647\r\n",
        b"*2147483648\r\n",
        b"$0\r\n",
        b"$1\r\n",
        b"$4\r\n",
        b"$-1\r\n",
        b"$16385\r\n",
        b"$536870912\r\n",
        b"$536870913\r\n",
        b"$9223372036854775807\r\n",
        b"\r\n",
        b"\r",
        b"\n",
        b"*",
        b"$",
        b"PING",
        b"a",
        b"GET k\r\n",
        b"+OK\r\n",
        b":1\r\n",
        b"%1\r\n",
        b"~1\r\n",
        b"_\r\n",
        b"\"",
        b"'",
        b"\\x0",
        b" ",
        b"\t",
        b"\0",
        b"\xff",
        b"01",
        b"+1",
        b"-",
    ];
    let count = rng.below(12);
    (0..count)
        .flat_map(|_| rng.one_of(TOKENS))
        .copied()
        .collect()
}

fn mutate(stream: &mut Vec<u8>, rng: &mut FuzzRng) {
    for _ in 0..=rng.below(3) {
        if stream.is_empty() {
            return;
        }
        let at = rng.below(stream.len());
        match rng.below(6) {
            0 => stream[at] = rng.below(256) as u8,
            1 => stream[at] = b"*$-+0123456789\r\n\"' \0"[rng.below(20)],
            2 => drop(stream.remove(at)),
            3 => stream.insert(at, b"*$\r\n0"[rng.below(5)]),
            4 => stream.truncate(at),
            _ => {
                let end = (at + rng.below(8)).min(stream.len());
                stream.extend_from_within(at..end);
            }
        }
    }
}

#[test]
fn parsing_is_independent_of_splits() {
    let (mut batch, mut requests) = (Batch::default(), 0);
    for seed in inputs(20_000) {
        let mut rng = FuzzRng::new(seed);
        let stream = stream(&mut rng);
        let limits = match rng.below(4) {
            0 => Limits::default().unauthenticated(),
            1 => Limits {
                batch: 1,
                line: 16,
                ..Limits::default()
            },
            _ => Limits::default(),
        };
        let unsplit = parse_pieces(&limits, [&stream[..]].into_iter(), &mut batch);
        requests += unsplit.requests;
        for split in 0..=stream.len() {
            let (head, tail) = stream.split_at(split);
            let in_two = parse_pieces(&limits, [head, tail].into_iter(), &mut batch);
            assert!(
                in_two == unsplit,
                "seed {seed}, split at {split}: {}",
                stream.escape_ascii()
            );
        }
        let in_bytes = parse_pieces(&limits, stream.chunks(1), &mut batch);
        assert!(
            in_bytes == unsplit,
            "seed {seed}, split at every byte: {}",
            stream.escape_ascii()
        );
    }
    assert!(requests > 0, "no stream held a request");
}

#[test]
fn parser_memory_is_proportional_to_input() {
    for seed in inputs(20_000) {
        let stream = stream(&mut FuzzRng::new(seed));
        let before = allocated();
        let (mut parser, mut batch) = (Parser::default(), Batch::default());
        let (mut start, limits) = (0, Limits::default());
        for end in 1..=stream.len() {
            let parsed = parser.parse(&stream[start..end], &limits, &mut batch);
            let held =
                usize::try_from(allocated() - before).expect("no earlier allocation is freed");
            assert!(
                held <= BASE_ALLOWANCE + PER_BYTE * end,
                "seed {seed}: {held} bytes after {end}"
            );
            let wanted = parser.read_size_hint().unwrap_or(0);
            assert!(
                wanted <= end.max(32 * 1024),
                "seed {seed}: {wanted} bytes wanted after {end}"
            );
            match parsed {
                Ok(consumed) => start += consumed,
                Err(_) => break,
            }
        }
    }
}

/// Splits a line like Redis's `sdssplitargs`. Returns `None` for unbalanced quotes.
fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let at = |i: usize| line.get(i).copied().unwrap_or(0);
    let is_space = |byte: u8| b" \t\n\x0b\x0c\r".contains(&byte);
    let (mut words, mut i) = (Vec::new(), 0);
    loop {
        while at(i) != 0 && is_space(at(i)) {
            i += 1;
        }
        if at(i) == 0 {
            return Some(words);
        }
        let (mut word, mut quote) = (Vec::new(), 0);
        loop {
            let byte = at(i);
            if quote == 0 {
                match byte {
                    b' ' | b'\n' | b'\r' | b'\t' | 0 => break,
                    b'"' | b'\'' => quote = byte,
                    _ => word.push(byte),
                }
            } else if byte == 0 {
                return None;
            } else if quote == b'"'
                && byte == b'\\'
                && at(i + 1) == b'x'
                && at(i + 2).is_ascii_hexdigit()
                && at(i + 3).is_ascii_hexdigit()
            {
                let digits = std::str::from_utf8(&line[i + 2..i + 4]).expect("two digits");
                word.push(u8::from_str_radix(digits, 16).expect("two digits"));
                i += 3;
            } else if quote == b'"' && byte == b'\\' && at(i + 1) != 0 {
                i += 1;
                word.push(match at(i) {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                });
            } else if quote == b'\'' && byte == b'\\' && at(i + 1) == b'\'' {
                i += 1;
                word.push(b'\'');
            } else if byte == quote {
                if at(i + 1) != 0 && !is_space(at(i + 1)) {
                    return None;
                }
                i += 1;
                break;
            } else {
                word.push(byte);
            }
            i += 1;
        }
        words.push(word);
    }
}

#[test]
fn inline_commands_parse_as_in_redis() {
    let mut batch = Batch::default();
    for seed in inputs(50_000) {
        let mut rng = FuzzRng::new(seed);
        let mut line = rng.word(b"ab\"'\\ \t\r\x0b\x0cxn0fF\xff\x01", 24);
        // A leading `*` would start a multibulk request.
        if line.first() == Some(&b'*') {
            line[0] = b'a';
        }
        let stream = [&line[..], b"\n"].concat();
        let parsed = Parser::default().parse(&stream, &Limits::default(), &mut batch);
        let shown = line.escape_ascii();
        let Some(words) = words(&line) else {
            assert_eq!(
                parsed,
                Err(ProtocolError::UnbalancedQuotes),
                "seed {seed}: {shown}"
            );
            continue;
        };
        assert_eq!(parsed, Ok(stream.len()), "seed {seed}: {shown}");
        assert_eq!(
            batch.requests.len(),
            usize::from(!words.is_empty()),
            "seed {seed}: {shown}"
        );
        if !words.is_empty() {
            let (bytes, spans) = batch.slices(&stream, 0);
            let read: Vec<&[u8]> = spans.iter().map(|span| &bytes[span.range()]).collect();
            assert_eq!(read, words, "seed {seed}: {shown}");
        }
    }
}
