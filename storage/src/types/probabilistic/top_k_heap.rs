//! The min-heap of a top-k list, in the order of Redis's array.

use std::collections::BTreeSet;
use std::mem;

use crate::primitives::table::hashing;

/// A heap up to this size is searched instead of indexed.
const SEARCHED_MAX: usize = 128;
/// The approximate size of the index per entry.
const INDEX_BYTES: usize = 24;

#[derive(Debug, Clone, Default)]
pub(super) struct Entry {
    pub(super) print: u32,
    pub(super) count: u32,
    /// The item followed by a NUL, as it is stored. Empty in an unused entry.
    pub(super) terminated: Box<[u8]>,
}

impl Entry {
    pub(super) fn item(&self) -> Option<&[u8]> {
        self.terminated.split_last().map(|(_, item)| item)
    }
}

#[derive(Debug, Clone)]
pub(super) struct MinHeap {
    /// Never empty. The lowest count is first.
    entries: Box<[Entry]>,
    item_bytes: usize,
    index: Option<Box<Index>>,
}

/// Finds entries by their item. Each entry has a fixed ID, so moving it does not change `by_hash`.
#[derive(Debug, Clone)]
struct Index {
    by_hash: BTreeSet<(u32, u32)>,
    /// The ID at each position, and the position of each ID.
    ids: Box<[u32]>,
    positions: Box<[u32]>,
}

/// Clients can choose items with the same fingerprint, but not with the same seeded hash.
fn hash(item: &[u8], print: u32) -> u32 {
    hashing::hash(print.into(), item) as u32
}

fn index_key(entry: &Entry, id: u32) -> Option<(u32, u32)> {
    Some((hash(entry.item()?, entry.print), id))
}

impl MinHeap {
    pub(super) fn new(entries: Box<[Entry]>) -> Self {
        let index = (entries.len() > SEARCHED_MAX).then(|| {
            let ids: Box<[u32]> = (0..entries.len() as u32).collect();
            let keys = entries
                .iter()
                .zip(0..)
                .filter_map(|(entry, id)| index_key(entry, id));
            Box::new(Index {
                by_hash: keys.collect(),
                positions: ids.clone(),
                ids,
            })
        });
        MinHeap {
            item_bytes: entries.iter().map(|it| it.terminated.len()).sum(),
            entries,
            index,
        }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn lowest_count(&self) -> u32 {
        self.entries[0].count
    }

    pub(super) fn bytes(&self) -> usize {
        let per_entry = size_of::<Entry>() + self.index.as_ref().map_or(0, |_| INDEX_BYTES);
        self.entries.len() * per_entry + self.item_bytes
    }

    pub(super) fn position(&self, item: &[u8], print: u32) -> Option<usize> {
        let is_it = |entry: &Entry| entry.print == print && entry.item() == Some(item);
        let Some(index) = &self.index else {
            return self.entries.iter().rposition(is_it);
        };
        let hash = hash(item, print);
        let candidates = index.by_hash.range((hash, 0)..=(hash, u32::MAX));
        let positions = candidates.map(|(_, id)| index.positions[*id as usize] as usize);
        positions.filter(|at| is_it(&self.entries[*at])).max()
    }

    pub(super) fn set_count(&mut self, at: usize, count: u32) {
        self.entries[at].count = count;
        self.sift_down(at);
    }

    /// Replaces and returns the entry with the lowest count.
    pub(super) fn replace_lowest(&mut self, new: Entry) -> Entry {
        if let Some(index) = &mut self.index {
            if let Some(key) = index_key(&self.entries[0], index.ids[0]) {
                index.by_hash.remove(&key);
            }
            index.by_hash.extend(index_key(&new, index.ids[0]));
        }
        self.item_bytes += new.terminated.len();
        let old = mem::replace(&mut self.entries[0], new);
        self.item_bytes -= old.terminated.len();
        self.sift_down(0);
        old
    }

    /// Restores the heap order. An entry passes an equal child only in the first step, so that ties are listed and
    /// expelled in the same order as in Redis.
    fn sift_down(&mut self, start: usize) {
        let (heap, mut at) = (&mut self.entries, start);
        while let Some(child) = (2 * at + 1..heap.len())
            .take(2)
            .min_by_key(|child| heap[*child].count)
        {
            let order = heap[child].count.cmp(&heap[at].count);
            if order.is_gt() || (order.is_eq() && at != start) {
                break;
            }
            heap.swap(at, child);
            if let Some(index) = &mut self.index {
                index
                    .positions
                    .swap(index.ids[at] as usize, index.ids[child] as usize);
                index.ids.swap(at, child);
            }
            at = child;
        }
    }
}
