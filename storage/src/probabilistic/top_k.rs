//! The most frequent items, found with HeavyKeeper (Gong et al. 2018).
//!
//! Each cell counts for one fingerprint. Other items that map to it decrement the count with probability
//! `decay^count`, and take the cell over at zero. A min-heap holds the items with the highest counts.

use std::cmp::Reverse;
use std::mem;

use super::RdbItem::{self, Bytes, Double, Heap, HeapEntry, Uint};
use super::{Grid, Quota, Refusal, zeros};
use crate::murmur::hash32;
use crate::rdb::decoder::Decoder;
use crate::rdb::error::DecodeError;
use crate::rdb::input::Input;
use crate::rdb::module::module_opcode;
use crate::{Rng, Value};

const CELL_BYTES: u64 = 8;
/// A stored heap entry has six words: fingerprint, item length, two for a pointer, count and padding.
const ENTRY_BYTES: usize = 24;
const FINGERPRINT_SEED: u32 = 1919;

/// Tracks the `k` most frequent items.
#[derive(Debug, Clone)]
pub struct TopK {
    grid: Grid,
    decay: f64,
    /// A little-endian fingerprint and count per cell, row by row.
    cells: Box<[u8]>,
    /// Always `k` entries, with the lowest count first.
    heap: Box<[Entry]>,
    /// Counts additions, to seed the decay differently for each. Stored in the heap's padding, which Redis ignores.
    additions: u32,
}

#[derive(Debug, Clone, Default)]
struct Entry {
    print: u32,
    count: u32,
    /// The item followed by a NUL, as it is stored. Empty in an unused entry.
    terminated: Box<[u8]>,
}

impl Entry {
    fn item(&self) -> Option<&[u8]> {
        self.terminated.split_last().map(|(_, item)| item)
    }
}

impl TopK {
    /// The largest `k`. Each addition may search all entries.
    pub const K_MAX: u32 = 1_000_000;

    /// Creates a list for a positive `k` and a `decay` above 0 and at most 1.
    pub fn new(k: u32, grid: Grid, decay: f64, quota: Quota<'_>) -> Result<Self, Refusal> {
        Ok(TopK {
            grid,
            decay,
            cells: grid.allocate(CELL_BYTES, quota)?,
            heap: zeros(k.into(), Self::K_MAX.into(), quota)?,
            additions: 0,
        })
    }

    pub fn k(&self) -> usize {
        self.heap.len()
    }

    pub fn grid(&self) -> Grid {
        self.grid
    }

    pub fn decay(&self) -> f64 {
        self.decay
    }

