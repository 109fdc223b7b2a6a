//! Zero-copy parser for all complete requests in a read buffer.
//!
//! ```text
//!   buffer   *2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n*3\r\n$3\r\nSE
//!                        [-]        [-]               [--]
//!   Batch    requests: 0..2, 2..3                  consumed ^   the rest stays in the buffer, and the Parser
//!                                                               keeps its position in it
//! ```
//! Arguments are ranges of the buffer, except for inline requests, whose words are unquoted into a side buffer of the
//! batch. See the RESP specification on redis.io.

use std::ops::Range;

use memchr::{memchr, memchr2};

use crate::errors::ProtocolError;
use crate::limits::Limits;
use crate::{inline, number, small};

/// Bytes that a reader may always preallocate, however little has arrived.
const READ_AHEAD_MIN: usize = 32 * 1024;

/// Capacity kept between batches, in spans and in bytes of inline requests.
const RETAINED_CAPACITY: usize = 64 * 1024;

/// Length of a header with three digits, which is also the minimum length of a complete bulk string.
pub(crate) const SHORT_HEADER: usize = 6;

/// A range of the read buffer. No request is longer than 4 GiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// First byte.
    pub start: u32,
    /// One past the last byte.
    pub end: u32,
}

impl Span {
    /// Creates a span. Both offsets fit in `u32`, because [`Parser::parse`] reads at most 4 GiB.
    pub(crate) fn new(start: usize, end: usize) -> Self {
        Span {
            start: start as u32,
            end: end as u32,
        }
    }

    pub fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// One complete request of a [`Batch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestSpan {
    /// Index of its first argument in `Batch::spans`.
    pub first: u32,
    /// Number of arguments; at least one.
    pub count: u32,
    /// Buffer offset of the next request, after any empty requests that follow this one.
    pub end: u32,
    /// Whether its arguments lie in the side buffer of the batch.
    pub is_inline: bool,
}

/// The complete requests in a buffer. Reuse it to keep its allocations.
#[derive(Debug, Default)]
pub struct Batch {
    /// The requests in arrival order.
    pub requests: Vec<RequestSpan>,
    /// The arguments of all requests.
    spans: Vec<Span>,
    /// Words of inline requests.
    unquoted: Vec<u8>,
}

impl Batch {
    /// Returns the arguments of all requests.
    #[inline]
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Removes all requests and releases excess capacity.
    pub fn clear(&mut self) {
        self.spans.clear();
        self.spans.shrink_to(RETAINED_CAPACITY);
        self.requests.clear();
        self.unquoted.clear();
        self.unquoted.shrink_to(RETAINED_CAPACITY);
    }

    /// Returns the backing bytes and argument spans of request `i`. `buffer` must be the one that was parsed.
    #[inline]
    pub fn slices<'a>(&'a self, buffer: &'a [u8], i: usize) -> (&'a [u8], &'a [Span]) {
        let request = self.requests[i];
        let first = request.first as usize;
        let spans = &self.spans[first..first + request.count as usize];
        match request.is_inline {
            true => (&self.unquoted, spans),
            false => (buffer, spans),
        }
    }

    /// Records a request that consists of the spans from `first` on and ends at `end`. Empty requests are skipped.
    #[inline]
    fn finish(&mut self, first: usize, end: usize, is_inline: bool) {
        let count = self.spans.len() - first;
        if count > 0 {
            self.requests.push(RequestSpan {
                first: first as u32,
                count: count as u32,
                end: end as u32,
                is_inline,
            });
        } else if let Some(last) = self.requests.last_mut() {
            last.end = end as u32;
        }
    }
}

/// An incremental request parser. It resumes a partial request without rescanning it.
#[derive(Debug, Default)]
pub struct Parser {
    partial: PartialRequest,
    /// The complete arguments of the partial request, relative to its start.
    spans: Vec<Span>,
}

/// The location of a partially received argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialArgument {
    /// Offset from the start of the request.
    pub at: usize,
    /// Declared length, excluding the CRLF.
    pub length: usize,
}

/// Parser state within a partial request. Offsets are relative to its start, because the buffer shifts between calls.
#[derive(Debug, Clone, Copy, Default)]
struct PartialRequest {
    /// Number of arguments left; 0 until the first line is complete.
    remaining_args: usize,
    /// Start of the incomplete argument or line.
    at: usize,
    /// The length of that argument if its header is complete.
    bulk: Option<usize>,
    /// How far the line has been scanned for its terminator.
    scanned: usize,
    /// Bytes that `bulk` still needs.
    missing: usize,
    /// Bytes of this request that have arrived.
    received: usize,
    layout: BufferLayout,
}

