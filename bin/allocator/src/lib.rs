//! The global allocator (mimalloc), its options and its statistics.
//!
//! ```text
//!   Rust allocations ──▶ Counting (for `used_memory`) ──▶ Mimalloc ──▶ mimalloc, compiled by build.rs
//! ```
//!
//! It is a separate crate so that a debug build optimises it, unlike the rest of the binary.
#![expect(unsafe_code, reason = "mimalloc is a C API")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{CStr, c_char, c_long, c_void};

use almandine_engine::node::Allocator;
use almandine_platform::process::allow_huge_pages;
use almandine_resources::memory::Counting;
use libmimalloc_sys as mimalloc;

/// Alignment that mimalloc guarantees for every block.
const NATURAL_ALIGN: usize = 8;

#[global_allocator]
static ALLOCATOR: Counting<Mimalloc> = Counting(Mimalloc);

// `configure` applies `disable-thp` later, and reports a failure.
almandine_platform::start_without_huge_pages!();

/// A mimalloc wrapper that uses the aligned API only when required. Aligned allocation cannot extend a page of small
/// blocks and falls back to a larger size class, which costs time and up to 20% of memory.
#[derive(Debug)]
struct Mimalloc;

// SAFETY: `mi_malloc` returns word-aligned blocks at every size; larger alignments use the aligned API.
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = match layout.align() <= NATURAL_ALIGN {
            // SAFETY: mimalloc aligns a plain allocation well enough for this layout.
            true => unsafe { mimalloc::mi_malloc(layout.size()) },
            // SAFETY: the alignment of a layout is a power of two.
            false => unsafe { mimalloc::mi_malloc_aligned(layout.size(), layout.align()) },
        };
        block.cast()
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let block = match layout.align() <= NATURAL_ALIGN {
            // SAFETY: mimalloc aligns a plain allocation well enough for this layout.
            true => unsafe { mimalloc::mi_zalloc(layout.size()) },
            // SAFETY: the alignment of a layout is a power of two.
            false => unsafe { mimalloc::mi_zalloc_aligned(layout.size(), layout.align()) },
        };
        block.cast()
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller guarantees that the block came from this allocator.
        unsafe { mimalloc::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let block = block.cast();
        let block = match layout.align() <= NATURAL_ALIGN {
            // SAFETY: the caller guarantees that the block came from this allocator.
            true => unsafe { mimalloc::mi_realloc(block, size) },
            // SAFETY: as above, with the same alignment.
            false => unsafe { mimalloc::mi_realloc_aligned(block, size, layout.align()) },
        };
        block.cast()
    }
}

/// Overrides mimalloc's default of one second.
const PURGE_DELAY_MS: c_long = 10_000;

/// Configures the allocator. Must be called before any thread is spawned.
pub fn configure(disable_thp: bool) {
    set_purge_delay();
    if let Err(error) = allow_huge_pages(!disable_thp)
        && disable_thp
    {
        tracing::warn!(
            "Failed to disable transparent huge pages, which may cause latency spikes: {error}"
        );
    }
}

/// Retains freed memory for ten seconds, like jemalloc, unless `MIMALLOC_PURGE_DELAY` is set. A busy node soon reuses
/// it, and faulting in a fresh page costs more than filling it.
fn set_purge_delay() {
    // SAFETY: the calls only store numbers.
    unsafe {
        mimalloc::mi_option_set_default(mimalloc::mi_option_purge_delay, PURGE_DELAY_MS);
        // mimalloc multiplies the delay by this.
        mimalloc::mi_option_set_default(mimalloc::mi_option_arena_purge_mult, 1);
    }
}

/// Returns the allocator's name and its statistics and purge hooks.
pub fn mimalloc() -> Allocator {
    // SAFETY: the call only returns a constant: 10000 major + 100 minor + patch, or 100 major + 10 minor + patch before 3.3.
    let version = unsafe { mimalloc::mi_version() };
    Allocator {
        name: format!("mimalloc-{}", format_version(version)),
        report: Some(report),
        purge,
        collect: collect_pages,
        is_sparse,
    }
}

fn format_version(version: i32) -> String {
    let base = if version < 10_000 { 10 } else { 100 };
    let (major, minor) = (version / (base * base), version / base % base);
    format!("{major}.{minor}.{}", version % base)
}

