//! The pool of fixed-size receive buffers. The kernel takes buffers from a shared buffer ring as data arrives, and they
//! return to it once consumed. An idle client holds none.
//!
//! The pool size follows the load. With too few buffers the kernel terminates multishot receives, which costs 20% of
//! the throughput with 500 clients. With too many, they no longer fit in the CPU cache.
#![expect(
    unsafe_code,
    reason = "memory that the kernel writes into has no safe form"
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
pub(super) const SIZE: usize = 16 * 1024;
/// The initial and minimum number of buffers.
const FIRST: u16 = 64;
/// The maximum number of buffers; a power of two.
const MOST: u16 = 1024;
/// The pool does not grow while this many bytes are lent out. Reads are large then, so resubmitting a receive is
/// comparatively cheap.
const ENOUGH: usize = 2 << 20;
/// The number of reads after which unneeded buffers are released.
const PERIOD: u16 = 8 * MOST;
/// The size of the buffer ring at the start of the mapping; a multiple of the page size.
const RING: usize = MOST as usize * size_of::<BufRingEntry>();
const MAPPED: usize = RING + MOST as usize * SIZE;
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
    now: u16,
    /// The bytes received into them.
    bytes: usize,
    /// The highest number lent at once in this period.
    peak: u16,
    /// Reads in this period.
    reads: u16,
}

/// A buffer that the kernel has filled. Returns to the pool when dropped.
#[derive(Debug)]
pub(in super::super) struct Lent {
    buffers: Rc<Buffers>,
    number: u16,
    length: u16,
}

const _: () = assert!(SIZE <= u16::MAX as usize && MOST.is_power_of_two());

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
                MAPPED,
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
            spare: RefCell::new((FIRST..MOST).rev().collect()),
            surplus: Cell::new(0),
            usage: Cell::default(),
        };
        let ring = memory.as_ptr() as u64;
        // SAFETY: the mapping is page-aligned and holds `BUFFERS_MAX` entries; the caller guarantees its lifetime.
        unsafe { submitter.register_buf_ring_with_flags(ring, MOST, GROUP, 0)? };
        for number in 0..FIRST {
            buffers.offer(number);
        }
        Ok(Rc::new(buffers))
    }

    /// Adds a buffer after a receive found none. Returns `false` if the pool may not grow.
    pub(super) fn grow(&self) -> bool {
        self.surplus.set(0);
        if self.usage.get().bytes >= ENOUGH {
            return false;
        }
        let number = self.spare.borrow_mut().pop();
        number.inspect(|number| self.offer(*number)).is_some()
    }

    /// Returns the number of buffers that are not spare.
    fn in_use(&self) -> u16 {
        MOST - self.spare.borrow().len() as u16
    }

    /// Takes ownership of buffer `id`, which the kernel has filled with `length` bytes.
    ///
    /// # Safety
    /// `id` must come from a completion, and this must be the only call for that completion.
    pub(super) unsafe fn lend(self: &Rc<Self>, number: u16, length: usize) -> Lent {
        debug_assert!(!self.spare.borrow().contains(&number) && length <= SIZE);
        let mut usage = self.usage.get();
        usage.now += 1;
        usage.bytes += length;
        usage.peak = usage.peak.max(usage.now);
        usage.reads += 1;
        if usage.reads == PERIOD {
            let needed = FIRST.max(2 * usage.peak);
            self.surplus.set(self.in_use().saturating_sub(needed));
            (usage.peak, usage.reads) = (0, 0);
        }
        self.usage.set(usage);
        Lent {
            buffers: self.clone(),
            number,
            length: length as u16,
        }
    }

    /// Takes back buffer `id`, which held `length` bytes.
    fn take_back(&self, number: u16, length: usize) {
        self.usage.update(|usage| Usage {
            now: usage.now - 1,
            bytes: usage.bytes - length,
            ..usage
        });
        let Some(surplus) = self.surplus.get().checked_sub(1) else {
            return self.offer(number);
        };
        self.surplus.set(surplus);
        self.spare.borrow_mut().push(number);
        if page_size() <= SIZE {
            // SAFETY: the range covers only pages of this buffer, which is not in use. On failure they just stay
            // resident.
            unsafe { libc::madvise(self.address(number).cast(), SIZE, libc::MADV_DONTNEED) };
        }
    }

    /// Makes buffer `id`, which must not be in use, available to the kernel.
    fn offer(&self, number: u16) {
        let (tail, ring) = (self.tail.get(), self.memory.as_ptr());
        let place = usize::from(tail & (MOST - 1));
        // SAFETY: `index` is inside the ring, and the kernel does not read entries beyond the tail. The last two bytes
        // of an entry, which hold the tail in the first entry, are not touched.
        let entry = unsafe { &mut *ring.cast::<BufRingEntry>().add(place) };
        entry.set_addr(self.address(number) as u64);
        entry.set_len(SIZE as u32);
        entry.set_bid(number);
        self.tail.set(tail.wrapping_add(1));
        // SAFETY: the tail lies in the ring's first entry, is aligned, and is written by this thread only.
        let shared = unsafe {
            let tail = BufRingEntry::tail(ring.cast::<BufRingEntry>()).cast_mut();
            AtomicU16::from_ptr(tail)
        };
        shared.store(self.tail.get(), Ordering::Release);
    }

    fn address(&self, number: u16) -> *mut u8 {
        debug_assert!(number < MOST);
        // SAFETY: the buffer lies inside the mapping.
        unsafe { self.memory.as_ptr().add(RING + usize::from(number) * SIZE) }
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: the mapping is owned, no buffer is lent out (each holds an `Rc`), and the caller of `new` guarantees
        // that the kernel no longer uses it.
        unsafe { libc::munmap(self.memory.as_ptr().cast(), MAPPED) };
    }
}

