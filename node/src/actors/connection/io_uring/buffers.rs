//! The pool of fixed-size receive buffers. The kernel takes buffers from a shared buffer ring as data arrives, and they
//! return to it once consumed. An idle client holds none.
//!
//! The pool size follows the load. With too few buffers the kernel terminates multishot receives, which costs 20% of
//! the throughput with 500 clients. With too many, they no longer fit in the CPU cache.
#![expect(
    unsafe_code,
    reason = "the kernel writes into these buffers asynchronously"
)]

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Deref;
use std::ptr::{self, NonNull};
use std::rc::Rc;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

/// The size of a buffer in bytes.
pub(super) const BUFFER_SIZE: usize = 16 * 1024;
/// The initial and minimum number of buffers.
const BUFFERS_MIN: u16 = 64;
/// The maximum number of buffers; a power of two.
const BUFFERS_MAX: u16 = 1024;
/// The pool does not grow while this many bytes are lent out. Reads are large then, so resubmitting a receive is
/// comparatively cheap.
const GROW_LIMIT_BYTES: usize = 2 << 20;
/// The number of reads after which unneeded buffers are released.
const SHRINK_PERIOD: u16 = 8 * BUFFERS_MAX;
/// The size of the buffer ring at the start of the mapping; a multiple of the page size.
const RING_BYTES: usize = BUFFERS_MAX as usize * size_of::<BufRingEntry>();
const MAPPED_BYTES: usize = RING_BYTES + BUFFERS_MAX as usize * BUFFER_SIZE;
/// The ID of the ring's only buffer group.
pub(super) const GROUP: u16 = 0;

/// The buffer pool.
///
/// Invariant: each ID below `BUFFERS_MAX` is either spare, offered in the ring, taken by the kernel, or held by exactly
/// one [`PooledBuffer`].
#[derive(Debug)]
pub(super) struct Buffers {
    /// `MAPPED_BYTES` bytes: the ring, followed by the buffers.
    memory: NonNull<u8>,
    /// The total number of buffers offered, modulo 2^16.
    tail: Cell<u16>,
    /// Unused buffers, which have no resident memory.
    spare: RefCell<Vec<u16>>,
    /// The number of buffers to retire as they are returned.
    surplus: Cell<u16>,
    usage: Cell<Usage>,
}

/// Statistics on the buffers that are lent out.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    current: u16,
    /// The bytes received into them.
    bytes: usize,
    /// The highest number lent at once in this period.
    peak: u16,
    /// Reads in this period.
    reads: u16,
}

/// A buffer that the kernel has filled. Returns to the pool when dropped.
#[derive(Debug)]
pub(in crate::actors) struct PooledBuffer {
    buffers: Rc<Buffers>,
    id: u16,
    length: u16,
}

const _: () = assert!(BUFFER_SIZE <= u16::MAX as usize && BUFFERS_MAX.is_power_of_two());

impl Buffers {
    /// Maps the pool and registers it with the ring of `submitter`.
    ///
    /// # Errors
    /// Fails if the memory cannot be mapped or the kernel does not support buffer rings.
    ///
    /// # Safety
    /// The ring and all its operations must have ended before the pool is dropped.
    pub(super) unsafe fn new(submitter: &Submitter<'_>) -> io::Result<Rc<Self>> {
        // SAFETY: a new mapping that overlaps nothing.
        let memory = unsafe {
            libc::mmap(
                ptr::null_mut(),
                MAPPED_BYTES,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
                -1,
                0,
            )
        };
        if memory == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let Some(memory) = NonNull::new(memory.cast()) else {
            return Err(io::ErrorKind::OutOfMemory.into());
        };
        let buffers = Buffers {
            memory,
            tail: Cell::new(0),
            spare: RefCell::new((BUFFERS_MIN..BUFFERS_MAX).rev().collect()),
            surplus: Cell::new(0),
            usage: Cell::default(),
        };
        let ring = memory.as_ptr() as u64;
        // SAFETY: the mapping is page-aligned and holds `BUFFERS_MAX` entries; the caller guarantees its lifetime.
        unsafe { submitter.register_buf_ring_with_flags(ring, BUFFERS_MAX, GROUP, 0)? };
        for id in 0..BUFFERS_MIN {
            buffers.offer(id);
        }
        Ok(Rc::new(buffers))
    }

    /// Adds a buffer after a receive found none. Returns `false` if the pool may not grow.
    pub(super) fn grow(&self) -> bool {
        self.surplus.set(0);
        if self.usage.get().bytes >= GROW_LIMIT_BYTES {
            return false;
        }
        let id = self.spare.borrow_mut().pop();
        id.inspect(|id| self.offer(*id)).is_some()
    }

    /// Returns the number of buffers that are not spare.
    fn in_use(&self) -> u16 {
        BUFFERS_MAX - self.spare.borrow().len() as u16
    }

