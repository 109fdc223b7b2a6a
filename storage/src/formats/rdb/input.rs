//! Decoder inputs: a slice, or a buffered stream that computes the checksum as it goes.
//!
//! Declared lengths are untrusted, so memory is allocated only as data arrives.

use std::io::{self, BufRead, Read};

use super::crc64::Checksum;
use super::error::DecodeError;

/// Read buffer size in bytes.
const BUFFER: usize = 64 << 10;
/// A long string's buffer is at most this many times the bytes that have arrived.
const GROWTH: usize = 8;
/// Maximum string length. In-memory lengths are 32 bits and must also cover headers.
const STRING_MAX: u64 = (1 << 32) - (1 << 16);

/// A source of bytes.
pub(crate) trait Input {
    /// Returns the number of bytes consumed.
    fn offset(&self) -> u64;

    /// Reads `count` bytes, which stay valid until the next call.
    fn bytes(&mut self, count: usize) -> Result<&[u8], DecodeError>;

    /// Reads `count` bytes into a new vector.
    fn owned(&mut self, count: usize) -> Result<Vec<u8>, DecodeError> {
        self.bytes(count).map(<[u8]>::to_vec)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.bytes(N)?
            .try_into()
            .map_err(|_| DecodeError::UnexpectedEof)
    }
}

/// Checks a declared string length and converts it to `usize`.
#[inline]
pub(crate) fn string_len(length: u64) -> Result<usize, DecodeError> {
    if length > STRING_MAX {
        return Err(DecodeError::Corrupt("string exceeds 4 GiB"));
    }
    usize::try_from(length).map_err(|_| DecodeError::Corrupt("string exceeds the address space"))
}

/// An in-memory input.
#[derive(Debug)]
pub(crate) struct Slice<'a> {
    rest: &'a [u8],
    consumed: u64,
}

impl<'a> Slice<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Slice {
            rest: bytes,
            consumed: 0,
        }
    }
}

impl Input for Slice<'_> {
    fn offset(&self) -> u64 {
        self.consumed
    }

    #[inline]
    fn bytes(&mut self, count: usize) -> Result<&[u8], DecodeError> {
        let (bytes, rest) = self
            .rest
            .split_at_checked(count)
            .ok_or(DecodeError::UnexpectedEof)?;
        self.rest = rest;
        self.consumed += count as u64;
        Ok(bytes)
    }
}

/// A buffered input over a reader.
#[derive(Debug)]
pub(crate) struct Stream<R> {
    source: R,
    buffer: Box<[u8]>,
    /// `buffer[start..end]` has been read but not consumed.
    start: usize,
    end: usize,
    /// Input offset of `buffer[0]`.
    buffer_offset: u64,
    /// The checksum covers the input up to `buffer[checksummed]`; `checksummed <= start`.
    checksummed: usize,
    checksum: Option<Checksum>,
    /// Backs the result of [`Input::bytes`] when it exceeds the buffer.
    long: Vec<u8>,
}

impl<R: Read> Stream<R> {
    pub(crate) fn new(source: R) -> Self {
        Stream {
            source,
            buffer: vec![0; BUFFER].into(),
            start: 0,
            end: 0,
            buffer_offset: 0,
            checksummed: 0,
            checksum: Some(Checksum::new()),
            long: Vec::new(),
        }
    }

    pub(super) fn source(&self) -> &R {
        &self.source
    }

    /// Wraps the reader, and keeps the buffered bytes.
    pub(super) fn map_source<S>(self, wrap: impl FnOnce(R) -> S) -> Stream<S> {
        Stream {
            source: wrap(self.source),
            buffer: self.buffer,
            start: self.start,
            end: self.end,
            buffer_offset: self.buffer_offset,
            checksummed: self.checksummed,
            checksum: self.checksum,
            long: self.long,
        }
    }

