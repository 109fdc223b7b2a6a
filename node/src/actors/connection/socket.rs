//! A TCP or Unix client socket, driven by the thread's reactor or io_uring and optionally wrapped in TLS.

use std::fmt;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::Deref;
use std::task::{Context, Poll, ready};

use almandine_platform::net::{OwnedSocket, ReactorSocket, duplicate, register_stream};
use almandine_storage::SharedBytes;
use almandine_tls::Session;
use tokio::io::AsyncWriteExt;

use super::io_uring::{EpollQuotaPermit, RingSocket};
use super::tls::TlsSocket;

/// Maximum bytes per read, which bounds the delay for other connections.
const READ_MAX: usize = 256 * 1024;

/// A client socket with any backend.
pub struct Socket {
    backend: Backend,
    /// Input that the ring had received before the fallback to epoll.
    unread: Vec<u8>,
    _epoll_quota_permit: Option<EpollQuotaPermit>,
}

enum Backend {
    Reactor(ReactorSocket),
    Ring(RingSocket),
    Tls(Box<TlsSocket>),
}

/// A socket that can be sent to another thread.
pub(super) struct DetachedSocket {
    pub(super) socket: OwnedSocket,
    /// The TLS session, if any.
    pub(super) session: Option<Box<Session>>,
    /// Input that was received but not consumed.
    pub(super) unread: Vec<u8>,
}

/// The bytes returned by a read.
pub(in crate::actors) enum Bytes<'a> {
    /// In the caller's buffer.
    Borrowed(&'a [u8]),
    /// Received by io_uring.
    #[cfg(target_os = "linux")]
    Ring(super::io_uring::RecvChunk),
    /// Received before the fallback to epoll.
    Owned(Vec<u8>),
}

impl Deref for Bytes<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Bytes::Borrowed(bytes) => bytes,
            #[cfg(target_os = "linux")]
            Bytes::Ring(chunk) => chunk,
            Bytes::Owned(bytes) => bytes,
        }
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self.backend {
            Backend::Reactor(_) => "reactor",
            Backend::Ring(_) => "ring",
            Backend::Tls(_) => "tls",
        })
    }
}

impl Socket {
    /// Registers a connected socket, with its TLS session if any, on the current thread.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered with the reactor.
    pub fn adopt(socket: OwnedSocket, session: Option<Box<Session>>) -> io::Result<Self> {
        let plain = Socket::with_backend(match super::io_uring::for_next_client() {
            Some(ring) => Backend::Ring(ring.adopt(socket)),
            None => Backend::Reactor(ReactorSocket::adopt(socket)?),
        });
        Ok(match session {
            None => plain,
            Some(session) => Socket {
                backend: Backend::Tls(Box::new(TlsSocket::new(plain, session))),
                unread: Vec::new(),
                _epoll_quota_permit: None,
            },
        })
    }

    fn with_backend(backend: Backend) -> Self {
        let uses_epoll = !matches!(backend, Backend::Ring(_));
        Socket {
            backend,
            unread: Vec::new(),
            _epoll_quota_permit: uses_epoll.then(EpollQuotaPermit::take).flatten(),
        }
    }

