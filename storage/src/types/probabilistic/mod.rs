//! Filters and sketches, with the hashes and layouts of Redis, so that either server can use the other's values.
//!
//! Invariant: the result of a write depends only on its arguments and on the state that a snapshot stores. Reads and
//! saves change nothing. Replicas therefore stay identical by repeating the writes.

mod bloom;
mod chunks;
mod count_min;
mod cuckoo;
mod quantiles;
mod t_digest;
mod top_k;
mod top_k_heap;

pub use bloom::Bloom;
pub use chunks::Chunked;
pub use count_min::{CountMin, WeightedSum};
pub use cuckoo::{Cuckoo, CuckooShape};
pub use quantiles::Quantiles;
pub use t_digest::TDigest;
pub use top_k::TopK;

/// Maximum size of a filter's layer, which must fit in one RDB string.
const LAYER_BYTES_MAX: u64 = 4_000_000_000;
/// Maximum size of all layers, which a header of a few bytes can request at once.
const FILTER_BYTES_MAX: u64 = 16_000_000_000;
/// Maximum size of a sketch's counters. They migrate as one argument, within the default `proto-max-bulk-len`.
const GRID_BYTES_MAX: u64 = 500_000_000;
/// Maximum number of rows in a sketch. Each item is hashed once per row.
pub const DEPTH_MAX: u32 = 4096;

/// Returns whether this many more bytes may be allocated.
pub type Quota<'a> = &'a dyn Fn(usize) -> bool;

/// Why a value was not created or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The filter has no free space and may not grow.
    Full,
    /// The value would exceed a fixed limit.
    TooLarge,
    /// The quota or the allocator denied the memory.
    OutOfMemory,
    /// A header or chunk is invalid.
    Malformed,
}

/// One item of a value's RDB encoding. `rdb_items(first)` resumes at any of them.
pub(crate) enum RdbItem<'a> {
    Uint(u64),
    Double(f64),
    Bytes(&'a [u8]),
    /// Starts a string of this length, which consists of the following heap entries.
    Heap(usize),
    HeapEntry([[u8; 4]; 6]),
}

/// Allocates `count` zeros, if that is at most `max`.
fn zeros<T: Clone + Default>(count: u64, max: u64, quota: Quota<'_>) -> Result<Box<[T]>, Refusal> {
    let count = usize::try_from(count)
        .ok()
        .filter(|_| count <= max)
        .ok_or(Refusal::TooLarge)?;
    // `vec!` gets zeroed pages without touching them, but aborts on failure, so try the size first.
    if !quota(count * size_of::<T>()) || Vec::<T>::new().try_reserve_exact(count).is_err() {
        return Err(Refusal::OutOfMemory);
    }
    Ok(vec![T::default(); count].into())
}

/// The dimensions of a sketch. An item maps to one cell in each row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grid {
    pub width: u32,
    pub depth: u32,
}

impl Grid {
    /// Returns the size for cells of `cell_bytes`, or `None` if the dimensions are invalid.
    fn bytes(self, cell_bytes: u64) -> Option<u64> {
        let is_valid = self.width > 0 && (1..=DEPTH_MAX).contains(&self.depth);
        is_valid.then(|| u64::from(self.width) * u64::from(self.depth) * cell_bytes)
    }

    fn allocate(self, cell_bytes: u64, quota: Quota<'_>) -> Result<Box<[u8]>, Refusal> {
        zeros(
            self.bytes(cell_bytes).ok_or(Refusal::TooLarge)?,
            GRID_BYTES_MAX,
            quota,
        )
    }

    /// Returns the work of finding an item's cells.
    pub fn lookup_steps(self, item: &[u8]) -> usize {
        self.depth as usize * (8 + item.len() / 2)
    }

    /// Returns the indexes of an item's cells.
    fn cells(self, item: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.depth).map(move |row| {
            let column = crate::primitives::murmur::hash32(item, row) % self.width;
            row as usize * self.width as usize + column as usize
        })
    }
}
