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
use almandine_engine::clients::session::Whole;
use almandine_protocol::HalfRead;

use super::scratch::{READ_BUFFER, Scratch};
use super::{ConnectionActor, State};

/// The minimum size of a large argument in bytes, and the maximum size of its prefix.
pub(super) const LONG: usize = 64 * 1024;
/// Bytes of an argument that must arrive before it is moved to a dedicated block, so that stalled clients cost only as
/// much as they have sent.
const BEGUN: usize = LONG / 8;
/// The size of the first read after a large argument. It is small because the next request may be large too, and the
/// bytes from this read get copied.
const FIRST_READ: usize = 1024;
/// The full size is reserved once one part in this many has arrived. Until then the block doubles, so that merely
/// declaring a length costs nothing. The reservation takes address space, and memory only as bytes arrive.
const TRUSTED: usize = 64;
/// Space for the bytes that follow the argument: a divisor of its length, and a limit in bytes.
const AFTER: (usize, usize) = (32, 64 * 1024);

/// The state of a large argument that is being read.
pub(super) struct LongArgument {
    /// The bytes of the request before the argument.
    before: Vec<u8>,
    /// The declared length of the argument.
    length: usize,
    /// Whether the client has just sent an argument at least as large, so that the full size is reserved immediately.
    is_expected: bool,
    /// Whether the argument is complete and `prefix` has been appended to it.
    has_come: bool,
    /// Bytes read past the argument that are not in the query buffer yet.
    surplus: Vec<u8>,
}

impl ConnectionActor {
    /// Returns whether the query buffer holds just an incomplete large argument.
    pub(super) fn awaits_long(&self) -> bool {
        self.long.as_ref().is_some_and(|long| !long.has_come)
    }

    /// Returns the size limit for a read when the query buffer is empty.
    #[inline]
    pub(super) fn first_read_max(&self) -> usize {
        match self.last_long {
            0 => READ_BUFFER,
            _ => FIRST_READ,
        }
    }

    /// If the query buffer ends inside a large argument, moves that argument to the start of a new block.
    #[inline]
    pub(super) fn begin_long(&mut self) {
        let last_long = std::mem::take(&mut self.last_long);
        if let Some(HalfRead { at, length }) = self.parser.half_read()
            && length >= LONG
            && at <= LONG
            && let is_expected = length <= last_long
            && self.tail.len() >= at + if is_expected { 1 } else { BEGUN }
            && self.long.is_none()
            && self.state == State::Reading
        {
            let argument = self.tail.split_off(at);
            self.long = Some(Box::new(LongArgument {
                before: std::mem::replace(&mut self.tail, argument),
                length,
                is_expected,
                has_come: false,
                surplus: Vec::new(),
            }));
        }
    }

    /// Reads more of the large argument.
    pub(super) fn read_long(&mut self, task: &mut Task<'_>) -> Poll<io::Result<usize>> {
        let Some(long) = &self.long else {
            return Poll::Pending;
        };
        let complete = long.length + 2;
        // Request more than is missing, so that a short read shows that the socket is drained.
        let most = complete + AFTER.1.min(long.length / AFTER.0);
        let room = most + long.before.len();
        let (has, may_have) = (self.tail.len(), self.tail.capacity());
        if has == may_have {
            let doubled = room.min(2 * has);
            let is_trusted = long.is_expected || has >= room / TRUSTED;
            let wanted = if is_trusted { room } else { doubled };
            let _promise = ready!(self.poll_room(wanted - has, task));
            self.tail.reserve_exact(wanted - has);
        }
        let wants = most.min(self.tail.capacity()) - has;
        let outcome = self.socket.read_into(&mut self.tail, wants, task);
        if self.tail.len() >= complete
            && let Some(long) = &mut self.long
        {
            long.surplus = self.tail.split_off(complete);
            self.tail.extend_from_slice(&long.before);
            long.has_come = true;
            self.parser.put_first();
        }
        outcome
    }

    /// Runs the request with the large argument, and any that follow it in the block.
    pub(super) fn execute_long(&mut self, ctx: &mut Context<Self>) {
        let Some(mut long) = self.long.take() else {
            return;
        };
        let block = Arc::new(std::mem::take(&mut self.tail));
        let whole = Whole {
            block: block.clone(),
            length: long.length,
            before: long.before.len(),
        };
        if let Some(session) = &mut self.session {
            session.whole = Some(whole.clone());
        }
        let used = self.execute(&block, &mut Scratch::borrow(), ctx);
        if let Some(session) = &mut self.session {
            session.whole = None;
        }
        let newer = std::mem::take(&mut self.tail);
        debug_assert!(newer.is_empty());
        self.tail_is_fresh = !long.surplus.is_empty();
        if used > 0 {
            self.last_long = long.length;
            self.tail = block[used..].to_vec();
            self.tail_is_fresh |= !self.tail.is_empty();
            self.tail.append(&mut long.surplus);
        } else if self.state == State::Reading {
            // The request has more arguments that have not arrived yet.
            drop(whole);
            self.tail = Arc::try_unwrap(block).unwrap_or_else(|block| block.to_vec());
            self.tail.append(&mut long.surplus);
            self.long = Some(long);
        } else {
            // The request is paused. Restore its wire order so that it can be parsed again afterwards.
            self.tail = whole.in_order(block.len());
            self.tail.append(&mut long.surplus);
        }
    }
}
