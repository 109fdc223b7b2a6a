//! A connection's handle to its entry (slot) in the io_uring connection table. Operations are submitted together once
//! per event loop iteration (a turn).

use std::io::{self, ErrorKind, IoSlice, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::task::{Context, Poll, ready};

use almandine_storage::SharedBytes;
use socket2::{SockRef, Socket};

use super::super::socket::Bytes;
use super::super::store_waker;
use super::buffers::BUFFER_SIZE;
use super::direct::receive_into;
use super::outgoing::Outgoing;
use super::{OUT_MAX, PollState, Receive, RecvChunk, Ring, SocketState, State, is_disabled};

/// Reads and writes of at least this many bytes bypass the ring, because the copy would cost more than the ring saves.
const DIRECT_IO_MIN: usize = 32 * 1024;
/// Values up to this size are batched with the other replies of the turn. Sending them immediately would evict the
/// request path from the CPU cache. The size is bounded because output buffer limits do not count bytes in the ring.
const BATCHED_MAX: usize = 256 * 1024;
/// After a large read, reads bypass the ring until this many were short. The next request may be large too and would
/// exhaust the buffer pool.
const DIRECT_READS: u8 = 16;

/// A client socket driven by io_uring. On drop, queued output is still sent as far as the socket accepts it.
pub(in super::super) struct RingSocket {
    ring: Ring,
    index: u32,
}

impl RingSocket {
    pub(super) fn new(ring: Ring, index: u32) -> Self {
        RingSocket { ring, index }
    }

    /// Returns received bytes, in `buf` or in a pooled buffer. An empty result means EOF.
    pub(in super::super) fn poll_read<'a>(
        &mut self,
        buf: &'a mut [u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<Bytes<'a>>> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        if let Some(chunk) = slot.inbox.pop_front() {
            if chunk.len() == BUFFER_SIZE
                && slot.first().is_some_and(|next| next.len() == BUFFER_SIZE)
            {
                slot.direct_reads = DIRECT_READS;
            }
            return Poll::Ready(Ok(Bytes::Ring(chunk)));
        }
        if let Some(code) = slot.send_error {
            return Poll::Ready(Err(io::Error::from_raw_os_error(code)));
        }
        match slot.end {
            Some(Ok(())) => return Poll::Ready(Ok(Bytes::Borrowed(&[]))),
            Some(Err(code)) => return Poll::Ready(Err(io::Error::from_raw_os_error(code))),
            None => store_waker(&mut slot.waker, task),
        }
        if slot.direct_reads == 0 {
            slot.wants_receive = true;
            if slot.receive == Receive::Off {
                state.mark_dirty(self.index);
            }
            return Poll::Pending;
        }
        let length = buf.len();
        let read = |mut socket: &Socket| socket.read(buf);
        let received = ready!(state.poll_direct(self.index, length, read))?;
        if received < length.min(BUFFER_SIZE) {
            state.slot(self.index).direct_reads -= 1;
        }
        Poll::Ready(Ok(Bytes::Borrowed(&buf[..received])))
    }

    /// Appends at most `needed` bytes to `dest`. Returns 0 at EOF. Large reads go directly into `dest`.
    pub(in super::super) fn poll_read_into(
        &mut self,
        dest: &mut Vec<u8>,
        needed: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        if needed >= DIRECT_IO_MIN {
            slot.direct_reads = DIRECT_READS;
        }
        if slot.direct_reads > 0 && slot.inbox.is_empty() && slot.is_open() {
            store_waker(&mut slot.waker, task);
            dest.reserve(1);
            let max_len = needed.min(dest.capacity() - dest.len());
            return state.poll_direct(self.index, max_len, |socket| {
                receive_into(socket.as_fd(), dest, max_len)
            });
        }
        drop(state);
        let read = self.poll_read(&mut [], task);
        read.map_ok(|bytes| self.take(&bytes, dest, needed))
    }

    /// Appends at most `needed` bytes of `chunk` to `dest` and puts the rest back in the inbox.
    fn take(&self, chunk: &[u8], dest: &mut Vec<u8>, needed: usize) -> usize {
        let count = chunk.len().min(needed);
        dest.extend_from_slice(&chunk[..count]);
        if count < chunk.len() {
            let rest = RecvChunk::Owned(chunk[count..].to_vec());
            let mut state = self.ring.0.borrow_mut();
            state.slot(self.index).inbox.push_front(rest);
        }
        count
    }

    /// Queues a prefix of `bytes` for this turn's submission and returns its length.
    ///
    /// # Errors
    /// `WouldBlock` if earlier output is still pending. Any other error is fatal to the connection.
    pub(in super::super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_write_parts(&[IoSlice::new(bytes)])
    }

    /// The vectored form of [`RingSocket::try_write`].
    pub(in super::super) fn try_write_parts(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        if let Some(code) = slot.send_error {
            return Err(io::Error::from_raw_os_error(code));
        }
        if !slot.can_queue() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if length >= DIRECT_IO_MIN {
            return slot.send_now(parts);
        }
        let out = state.out(self.index);
        let before = out.copied();
        for part in parts {
            let free = OUT_MAX - out.copied();
            out.push(&part[..part.len().min(free)]);
        }
        Ok(out.copied() - before)
    }

    /// Queues a shared value and the bytes around it for this turn's submission. Returns `false` if nothing was queued.
    pub(in super::super) fn try_batch(
        &self,
        before: &[u8],
        value: &SharedBytes,
        after: &[u8],
    ) -> bool {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        let fits = value.len() <= BATCHED_MAX && before.len() + after.len() < DIRECT_IO_MIN;
        if !fits || slot.send_error.is_some() || slot.out.has_value() || !slot.can_queue() {
            return false;
        }
        let out = state.out(self.index);
        out.push(before);
        out.attach(value.clone());
        out.push(after);
        true
    }

    /// Like [`RingSocket::try_write`], but wakes `task` when the socket is writable again.
    pub(in super::super) fn poll_write(
        &mut self,
        bytes: &[u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match self.try_write(bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.wake_when_writable(task);
                Poll::Pending
            }
            outcome => Poll::Ready(outcome),
        }
    }

    /// Waits for pending sends and receives to end, then returns a duplicate descriptor and the unconsumed input.
    pub(in super::super) fn poll_detach(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<(OwnedFd, Vec<u8>)>> {
        if self.poll_drained(task).is_pending() {
            return Poll::Pending;
        }
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        slot.wants_receive = false;
        if slot.receive == Receive::Off {
            let detached = slot.fd.try_clone().map(|socket| {
                let chunks: Vec<RecvChunk> = slot.inbox.drain(..).collect();
                (
                    socket,
                    chunks
                        .iter()
                        .flat_map(|chunk| chunk.iter().copied())
                        .collect(),
                )
            });
            return Poll::Ready(detached);
        }
        store_waker(&mut slot.waker, task);
        state.mark_dirty(self.index);
        Poll::Pending
    }

    /// Returns `Ready` once all output is sent or sending has failed.
    pub(in super::super) fn poll_drained(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        if slot.send_error.is_some() || (slot.out.is_empty() && !slot.is_sending) {
            return Poll::Ready(());
        }
        drop(state);
        self.wake_when_writable(task);
        Poll::Pending
    }

    fn wake_when_writable(&self, task: &mut Context<'_>) {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        slot.wants_to_send = true;
        store_waker(&mut slot.waker, task);
        if !slot.is_sending && slot.out.is_empty() {
            // Direct writes have filled the socket buffer.
            slot.writable = slot.writable.or_wanted();
            state.mark_dirty(self.index);
        }
    }
}

impl State {
    /// Returns the send buffer of slot `index` for this turn.
    fn out(&mut self, index: u32) -> &mut Outgoing {
        self.mark_dirty(index);
        let out = &self.slot(index).out;
        if !out.has_memory() && !out.has_value() {
            let spare = self.spare.pop().unwrap_or_default();
            self.slot(index).out = Outgoing::reusing(spare);
        }
        &mut self.slot(index).out
    }

    /// Calls `read` for at most `max_len` bytes once the multishot receive has stopped. The caller must have stored its
    /// waker.
    fn poll_direct(
        &mut self,
        index: u32,
        max_len: usize,
        read: impl FnOnce(&Socket) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let slot = self.slot(index);
        slot.wants_receive = false;
        let mut outcome = Poll::Pending;
        if slot.receive == Receive::Off && slot.readable == PollState::Off {
            match read(&SockRef::from(&slot.fd)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // A short read has drained the socket, so save the system call that would return `WouldBlock`.
                Ok(count) if 0 < count && count < max_len => outcome = Poll::Ready(Ok(count)),
                outcome => return Poll::Ready(outcome),
            }
            slot.readable = PollState::Wanted;
        }
        self.mark_dirty(index);
        outcome
    }
}

impl SocketState {
    /// Returns whether more output may be queued.
    fn can_queue(&self) -> bool {
        !self.is_sending && self.out.copied() < OUT_MAX && !is_disabled()
    }

    /// Sends the queued output followed by `parts` directly. Returns the number of bytes sent from `parts`.
    fn send_now(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let before = self.out.parts().map(IoSlice::new);
        let all = [&before, parts].concat();
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let count = SockRef::from(&self.fd).send_vectored_with_flags(&all, flags)?;
        let before = self.out.len().min(count);
        self.out.advance(before);
        match count - before {
            0 => Err(ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }
}

impl Drop for RingSocket {
    fn drop(&mut self) {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.index);
        slot.is_dropped = true;
        slot.waker = None;
        slot.inbox.clear();
        state.mark_dirty(self.index);
    }
}