fn purge() {
    // SAFETY: `mi_collect` may be called at any time and releases only unused memory.
    unsafe { mimalloc::mi_collect(true) }
}

fn collect_pages() {
    // SAFETY: as in `purge`.
    unsafe { mimalloc::mi_collect(false) }
}

/// # Safety
/// `address` must be inside a live object.
unsafe fn is_sparse(address: *const u8) -> bool {
    unsafe extern "C" {
        fn almandine_is_on_sparse_page(address: *const u8) -> bool;
    }
    // SAFETY: the object keeps its page alive, and an address outside the heap has no page.
    unsafe { almandine_is_on_sparse_page(address) }
}

/// Returns mimalloc's human-readable statistics.
fn report() -> String {
    let mut text = Vec::<u8>::new();
    // SAFETY: the pointer is passed only to `collect`, and only during this call.
    unsafe { mimalloc::mi_stats_print_out(Some(collect), (&raw mut text).cast()) };
    String::from_utf8_lossy(&text).into_owned()
}

unsafe extern "C" fn collect(chunk: *const c_char, text: *mut c_void) {
    if chunk.is_null() || text.is_null() {
        return;
    }
    // SAFETY: mimalloc passes a NUL-terminated string and the pointer supplied by `report`.
    let (chunk, text) = unsafe { (CStr::from_ptr(chunk), &mut *text.cast::<Vec<u8>>()) };
    text.extend_from_slice(chunk.to_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_blocks_are_rounded_to_eight_bytes() {
        // SAFETY: the call only computes a size class.
        let sizes = [24, 40, 56].map(|size| unsafe { mimalloc::mi_good_size(size) });
        assert_eq!(sizes, [24, 40, 56]);
    }

    #[test]
    fn pages_of_an_exited_thread_are_sparse_once_most_blocks_are_freed() {
        let allocate = || Vec::from_iter((0..10_000).map(|_| vec![0_u8; 700]));
        let blocks = std::thread::spawn(allocate).join().unwrap();
        // SAFETY: the blocks are live.
        let is_sparse = |block: &&Vec<u8>| unsafe { is_sparse(block.as_ptr()) };
        let count_sparse = |blocks: &[Vec<u8>]| blocks.iter().filter(is_sparse).count();
        assert!(count_sparse(&blocks) < 200);
        let kept = Vec::from_iter(blocks.into_iter().step_by(4));
        assert!(count_sparse(&kept) > 2400);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_purge_returns_free_pages_that_lie_between_used_ones() {
        let resident = || almandine_platform::process::resident_memory().unwrap();
        let blocks = Vec::from_iter((0..128_000).map(|_| vec![1_u8; 1000]));
        let before = resident();
        // Every huge page keeps some blocks.
        let kept = Vec::from_iter(blocks.into_iter().step_by(1000));
        purge();
        assert!(resident() + (64 << 20) < before);
        drop(kept);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_process_starts_without_huge_pages() {
        let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let lines = mappings.lines();
        for size in lines.filter_map(|line| line.strip_prefix("AnonHugePages:")) {
            assert_eq!(size.trim(), "0 kB");
        }
    }

    #[test]
    fn formats_version() {
        assert_eq!(format_version(227), "2.2.7");
        assert_eq!(format_version(30_204), "3.2.4");
    }

    #[test]
    fn purge_delay_defaults_to_ten_seconds() {
        // SAFETY: the call reads a number.
        let delay = || unsafe { mimalloc::mi_option_get(mimalloc::mi_option_purge_delay) };
        let (name, one_second) = ("MIMALLOC_PURGE_DELAY", 1000);
        let from_env = std::env::var(name).ok().and_then(|text| text.parse().ok());
        assert_eq!(delay(), from_env.unwrap_or(one_second));
        set_purge_delay();
        assert_eq!(delay(), from_env.unwrap_or(PURGE_DELAY_MS));
    }

    #[test]
    fn reports_name_and_statistics() {
        let allocator = mimalloc();
        assert!(
            allocator.name.len() > "mimalloc-0.0".len(),
            "{}",
            allocator.name
        );
        (allocator.purge)();
        let report = allocator.report.expect("mimalloc provides statistics")();
        assert!(report.contains("peak"), "{report}");
    }
}
