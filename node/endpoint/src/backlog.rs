//! A client's input: the requests that are being forwarded, and the bytes after them.

use std::ops::Range;

use almandine_catalog::Args;
use almandine_protocol::{Batch, Limits, Parser, ProtocolError};
use bytes::{Buf, Bytes, BytesMut};

/// Further requests wait for the next batch, which bounds the copies on the links.
const BATCH_BYTES: usize = 256 << 10;
/// An idle client keeps buffers for requests up to this size.
const RETAINED_BYTES: usize = 1024;
/// Bound the work of [`Backlog::peek_while`], which is repeated in each turn.
const PEEK_REQUESTS: usize = 32;
const PEEK_BYTES: usize = 2048;

/// Requests are numbered from the first unanswered one.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    unparsed: BytesMut,
    needs_parse: bool,
    /// Whether `unparsed` has outgrown [`RETAINED_BYTES`].
    has_grown: bool,
    parser: Parser,
    parsed: Bytes,
    batch: Batch,
    answered: usize,
}

impl Backlog {
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.unparsed.extend_from_slice(bytes);
        self.needs_parse = true;
        self.has_grown |= self.unparsed.len() > RETAINED_BYTES;
    }

    /// Parses the next requests if all earlier ones are answered. An error is reported after the requests before it.
    pub(crate) fn refill(&mut self, limits: &Limits) -> Result<(), ProtocolError> {
        while self.is_empty() && self.needs_parse {
            self.answered = 0;
            let parsed = self.parser.parse(&self.unparsed, limits, &mut self.batch);
            let requests = &mut self.batch.requests;
            requests.truncate(
                requests
                    .partition_point(|request| request.end as usize <= BATCH_BYTES)
                    .max(1),
            );
            if let Some(last) = requests.last() {
                self.parsed = self.unparsed.split_to(last.end as usize).freeze();
                self.parser.reset();
                self.needs_parse = !self.unparsed.is_empty();
            } else {
                let skipped = parsed?;
                self.unparsed.advance(skipped);
                self.needs_parse = skipped > 0;
            }
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.batch.requests.len() - self.answered
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether no complete request is left.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_empty() && !self.needs_parse
    }

    pub(crate) fn args(&self, request: usize) -> Args<'_> {
        let (buffer, spans) = self.batch.slices(&self.parsed, self.answered + request);
        Args::new(buffer, spans)
    }

    /// Visits the unanswered requests, and then those at the start of the unparsed bytes, until `visit` returns false.
    pub(crate) fn peek_while(&self, limits: &Limits, mut visit: impl FnMut(Args<'_>) -> bool) {
        let visits_all =
            (0..self.len().min(PEEK_REQUESTS)).all(|request| visit(self.args(request)));
        if !visits_all || self.len() > PEEK_REQUESTS {
            return;
        }
        let (bytes, mut batch) = (
            &self.unparsed[..self.unparsed.len().min(PEEK_BYTES)],
            Batch::default(),
        );
        // `refill` reports an error in its turn.
        let _ = Parser::default().parse(bytes, limits, &mut batch);
        for request in 0..batch.requests.len() {
            let (buffer, spans) = batch.slices(bytes, request);
            if !visit(Args::new(buffer, spans)) {
                break;
            }
        }
    }

    /// Returns requests as the client sent them.
    pub(crate) fn bytes(&self, requests: Range<usize>) -> Bytes {
        let start = |request: usize| {
            (self.answered + request)
                .checked_sub(1)
                .map_or(0, |before| self.batch.requests[before].end as usize)
        };
        self.parsed
            .slice(start(requests.start)..start(requests.end))
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.answered += count;
        if self.is_empty() {
            self.parsed = Bytes::new();
            if self.has_grown && self.unparsed.is_empty() {
                *self = Backlog::default();
            }
        }
    }

    /// Returns the bytes behind the requests that are being forwarded.
    pub(crate) fn unparsed_bytes(&self) -> usize {
        self.unparsed.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.unparsed.len() + self.parsed.len()
    }
}
