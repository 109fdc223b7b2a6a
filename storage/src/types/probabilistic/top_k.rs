//! The most frequent items, found with HeavyKeeper (Gong et al. 2018).
//!
//! Each cell counts for one fingerprint. Other items that map to it decrement the count with probability
//! `decay^count`, and take the cell over at zero. A min-heap holds the items with the highest counts.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::RdbItem::{self, Bytes, Double, Heap, HeapEntry, Uint};
use super::top_k_heap::{Entry, MinHeap};
use super::{Grid, Quota, Refusal, zeros};
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::murmur::hash32;
use crate::primitives::work::{Budget, Exhausted};
use crate::{Rng, Value};

const CELL_BYTES: u64 = 8;
/// A stored heap entry has six words: fingerprint, item length, two for a pointer, count and padding.
const ENTRY_BYTES: usize = 24;
const FINGERPRINT_SEED: u32 = 1919;
/// Steps for a random number, for a power of the decay, and for a copied cell.
const DRAW_STEPS: usize = 2;
const DECAY_STEPS: usize = 32;
const COPY_STEPS: usize = 64;

/// Tracks the `k` most frequent items.
#[derive(Debug, Clone)]
pub struct TopK {
    grid: Grid,
    decay: f64,
    /// A little-endian fingerprint and count per cell, row by row.
    cells: Box<[u8]>,
    /// Always `k` entries.
    heap: MinHeap,
    /// Counts additions, to seed the decay differently for each. Stored in the heap's padding, which Redis ignores.
    additions: u32,
}

impl TopK {
    /// The largest `k`.
    pub const K_MAX: u32 = 1_000_000;

    /// Creates a list for a positive `k` and a `decay` above 0 and at most 1.
    pub fn new(k: u32, grid: Grid, decay: f64, quota: Quota<'_>) -> Result<Self, Refusal> {
        Ok(TopK {
            grid,
            decay,
            cells: grid.allocate(CELL_BYTES, quota)?,
            heap: MinHeap::new(zeros(k.into(), Self::K_MAX.into(), quota)?),
            additions: 0,
        })
    }

    pub fn k(&self) -> usize {
        self.heap.entries().len()
    }

    pub fn grid(&self) -> Grid {
        self.grid
    }

    pub fn decay(&self) -> f64 {
        self.decay
    }

