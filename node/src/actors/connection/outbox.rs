//! The output buffer of a connection: bytes that the socket has not accepted yet.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::ops::Deref;
use std::task::{Context, Poll};

use almandine_engine::clients::Payload;
use almandine_storage::SharedBytes;
use bytes::Bytes;

use super::socket::Socket;
use super::yield_to_runtime;

/// Small replies share chunks of this size.
const CHUNK_SIZE: usize = 16 * 1024;
/// Bytes that a connection may write before it yields.
const WRITE_MAX: usize = 1 << 20;
/// Maximum number of slices in a vectored write.
const PARTS_MAX: usize = 48;

/// A piece of queued output.
#[derive(Debug)]
pub(super) enum Chunk {
    /// Owned by the connection.
    Owned(Vec<u8>),
    /// A value shared with the keyspace.
    Shared(SharedBytes),
    /// A pub/sub message, which is not the reply to any request.
    Message(Payload),
    /// A message for the endpoint's clients, whose memory is counted once for all of them.
    Relayed(Bytes),
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Chunk::Owned(bytes) => bytes,
            Chunk::Message(message) => message,
            Chunk::Shared(bytes) => bytes,
            Chunk::Relayed(bytes) => bytes,
        }
    }
}

impl Chunk {
    /// Returns the bytes that the chunk keeps allocated.
    fn memory(&self) -> usize {
        match self {
            Chunk::Owned(bytes) => bytes.capacity(),
            Chunk::Message(message) => message.owned_memory(),
            Chunk::Shared(bytes) => bytes.len(),
            Chunk::Relayed(_) => 0,
        }
    }
}

/// Bytes to be sent.
#[derive(Debug)]
pub(super) enum Part<'a> {
    /// Copied if it cannot be sent immediately.
    Borrowed(&'a [u8]),
    /// Queued without a copy.
    Owned(Chunk),
}

impl Deref for Part<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Part::Borrowed(bytes) => bytes,
            Part::Owned(chunk) => chunk,
        }
    }
}

impl Part<'_> {
    /// Converts to a chunk, copying borrowed bytes.
    pub(super) fn into_chunk(self) -> Chunk {
        match self {
            Part::Borrowed(bytes) => Chunk::Owned(bytes.to_vec()),
            Part::Owned(chunk) => chunk,
        }
    }
}

/// Queued output. Chunks are freed as they are sent, so a client that always lags slightly uses memory only for its
/// unsent bytes.
#[derive(Debug, Default)]
pub(in crate::actors) struct Outbox {
    chunks: VecDeque<Chunk>,
    /// Bytes of the first chunk that have been sent.
    sent: usize,
    unsent: usize,
    /// The sum of [`Chunk::memory`] of all chunks.
    memory: usize,
}

impl Outbox {
    #[inline]
    pub(in crate::actors) fn is_empty(&self) -> bool {
        self.unsent == 0
    }

    /// Returns the number of unsent bytes.
    pub(in crate::actors) fn len(&self) -> usize {
        self.unsent
    }

    /// Returns the allocated bytes, including the sent part of the first chunk.
    pub(in crate::actors) fn memory(&self) -> usize {
        self.memory
    }

    /// Discards the unsent bytes.
    pub(in crate::actors) fn clear(&mut self) {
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
        let written = self.write(bytes.len(), |from, max_len| {
            socket.try_write(&bytes[from..bytes.len().min(from + max_len)])
        });
        self.enqueue(&bytes[written.unwrap_or(0)..]);
        written.is_some()
    }

    /// Like [`Outbox::send`], but does not copy a large buffer.
    pub(in crate::actors) fn send_owned(&mut self, socket: &mut Socket, bytes: Vec<u8>) -> bool {
        if bytes.len() <= CHUNK_SIZE {
            self.send(socket, &bytes)
        } else {
            self.send_parts(socket, vec![Part::Owned(Chunk::Owned(bytes))])
        }
    }

    /// Like [`Outbox::send`], for a [`Chunk::Relayed`].
    pub(in crate::actors) fn send_relayed(&mut self, socket: &mut Socket, bytes: Bytes) -> bool {
        self.send_parts(socket, vec![Part::Owned(Chunk::Relayed(bytes))])
    }