    /// Returns whether the item is among the top `k`.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.position(item, hash32(item, FINGERPRINT_SEED))
            .is_some()
    }

    /// Estimates how often the item has occurred.
    pub fn count(&self, item: &[u8]) -> u32 {
        let print = hash32(item, FINGERPRINT_SEED);
        let floor = self.position(item, print).map_or(0, |_| self.heap[0].count);
        let (cells, _) = self.cells.as_chunks().0.as_chunks();
        let cells = self
            .grid
            .cells(item)
            .map(|at| cells[at].map(u32::from_le_bytes));
        let owned = cells.filter(|[owner, count]| *owner == print && *count >= floor);
        owned.map(|[_, count]| count).max().unwrap_or(0)
    }

    /// Returns the top items and their counts, highest first.
    pub fn list(&self) -> Vec<(&[u8], u32)> {
        let counted = self.heap.iter().filter(|entry| entry.count > 0);
        let mut items: Vec<_> = counted
            .filter_map(|entry| Some((entry.item()?, entry.count)))
            .collect();
        items.sort_by_key(|(_, count)| Reverse(*count));
        items
    }

    /// Counts occurrences of an item. Returns the item that it pushed out of the top `k`.
    pub fn add(&mut self, item: &[u8], increment: u32) -> Option<Vec<u8>> {
        let print = hash32(item, FINGERPRINT_SEED);
        let count = self.update_cells(item, print, increment);
        if count < self.heap[0].count {
            return None;
        }
        if let Some(at) = self.position(item, print) {
            self.heap[at].count = count;
            self.sift_down(at);
            return None;
        }
        let terminated = [item, b"\0"].concat().into();
        let expelled = mem::replace(
            &mut self.heap[0],
            Entry {
                print,
                count,
                terminated,
            },
        );
        self.sift_down(0);
        expelled.item().map(<[u8]>::to_vec)
    }

    /// Returns the highest count among the cells that the item owns afterwards.
    fn update_cells(&mut self, item: &[u8], print: u32, increment: u32) -> u32 {
        self.additions = self.additions.wrapping_add(1);
        let mut rng = Rng::new(u64::from(self.additions) << 32 | u64::from(print));
        let (cells, _) = self.cells.as_chunks_mut().0.as_chunks_mut();
        let mut highest = 0;
        for at in self.grid.cells(item) {
            let [mut owner, mut count] = cells[at].map(u32::from_le_bytes);
            if count == 0 || owner == print {
                (owner, count) = (print, count.saturating_add(increment));
            } else if let Some(remaining) = wear_down(&mut count, increment, self.decay, &mut rng) {
                (owner, count) = (print, remaining);
            }
            if owner == print {
                highest = highest.max(count);
            }
            cells[at] = [owner, count].map(u32::to_le_bytes);
        }
        highest
    }

    fn position(&self, item: &[u8], print: u32) -> Option<usize> {
        self.heap
            .iter()
            .rposition(|entry| entry.print == print && entry.item() == Some(item))
    }

    /// Restores the heap order. An entry passes an equal child only in the first step, so that ties are listed and
    /// expelled in the same order as in Redis.
    fn sift_down(&mut self, start: usize) {
        let (heap, mut at) = (&mut self.heap, start);
        while let Some(child) = (2 * at + 1..heap.len())
            .take(2)
            .min_by_key(|child| heap[*child].count)
        {
            let order = heap[child].count.cmp(&heap[at].count);
            if order.is_gt() || (order.is_eq() && at != start) {
                break;
            }
            heap.swap(at, child);
            at = child;
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let entries = self
            .heap
            .iter()
            .map(|entry| size_of::<Entry>() + entry.terminated.len());
        self.cells.len() + entries.sum::<usize>()
    }

    pub(crate) fn rdb_items(&self) -> impl Iterator<Item = RdbItem<'_>> {
        let head = [
            Uint(self.k() as u64),
            Uint(self.grid.width.into()),
            Uint(self.grid.depth.into()),
            Double(self.decay),
            Bytes(&self.cells),
            Heap(self.k() * ENTRY_BYTES),
        ];
        let entries = self.heap.iter().map(|entry| {
            let length = entry.item().map_or(0, <[u8]>::len) as u32;
            HeapEntry(
                [entry.print, length, 0, 0, entry.count, self.additions].map(u32::to_le_bytes),
            )
        });
        let items = self.heap.iter().map(|entry| match entry.item() {
            Some(_) => Bytes(&entry.terminated),
            None => Bytes(b"\0"),
        });
        head.into_iter().chain(entries).chain(items)
    }
}

/// Tries `attempts` times to decrement another item's count. If it reaches zero, returns the attempts that were left,
/// including the last one.
fn wear_down(count: &mut u32, attempts: u32, decay: f64, rng: &mut Rng) -> Option<u32> {
    let mut remaining = (1..=attempts).rev();
    loop {
        let threshold = (power(decay, *count) * u64::MAX as f64) as u64;
        if threshold == 0 {
            return None;
        }
        let left = remaining.find(|_| rng.bits() <= threshold)?;
        *count -= 1;
        if *count == 0 {
            return Some(left);
        }
    }
}

/// Like `f64::powi`, but with the same rounding on every platform.
fn power(mut base: f64, mut exponent: u32) -> f64 {
    let mut result = 1.0;
    while exponent > 0 {
        if exponent & 1 == 1 {
            result *= base;
        }
        (base, exponent) = (base * base, exponent >> 1);
    }
    result
}

impl<I: Input> Decoder<I> {
    pub(crate) fn top_k(&mut self) -> Result<Value, DecodeError> {
        let k: u32 = self.module_narrow()?;
        let (width, depth) = (self.module_narrow()?, self.module_narrow()?);
        let (grid, decay) = (Grid { width, depth }, self.module_double()?);
        let (cells, entries) = (self.module_bytes()?, self.module_bytes()?);
        let is_valid = (1..=TopK::K_MAX).contains(&k)
            && decay > 0.0
            && decay <= 1.0
            && grid.bytes(CELL_BYTES) == Some(cells.len() as u64)
            && entries.len() == k as usize * ENTRY_BYTES;
        if !is_valid {
            return Err(DecodeError::Corrupt("invalid parameters of a top-k list"));
        }
        let (mut heap, mut additions) = (Vec::with_capacity(k as usize), 0);
        for words in entries.as_chunks().0.as_chunks().0 {
            let [print, _, _, _, count, padding] = words.map(u32::from_le_bytes);
            let stored = self.module_bytes()?;
            let terminated = match *stored {
                // The empty item has a nonzero fingerprint, unlike an unused entry.
                [0] if print == 0 => Box::default(),
                [.., 0] => stored,
                _ => return Err(DecodeError::Corrupt("unterminated item in a top-k list")),
            };
            heap.push(Entry {
                print,
                count,
                terminated,
            });
            additions = padding;
        }
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::TopK(TopK {
            grid,
            decay,
            cells,
            heap: heap.into(),
            additions,
        }))
    }
}
