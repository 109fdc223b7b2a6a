//! TLS on top of a client socket. The handshake is complete before a connection gets one.

use std::io::{self, ErrorKind, IoSlice};
use std::task::{Context, Poll, ready};

use almandine_tls::Session;

use super::socket::{DetachedSocket, Socket};

/// The read size, except within a large request. It exceeds one TLS record but stays below the size at which reads
/// bypass io_uring.
const RECORDS: usize = 24 * 1024;

/// A socket with an established TLS session.
pub(super) struct TlsSocket {
    below: Socket,
    /// `None` once the socket is detached.
    session: Option<Box<Session>>,
}

impl TlsSocket {
    pub(super) fn new(below: Socket, session: Box<Session>) -> Self {
        TlsSocket {
            below,
            session: Some(session),
        }
    }

    /// Reads plaintext into `buf`. Returns 0 at EOF.
    pub(super) fn poll_read(
        &mut self,
        room: &mut [u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut used = 0;
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(room.len() - used);
            room[used..used + count].copy_from_slice(&bytes[..count]);
            used += count;
            count
        };
        self.poll(take, RECORDS, task)
    }

    /// Appends at most `max_len` bytes of plaintext to `dest`.
    pub(super) fn poll_read_into(
        &mut self,
        tail: &mut Vec<u8>,
        most: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut wants = most;
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(wants);
            tail.extend_from_slice(&bytes[..count]);
            wants -= count;
            count
        };
        self.poll(take, most.max(RECORDS), task)
    }

    fn poll(
        &mut self,
        take: impl FnMut(&[u8]) -> usize,
        most: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let TlsSocket { below, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        let read = session.read(take, |records| below.read_into(records, most, task));
        if session.has_answers() {
            match session.flush(|records| now(below.poll_write(records, task))) {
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
        let TlsSocket { below, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        session.write(bytes, |records| below.try_write(records))
    }

    /// See [`Socket::try_write_parts`].
    pub(super) fn try_write_parts(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let TlsSocket { below, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        session.write_parts(parts, |records| below.try_write(records))
    }

    /// See [`Socket::poll_write`].
    pub(super) fn poll_write(
        &mut self,
        bytes: &[u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let TlsSocket { below, session } = self;
        let session = session.as_mut().ok_or(ErrorKind::NotConnected)?;
        match session.write(bytes, |records| now(below.poll_write(records, task))) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            outcome => Poll::Ready(outcome),
        }
    }

    /// Detaches the socket and its session so that they can move to another thread.
    pub(super) fn poll_leave(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<DetachedSocket>> {
        let mut left = ready!(self.below.poll_leave(task))?;
        let mut session = self.session.take().ok_or(ErrorKind::NotConnected)?;
        let received = session.receive(&left.unread);
        received.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        left.unread = session.heard();
        left.session = Some(session);
        Poll::Ready(Ok(left))
    }

    /// Returns `Ready` once the kernel has accepted all written bytes.
    pub(super) fn poll_drained(&mut self, task: &mut Context<'_>) -> Poll<()> {
        self.below.poll_drained(task)
    }
}

impl Drop for TlsSocket {
    /// Sends `close_notify`, so that the peer can distinguish a clean close from truncation.
    fn drop(&mut self) {
        if let Some(session) = &mut self.session {
            session.close(|records| self.below.try_write(records));
        }
    }
}

/// Converts `Pending` to `WouldBlock`.
fn now(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    match polled {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}
