//! A connection's handle to its slot in the ring.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::task::{Context, Poll, ready};

use almandine_storage::Shared;
use socket2::{SockRef, Socket};

use super::super::remember;
use super::super::socket::Bytes;
use super::buffers::SIZE;
use super::direct::receive_into;
use super::outgoing::Outgoing;
use super::{OUT_MAX, Piece, Polled, Receive, Ring, Slot, State, is_left};

/// Reads and writes of at least this many bytes bypass the ring, because the copy would cost more than the ring saves.
const DIRECT: usize = 32 * 1024;
/// Values up to this size are batched with the other replies of the turn. Sending them immediately would evict the
/// request path from the CPU cache. The size is bounded because output buffer limits do not count bytes in the ring.
const BATCHED_MAX: usize = 256 * 1024;
/// After a large read, reads bypass the ring until this many were short. The next request may be large too and would
/// exhaust the buffer pool.
const DIRECT_READS: u8 = 16;

/// A client socket driven by io_uring. On drop, queued output is still sent as far as the socket accepts it.
pub(in super::super) struct RingSocket {
    ring: Ring,
    number: u32,
}

impl RingSocket {
    pub(super) fn new(ring: Ring, number: u32) -> Self {
        RingSocket { ring, number }
    }

    /// Returns received bytes, in `buf` or in a pooled buffer. An empty result means EOF.
    pub(in super::super) fn poll_read<'a>(
        &mut self,
        room: &'a mut [u8],
        task: &mut Context<'_>,
    ) -> Poll<io::Result<Bytes<'a>>> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        if let Some(piece) = slot.inbox.pop_front() {
            return Poll::Ready(Ok(Bytes::Piece(piece)));
        }
        if let Some(code) = slot.broken {
            return Poll::Ready(Err(io::Error::from_raw_os_error(code)));
        }
        match slot.end {
            Some(Ok(())) => return Poll::Ready(Ok(Bytes::Room(&[]))),
            Some(Err(code)) => return Poll::Ready(Err(io::Error::from_raw_os_error(code))),
            None => remember(&mut slot.waker, task),
        }
        if slot.direct_reads == 0 {
            slot.listens = true;
            if slot.receive == Receive::Off {
                state.mark(self.number);
            }
            return Poll::Pending;
        }
        // Read only the start of a large request, which determines where the rest goes.
        let length = room.len().min(SIZE);
        let room = &mut room[..length];
        let read = |mut socket: &Socket| socket.read(room);
        let received = ready!(state.poll_direct(self.number, length, read))?;
        if received < length {
            state.slot(self.number).direct_reads -= 1;
        }
        Poll::Ready(Ok(Bytes::Room(&room[..received])))
    }

    /// Appends at most `needed` bytes to `dest`. Returns 0 at EOF. Large reads go directly into `dest`.
    pub(in super::super) fn poll_read_into(
        &mut self,
        tail: &mut Vec<u8>,
        wants: usize,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        if wants >= DIRECT {
            slot.direct_reads = DIRECT_READS;
        }
        if slot.direct_reads > 0 && slot.inbox.is_empty() && slot.is_whole() {
            remember(&mut slot.waker, task);
            tail.reserve(1);
            let most = wants.min(tail.capacity() - tail.len());
            return state.poll_direct(self.number, most, |socket| {
                receive_into(socket.as_fd(), tail, most)
            });
        }
        drop(state);
        let read = self.poll_read(&mut [], task);
        read.map_ok(|bytes| self.take(&bytes, tail, wants))
    }

    /// Appends at most `needed` bytes of `chunk` to `dest` and puts the rest back in the inbox.
    fn take(&self, piece: &[u8], tail: &mut Vec<u8>, wants: usize) -> usize {
        let count = piece.len().min(wants);
        tail.extend_from_slice(&piece[..count]);
        if count < piece.len() {
            let rest = Piece::Own(piece[count..].to_vec());
            let mut state = self.ring.0.borrow_mut();
            state.slot(self.number).inbox.push_front(rest);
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
        let slot = state.slot(self.number);
        if let Some(code) = slot.broken {
            return Err(io::Error::from_raw_os_error(code));
        }
        if !slot.takes_more() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if length >= DIRECT {
            return slot.send_now(parts);
        }
        let out = state.out(self.number);
        let before = out.copied();
        for part in parts {
            let room = OUT_MAX - out.copied();
            out.push(&part[..part.len().min(room)]);
        }
        Ok(out.copied() - before)
    }

    /// Queues a shared value and the bytes around it for this turn's submission. Returns `false` if nothing was queued.
    pub(in super::super) fn try_batch(&self, before: &[u8], value: &Shared, after: &[u8]) -> bool {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        let fits = value.len() <= BATCHED_MAX && before.len() + after.len() < DIRECT;
        if !fits || slot.broken.is_some() || slot.out.has_value() || !slot.takes_more() {
            return false;
        }
        let out = state.out(self.number);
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
                self.await_room(task);
                Poll::Pending
            }
            outcome => Poll::Ready(outcome),
        }
    }

    /// Waits for pending sends and receives to end, then returns a duplicate descriptor and the unconsumed input.
    pub(in super::super) fn poll_leave(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<io::Result<(OwnedFd, Vec<u8>)>> {
        if self.poll_drained(task).is_pending() {
            return Poll::Pending;
        }
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        slot.listens = false;
        if slot.receive == Receive::Off {
            let left = slot.fd.try_clone().map(|socket| {
                let pieces: Vec<Piece> = slot.inbox.drain(..).collect();
                (
                    socket,
                    pieces
                        .iter()
                        .flat_map(|piece| piece.iter().copied())
                        .collect(),
                )
            });
            return Poll::Ready(left);
        }
        remember(&mut slot.waker, task);
        state.mark(self.number);
        Poll::Pending
    }

    /// Returns `Ready` once all output is sent or sending has failed.
    pub(in super::super) fn poll_drained(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        if slot.broken.is_some() || (slot.out.is_empty() && !slot.is_sending) {
            return Poll::Ready(());
        }
        drop(state);
        self.await_room(task);
        Poll::Pending
    }

    fn await_room(&self, task: &mut Context<'_>) {
        let mut state = self.ring.0.borrow_mut();
        let slot = state.slot(self.number);
        slot.wants_to_send = true;
        remember(&mut slot.waker, task);
        if !slot.is_sending && slot.out.is_empty() {
            // Direct writes have filled the socket buffer.
            slot.writable = slot.writable.or_wanted();
            state.mark(self.number);
        }
    }
}

