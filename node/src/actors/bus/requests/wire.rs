//! The messages of a request channel. Each is a ticket and a series of chunks, in one or more bus frames.
//!
//! ```text
//!   frame:  [ticket u64] piece...
//!   piece:  [mark u8][length u32][bytes]     mark: N starts a chunk, C continues one, E ends the message
//! ```
//!
//! A request without chunks cancels its ticket. It is answered like any other, so it also serves as a keepalive.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::Chunks;
use crate::actors::bus::channel::{Reader, Writer};

/// The ticket that no request has.
pub(super) const KEEPALIVE: u64 = 0;
const PIECE_MAX: usize = 512 << 10;
const MESSAGE_MAX: usize = u32::MAX as usize;
/// A connection is closed after this long without a frame.
const SILENCE_MAX: Duration = Duration::from_secs(5);

fn frames(ticket: u64, chunks: &Chunks) -> impl Iterator<Item = Vec<u8>> {
    let marks = || std::iter::once(b'N').chain(std::iter::repeat(b'C'));
    let mut pieces = chunks
        .iter()
        .flat_map(move |it| marks().zip(it.chunks(PIECE_MAX)))
        .chain([(b'E', &[][..])]);
    std::iter::from_fn(move || {
        let mut frame = ticket.to_be_bytes().to_vec();
        while frame.len() < PIECE_MAX
            && let Some((mark, bytes)) = pieces.next()
        {
            frame.push(mark);
            frame.extend((bytes.len() as u32).to_be_bytes());
            frame.extend_from_slice(bytes);
        }
        (frame.len() > size_of::<u64>()).then_some(frame)
    })
}

/// Adds a frame to `chunks`. Returns its ticket, and whether the message is complete.
fn parse(frame: &[u8], chunks: &mut Chunks) -> Option<(u64, bool)> {
    let (ticket, mut rest) = frame.split_first_chunk()?;
    while let Some((&[mark, length @ ..], after)) = rest.split_first_chunk::<5>() {
        let (bytes, after) = after.split_at_checked(u32::from_be_bytes(length) as usize)?;
        match mark {
            b'N' => chunks.push(bytes.to_vec()),
            b'C' => chunks.last_mut()?.extend_from_slice(bytes),
            b'E' => return Some((u64::from_be_bytes(*ticket), true)),
            _ => return None,
        }
        rest = after;
    }
    rest.is_empty()
        .then_some((u64::from_be_bytes(*ticket), false))
}

pub(super) async fn write(writer: &mut Writer, ticket: u64, chunks: Chunks) -> io::Result<()> {
    for frame in frames(ticket, &chunks) {
        timeout(SILENCE_MAX, writer.write(frame)).await??;
    }
    Ok(())
}

pub(super) async fn read(reader: &mut Reader) -> io::Result<(u64, Chunks)> {
    let (mut chunks, mut size) = (Vec::new(), 0);
    loop {
        let frame = timeout(SILENCE_MAX, reader.read()).await??;
        size += frame.len();
        if let (ticket, true) = parse(&frame, &mut chunks)
            .filter(|_| size < MESSAGE_MAX)
            .ok_or(io::ErrorKind::InvalidData)?
        {
            return Ok((ticket, chunks));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frame_format_is_stable() {
        assert_eq!(
            Vec::from_iter(frames(7, &vec![b"ab".to_vec()])),
            [b"\0\0\0\0\0\0\0\x07N\0\0\0\x02abE\0\0\0\0"]
        );
    }

    #[test]
    fn long_chunks_span_frames() {
        let (sent, mut received) = (
            vec![vec![1; 9], vec![2; 2 * PIECE_MAX + 1], vec![3]],
            Vec::new(),
        );
        let states = Vec::from_iter(frames(7, &sent).map(|it| parse(&it, &mut received)));
        assert_eq!(states, [false, false, true].map(|it| Some((7, it))));
        assert!(received == sent);
    }
}
