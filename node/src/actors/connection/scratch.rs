//! Per-thread buffers that the running connection borrows, so that idle connections hold none.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use almandine_protocol::Batch;

/// The size of the read buffer in bytes.
pub(super) const READ_BUFFER: usize = 64 * 1024;
/// A reply buffer that grew beyond this is given back to the allocator.
const REPLY_CAPACITY_MAX: usize = 1 << 20;

/// The buffers for processing one batch.
#[derive(Debug, Default)]
pub(in crate::actors) struct Scratch {
    /// The bytes of one read.
    pub(in crate::actors) read: Vec<u8>,
    /// The parsed requests.
    pub(super) batch: Batch,
    /// The encoded replies.
    pub(super) out: Vec<u8>,
}

thread_local! {
    static SCRATCH: RefCell<Option<Box<Scratch>>> = const { RefCell::new(None) };
}

/// Returns the buffers to the thread when dropped.
pub(in crate::actors) struct ScratchGuard(Option<Box<Scratch>>);

impl Scratch {
    /// Borrows the current thread's buffers.
    pub(in crate::actors) fn borrow() -> ScratchGuard {
        let mut scratch = SCRATCH.with(RefCell::take).unwrap_or_default();
        if scratch.read.is_empty() {
            scratch.read = vec![0; READ_BUFFER];
        }
        ScratchGuard(Some(scratch))
    }

    /// Frees the reply buffer if a large reply has grown it.
    pub(super) fn trim(&mut self) {
        if self.out.capacity() > REPLY_CAPACITY_MAX {
            self.out = Vec::new();
        }
    }
}

impl Deref for ScratchGuard {
    type Target = Scratch;
    fn deref(&self) -> &Scratch {
        self.0.as_deref().expect("taken only by drop")
    }
}

impl DerefMut for ScratchGuard {
    fn deref_mut(&mut self) -> &mut Scratch {
        self.0.as_deref_mut().expect("taken only by drop")
    }
}

impl Drop for ScratchGuard {
    fn drop(&mut self) {
        SCRATCH.with(|cell| *cell.borrow_mut() = self.0.take());
    }
}