    /// Returns the next `count` bytes without consuming them, or fewer at the end. `count` must fit in the buffer.
    pub(super) fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        self.fill(count)?;
        Ok(&self.buffer[self.start..self.end.min(self.start + count)])
    }

    pub(crate) fn disable_checksum(&mut self) {
        self.checksum = None;
    }

    /// Returns the checksum of the consumed bytes, unless disabled.
    pub(crate) fn checksum(&mut self) -> Option<u64> {
        self.update_checksum();
        self.checksum.as_ref().map(Checksum::value)
    }

    /// Returns the unconsumed buffered bytes and the reader.
    pub(crate) fn into_rest(self) -> (Vec<u8>, R) {
        (self.buffer[self.start..self.end].to_vec(), self.source)
    }

    /// Adds all consumed bytes to the checksum.
    fn update_checksum(&mut self) {
        if let Some(checksum) = &mut self.checksum {
            checksum.add(&self.buffer[self.checksummed..self.start]);
        }
        self.checksummed = self.start;
    }

    /// Reads until `count` unconsumed bytes are buffered or the input ends. `count` must fit in the buffer.
    #[cold]
    fn fill(&mut self, count: usize) -> io::Result<()> {
        self.update_checksum();
        self.long = Vec::new();
        self.buffer.copy_within(self.start..self.end, 0);
        self.buffer_offset += self.start as u64;
        (self.end, self.start, self.checksummed) = (self.end - self.start, 0, 0);
        while self.end < count {
            match self.source.read(&mut self.buffer[self.end..]) {
                Ok(0) => break,
                Ok(read) => self.end += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes `count` bytes into `long`, which grows only as they arrive.
    fn take_long(&mut self, count: usize, long: &mut Vec<u8>) -> Result<(), DecodeError> {
        self.update_checksum();
        let buffered = count.min(self.end - self.start);
        self.take_buffered(long, buffered);
        while long.len() < count {
            let step = next_capacity(long.len(), count) - long.len();
            let from = long.len();
            long.reserve_exact(step);
            let read = self.source.by_ref().take(step as u64).read_to_end(long)?;
            if let Some(checksum) = &mut self.checksum {
                checksum.add(&long[from..]);
            }
            self.buffer_offset += read as u64;
            if read < step {
                return Err(DecodeError::UnexpectedEof);
            }
        }
        Ok(())
    }

    fn take_buffered(&mut self, long: &mut Vec<u8>, buffered: usize) {
        long.extend_from_slice(&self.buffer[self.start..self.start + buffered]);
        self.start += buffered;
        self.update_checksum();
    }
}

impl<R: Read> Input for Stream<R> {
    fn offset(&self) -> u64 {
        self.buffer_offset + self.start as u64
    }

    #[inline]
    fn bytes(&mut self, count: usize) -> Result<&[u8], DecodeError> {
        if count > self.end - self.start {
            if count > BUFFER {
                let mut long = Vec::new();
                self.take_long(count, &mut long)?;
                self.long = long;
                return Ok(&self.long);
            }
            self.fill(count)?;
            if self.end < count {
                return Err(DecodeError::UnexpectedEof);
            }
        }
        let start = self.start;
        self.start += count;
        Ok(&self.buffer[start..self.start])
    }

    fn owned(&mut self, count: usize) -> Result<Vec<u8>, DecodeError> {
        if count <= BUFFER {
            return self.bytes(count).map(<[u8]>::to_vec);
        }
        let mut long = Vec::new();
        self.take_long(count, &mut long)?;
        Ok(long)
    }
}

/// Lets a decompressor consume exactly its frame from a stream.
#[derive(Debug)]
pub(super) struct Frame<R>(pub(super) Stream<R>);

impl<R: Read> BufRead for Frame<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let stream = &mut self.0;
        if stream.start == stream.end {
            stream.fill(1)?;
        }
        Ok(&stream.buffer[stream.start..stream.end])
    }

    fn consume(&mut self, count: usize) {
        self.0.start += count;
    }
}

impl<R: Read> Read for Frame<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

/// Returns the next buffer size for a string of `count` bytes. Growing holds the old and the new buffer at once, so
/// sizes are counted down from `count`, which keeps the last old buffer small.
fn next_capacity(arrived: usize, count: usize) -> usize {
    let mut capacity = count;
    while capacity > BUFFER.max(arrived.saturating_mul(GROWTH)) {
        capacity = capacity.div_ceil(GROWTH);
    }
    capacity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_string_needs_a_seventh_more_than_its_size() {
        for count in [1 << 20, (1 << 29) + 1, 755_000_000] {
            let (mut arrived, mut allocated) = (0, 0);
            while arrived < count {
                let capacity = next_capacity(arrived, count);
                assert!(capacity > arrived && capacity <= BUFFER.max(arrived * GROWTH));
                (arrived, allocated) = (capacity, allocated + capacity);
            }
            assert!(allocated <= count + count / 7, "{count}");
        }
    }
}