impl Deref for Lent {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the kernel has initialized `length` bytes and does not write to the buffer until it is offered again.
        unsafe {
            std::slice::from_raw_parts(self.buffers.address(self.number), usize::from(self.length))
        }
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.buffers.take_back(self.number, self.length.into());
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

    use super::super::queues::{Done, Queues};
    use super::*;

    /// Sends a message on each pair. Returns the number of receives that found no buffer, and the pool size.
    fn round(queues: &mut Queues, pairs: &[(UnixStream, UnixStream)]) -> (usize, u16) {
        for (number, (client, _)) in (0_u32..).zip(pairs) {
            (&*client).write_all(&number.to_le_bytes()).unwrap();
        }
        let (mut held, mut done, mut starved) = (Vec::new(), Vec::new(), 0);
        while held.len() < pairs.len() {
            queues.enter().unwrap();
            queues.reap(&mut done);
            for done in done.drain(..) {
                let Done::Received {
                    number, outcome, ..
                } = done
                else {
                    panic!("nothing else was asked for");
                };
                if let Ok(Some(lent)) = outcome {
                    assert_eq!(*lent, number.to_le_bytes());
                    held.push(lent);
                } else {
                    starved += 1;
                    assert!(queues.grow());
                    queues.receive(number, pairs[number as usize].1.as_fd());
                }
            }
        }
        (starved, held[0].buffers.in_use())
    }

    #[test]
    fn there_are_as_many_buffers_as_the_clients_need() {
        let Ok(mut queues) = Queues::new() else {
            assert!(std::env::var_os("CI").is_none(), "CI needs io_uring");
            return eprintln!("this kernel grants no io_uring");
        };
        let pairs: Vec<_> = (0..200).map(|_| UnixStream::pair().unwrap()).collect();
        for (number, (_, server)) in (0..).zip(&pairs) {
            queues.receive(number, server.as_fd());
        }
        assert!(round(&mut queues, &pairs).0 > 0);
        round(&mut queues, &pairs);
        assert_eq!(round(&mut queues, &pairs).0, 0);
        let few = (0..3 * PERIOD / 10).map(|_| round(&mut queues, &pairs[..10]));
        assert_eq!(few.last(), Some((0, FIRST)));
        assert!(round(&mut queues, &pairs).1 >= 200);
    }
}
