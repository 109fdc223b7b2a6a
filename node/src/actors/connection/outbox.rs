//! The output buffer of a connection: bytes that the socket has not accepted yet.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::ops::Deref;
use std::task::{Context, Poll};

use almandine_engine::clients::Payload;
use almandine_storage::Shared;

use super::go_on_after_others;
use super::socket::Socket;

/// Small replies share chunks of this size.
const CHUNK: usize = 16 * 1024;
/// Bytes that a connection may write before it yields.
const WRITE_MAX: usize = 1 << 20;
/// Maximum number of slices in a vectored write.
const PARTS_MAX: usize = 32;

/// A piece of queued output.
#[derive(Debug)]
pub(super) enum Chunk {
    /// Owned by the connection.
    Own(Vec<u8>),
    /// A value shared with the keyspace.
    Shared(Shared),
    /// A pub/sub message, which is not the reply to any request.
    Message(Payload),
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Chunk::Own(bytes) => bytes,
            Chunk::Message(message) => message,
            Chunk::Shared(bytes) => bytes,
        }
    }
}

impl Chunk {
    /// Returns the bytes that the chunk keeps allocated.
    fn memory(&self) -> usize {
        match self {
            Chunk::Own(bytes) => bytes.capacity(),
            Chunk::Message(message) => message.own_memory(),
            Chunk::Shared(bytes) => bytes.len(),
        }
    }
}

/// Bytes to be sent.
#[derive(Debug)]
pub(super) enum Part<'a> {
    /// Copied if it cannot be sent immediately.
    Lent(&'a [u8]),
    /// Queued without a copy.
    Own(Chunk),
}

impl Deref for Part<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Part::Lent(bytes) => bytes,
            Part::Own(chunk) => chunk,
        }
    }
}

impl Part<'_> {
    /// Converts to a chunk, copying borrowed bytes.
    pub(super) fn into_chunk(self) -> Chunk {
        match self {
            Part::Lent(bytes) => Chunk::Own(bytes.to_vec()),
            Part::Own(chunk) => chunk,
        }
    }
}

/// Queued output. Chunks are freed as they are sent, so a client that always lags slightly uses memory only for its
/// unsent bytes.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    chunks: VecDeque<Chunk>,
    /// Bytes of the first chunk that have been sent.
    sent: usize,
    waiting: usize,
    /// The sum of [`Chunk::memory`] of all chunks.
    memory: usize,
}

impl Outbox {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    /// Returns the number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        self.waiting
    }

    /// Returns the allocated bytes, including the sent part of the first chunk.
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// Discards the unsent bytes.
    pub(super) fn clear(&mut self) {
        *self = Outbox::default();
    }

    /// Removes and returns the unsent bytes.
    pub(super) fn take(&mut self) -> Vec<u8> {
        let Outbox { chunks, sent, .. } = std::mem::take(self);
        let bytes = chunks.iter().flat_map(|chunk| chunk.iter().copied());
        bytes.skip(sent).collect()
    }

    /// Writes as much as the socket accepts and queues the rest. Returns `false` on a socket error.
    pub(super) fn send(&mut self, socket: &mut Socket, bytes: &[u8]) -> bool {
        let written = self.write(bytes.len(), |from, most| {
            socket.try_write(&bytes[from..bytes.len().min(from + most)])
        });
        self.keep(&bytes[written.unwrap_or(0)..]);
        written.is_some()
    }

    /// Like [`Outbox::send`], but uses one vectored write so that the client wakes only once. Owned parts are not
    /// copied.
    pub(super) fn send_parts(&mut self, socket: &mut Socket, parts: Vec<Part<'_>>) -> bool {
        if let [before, Part::Own(Chunk::Shared(value)), after] = parts.as_slice()
            && self.is_empty()
            && socket.try_batch(before, value, after)
        {
            return true;
        }
        let length = parts.iter().map(|part| part.len()).sum();
        let written = self.write(length, |from, most| {
            let mut room = [IoSlice::new(&[]); PARTS_MAX];
            let count = gather(&parts, from, most, &mut room);
            socket.try_write_parts(&room[..count])
        });
        let mut sent = written.unwrap_or(0);
        for part in parts {
            let of_this = sent.min(part.len());
            sent -= of_this;
            match part {
                _ if of_this == part.len() => {}
                Part::Lent(bytes) => self.keep(&bytes[of_this..]),
                Part::Own(chunk) => {
                    if of_this > 0 {
                        // A partly written chunk is always the first in the queue.
                        self.sent = of_this;
                    }
                    self.waiting += chunk.len() - of_this;
                    self.memory += chunk.memory();
                    self.chunks.push_back(chunk);
                }
            }
        }
        written.is_some()
    }

    /// Calls `write(from, max_len)` until `length` bytes are written or the socket would block. Writes nothing if
    /// output is already queued. Returns the bytes written, or `None` on a socket error.
    fn write(
        &self,
        length: usize,
        mut write: impl FnMut(usize, usize) -> io::Result<usize>,
    ) -> Option<usize> {
        let mut written = 0;
        while self.is_empty() && written < length.min(WRITE_MAX) {
            match write(written, WRITE_MAX) {
                Ok(count) => written += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => return None,
            }
        }
        Some(written)
    }

    fn keep(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        self.waiting += bytes.len();
        match self.chunks.back_mut() {
            Some(Chunk::Own(last)) if last.capacity() - last.len() >= bytes.len() => {
                last.extend_from_slice(bytes);
            }
            _ => {
                let mut chunk = Vec::with_capacity(bytes.len().max(CHUNK));
                chunk.extend_from_slice(bytes);
                self.memory += chunk.capacity();
                self.chunks.push_back(Chunk::Own(chunk));
            }
        }
    }

    /// Writes queued output. `task` is woken when the socket is writable again, or after yielding at [`WRITE_MAX`].
    pub(super) fn flush(&mut self, socket: &mut Socket, task: &mut Context<'_>) -> io::Result<()> {
        let mut written = 0;
        while let Some(chunk) = self.chunks.front() {
            if written >= WRITE_MAX {
                go_on_after_others(task);
                break;
            }
            let end = chunk.len().min(self.sent + WRITE_MAX);
            match socket.poll_write(&chunk[self.sent..end], task) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(count)) => {
                    written += count;
                    self.forget(count);
                }
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Marks `count` bytes of the first chunk as sent.
    fn forget(&mut self, count: usize) {
        self.sent += count;
        self.waiting -= count;
        if self
            .chunks
            .front()
            .is_some_and(|chunk| chunk.len() == self.sent)
        {
            self.memory -= self.chunks.pop_front().map_or(0, |chunk| chunk.memory());
            self.sent = 0;
        }
    }
}

