//! Zero-copy reads of large arguments. The argument is read into the start of a dedicated block, so that a command can
//! store the block instead of stalling other clients with a large copy.
//!
//! ```text
//!   first read      *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n [first bytes]
//!                   [----------- prefix ----------------------]
//!   while reading   [argument ...]                              grows until it is complete
//!   when complete   [argument \r\n | prefix]                    executed; the value is the start of the block
//! ```

use std::io;
use std::sync::Arc;
use std::task::{Context as Task, Poll, ready};

use actix::Context;
use almandine_engine::clients::session::LargeRequest;
use almandine_protocol::PartialArgument;

use super::scratch::{READ_BUFFER, Scratch};
use super::{ConnectionActor, State};

/// The minimum size of a large argument in bytes, and the maximum size of its prefix.
pub(super) const LARGE_ARG_MIN: usize = 64 * 1024;
/// Bytes of an argument that must arrive before it is moved to a dedicated block, so that stalled clients cost only as
/// much as they have sent.
const SPLIT_THRESHOLD: usize = LARGE_ARG_MIN / 8;
/// The size of the first read after a large argument. It is small because the next request may be large too, and the
/// bytes from this read get copied.
const FIRST_READ: usize = 1024;
/// The full size is reserved once `1 / RESERVE_DIVISOR` of it has arrived. Until then the block doubles, so that merely
/// declaring a length costs nothing. The reservation takes address space, and memory only as bytes arrive.
const RESERVE_DIVISOR: usize = 64;
/// `(divisor, limit)`: the block has `min(length / divisor, limit)` extra bytes for input that follows the argument.
const TRAILING_SPACE: (usize, usize) = (32, 64 * 1024);

/// The state of a large argument that is being read.
pub(super) struct LargeArg {
    /// The bytes of the request before the argument.
    prefix: Vec<u8>,
    /// The declared length of the argument.
    length: usize,
    /// Whether the client has just sent an argument at least as large, so that the full size is reserved immediately.
    is_expected: bool,
    /// Whether the argument is complete and `prefix` has been appended to it.
    is_complete: bool,
    /// Bytes read past the argument that are not in the query buffer yet.
    trailing_bytes: Vec<u8>,
}

impl ConnectionActor {
    /// Returns whether the query buffer holds just an incomplete large argument.
    pub(super) fn is_reading_large_arg(&self) -> bool {
        self.large_arg.as_ref().is_some_and(|arg| !arg.is_complete)
    }

    /// Returns the size limit for a read when the query buffer is empty.
    #[inline]
    pub(super) fn first_read_max(&self) -> usize {
        match self.last_large_len {
            0 => READ_BUFFER,
            _ => FIRST_READ,
        }
    }

    /// If the query buffer ends inside a large argument, moves that argument to the start of a new block.
    #[inline]
    pub(super) fn start_large_arg(&mut self) {
        let last_len = std::mem::take(&mut self.last_large_len);
        if let Some(PartialArgument { at, length }) = self.parser.partial_argument()
            && length >= LARGE_ARG_MIN
            && at <= LARGE_ARG_MIN
            && let is_expected = length <= last_len
            && self.query_buf.len() >= at + if is_expected { 1 } else { SPLIT_THRESHOLD }
            && self.large_arg.is_none()
            && self.deferred.is_empty()
            && self.state == State::Reading
        {
            let argument = self.query_buf.split_off(at);
            self.large_arg = Some(Box::new(LargeArg {
                prefix: std::mem::replace(&mut self.query_buf, argument),
                length,
                is_expected,
                is_complete: false,
                trailing_bytes: Vec::new(),
            }));
        }
    }

    /// Reads more of the large argument.
    pub(super) fn read_large_arg(&mut self, task: &mut Task<'_>) -> Poll<io::Result<usize>> {
        let Some(arg) = &self.large_arg else {
            return Poll::Pending;
        };
        let complete_len = arg.length + 2;
        // Request more than is missing, so that a short read shows that the socket is drained.
        let max_len = complete_len + TRAILING_SPACE.1.min(arg.length / TRAILING_SPACE.0);
        let full_size = max_len + arg.prefix.len();
        let (filled, capacity) = (self.query_buf.len(), self.query_buf.capacity());
        if filled == capacity {
            let doubled = full_size.min(2 * filled);
            let reserve_all = arg.is_expected || filled >= full_size / RESERVE_DIVISOR;
            let wanted = if reserve_all { full_size } else { doubled };
            let _reservation = ready!(self.poll_reserve(wanted - filled, task));
            self.query_buf.reserve_exact(wanted - filled);
        }
        let read_len = max_len.min(self.query_buf.capacity()) - filled;
        let outcome = self.socket.read_into(&mut self.query_buf, read_len, task);
        if self.query_buf.len() >= complete_len
            && let Some(arg) = &mut self.large_arg
        {
            arg.trailing_bytes = self.query_buf.split_off(complete_len);
            self.query_buf.extend_from_slice(&arg.prefix);
            arg.is_complete = true;
            self.parser.expect_argument_at_front();
        }
        outcome
    }

    /// Runs the request with the large argument, and any that follow it in the block.
    pub(super) fn execute_large_arg(&mut self, ctx: &mut Context<Self>) {
        let Some(mut arg) = self.large_arg.take() else {
            return;
        };
        let block = Arc::new(std::mem::take(&mut self.query_buf));
        let request = LargeRequest {
            block: block.clone(),
            length: arg.length,
            before: arg.prefix.len(),
        };
        if let Some(session) = &mut self.session {
            session.large_request = Some(request.clone());
        }
        let used = self.execute(&block, &mut Scratch::borrow(), ctx);
        if let Some(session) = &mut self.session {
            session.large_request = None;
        }
        let newer = std::mem::take(&mut self.query_buf);
        debug_assert!(newer.is_empty());
        self.needs_parse = !arg.trailing_bytes.is_empty();
        if used > 0 {
            self.last_large_len = arg.length;
            self.query_buf = block[used..].to_vec();
            self.needs_parse |= !self.query_buf.is_empty();
            self.query_buf.append(&mut arg.trailing_bytes);
        } else if self.state == State::Reading {
            // The request has more arguments that have not arrived yet.
            drop(request);
            self.query_buf = Arc::try_unwrap(block).unwrap_or_else(|block| block.to_vec());
            self.query_buf.append(&mut arg.trailing_bytes);
            self.large_arg = Some(arg);
        } else {
            // The request is paused. Restore its wire order so that it can be parsed again afterwards.
            self.query_buf = request.to_wire_order(block.len());
            self.query_buf.append(&mut arg.trailing_bytes);
        }
    }
}