    /// Moves the socket to epoll if this thread has disabled io_uring. Returns `Ready` once the socket is usable.
    #[inline]
    fn poll_fallback(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.backend {
            Backend::Ring(socket) if super::io_uring::is_disabled() => {
                let (fd, unread) = ready!(socket.poll_detach(task))?;
                self.backend = Backend::Reactor(ReactorSocket::adopt(fd)?);
                self.unread = unread;
                Poll::Ready(Ok(()))
            }
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Reads, using `buf` if the backend has no buffer. An empty result means EOF.
    pub(in crate::actors) fn poll_read<'a>(
        &mut self,
        buf: &'a mut [u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<Bytes<'a>>> {
        ready!(self.poll_fallback(task))?;
        if !self.unread.is_empty() {
            return Poll::Ready(Ok(Bytes::Owned(std::mem::take(&mut self.unread))));
        }
        match &mut self.backend {
            Backend::Ring(socket) => socket.poll_read(buf, task),
            Backend::Reactor(socket) => {
                let count = ready!(socket.poll_read(buf, task))?;
                Poll::Ready(Ok(Bytes::Borrowed(&buf[..count])))
            }
            Backend::Tls(socket) => {
                let count = ready!(socket.poll_read(buf, task))?;
                Poll::Ready(Ok(Bytes::Borrowed(&buf[..count])))
            }
        }
    }

    /// Appends to `dest` at most the `needed` bytes that the current request lacks. Returns 0 at EOF.
    pub(super) fn read_into(
        &mut self,
        dest: &mut Vec<u8>,
        needed: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_fallback(task))?;
        if !self.unread.is_empty() {
            let count = needed.min(self.unread.len());
            dest.extend(self.unread.drain(..count));
            return Poll::Ready(Ok(count));
        }
        let max_len = needed.min(READ_MAX);
        match &mut self.backend {
            Backend::Reactor(socket) => {
                dest.reserve(needed);
                socket.poll_append(dest, max_len, task)
            }
            Backend::Ring(socket) => socket.poll_read_into(dest, max_len, task),
            Backend::Tls(socket) => socket.poll_read_into(dest, max_len, task),
        }
    }

    /// See [`Session::records_left`]. Returns `None` without TLS.
    #[inline]
    pub(in crate::actors) fn tls_records_left(&self) -> Option<u64> {
        match &self.backend {
            Backend::Tls(socket) => socket.records_left(),
            Backend::Reactor(_) | Backend::Ring(_) => None,
        }
    }

    /// Detaches the socket so that it can move to another thread.
    pub(super) fn poll_detach(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<DetachedSocket>> {
        let (socket, unread) = match &mut self.backend {
            Backend::Reactor(socket) => (duplicate(socket)?, std::mem::take(&mut self.unread)),
            Backend::Ring(socket) => ready!(socket.poll_detach(task))?,
            Backend::Tls(socket) => return socket.poll_detach(task),
        };
        Poll::Ready(Ok(DetachedSocket {
            socket,
            session: None,
            unread,
        }))
    }

    /// Ends the output, and discards input until the client closes. To close a socket with unread input would reset it,
    /// and lose the replies that the kernel has yet to send.
    pub(in crate::actors) async fn close_gently(&mut self) -> io::Result<()> {
        let detached = poll_fn(|task| self.poll_detach(task)).await?;
        let mut stream = register_stream(detached.socket)?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink())
            .await
            .map(drop)
    }

    /// Writes without blocking. The next write must start with the bytes that were not accepted.
    ///
    /// # Errors
    /// `WouldBlock` if nothing can be written now. Any other error is fatal to the connection.
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.backend {
            Backend::Reactor(socket) => socket.try_write(bytes),
            Backend::Ring(socket) => socket.try_write(bytes),
            Backend::Tls(socket) => socket.try_write(bytes),
        }
    }

    /// The vectored form of [`Socket::try_write`].
    pub(super) fn try_write_parts(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.backend {
            Backend::Reactor(socket) => socket.try_write_parts(parts),
            Backend::Ring(socket) => socket.try_write_parts(parts),
            Backend::Tls(socket) => socket.try_write_parts(parts),
        }
    }

    /// Queues a large value and the bytes around it for the next io_uring submission. Queues everything, or nothing and
    /// returns `false`.
    pub(super) fn try_batch(&mut self, before: &[u8], value: &SharedBytes, after: &[u8]) -> bool {
        match &self.backend {
            Backend::Ring(socket) => socket.try_batch(before, value, after),
            Backend::Reactor(_) | Backend::Tls(_) => false,
        }
    }

    /// Like [`Socket::try_write`], but wakes `task` when the socket is writable again.
    pub(super) fn poll_write(
        &mut self,
        bytes: &[u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_fallback(task))?;
        match &mut self.backend {
            Backend::Reactor(socket) => socket.poll_write(bytes, task),
            Backend::Ring(socket) => socket.poll_write(bytes, task),
            Backend::Tls(socket) => socket.poll_write(bytes, task),
        }
    }

    /// Returns `Ready` once the kernel has accepted all written bytes.
    pub(in crate::actors) fn poll_drained(&mut self, task: &mut Context<'_>) -> Poll<()> {
        match &mut self.backend {
            Backend::Reactor(_) => Poll::Ready(()),
            Backend::Ring(socket) => socket.poll_drained(task),
            Backend::Tls(socket) => socket.poll_drained(task),
        }
    }
}
