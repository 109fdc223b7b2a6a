//! In a pipeline of values of some kilobytes, nearly every read ends inside a request. Putting that *remainder* in front of
//! the next read copies less than appending the read to it.

use std::sync::atomic::Ordering;
use std::task::{Context as Task, Poll};

use actix::Context;
use almandine_resources::moment::now_ms;

use super::scratch::{READ_BUFFER, Scratch};
use super::socket::Bytes;
use super::{ConnectionActor, Read};

impl ConnectionActor {
    /// Returns whether the query buffer leaves at least half of the thread's buffer for the next read.
    pub(super) fn has_short_remainder(&self) -> bool {
        self.large_arg.is_none() && self.query_buf.len() + self.memory.queued() <= READ_BUFFER / 2
    }

    pub(super) fn read_behind_remainder(
        &mut self,
        ctx: &mut Context<Self>,
        task: &mut Task<'_>,
    ) -> Read {
        let mut scratch = Scratch::borrow();
        let kept = self.query_buf.len();
        let bytes = match self.socket.poll_read(&mut scratch.read[kept..], task) {
            Poll::Pending => return Read::Pending,
            Poll::Ready(Err(_)) => return Read::Closed,
            Poll::Ready(Ok(bytes)) if bytes.is_empty() => return Read::Eof,
            Poll::Ready(Ok(bytes)) => bytes,
        };
        let count = bytes.len();
        self.count_read(count);
        self.client.active_ms.store(now_ms(), Ordering::Relaxed);
        if count <= kept || !matches!(bytes, Bytes::Borrowed(_)) {
            self.query_buf.extend_from_slice(&bytes);
            self.needs_parse = true;
            return Read::Bytes;
        }
        drop(bytes);
        let mut buf = std::mem::take(&mut scratch.read);
        buf[..kept].copy_from_slice(&std::mem::take(&mut self.query_buf));
        self.execute_read(&buf[..kept + count], &mut scratch, ctx);
        scratch.read = buf;
        Read::Bytes
    }

    /// Runs the complete requests in `bytes`, and keeps the remainder.
    #[inline]
    pub(super) fn execute_read(
        &mut self,
        bytes: &[u8],
        scratch: &mut Scratch,
        ctx: &mut Context<Self>,
    ) {
        let used = self.execute(bytes, scratch, ctx);
        self.query_buf.extend_from_slice(&bytes[used..]);
        self.start_large_arg();
    }
}