    /// Returns whether the item is among the top `k`.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.heap
            .position(item, hash32(item, FINGERPRINT_SEED))
            .is_some()
    }

    /// Estimates how often the item has occurred.
    pub fn count(&self, item: &[u8]) -> u32 {
        let print = hash32(item, FINGERPRINT_SEED);
        let floor = self
            .heap
            .position(item, print)
            .map_or(0, |_| self.heap.lowest_count());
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
        let counted = self.heap.entries().iter().filter(|entry| entry.count > 0);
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
        if count < self.heap.lowest_count() {
            return None;
        }
        if let Some(at) = self.heap.position(item, print) {
            self.heap.set_count(at, count);
            return None;
        }
        let terminated = [item, b"\0"].concat().into();
        let expelled = self.heap.replace_lowest(Entry {
            print,
            count,
            terminated,
        });
        expelled.item().map(<[u8]>::to_vec)
    }

    /// Charges for adding the items with their increments, without changing anything.
    pub fn charge<'a>(
        &self,
        items: impl Iterator<Item = (&'a [u8], u32)> + Clone,
        budget: &mut Budget,
    ) -> Result<(), Exhausted> {
        let units: usize = items.clone().map(|(_, increment)| increment as usize).sum();
        let worst = units.saturating_mul(self.grid.depth as usize * (DRAW_STEPS + DECAY_STEPS));
        if budget.clone().spend(worst).is_ok() {
            return Ok(());
        }
        // Most additions cost far less, so they are tried on copies of their cells.
        let (cells, mut copies) = (self.cells.as_chunks().0.as_chunks().0, HashMap::new());
        for (count, (item, increment)) in (1..).zip(items) {
            let print = hash32(item, FINGERPRINT_SEED);
            let mut addition = self.addition(count, print, increment);
            for at in self.grid.cells(item) {
                addition.apply(copies.entry(at).or_insert(cells[at]));
                budget.spend(COPY_STEPS + std::mem::take(&mut addition.steps))?;
            }
        }
        Ok(())
    }

    /// Starts the addition that is `count` after the last one.
    fn addition(&self, count: u32, print: u32, increment: u32) -> Addition {
        let rng = Rng::new(u64::from(self.additions.wrapping_add(count)) << 32 | u64::from(print));
        Addition {
            print,
            increment,
            decay: self.decay,
            rng,
            steps: 0,
        }
    }

    /// Returns the highest count among the cells that the item owns afterwards.
    fn update_cells(&mut self, item: &[u8], print: u32, increment: u32) -> u32 {
        let mut addition = self.addition(1, print, increment);
        self.additions = self.additions.wrapping_add(1);
        let (cells, _) = self.cells.as_chunks_mut().0.as_chunks_mut();
        self.grid
            .cells(item)
            .map(|at| addition.apply(&mut cells[at]))
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.cells.len() + self.heap.bytes()
    }

    pub(crate) fn rdb_items(&self, first: usize) -> impl Iterator<Item = RdbItem<'_>> {
        let head = [
            Uint(self.k() as u64),
            Uint(self.grid.width.into()),
            Uint(self.grid.depth.into()),
            Double(self.decay),
            Bytes(&self.cells),
            Heap(self.k() * ENTRY_BYTES),
        ];
        let heap = self.heap.entries();
        let after = |count: usize| heap.iter().skip(first.saturating_sub(head.len() + count));
        let entries = after(0).map(|entry| {
            let length = entry.item().map_or(0, <[u8]>::len) as u32;
            HeapEntry(
                [entry.print, length, 0, 0, entry.count, self.additions].map(u32::to_le_bytes),
            )
        });
        let items = after(heap.len()).map(|entry| match entry.item() {
            Some(_) => Bytes(&entry.terminated),
            None => Bytes(b"\0"),
        });
        head.into_iter().skip(first).chain(entries).chain(items)
    }
}

/// The occurrences of one item, on their way through the rows.
struct Addition {
    print: u32,
    increment: u32,
    decay: f64,
    rng: Rng,
    /// The work of wearing down other items' counts.
    steps: usize,
}

impl Addition {
    /// Returns the item's count in the cell afterwards, or 0 if another item owns it.
    fn apply(&mut self, cell: &mut [[u8; 4]; 2]) -> u32 {
        let [mut owner, mut count] = cell.map(u32::from_le_bytes);
        if count == 0 || owner == self.print {
            (owner, count) = (self.print, count.saturating_add(self.increment));
        } else if let Some(remaining) = self.wear_down(&mut count) {
            (owner, count) = (self.print, remaining);
        }
        *cell = [owner, count].map(u32::to_le_bytes);
        if owner == self.print { count } else { 0 }
    }

    /// Tries once per occurrence to decrement another item's count. If it reaches zero, returns the attempts that were
    /// left, including the last one.
    fn wear_down(&mut self, count: &mut u32) -> Option<u32> {
        let mut remaining = (1..=self.increment).rev();
        loop {
            self.steps += DECAY_STEPS;
            let threshold = (power(self.decay, *count) * u64::MAX as f64) as u64;
            if threshold == 0 {
                return None;
            }
            let left = remaining.find(|_| {
                self.steps += DRAW_STEPS;
                self.rng.bits() <= threshold
            })?;
            *count -= 1;
            if *count == 0 {
                return Some(left);
            }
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
            heap: MinHeap::new(heap.into()),
            additions,
        }))
    }
}

impl CompactInSteps for TopK {
    fn compact_step(&mut self, _: &mut Cursor, compactor: &mut Compactor) -> bool {
        // The heap is small next to the cells, and is copied with them.
        if compactor.should_move(&*self.cells) {
            *self = self.clone();
        }
        true
    }
}
