//! A plain or TLS stream for replication, MIGRATE, the cluster bus and the Sentinel port.

use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use almandine_platform::net::{
    OwnedSocket, duplicate, register_stream, set_receive_threshold, socket_id,
};
use almandine_tls::Session;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::TcpStream;

/// The first byte of a TLS connection.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;
/// The read size for TLS records, in bytes.
const READ_SIZE: usize = 128 << 10;

/// A socket with an optional TLS session. With TLS, a write that did not complete must be retried with the same bytes.
pub(super) struct Stream {
    socket: TcpStream,
    session: Option<Box<Session>>,
}

impl Stream {
    /// Wraps a connection without TLS.
    pub(super) fn plain(stream: TcpStream) -> Self {
        Stream {
            socket: stream,
            session: None,
        }
    }

    /// Registers a TCP or Unix socket with the current thread, using TLS if `session` is given.
    pub(super) fn open(socket: OwnedSocket, session: Option<Box<Session>>) -> io::Result<Self> {
        Ok(Stream {
            socket: register_stream(socket)?,
            session,
        })
    }

    /// Takes the connection off this thread, for [`Stream::open`] on another one.
    pub(super) fn detach(mut self) -> io::Result<(OwnedSocket, Option<Box<Session>>)> {
        Ok((duplicate(&self.socket)?, self.session.take()))
    }

    /// See [`socket_id`].
    pub(super) fn id(&self) -> i32 {
        socket_id(&self.socket)
    }

    /// Returns whether the stream uses TLS.
    pub(super) fn is_secure(&self) -> bool {
        self.session.is_some()
    }

    /// Makes the stream readable only with this many bytes, or at its end, where the system supports that.
    pub(super) fn wake_at(&self, bytes: usize) -> io::Result<()> {
        set_receive_threshold(&self.socket, bytes)
    }

    /// Waits until the stream is readable or, if `writes` is set, writable.
    pub(super) async fn ready(&mut self, writes: bool) -> io::Result<Ready> {
        let interest = match writes {
            true => Interest::READABLE | Interest::WRITABLE,
            false => Interest::READABLE,
        };
        self.ready_for(interest).await
    }

    pub(super) async fn ready_for(&mut self, interest: Interest) -> io::Result<Ready> {
        self.socket.ready(interest).await
    }

    /// Reads without blocking. Returns 0 at EOF.
    pub(super) fn try_read(&mut self, into: &mut Vec<u8>) -> io::Result<usize> {
        let Stream { socket, session } = self;
        let Some(session) = session else {
            return read_available(socket, into);
        };
        let take = |bytes: &[u8]| {
            into.extend_from_slice(bytes);
            bytes.len()
        };
        let read = session.read(take, |records| {
            records.reserve(READ_SIZE);
            to_poll(socket.try_read_buf(records))
        });
        if session.needs_flush() {
            // Anything that cannot be sent now goes out with the next write.
            let _ = session.flush(|records| socket.try_write(records));
        }
        nonblocking(read)
    }

    /// Writes without blocking.
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.session {
            None => self.socket.try_write(bytes),
            Some(session) => session.write(bytes, |records| self.socket.try_write(records)),
        }
    }
}

/// Unlike `try_read_buf`, this takes a short read as the end of the input, which saves the read that would find none.
fn read_available(socket: &mut TcpStream, into: &mut Vec<u8>) -> io::Result<usize> {
    nonblocking(pin!(socket.read_buf(into)).poll(&mut Context::from_waker(Waker::noop())))
}

/// Appends the available input to `into`.
fn poll_append(
    socket: &TcpStream,
    into: &mut Vec<u8>,
    task: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    into.reserve(READ_SIZE);
    loop {
        match socket.try_read_buf(into) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            outcome => return Poll::Ready(outcome),
        }
        ready!(socket.poll_read_ready(task))?;
    }
}

/// Writes without blocking. After `WouldBlock`, `task` is woken when the socket is writable.
fn write_or_wake(
    socket: &mut TcpStream,
    bytes: &[u8],
    task: &mut Context<'_>,
) -> io::Result<usize> {
    nonblocking(Pin::new(socket).poll_write(task, bytes))
}

/// Converts `Pending` to `WouldBlock`.
pub(super) fn nonblocking<T>(polled: Poll<io::Result<T>>) -> io::Result<T> {
    match polled {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

/// Converts `WouldBlock` to `Pending`.
pub(super) fn to_poll<T>(outcome: io::Result<T>) -> Poll<io::Result<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        outcome => Poll::Ready(outcome),
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Stream { socket, session } = self.get_mut();
        let Some(session) = session else {
            return Pin::new(socket).poll_read(task, buf);
        };
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(buf.remaining());
            buf.put_slice(&bytes[..count]);
            count
        };
        let read = session.read(take, |records| poll_append(socket, records, task));
        if session.needs_flush() {
            let flushed = session.flush(|records| write_or_wake(socket, records, task));
            if let Poll::Ready(Err(error)) = to_poll(flushed) {
                return Poll::Ready(Err(error));
            }
        }
        read.map_ok(|_| ())
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Stream { socket, session } = self.get_mut();
        let mut send = |bytes: &[u8]| write_or_wake(socket, bytes, task);
        to_poll(match session {
            None => send(bytes),
            Some(session) => session.write(bytes, send),
        })
    }

    /// Accepted writes are never buffered.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, session } = self.get_mut();
        if let Some(session) = session {
            session.close(|records| socket.try_write(records));
        }
        Pin::new(socket).poll_shutdown(task)
    }
}

impl Drop for Stream {
    /// Sends `close_notify`, so that the peer can distinguish a clean close from truncation.
    fn drop(&mut self) {
        if let Some(session) = &mut self.session {
            session.close(|records| self.socket.try_write(records));
        }
    }
}