/// Fills `slices` with at most `max_len` bytes of `parts`, starting at byte `from`. Returns the number of slices used.
fn gather<'a>(
    parts: &'a [Part<'_>],
    mut from: usize,
    mut most: usize,
    room: &mut [IoSlice<'a>; PARTS_MAX],
) -> usize {
    let mut used = 0;
    for part in parts {
        let skipped = from.min(part.len());
        from -= skipped;
        let bytes = &part[skipped..part.len().min(skipped + most)];
        if bytes.is_empty() {
            continue;
        }
        let Some(place) = room.get_mut(used) else {
            break;
        };
        *place = IoSlice::new(bytes);
        used += 1;
        most -= bytes.len();
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_call_is_given_every_part_from_where_the_last_one_ended() {
        let texts = ["$9", "", "long value", "\r\n", "+OK\r\n"];
        let whole = texts.concat();
        let parts = texts.map(|text| Part::Lent(text.as_bytes()));
        for from in 0..=whole.len() {
            for most in 1..=whole.len() + 1 {
                let mut room = [IoSlice::new(&[]); PARTS_MAX];
                let count = gather(&parts, from, most, &mut room);
                let given: Vec<u8> = room[..count]
                    .iter()
                    .flat_map(|part| part.to_vec())
                    .collect();
                let end = whole.len().min(from + most);
                assert_eq!(given, &whole.as_bytes()[from..end], "{from}, {most}");
            }
        }
    }

    #[test]
    fn what_waits_is_held_and_nothing_else() {
        let mut outbox = Outbox::default();
        for number in 0..100_u8 {
            outbox.keep(&[number; 1000]);
        }
        assert_eq!(outbox.len(), 100_000);
        assert!(outbox.chunks.len() <= 100_000 / (CHUNK - 1000) + 1);
        let mut heard = Vec::new();
        while !outbox.is_empty() {
            let chunk = &outbox.chunks[0][outbox.sent..];
            let count = chunk.len().min(777);
            heard.extend_from_slice(&chunk[..count]);
            outbox.forget(count);
            outbox.keep(&[]);
        }
        assert!((0..100_000).all(|i| heard[i] == (i / 1000) as u8));
        assert!(outbox.chunks.is_empty() && outbox.memory() == 0);
        outbox.keep(&vec![1; CHUNK * 10]);
        outbox.keep(&[2]);
        assert_eq!((outbox.len(), outbox.chunks.len()), (CHUNK * 10 + 1, 2));
        outbox.clear();
        assert!(outbox.is_empty());
    }
}