impl State {
    /// Returns the send buffer of slot `index` for this turn.
    fn out(&mut self, number: u32) -> &mut Outgoing {
        self.mark(number);
        let out = &self.slot(number).out;
        if !out.has_memory() && !out.has_value() {
            let spare = self.spare.pop().unwrap_or_default();
            self.slot(number).out = Outgoing::reusing(spare);
        }
        &mut self.slot(number).out
    }

    /// Calls `read` for at most `max_len` bytes once the multishot receive has stopped. The caller must have stored its
    /// waker.
    fn poll_direct(
        &mut self,
        number: u32,
        most: usize,
        read: impl FnOnce(&Socket) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let slot = self.slot(number);
        slot.listens = false;
        let mut outcome = Poll::Pending;
        if slot.receive == Receive::Off && slot.readable == Polled::Off {
            match read(&SockRef::from(&slot.fd)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // A short read has drained the socket, so save the system call that would return `WouldBlock`.
                Ok(count) if 0 < count && count < most => outcome = Poll::Ready(Ok(count)),
                outcome => return Poll::Ready(outcome),
            }
            slot.readable = Polled::Wanted;
        }
        self.mark(number);
        outcome
    }
}

impl Slot {
    /// Returns whether more output may be queued.
    fn takes_more(&self) -> bool {
        !self.is_sending && self.out.copied() < OUT_MAX && !is_left()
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
        let slot = state.slot(self.number);
        slot.is_left = true;
        slot.waker = None;
        slot.inbox.clear();
        state.mark(self.number);
    }
}
