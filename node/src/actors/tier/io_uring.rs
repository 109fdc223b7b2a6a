//! Reads records with io_uring. The reading threads take those that need several operations, and repeat those that fail.
#![expect(
    unsafe_code,
    reason = "the kernel writes to buffers after the call has returned"
)]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use almandine_storage::keyspace::tier::{Buffer, Read};
use io_uring::{IoUring, opcode, types};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use super::blocking::{ReadRecord, ReaderActor};
use crate::actors::task;

/// Reads in flight.
const DEPTH: usize = 256;
/// The delay after the kernel has refused a submission for lack of memory.
const SUBMIT_RETRY: Duration = Duration::from_millis(1);

/// The reads that wait for the ring's task.
#[derive(Clone, Default)]
pub(super) struct Ring(Rc<(RefCell<VecDeque<Arc<Read>>>, Notify)>);

type InFlight = Option<(Arc<Read>, Buffer)>;

struct Task {
    uring: IoUring,
    file: File,
    /// Never dropped, because the kernel may still write to the buffers.
    slots: ManuallyDrop<Vec<InFlight>>,
    free: Vec<usize>,
    readers: Addr<ReaderActor>,
}

impl Ring {
    pub(super) fn start(file: File, readers: Addr<ReaderActor>) -> io::Result<Ring> {
        let (uring, ring) = (IoUring::new(DEPTH as u32)?, Ring::default());
        // SAFETY: the ring's descriptor is open, and its duplicate is closed only after it is deregistered.
        let completions = unsafe {
            AsyncFd::register_with_interest(
                BorrowedFd::borrow_raw(uring.as_raw_fd()).try_clone_to_owned()?,
                Interest::READABLE,
            )?
        };
        let slots = ManuallyDrop::new((0..DEPTH).map(|_| None).collect());
        task::spawn(
            Task {
                uring,
                file,
                slots,
                free: (0..DEPTH).collect(),
                readers,
            }
            .run(ring.clone(), completions),
        );
        Ok(ring)
    }

    pub(super) fn push(&self, reads: Vec<Arc<Read>>) {
        let (waiting, has_more) = &*self.0;
        waiting.borrow_mut().extend(reads);
        has_more.notify_one();
    }
}

impl Task {
    async fn run(mut self, ring: Ring, completions: AsyncFd<OwnedFd>) {
        let (waiting, has_more) = &*ring.0;
        loop {
            self.reap();
            self.queue(&mut waiting.borrow_mut());
            while !self.uring.submission().is_empty() {
                if self.uring.submit().is_err() {
                    tokio::time::sleep(SUBMIT_RETRY).await;
                }
            }
            tokio::select! {
                () = has_more.notified() => {}
                Ok(mut ready) = completions.readable() => ready.clear_ready(),
            }
        }
    }

    fn queue(&mut self, waiting: &mut VecDeque<Arc<Read>>) {
        while let Some(&slot) = self.free.last()
            && let Some(read) = waiting.pop_front()
        {
            if let Some((position, mut buffer)) = read.as_one_operation() {
                let operation = opcode::Read::new(
                    types::Fd(self.file.as_raw_fd()),
                    buffer.as_mut_ptr(),
                    buffer.len() as u32,
                );
                let entry = operation.offset(position).build().user_data(slot as u64);
                // SAFETY: the buffer's memory does not move, and stays in its slot until the completion.
                if unsafe { self.uring.submission().push(&entry) }.is_ok() {
                    self.slots[slot] = Some((read, buffer));
                    self.free.pop();
                    continue;
                }
            }
            self.readers.do_send(ReadRecord(read));
        }
    }

    fn reap(&mut self) {
        for completion in self.uring.completion() {
            let slot = completion.user_data() as usize;
            let Some((read, buffer)) = self.slots[slot].take() else {
                continue;
            };
            self.free.push(slot);
            match usize::try_from(completion.result()) == Ok(buffer.len()) {
                true => read.finish(Ok(buffer)),
                false => self.readers.do_send(ReadRecord(read)),
            }
        }
    }
}
