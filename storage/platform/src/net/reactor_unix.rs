//! A socket that is always registered for reading, but for writing only while a write is blocked.
//!
//! A Unix socket signals writability whenever the peer reads a reply, so a permanent write interest would cost two
//! wake-ups per request.

use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// A client socket driven by the thread's reactor.
pub struct ReactorSocket {
    input: AsyncFd<OwnedFd>,
    /// A duplicate descriptor, registered while a write is blocked.
    output: Option<AsyncFd<OwnedFd>>,
}

impl ReactorSocket {
    /// Registers a socket with the current thread's reactor.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered.
    #[inline]
    pub fn adopt(socket: OwnedFd) -> io::Result<Self> {
        SockRef::from(&socket).set_nonblocking(true)?;
        Ok(ReactorSocket {
            input: register(socket, Interest::READABLE)?,
            output: None,
        })
    }

    /// Reads into `buf`. Returns 0 at EOF.
    #[inline]
    pub fn poll_read(&mut self, buf: &mut [u8], task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let buf: *mut [u8] = buf;
        // SAFETY: the layout is the same, and only initialized bytes are written.
        self.poll_receive(unsafe { &mut *(buf as *mut [MaybeUninit<u8>]) }, task)
    }

    /// Appends at most `max_len` bytes to `dest`. Returns 0 at EOF.
    #[inline]
    pub fn poll_append(
        &mut self,
        dest: &mut Vec<u8>,
        max_len: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        dest.reserve(max_len);
        let count = ready!(self.poll_receive(&mut dest.spare_capacity_mut()[..max_len], task))?;
        // SAFETY: the kernel has initialized `count` bytes of the spare capacity.
        unsafe { dest.set_len(dest.len() + count) };
        Poll::Ready(Ok(count))
    }

    #[inline]
    fn poll_receive(
        &mut self,
        buf: &mut [MaybeUninit<u8>],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.input.poll_read_ready(task))?;
            let Ok(outcome) = ready.try_io(|socket| SockRef::from(socket).recv(buf)) else {
                continue;
            };
            match outcome {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => {
                    // A short read has drained the socket, so save the system call that would return `WouldBlock`.
                    if matches!(outcome, Ok(count) if 0 < count && count < buf.len()) {
                        ready.clear_ready();
                    }
                    return Poll::Ready(outcome);
                }
            }
        }
    }

    /// Writes without blocking.
    #[inline]
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match SockRef::from(&self.input).send(bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }

    /// Writes several slices without blocking.
    #[inline]
    pub fn try_write_parts(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(&self.input).send_vectored(parts)
    }

    /// Writes once the socket is writable.
    #[inline]
    pub fn poll_write(&mut self, bytes: &[u8], task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        loop {
            match self.try_write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                outcome => {
                    self.output = None;
                    return Poll::Ready(outcome);
                }
            }
            if self.output.is_none() {
                let socket = self.input.get_ref().try_clone()?;
                self.output = Some(register(socket, Interest::WRITABLE)?);
            }
            if let Some(output) = &self.output {
                ready!(output.poll_write_ready(task))?.clear_ready();
            }
        }
    }
}

fn register(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the descriptor is owned and is closed only after it is deregistered.
    let registered = unsafe { AsyncFd::register_with_interest(socket, interest) };
    registered.map_err(io::Error::from)
}

impl AsFd for ReactorSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.input.get_ref().as_fd()
    }
}