    /// Like [`Outbox::send`], but uses one vectored write so that the client wakes only once. Owned parts are not
    /// copied.
    pub(super) fn send_parts(&mut self, socket: &mut Socket, parts: Vec<Part<'_>>) -> bool {
        if let [before, Part::Owned(Chunk::Shared(value)), after] = parts.as_slice()
            && self.is_empty()
            && socket.try_batch(before, value, after)
        {
            return true;
        }
        let length = parts.iter().map(|part| part.len()).sum();
        let written = self.write(length, |from, max_len| {
            let mut slices = [IoSlice::new(&[]); PARTS_MAX];
            let count = fill_slices(&parts, from, max_len, &mut slices);
            socket.try_write_parts(&slices[..count])
        });
        let mut sent = written.unwrap_or(0);
        for part in parts {
            let part_sent = sent.min(part.len());
            sent -= part_sent;
            match part {
                _ if part_sent == part.len() => {}
                Part::Borrowed(bytes) => self.enqueue(&bytes[part_sent..]),
                // The framing between shared values would take a chunk and a write each.
                Part::Owned(Chunk::Shared(value)) if value.len() < 4 * CHUNK_SIZE => {
                    self.enqueue(&value[part_sent..])
                }
                Part::Owned(chunk) => {
                    if part_sent > 0 {
                        // A partly written chunk is always the first in the queue.
                        self.sent = part_sent;
                    }
                    self.unsent += chunk.len() - part_sent;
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

    fn enqueue(&mut self, mut bytes: &[u8]) {
        self.unsent += bytes.len();
        if let Some(Chunk::Owned(last)) = self.chunks.back_mut() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(last.capacity() - last.len()));
            last.extend_from_slice(fitting);
            bytes = rest;
        }
        if !bytes.is_empty() {
            let mut chunk = Vec::with_capacity(bytes.len().max(CHUNK_SIZE));
            chunk.extend_from_slice(bytes);
            self.memory += chunk.capacity();
            self.chunks.push_back(Chunk::Owned(chunk));
        }
    }

    /// Writes queued output. `task` is woken when the socket is writable again, or after yielding at [`WRITE_MAX`].
    pub(in crate::actors) fn flush(
        &mut self,
        socket: &mut Socket,
        task: &mut Context<'_>,
    ) -> io::Result<()> {
        let mut written = 0;
        while let Some(chunk) = self.chunks.front() {
            if written >= WRITE_MAX {
                yield_to_runtime(task);
                break;
            }
            let end = chunk.len().min(self.sent + WRITE_MAX);
            match socket.poll_write(&chunk[self.sent..end], task) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(count)) => {
                    written += count;
                    self.advance(count);
                }
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Marks `count` bytes of the first chunk as sent.
    fn advance(&mut self, count: usize) {
        self.sent += count;
        self.unsent -= count;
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
fn fill_slices<'a>(
    parts: &'a [Part<'_>],
    mut from: usize,
    mut max_len: usize,
    slices: &mut [IoSlice<'a>; PARTS_MAX],
) -> usize {
    let mut used = 0;
    for part in parts {
        let skipped = from.min(part.len());
        from -= skipped;
        let bytes = &part[skipped..part.len().min(skipped + max_len)];
        if bytes.is_empty() {
            continue;
        }
        let Some(slice) = slices.get_mut(used) else {
            break;
        };
        *slice = IoSlice::new(bytes);
        used += 1;
        max_len -= bytes.len();
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectored_write_resumes_at_any_offset() {
        let texts = ["$9", "", "long value", "\r\n", "+OK\r\n"];
        let all = texts.concat();
        let parts = texts.map(|text| Part::Borrowed(text.as_bytes()));
        for from in 0..=all.len() {
            for max_len in 1..=all.len() + 1 {
                let mut slices = [IoSlice::new(&[]); PARTS_MAX];
                let count = fill_slices(&parts, from, max_len, &mut slices);
                let given: Vec<u8> = slices[..count]
                    .iter()
                    .flat_map(|part| part.to_vec())
                    .collect();
                let end = all.len().min(from + max_len);
                assert_eq!(given, &all.as_bytes()[from..end], "{from}, {max_len}");
            }
        }
    }

    #[test]
    fn framing_between_values_takes_no_extra_chunks() {
        let mut outbox = Outbox::default();
        for _ in 0..100 {
            outbox.enqueue(b"\r\n$16384\r\n");
            outbox.enqueue(&[0; CHUNK_SIZE]);
        }
        assert!(outbox.memory() < outbox.len() + CHUNK_SIZE);
    }

    #[test]
    fn retains_only_unsent_chunks() {
        let mut outbox = Outbox::default();
        for number in 0..100_u8 {
            outbox.enqueue(&[number; 1000]);
        }
        assert_eq!(outbox.len(), 100_000);
        assert!(outbox.chunks.len() <= 100_000 / (CHUNK_SIZE - 1000) + 1);
        let mut received = Vec::new();
        while !outbox.is_empty() {
            let chunk = &outbox.chunks[0][outbox.sent..];
            let count = chunk.len().min(777);
            received.extend_from_slice(&chunk[..count]);
            outbox.advance(count);
            outbox.enqueue(&[]);
        }
        assert!((0..100_000).all(|i| received[i] == (i / 1000) as u8));
        assert!(outbox.chunks.is_empty() && outbox.memory() == 0);
        outbox.enqueue(&vec![1; CHUNK_SIZE * 10]);
        outbox.enqueue(&[2]);
        assert_eq!(
            (outbox.len(), outbox.chunks.len()),
            (CHUNK_SIZE * 10 + 1, 2)
        );
        outbox.clear();
        assert!(outbox.is_empty());
    }
}
