//! A safe wrapper around the io_uring submission and completion queues.
#![expect(
    unsafe_code,
    reason = "io_uring operations use memory after the call that submits them returns"
)]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::rc::Rc;
use std::time::{Duration, Instant};

use io_uring::types::{CancelBuilder, Fd, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::buffers::{Buffers, GROUP, PooledBuffer};
use super::outgoing::Outgoing;

/// The size of the submission queue.
const ENTRIES: u32 = 1024;
/// The size of the completion queue. The kernel buffers any overflow.
const COMPLETIONS: u32 = 4 * ENTRIES;
/// `IORING_ENTER_GETEVENTS`: also runs the pending task work that produces completions.
const GET_EVENTS: u32 = 1;
/// The user data of operations whose completions are ignored.
const IGNORED: u64 = u64::MAX;
/// How long `drop` waits for pending operations to be cancelled.
const CANCEL_TIMEOUT_NS: u32 = 100_000_000;

/// The queues of one ring. A connection is identified by its index in the connection table and has at most one send in
/// flight.
pub(super) struct Queues {
    uring: IoUring,
    buffers: Rc<Buffers>,
    /// The eventfd that signals completions.
    eventfd: OwnedFd,
    /// The buffers of in-flight sends, by connection index. They must not be touched before their completion.
    sending: Vec<Option<Sending>>,
    /// Entries that did not fit in the submission queue.
    backlog: VecDeque<squeue::Entry>,
    /// The number of operations that have not completed.
    in_flight: usize,
}

struct Sending {
    out: Outgoing,
    /// The `sendmsg` argument, for a vectored send.
    _message: Option<Box<Message>>,
}

/// The argument of `sendmsg`. It is self-referential, so it must stay boxed.
struct Message {
    header: libc::msghdr,
    parts: [libc::iovec; 3],
}

impl Message {
    fn new(parts: [&[u8]; 3]) -> Box<Self> {
        let mut message = Box::new(Message {
            // SAFETY: an all-zero `msghdr` is valid: no address, iovecs or control data.
            header: unsafe { std::mem::zeroed() },
            parts: parts.map(|part| libc::iovec {
                iov_base: part.as_ptr().cast_mut().cast(),
                iov_len: part.len(),
            }),
        });
        message.header.msg_iov = message.parts.as_mut_ptr();
        message.header.msg_iovlen = 3;
        message
    }
}

/// A completed operation.
pub(super) enum Completion {
    /// A receive has produced data, an error, or EOF (an empty buffer).
    Received {
        index: u32,
        outcome: io::Result<Option<PooledBuffer>>,
        /// Whether the multishot receive is still active.
        has_more: bool,
    },
    /// The peer has hung up, or [`Queues::stop_watching`] was called.
    HungUp { index: u32 },
    /// The socket is ready for a direct read or write, or [`Queues::stop_polling`] was called.
    Ready(u32, Side),
    /// A send has completed.
    Sent {
        index: u32,
        /// The unsent remainder.
        out: Outgoing,
        outcome: io::Result<()>,
    },
}

/// The readiness that a poll waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Read,
    Write,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Receive,
    Send,
    Watch,
    Readable,
    Writable,
}

/// The number of low bits of the user data that hold the operation's kind.
const KIND_BITS: u32 = 3;

impl Kind {
    /// Indexed by discriminant.
    const ALL: [Kind; 5] = [
        Kind::Receive,
        Kind::Send,
        Kind::Watch,
        Kind::Readable,
        Kind::Writable,
    ];

    /// Returns the user data for an operation of this kind on connection `index`.
    fn user_data(self, index: u32) -> u64 {
        (u64::from(index) << KIND_BITS) | self as u64
    }

    fn from_user_data(user_data: u64) -> Kind {
        Kind::ALL[(user_data & ((1 << KIND_BITS) - 1)) as usize]
    }
}

