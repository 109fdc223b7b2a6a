//! Prefetching for buffers that one core fills and another reads. Each of their cache lines must change cores twice, which
//! can take longer than a read from memory.

use crate::primitives::table::prefetch;

/// The distance, in bytes, that hides the latency between distant cores.
const AHEAD: usize = 384;
const CACHE_LINE: usize = 64;

/// Prefetches what a sequential reader will need soon after `position`.
#[inline]
pub fn read_ahead<T>(position: *const T) {
    prefetch(position.cast::<u8>().wrapping_add(AHEAD));
}

/// Prefetches the start of `value`, up to where [`read_ahead`] takes over.
#[inline]
pub fn read_start<T: ?Sized>(value: &T) {
    let start = (&raw const *value).cast::<u8>();
    let end = start.addr() % CACHE_LINE + size_of_val(value);
    for offset in (0..end.min(AHEAD)).step_by(CACHE_LINE) {
        prefetch(start.wrapping_add(offset));
    }
}

/// Prefetches every cache line of `value`.
#[inline]
pub fn read_all<T: ?Sized>(value: &T) {
    let start = (&raw const *value).cast::<u8>();
    for offset in (0..start.addr() % CACHE_LINE + size_of_val(value)).step_by(CACHE_LINE) {
        prefetch(start.wrapping_add(offset));
    }
}

/// Takes ownership of the cache line that `buffer` will grow into soon.
#[inline]
pub fn write_ahead<T>(buffer: &[T]) {
    let address = buffer.as_ptr_range().end.cast::<u8>().wrapping_add(AHEAD);
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    #[expect(unsafe_code, reason = "the instruction has no stable intrinsic")]
    // SAFETY: a prefetch is a hint and touches nothing, whatever the address.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        std::arch::asm!("prefetchw [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
        #[cfg(target_arch = "aarch64")]
        std::arch::asm!("prfm pstl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    prefetch(address);
}
