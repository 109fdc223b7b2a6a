//! A plain or TLS stream for replication, MIGRATE, the cluster bus and the Sentinel port.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use almandine_tls::Session;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream};

/// The first byte of a TLS connection.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;
/// The read size for TLS records, in bytes.
const READ_SIZE: usize = 128 << 10;

/// A socket with an optional TLS session. With TLS, a write that did not complete must be retried with the same bytes.
pub(super) struct Stream {
    socket: Socket,
    session: Option<Box<Session>>,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    /// Wraps a connection without TLS.
    pub(super) fn plain(stream: TcpStream) -> Self {
        Stream {
            socket: Socket::Tcp(stream),
            session: None,
        }
    }

    /// Registers `fd` with the current thread, using TLS if `session` is given.
    pub(super) fn open(
        fd: OwnedFd,
        is_unix: bool,
        session: Option<Box<Session>>,
    ) -> io::Result<Self> {
        let socket = if is_unix {
            let stream = std::os::unix::net::UnixStream::from(fd);
            stream.set_nonblocking(true)?;
            Socket::Unix(UnixStream::from_std(stream)?)
        } else {
            let stream = std::net::TcpStream::from(fd);
            stream.set_nonblocking(true)?;
            Socket::Tcp(TcpStream::from_std(stream)?)
        };
        Ok(Stream { socket, session })
    }

    /// Takes the connection off this thread, for [`Stream::open`] on another one.
    pub(super) fn detach(mut self) -> io::Result<(OwnedFd, Option<Box<Session>>)> {
        let fd = match &self.socket {
            Socket::Tcp(stream) => stream.as_fd(),
            Socket::Unix(stream) => stream.as_fd(),
        };
        Ok((fd.try_clone_to_owned()?, self.session.take()))
    }

    /// Returns whether the stream uses TLS.
    pub(super) fn is_secure(&self) -> bool {
        self.session.is_some()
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
        match &self.socket {
            Socket::Tcp(stream) => stream.ready(interest).await,
            Socket::Unix(stream) => stream.ready(interest).await,
        }
    }

    /// Reads without blocking. Returns 0 at EOF.
    pub(super) fn try_read(&mut self, into: &mut Vec<u8>) -> io::Result<usize> {
        let Stream { socket, session } = self;
        let Some(session) = session else {
            return socket.try_read(into);
        };
        let take = |bytes: &[u8]| {
            into.extend_from_slice(bytes);
            bytes.len()
        };
        let read = session.read(take, |records| {
            records.reserve(READ_SIZE);
            match socket.try_read(records) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
                outcome => Poll::Ready(outcome),
            }
        });
        if session.needs_flush() {
            // Anything that cannot be sent now goes out with the next write.
            let _ = session.flush(|records| socket.try_write(records));
        }
        match read {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }

    /// Writes without blocking.
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.session {
            None => self.socket.try_write(bytes),
            Some(session) => session.write(bytes, |records| self.socket.try_write(records)),
        }
    }
}

impl Socket {
    fn try_read(&self, into: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_read_buf(into),
            Socket::Unix(stream) => stream.try_read_buf(into),
        }
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_write(bytes),
            Socket::Unix(stream) => stream.try_write(bytes),
        }
    }

    /// Appends the available input to `into`.
    fn poll_append(&self, into: &mut Vec<u8>, task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        into.reserve(READ_SIZE);
        loop {
            match self.try_read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                outcome => return Poll::Ready(outcome),
            }
            ready!(match self {
                Socket::Tcp(stream) => stream.poll_read_ready(task),
                Socket::Unix(stream) => stream.poll_read_ready(task),
            })?;
        }
    }

    /// Writes without blocking. After `WouldBlock`, `task` is woken when the socket is writable.
    fn write_or_wake(&mut self, bytes: &[u8], task: &mut Context<'_>) -> io::Result<usize> {
        let polled = match self {
            Socket::Tcp(stream) => Pin::new(stream).poll_write(task, bytes),
            Socket::Unix(stream) => Pin::new(stream).poll_write(task, bytes),
        };
        match polled {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

/// Converts `WouldBlock` to `Pending`.
fn to_poll<T>(outcome: io::Result<T>) -> Poll<io::Result<T>> {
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
            return match socket {
                Socket::Tcp(stream) => Pin::new(stream).poll_read(task, buf),
                Socket::Unix(stream) => Pin::new(stream).poll_read(task, buf),
            };
        };
        let take = |bytes: &[u8]| {
            let count = bytes.len().min(buf.remaining());
            buf.put_slice(&bytes[..count]);
            count
        };
        let read = session.read(take, |records| socket.poll_append(records, task));
        if session.needs_flush() {
            let flushed = session.flush(|records| socket.write_or_wake(records, task));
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
        let mut send = |bytes: &[u8]| socket.write_or_wake(bytes, task);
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
        match socket {
            Socket::Tcp(stream) => Pin::new(stream).poll_shutdown(task),
            Socket::Unix(stream) => Pin::new(stream).poll_shutdown(task),
        }
    }
}

impl AsRawFd for Stream {
    fn as_raw_fd(&self) -> RawFd {
        match &self.socket {
            Socket::Tcp(stream) => stream.as_raw_fd(),
            Socket::Unix(stream) => stream.as_raw_fd(),
        }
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