    /// Takes ownership of buffer `id`, which the kernel has filled with `length` bytes.
    ///
    /// # Safety
    /// `id` must come from a completion, and this must be the only call for that completion.
    pub(super) unsafe fn lend(self: &Rc<Self>, id: u16, length: usize) -> PooledBuffer {
        debug_assert!(!self.spare.borrow().contains(&id) && length <= BUFFER_SIZE);
        let mut usage = self.usage.get();
        usage.current += 1;
        usage.bytes += length;
        usage.peak = usage.peak.max(usage.current);
        usage.reads += 1;
        if usage.reads == SHRINK_PERIOD {
            let needed = BUFFERS_MIN.max(2 * usage.peak);
            self.surplus.set(self.in_use().saturating_sub(needed));
            (usage.peak, usage.reads) = (0, 0);
        }
        self.usage.set(usage);
        PooledBuffer {
            buffers: self.clone(),
            id,
            length: length as u16,
        }
    }

    /// Takes back buffer `id`, which held `length` bytes.
    fn take_back(&self, id: u16, length: usize) {
        self.usage.update(|usage| Usage {
            current: usage.current - 1,
            bytes: usage.bytes - length,
            ..usage
        });
        let Some(surplus) = self.surplus.get().checked_sub(1) else {
            return self.offer(id);
        };
        self.surplus.set(surplus);
        self.spare.borrow_mut().push(id);
        if page_size() <= BUFFER_SIZE {
            // SAFETY: the range covers only pages of this buffer, which is not in use. On failure they just stay
            // resident.
            unsafe { libc::madvise(self.address(id).cast(), BUFFER_SIZE, libc::MADV_DONTNEED) };
        }
    }

    /// Makes buffer `id`, which must not be in use, available to the kernel.
    fn offer(&self, id: u16) {
        let (tail, ring) = (self.tail.get(), self.memory.as_ptr());
        let index = usize::from(tail & (BUFFERS_MAX - 1));
        // SAFETY: `index` is inside the ring, and the kernel does not read entries beyond the tail. The last two bytes
        // of an entry, which hold the tail in the first entry, are not touched.
        let entry = unsafe { &mut *ring.cast::<BufRingEntry>().add(index) };
        entry.set_addr(self.address(id) as u64);
        entry.set_len(BUFFER_SIZE as u32);
        entry.set_bid(id);
        self.tail.set(tail.wrapping_add(1));
        // SAFETY: the tail lies in the ring's first entry, is aligned, and is written by this thread only.
        let shared = unsafe {
            let tail = BufRingEntry::tail(ring.cast::<BufRingEntry>()).cast_mut();
            AtomicU16::from_ptr(tail)
        };
        shared.store(self.tail.get(), Ordering::Release);
    }

    fn address(&self, id: u16) -> *mut u8 {
        debug_assert!(id < BUFFERS_MAX);
        // SAFETY: the buffer lies inside the mapping.
        unsafe {
            self.memory
                .as_ptr()
                .add(RING_BYTES + usize::from(id) * BUFFER_SIZE)
        }
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: the mapping is owned, no buffer is lent out (each holds an `Rc`), and the caller of `new` guarantees
        // that the kernel no longer uses it.
        unsafe { libc::munmap(self.memory.as_ptr().cast(), MAPPED_BYTES) };
    }
}

impl Deref for PooledBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the kernel has initialized `length` bytes and does not write to the buffer until it is offered again.
        unsafe {
            std::slice::from_raw_parts(self.buffers.address(self.id), usize::from(self.length))
        }
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.buffers.take_back(self.id, self.length.into());
    }
}

/// Returns the page size in bytes. `madvise` rounds its range up to a multiple of it.
fn page_size() -> usize {
    // SAFETY: takes no pointers.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::super::queues::{Completion, Queues};
    use super::*;

    /// Sends a message on each pair. Returns the number of receives that found no buffer, and the pool size.
    fn round(queues: &mut Queues, pairs: &[(UnixStream, UnixStream)]) -> (usize, u16) {
        for (id, (client, _)) in (0_u32..).zip(pairs) {
            (&*client).write_all(&id.to_le_bytes()).unwrap();
        }
        let (mut held, mut done, mut starved) = (Vec::new(), Vec::new(), 0);
        while held.len() < pairs.len() {
            queues.enter().unwrap();
            queues.reap(&mut done);
            for done in done.drain(..) {
                let Completion::Received {
                    index: id, outcome, ..
                } = done
                else {
                    panic!("only receives were submitted");
                };
                if let Ok(Some(buffer)) = outcome {
                    assert_eq!(*buffer, id.to_le_bytes());
                    held.push(buffer);
                } else {
                    starved += 1;
                    assert!(queues.grow());
                    queues.receive(id, pairs[id as usize].1.as_fd());
                }
            }
        }
        (starved, held[0].buffers.in_use())
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn pool_size_follows_load() {
        let mut queues = Queues::new().expect("io_uring is available");
        let pairs: Vec<_> = (0..200).map(|_| UnixStream::pair().unwrap()).collect();
        for (id, (_, server)) in (0..).zip(&pairs) {
            queues.receive(id, server.as_fd());
        }
        assert!(round(&mut queues, &pairs).0 > 0);
        round(&mut queues, &pairs);
        assert_eq!(round(&mut queues, &pairs).0, 0);
        let few = (0..3 * SHRINK_PERIOD / 10).map(|_| round(&mut queues, &pairs[..10]));
        assert_eq!(few.last(), Some((0, BUFFERS_MIN)));
        assert!(round(&mut queues, &pairs).1 >= 200);
    }
}