/// The arrangement of a partial request in the buffer; see [`Parser::expect_argument_at_front`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum BufferLayout {
    /// Wire order.
    #[default]
    Wire,
    /// The current argument will be at the front of the next buffer.
    ReorderPending,
    /// One argument is at the front, and the spans have been adjusted.
    Reordered,
}

impl Parser {
    /// Parses up to `limits.batch` complete requests from the start of `buffer` and returns the bytes consumed.
    ///
    /// The caller must drop those bytes and pass the remainder again, followed by any new data. If some but not all
    /// bytes were consumed, more complete requests may remain.
    ///
    /// # Errors
    /// The stream is invalid and cannot be resumed. The requests in `batch` precede the error and must be executed
    /// first.
    pub fn parse(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        batch: &mut Batch,
    ) -> Result<usize, ProtocolError> {
        let buffer = &buffer[..buffer.len().min(u32::MAX as usize)];
        batch.clear();
        let mut start = 0;
        if self.partial.received > 0 {
            match self.resume(buffer, limits, batch)? {
                Some(end) => start = end,
                None => return Ok(0),
            }
        }
        let are_small_allowed = small::are_allowed(limits);
        while start < buffer.len() && batch.requests.len() < limits.batch {
            let first = batch.spans.len();
            if are_small_allowed && let Some(end) = small::parse(buffer, start, &mut batch.spans) {
                batch.finish(first, end, false);
                start = end;
                continue;
            }
            match self.parse_request(buffer, start, limits, batch)? {
                Some(end) => start = end,
                None => break,
            }
        }
        Ok(start)
    }

    /// Returns how many bytes to preallocate for a partial argument: the missing bytes, capped at the bytes received so
    /// far (or 32 KiB), because a declared length cannot be trusted.
    pub fn read_size_hint(&self) -> Option<usize> {
        let bound = self.partial.received.max(READ_AHEAD_MIN);
        (self.partial.missing > 0).then(|| self.partial.missing.min(bound))
    }

    /// Returns the partially received argument, if its length is known.
    pub fn partial_argument(&self) -> Option<PartialArgument> {
        let length = self.partial.bulk?;
        let at = self.partial.at;
        Some(PartialArgument { at, length })
    }

    /// Declares that the partial argument is complete and will be at the front of the next buffer, so that it can be
    /// stored without a copy: `argument \r\n | earlier part of the request | later part`.
    pub fn expect_argument_at_front(&mut self) {
        debug_assert!(self.partial.bulk.is_some() && self.partial.layout == BufferLayout::Wire);
        self.partial.layout = BufferLayout::ReorderPending;
    }

    /// Discards the partial request state; its bytes must be passed again from the start.
    pub fn reset(&mut self) {
        self.partial = PartialRequest::default();
        self.spans.clear();
    }

    /// Reads the request at `start`; returns its end.
    #[inline]
    fn parse_request(
        &mut self,
        buffer: &[u8],
        start: usize,
        limits: &Limits,
        batch: &mut Batch,
    ) -> Result<Option<usize>, ProtocolError> {
        let mut partial = PartialRequest::default();
        if buffer[start] != b'*' {
            return self.inline(buffer, start, partial, limits, batch);
        }
        let first = batch.spans.len();
        match partial.advance(buffer, start, limits, &mut batch.spans) {
            Ok(Some(end)) => {
                batch.finish(first, end, false);
                Ok(Some(end))
            }
            Ok(None) => {
                self.suspend(buffer, start, partial);
                let relative = |span: Span| Span {
                    start: span.start - start as u32,
                    end: span.end - start as u32,
                };
                self.spans.extend(batch.spans.drain(first..).map(relative));
                Ok(None)
            }
            Err(error) => {
                batch.spans.truncate(first);
                Err(error)
            }
        }
    }

    /// Resumes the partial request at the start of the buffer.
    #[cold]
    fn resume(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        batch: &mut Batch,
    ) -> Result<Option<usize>, ProtocolError> {
        let mut partial = self.partial;
        debug_assert!(
            partial.received <= buffer.len(),
            "unconsumed bytes must be passed again"
        );
        let end = match partial.layout {
            BufferLayout::Wire if buffer.first() != Some(&b'*') => {
                return self.inline(buffer, 0, partial, limits, batch);
            }
            BufferLayout::ReorderPending => partial.reorder(buffer, limits, &mut self.spans)?,
            BufferLayout::Wire | BufferLayout::Reordered => {
                partial.advance(buffer, 0, limits, &mut self.spans)?
            }
        };
        match end {
            Some(end) => {
                self.partial = PartialRequest::default();
                batch.spans.append(&mut self.spans);
                self.spans.shrink_to(RETAINED_CAPACITY);
                batch.finish(0, end, false);
            }
            None => self.suspend(buffer, 0, partial),
        }
        Ok(end)
    }

