//! A client socket on Windows. The reactor polls sockets without binding them to its completion port, so a duplicate
//! can move to another thread.

use std::io::{self, IoSlice};
use std::os::windows::io::{AsSocket, BorrowedSocket, OwnedSocket};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Windows accepts a send of any size into kernel memory, where no output buffer limit would apply.
const SEND_MAX: usize = 1 << 20;

pub struct ReactorSocket(TcpStream);

impl ReactorSocket {
    pub fn adopt(socket: OwnedSocket) -> io::Result<Self> {
        super::register_stream(socket).map(ReactorSocket)
    }

    pub fn poll_read(&mut self, buf: &mut [u8], task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.poll_receive(ReadBuf::new(buf), task)
    }

    pub fn poll_append(
        &mut self,
        dest: &mut Vec<u8>,
        max_len: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        dest.reserve(max_len);
        let buf = ReadBuf::uninit(&mut dest.spare_capacity_mut()[..max_len]);
        let count = ready!(self.poll_receive(buf, task))?;
        // SAFETY: the kernel has initialized `count` bytes of the spare capacity.
        unsafe { dest.set_len(dest.len() + count) };
        Poll::Ready(Ok(count))
    }

    fn poll_receive(
        &mut self,
        mut buf: ReadBuf<'_>,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.0).poll_read(task, &mut buf))?;
        Poll::Ready(Ok(buf.filled().len()))
    }

    /// Bypasses the reactor, which reports a new socket as not writable until it has polled it.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        SockRef::from(&self.0).send(bounded(bytes))
    }

    pub fn try_write_parts(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let total: usize = parts.iter().map(|it| it.len()).sum();
        match parts.iter().find(|it| !it.is_empty()) {
            Some(first) if total > SEND_MAX => self.try_write(first),
            _ => SockRef::from(&self.0).send_vectored(parts),
        }
    }

    pub fn poll_write(&mut self, bytes: &[u8], task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bounded(bytes))
    }
}

fn bounded(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(SEND_MAX)]
}

impl AsSocket for ReactorSocket {
    fn as_socket(&self) -> BorrowedSocket<'_> {
        self.0.as_socket()
    }
}
