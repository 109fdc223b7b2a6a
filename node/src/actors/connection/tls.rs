//! TLS on top of a client socket. The handshake is complete before a connection gets one.

use std::io::{self, ErrorKind, IoSlice};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use almandine_tls::Session;

use super::ConnectionActor;
use super::socket::{DetachedSocket, Socket};
use crate::actors::stream::{nonblocking, to_poll};

/// The read size, except within a large request. It exceeds one TLS record but stays below the size at which reads
/// bypass io_uring.
const READ_SIZE: usize = 24 * 1024;
/// With fewer records left, a connection closes once it has no partial request or open transaction.
pub(in crate::actors) const RECORDS_LOW: u64 = 1 << 19;
/// With fewer records left, it runs no more requests. The remainder carries up to 4 GiB of pending replies.
const RECORDS_RESERVED: u64 = 1 << 18;

/// A socket with an established TLS session.
pub(super) struct TlsSocket {
    inner: Socket,
    /// `None` once the socket is detached.
    session: Option<Box<Session>>,
}

impl TlsSocket {
    pub(super) fn new(inner: Socket, session: Box<Session>) -> Self {
        TlsSocket {
            inner,
            session: Some(session),
        }
    }

    /// See [`Session::records_left`].
    pub(super) fn records_left(&self) -> Option<u64> {
        self.session.as_ref()?.records_left()
    }

    /// Reads plaintext into `buf`. Returns 0 at EOF.
    pub(super) fn poll_read(
        &mut self,
        buf: &mut [u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut used = 0;
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(buf.len() - used);
            buf[used..used + count].copy_from_slice(&bytes[..count]);
            used += count;
            count
        };
        self.poll(take, READ_SIZE, task)
    }

    /// Appends at most `max_len` bytes of plaintext to `dest`.
    pub(super) fn poll_read_into(
        &mut self,
        dest: &mut Vec<u8>,
        max_len: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut remaining = max_len;
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(remaining);
            dest.extend_from_slice(&bytes[..count]);
            remaining -= count;
            count
        };
        self.poll(take, max_len.max(READ_SIZE), task)
    }

    fn poll(
        &mut self,
        take: impl FnMut(&[u8]) -> usize,
        max_len: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let TlsSocket { inner, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        let read = session.read(take, |records| inner.read_into(records, max_len, task));
        if session.needs_flush() {
            match session.flush(|records| nonblocking(inner.poll_write(records, task))) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                _ => {}
            }
        }
        read
    }

    /// See [`Socket::try_write`].
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let TlsSocket { inner, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        session.write(bytes, |records| inner.try_write(records))
    }

    /// See [`Socket::try_write_parts`].
    pub(super) fn try_write_parts(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let TlsSocket { inner, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        session.write_parts(parts, |records| inner.try_write(records))
    }

    /// See [`Socket::poll_write`].
    pub(super) fn poll_write(
        &mut self,
        bytes: &[u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let TlsSocket { inner, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        to_poll(session.write(bytes, |records| {
            nonblocking(inner.poll_write(records, task))
        }))
    }

    /// Detaches the socket and its session so that they can move to another thread.
    pub(super) fn poll_detach(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<DetachedSocket>> {
        let mut detached = ready!(self.inner.poll_detach(task))?;
        let mut session = self.session.take().ok_or(ErrorKind::NotConnected)?;
        let received = session.receive(&detached.unread);
        received.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        detached.unread = session.take_plaintext();
        detached.session = Some(session);
        Poll::Ready(Ok(detached))
    }

    /// Returns `Ready` once the kernel has accepted all written bytes.
    pub(super) fn poll_drained(&mut self, task: &mut Context<'_>) -> Poll<()> {
        self.inner.poll_drained(task)
    }
}

impl Drop for TlsSocket {
    /// Sends `close_notify`, so that the peer can distinguish a clean close from truncation.
    fn drop(&mut self) {
        if let Some(session) = &mut self.session {
            session.close(|records| self.inner.try_write(records));
        }
    }
}

impl ConnectionActor {
    /// Returns whether to close before the next request, because the TLS 1.2 key could soon be exhausted within a reply.
    #[inline]
    pub(super) fn is_tls_key_expiring(&self) -> bool {
        let Some(left) = self.socket.tls_records_left() else {
            return false;
        };
        let skipped = &self.node.debug_flags.tls_skipped_records;
        match left.saturating_sub(skipped.load(Ordering::Relaxed)) {
            RECORDS_LOW.. => false,
            RECORDS_RESERVED.. => {
                let session = self.session.as_ref();
                self.query_buf.is_empty()
                    && self.large_arg.is_none()
                    && session.is_some_and(|session| session.transaction.is_none())
            }
            _ => true,
        }
    }
}