    fn suspend(&mut self, buffer: &[u8], start: usize, partial: PartialRequest) {
        self.partial = PartialRequest {
            received: buffer.len() - start,
            ..partial
        };
    }

    /// Parses an inline request. As in Redis, a newline after a NUL is not seen, so such a line never ends.
    #[cold]
    fn inline(
        &mut self,
        buffer: &[u8],
        start: usize,
        mut partial: PartialRequest,
        limits: &Limits,
        batch: &mut Batch,
    ) -> Result<Option<usize>, ProtocolError> {
        let from = start + partial.scanned;
        let stop = memchr2(b'\n', 0, &buffer[from..]).map_or(buffer.len(), |found| from + found);
        if buffer.get(stop) != Some(&b'\n') {
            if buffer.len() - start > limits.line {
                return Err(ProtocolError::TooBigInline);
            }
            partial.scanned = stop - start;
            self.suspend(buffer, start, partial);
            return Ok(None);
        }
        if stop - start > limits.line {
            return Err(ProtocolError::TooBigInline);
        }
        self.partial = PartialRequest::default();
        let first = batch.spans.len();
        let split = inline::split(&buffer[start..stop], &mut batch.unquoted, &mut batch.spans);
        split.inspect_err(|_| batch.spans.truncate(first))?;
        batch.finish(first, stop + 1, true);
        Ok(Some(stop + 1))
    }
}

impl PartialRequest {
    /// Continues parsing the request at `start`, appending its arguments to `spans`. Returns its end once it is
    /// complete.
    #[inline(always)]
    fn advance(
        &mut self,
        buffer: &[u8],
        start: usize,
        limits: &Limits,
        spans: &mut Vec<Span>,
    ) -> Result<Option<usize>, ProtocolError> {
        let mut at = start + self.at;
        self.missing = 0;
        if self.remaining_args == 0 {
            let header = self.header(buffer, at, start, Kind::Multibulk, limits)?;
            let Some((count, next)) = header else {
                return Ok(None);
            };
            self.remaining_args = argument_count(count, limits)?;
            at = next;
        }
        while self.remaining_args > 0 {
            let length = match self.bulk.take() {
                Some(length) => length,
                None => {
                    let header = self.header(buffer, at, start, Kind::Bulk, limits)?;
                    let Some((length, next)) = header else {
                        self.at = at - start;
                        return Ok(None);
                    };
                    at = next;
                    bulk_length(length, limits)?
                }
            };
            let end = at.saturating_add(length);
            match buffer.get(end..end.saturating_add(2)) {
                Some(b"\r\n") => {}
                Some(_) => return Err(ProtocolError::InvalidCrlf),
                None => return self.await_bulk(buffer, at, start, length),
            }
            spans.push(Span::new(at, end));
            at = end + 2;
            self.remaining_args -= 1;
        }
        Ok(Some(at))
    }

    /// Adjusts the spans after the partial argument has moved to the front of the buffer, then continues parsing.
    fn reorder(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        spans: &mut Vec<Span>,
    ) -> Result<Option<usize>, ProtocolError> {
        self.layout = BufferLayout::Reordered;
        let length = self.bulk.take().unwrap_or(0);
        let end = length + 2;
        if buffer.get(length..end) != Some(b"\r\n") {
            return Err(ProtocolError::InvalidCrlf);
        }
        for span in spans.iter_mut() {
            *span = Span::new(span.range().start + end, span.range().end + end);
        }
        spans.push(Span::new(0, length));
        self.at += end;
        self.remaining_args -= 1;
        match self.remaining_args {
            0 => Ok(Some(self.at)),
            _ => self.advance(buffer, 0, limits, spans),
        }
    }

    /// Parses the header line at `at` and returns its number and end offset.
    #[inline(always)]
    fn header(
        &mut self,
        buffer: &[u8],
        at: usize,
        start: usize,
        kind: Kind,
        limits: &Limits,
    ) -> Result<Option<(i64, usize)>, ProtocolError> {
        if let Some(bytes) = buffer[at..].first_chunk::<SHORT_HEADER>()
            && bytes[0] == kind.byte()
            && let Some((number, length)) = short_number(bytes)
        {
            return Ok(Some((number, at + length)));
        }
        self.long_header(buffer, at, start, kind, limits)
    }