impl Queues {
    /// Creates a ring.
    ///
    /// `IORING_SETUP_DEFER_TASKRUN` is not used: with it, kernels since August 2026 signal the eventfd 8 to 24 ms late,
    /// or never.
    ///
    /// # Errors
    /// Fails if the kernel is too old or does not permit io_uring.
    pub(super) fn new() -> io::Result<Self> {
        let uring = IoUring::builder()
            .setup_clamp()
            .setup_cqsize(COMPLETIONS)
            .setup_submit_all()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_taskrun_flag()
            .build(ENTRIES)?;
        // SAFETY: `eventfd` takes no pointers and returns a descriptor that has no other owner.
        let eventfd = unsafe {
            let eventfd = libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK);
            if eventfd < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(eventfd)
        };
        uring.submitter().register_eventfd(eventfd.as_raw_fd())?;
        // SAFETY: no operation is pending yet, and `drop` frees the buffers only after all operations have ended.
        let buffers = unsafe { Buffers::new(&uring.submitter())? };
        Ok(Queues {
            uring,
            buffers,
            eventfd,
            sending: Vec::new(),
            backlog: VecDeque::new(),
            in_flight: 0,
        })
    }

    /// Registers the eventfd with the current thread's reactor.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be duplicated or registered.
    pub(super) fn register_eventfd(&self) -> io::Result<AsyncFd<OwnedFd>> {
        let eventfd = self.eventfd.try_clone()?;
        // SAFETY: an owned descriptor is valid and the same until it is dropped.
        let registered = unsafe { AsyncFd::register_with_interest(eventfd, Interest::READABLE) };
        Ok(registered?)
    }

    /// Enables or disables the eventfd. Disabling it while the queues are processed saves a wake-up. The caller must
    /// check the queues once more after enabling it.
    pub(super) fn set_eventfd_enabled(&mut self, is_on: bool) {
        let completions = self.uring.completion();
        match is_on {
            true => completions.enable_eventfd(),
            false => completions.disable_eventfd(),
        }
    }

    /// Blocks until the eventfd fires. Returns `false` on timeout.
    pub(super) fn wait(&self, timeout: Duration) -> io::Result<bool> {
        let deadline = Instant::now() + timeout;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let mut pollfd = libc::pollfd {
                fd: self.eventfd.as_raw_fd(),
                events: libc::POLLIN,
                revents: 0,
            };
            let remaining =
                libc::c_int::try_from(remaining.as_millis()).unwrap_or(libc::c_int::MAX);
            // SAFETY: `pollfd` is one entry, writable for the call.
            match unsafe { libc::poll(&raw mut pollfd, 1, remaining) } {
                0 => return Ok(false),
                1 => {
                    let mut count = [0_u8; 8];
                    // SAFETY: `count` holds the 8 bytes of an eventfd read. The descriptor is non-blocking.
                    unsafe { libc::read(self.eventfd.as_raw_fd(), count.as_mut_ptr().cast(), 8) };
                    return Ok(true);
                }
                _ => {
                    let error = io::Error::last_os_error();
                    if error.kind() != io::ErrorKind::Interrupted {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Adds a receive buffer. Returns `false` if the pool may not grow.
    pub(super) fn grow(&self) -> bool {
        self.buffers.grow()
    }

    /// Queues a multishot receive on `fd`.
    pub(super) fn receive(&mut self, index: u32, fd: BorrowedFd<'_>) {
        let entry = opcode::RecvMulti::new(Fd(fd.as_raw_fd()), GROUP).build();
        self.push(entry.user_data(Kind::Receive.user_data(index)));
        self.in_flight += 1;
    }

    /// Queues a send. No other send may be in flight for `index`. Unless `waits` is set, it completes immediately with
    /// as much as fits.
    pub(super) fn send(&mut self, index: u32, fd: BorrowedFd<'_>, out: Outgoing, waits: bool) {
        let slot = index as usize;
        if self.sending.len() <= slot {
            self.sending.resize_with(slot + 1, || None);
        }
        assert!(self.sending[slot].is_none(), "one send at a time");
        let flags = match waits {
            true => libc::MSG_NOSIGNAL,
            false => libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT,
        };
        let (fd, parts) = (Fd(fd.as_raw_fd()), out.parts());
        let message = out.has_value().then(|| Message::new(parts));
        let entry = match &message {
            Some(message) => opcode::SendMsg::new(fd, &raw const message.header)
                .flags(flags.cast_unsigned())
                .build(),
            None => opcode::Send::new(fd, parts[0].as_ptr(), parts[0].len() as u32)
                .flags(flags)
                .build(),
        };
        // Keep the buffers alive and in place until the completion is reaped.
        self.sending[slot] = Some(Sending {
            out,
            _message: message,
        });
        self.push(entry.user_data(Kind::Send.user_data(index)));
        self.in_flight += 1;
    }

    /// Queues a one-shot poll for a hangup. The receive is not enough: under heavy connection churn, Linux 6.18
    /// occasionally loses an EOF that arrives together with data.
    pub(super) fn watch(&mut self, index: u32, fd: BorrowedFd<'_>) {
        let entry = opcode::PollAdd::new(Fd(fd.as_raw_fd()), libc::POLLRDHUP as u32).build();
        self.push(entry.user_data(Kind::Watch.user_data(index)));
        self.in_flight += 1;
    }

    /// Cancels [`Queues::watch`].
    pub(super) fn stop_watching(&mut self, index: u32) {
        self.cancel(Kind::Watch.user_data(index));
    }

    /// Queues a one-shot poll for readability or writability.
    pub(super) fn poll(&mut self, index: u32, fd: BorrowedFd<'_>, side: Side) {
        let (events, kind) = match side {
            Side::Read => (libc::POLLIN | libc::POLLRDHUP, Kind::Readable),
            Side::Write => (libc::POLLOUT, Kind::Writable),
        };
        let entry = opcode::PollAdd::new(Fd(fd.as_raw_fd()), events as u32).build();
        self.push(entry.user_data(kind.user_data(index)));
        self.in_flight += 1;
    }

    /// Cancels [`Queues::poll`].
    pub(super) fn stop_polling(&mut self, index: u32, side: Side) {
        self.cancel(match side {
            Side::Read => Kind::Readable.user_data(index),
            Side::Write => Kind::Writable.user_data(index),
        });
    }

    /// Cancels the receive. It ends with the next `Received` in which `has_more` is false.
    pub(super) fn stop_receiving(&mut self, index: u32) {
        self.cancel(Kind::Receive.user_data(index));
    }

    /// Cancels the send. It ends with the next `Sent`.
    pub(super) fn stop_sending(&mut self, index: u32) {
        self.cancel(Kind::Send.user_data(index));
    }

    fn cancel(&mut self, user_data: u64) {
        let entry = opcode::AsyncCancel::new(user_data).build();
        self.push(entry.user_data(IGNORED).flags(squeue::Flags::SKIP_SUCCESS));
    }

    fn push(&mut self, entry: squeue::Entry) {
        if !self.backlog.is_empty() || !self.try_push(&entry) {
            self.backlog.push_back(entry);
        }
    }

    fn try_push(&mut self, entry: &squeue::Entry) -> bool {
        // SAFETY: the memory that `entry` points to is owned by `self.sending` until the completion, or else leaked.
        unsafe { self.uring.submission().push(entry) }.is_ok()
    }

    /// Returns whether there is anything to submit or reap.
    pub(super) fn is_busy(&mut self) -> bool {
        self.has_work() || !self.uring.completion().is_empty()
    }

    /// Returns whether [`Queues::enter`] is needed, to submit entries or run deferred kernel work.
    pub(super) fn has_work(&mut self) -> bool {
        let submission = self.uring.submission();
        !submission.is_empty()
            || submission.taskrun()
            || submission.cq_overflow()
            || !self.backlog.is_empty()
    }

    /// Submits all entries and runs deferred kernel work.
    ///
    /// # Errors
    /// Fails if the kernel accepts no entries. After a completion queue overflow, reap and try again.
    pub(super) fn enter(&mut self) -> io::Result<()> {
        loop {
            let count = self.uring.submission().len() as u32;
            // SAFETY: the requests are valid, see `try_push`; there is no argument.
            unsafe {
                let submitter = self.uring.submitter();
                submitter.enter::<libc::sigset_t>(count, 0, GET_EVENTS, None)?;
            }
            if self.backlog.is_empty() {
                return Ok(());
            }
            while let Some(entry) = self.backlog.pop_front() {
                if !self.try_push(&entry) {
                    self.backlog.push_front(entry);
                    break;
                }
            }
        }
    }

    /// Appends all available completions to `done`.
    pub(super) fn reap(&mut self, done: &mut Vec<Completion>) {
        let Queues {
            uring,
            buffers,
            sending,
            in_flight,
            ..
        } = self;
        for completion in uring.completion() {
            let (user_data, result) = (completion.user_data(), completion.result());
            if user_data == IGNORED {
                continue;
            }
            let (index, has_more) = (
                (user_data >> KIND_BITS) as u32,
                cqueue::more(completion.flags()),
            );
            *in_flight -= usize::from(!has_more);
            let outcome = match usize::try_from(result) {
                Ok(count) => Ok(count),
                Err(_) => Err(io::Error::from_raw_os_error(-result)),
            };
            done.push(match Kind::from_user_data(user_data) {
                Kind::Watch => Completion::HungUp { index },
                Kind::Readable => Completion::Ready(index, Side::Read),
                Kind::Writable => Completion::Ready(index, Side::Write),
                Kind::Send => {
                    let slot = &mut sending[index as usize];
                    let mut out = slot.take().expect("a send is in flight").out;
                    let outcome = outcome.map(|count| out.advance(count));
                    Completion::Sent {
                        index,
                        out,
                        outcome,
                    }
                }
                Kind::Receive => {
                    let length = *outcome.as_ref().unwrap_or(&0);
                    let pooled = cqueue::buffer_select(completion.flags()).map(|buffer| {
                        // SAFETY: the buffer ID comes from this completion, and each completion is reaped once.
                        unsafe { buffers.lend(buffer, length) }
                    });
                    Completion::Received {
                        index,
                        outcome: outcome.map(|_| pooled),
                        has_more,
                    }
                }
            });
        }
    }
}

impl Drop for Queues {
    fn drop(&mut self) {
        // Send the replies of the last event loop iteration, on a best-effort basis.
        let _ = self.enter();
        let mut done = Vec::new();
        self.reap(&mut done);
        if self.in_flight > 0 {
            let wait = Timespec::new().nsec(CANCEL_TIMEOUT_NS);
            let _ = self
                .uring
                .submitter()
                .register_sync_cancel(Some(wait), CancelBuilder::any());
            let _ = self.enter();
            self.reap(&mut done);
        }
        drop(done);
        if self.in_flight > 0 {
            // The kernel may still access this memory, so leak it.
            std::mem::forget(self.buffers.clone());
            std::mem::forget(std::mem::take(&mut self.sending));
        }
    }
}