    /// Slow path of [`Self::header`], for long, incomplete or invalid headers.
    #[cold]
    fn long_header(
        &mut self,
        buffer: &[u8],
        at: usize,
        start: usize,
        kind: Kind,
        limits: &Limits,
    ) -> Result<Option<(i64, usize)>, ProtocolError> {
        let from = at.max(start + self.scanned);
        let stop = memchr(b'\r', &buffer[from..]).map_or(buffer.len(), |found| from + found);
        if stop - at > limits.line {
            return Err(kind.too_long());
        }
        let Some(&line_feed) = buffer.get(stop + 1) else {
            self.scanned = stop - start;
            return Ok(None);
        };
        if buffer[at] != kind.byte() {
            return Err(ProtocolError::ExpectedDollar(buffer[at]));
        }
        if line_feed != b'\n' {
            return Err(ProtocolError::InvalidCrlf);
        }
        let number = number::parse_i64(&buffer[at + 1..stop]).ok_or(kind.invalid())?;
        Ok(Some((number, stop + 2)))
    }

    /// Records that the argument of `length` bytes at `at` is incomplete.
    #[cold]
    fn await_bulk(
        &mut self,
        buffer: &[u8],
        at: usize,
        start: usize,
        length: usize,
    ) -> Result<Option<usize>, ProtocolError> {
        let end = at.saturating_add(length).saturating_add(2);
        if end - start > u32::MAX as usize {
            return Err(ProtocolError::InvalidBulkLength);
        }
        self.bulk = Some(length);
        self.at = at - start;
        self.missing = end - buffer.len();
        Ok(None)
    }
}

/// The type of a header line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// `*n`: arguments.
    Multibulk,
    /// `$n`: bytes of an argument.
    Bulk,
}

impl Kind {
    fn byte(self) -> u8 {
        match self {
            Kind::Multibulk => b'*',
            Kind::Bulk => b'$',
        }
    }

    fn invalid(self) -> ProtocolError {
        match self {
            Kind::Multibulk => ProtocolError::InvalidMultibulkLength,
            Kind::Bulk => ProtocolError::InvalidBulkLength,
        }
    }

    fn too_long(self) -> ProtocolError {
        match self {
            Kind::Multibulk => ProtocolError::TooBigMultibulkCount,
            Kind::Bulk => ProtocolError::TooBigBulkCount,
        }
    }
}

/// Parses a header of up to three digits without a loop, and returns its number and length. This covers nearly all
/// headers.
#[inline(always)]
fn short_number(bytes: &[u8; SHORT_HEADER]) -> Option<(i64, usize)> {
    let digit = |i: usize| i64::from(bytes[i].wrapping_sub(b'0'));
    let ends = |i: usize| bytes[i] == b'\r' && bytes[i + 1] == b'\n';
    let (a, b, c) = (digit(1), digit(2), digit(3));
    if a <= 9 && ends(2) {
        return Some((a, 4));
    }
    if a > 9 || a == 0 || b > 9 {
        return None;
    }
    if ends(3) {
        return Some((a * 10 + b, 5));
    }
    (c <= 9 && ends(4)).then_some((a * 100 + b * 10 + c, 6))
}

/// Validates an argument count. Negative counts are treated as 0.
#[inline(always)]
fn argument_count(count: i64, limits: &Limits) -> Result<usize, ProtocolError> {
    let count = usize::try_from(count).unwrap_or(0);
    if count > limits.arguments {
        return Err(ProtocolError::InvalidMultibulkLength);
    }
    if limits.is_unauthenticated && count > Limits::UNAUTHENTICATED_ARGUMENTS {
        return Err(ProtocolError::UnauthenticatedMultibulkLength);
    }
    Ok(count)
}

/// Validates a bulk length.
#[inline(always)]
fn bulk_length(length: i64, limits: &Limits) -> Result<usize, ProtocolError> {
    let length = u64::try_from(length).map_err(|_| ProtocolError::InvalidBulkLength)?;
    if length > limits.bulk {
        return Err(ProtocolError::InvalidBulkLength);
    }
    if limits.is_unauthenticated && length > Limits::UNAUTHENTICATED_BULK {
        return Err(ProtocolError::UnauthenticatedBulkLength);
    }
    usize::try_from(length).map_err(|_| ProtocolError::InvalidBulkLength)
}
