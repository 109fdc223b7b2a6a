//! Numbers names densely, and keeps a value for each. No operation copies or rehashes all of them.

use std::hash::BuildHasher;

use almandine_storage::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use almandine_storage::types::vector::Rows;
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use roaring::RoaringBitmap;

use crate::id::Id;

const TABLES: usize = 64;
/// Up to this many names share one table, which keeps small indexes small.
const UNSPLIT_MAX: usize = 2048;

pub(crate) struct Dictionary<I, T> {
    entries: Rows<Entry<T>>,
    /// Each name's hash and number.
    tables: Box<[HashTable<(u32, I)>]>,
    hasher: RandomState,
    free: RoaringBitmap,
}

#[derive(Default)]
pub(crate) struct Entry<T> {
    pub(crate) name: Box<[u8]>,
    pub(crate) value: T,
}

/// The tables use both ends of a hash.
fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl<I: Id, T> Default for Dictionary<I, T> {
    fn default() -> Self {
        Dictionary {
            entries: Rows::new(1),
            tables: Box::new([HashTable::new()]),
            hasher: RandomState::default(),
            free: RoaringBitmap::new(),
        }
    }
}

impl<I: Id, T: Default> Dictionary<I, T> {
    /// Returns a number above all that are in use.
    pub(crate) fn end(&self) -> u32 {
        self.entries.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.end() as usize - self.free.len() as usize
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn is_used(&self, id: I) -> bool {
        !self.free.contains(id.number())
    }

    fn locate(&self, name: &[u8]) -> (usize, u32) {
        let hash = self.hasher.hash_one(name);
        ((hash >> 32) as usize & (self.tables.len() - 1), hash as u32)
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<I> {
        let (table, hash) = self.locate(name);
        let found = self.tables[table].find(spread(hash), |it| {
            it.0 == hash && *self.entry(it.1).name == *name
        });
        found.map(|it| it.1)
    }

    /// `id` must be below [`Dictionary::end`]. An unused entry has default values.
    #[inline]
    pub(crate) fn entry(&self, id: I) -> &Entry<T> {
        &self.entries.get(id.number())[0]
    }

    pub(super) fn value_mut(&mut self, id: I) -> &mut T {
        &mut self.entries.get_mut(id.number())[0].value
    }

    /// Adds a new name under the lowest unused number.
    pub(super) fn insert(&mut self, name: &[u8]) -> I {
        let id = I::new(self.free.min().unwrap_or(self.end()));
        if !self.free.remove(id.number()) {
            self.entries.push([Entry::default()]);
        }
        self.entries.get_mut(id.number())[0].name = name.into();
        self.link(id);
        if let [only] = &mut *self.tables
            && only.len() > UNSPLIT_MAX
        {
            let all = std::mem::take(only);
            self.tables = (0..TABLES).map(|_| HashTable::new()).collect();
            all.into_iter().for_each(|(_, id)| self.link(id));
        }
        id
    }

    fn link(&mut self, id: I) {
        let (table, hash) = self.locate(&self.entry(id).name);
        self.tables[table].insert_unique(spread(hash), (hash, id), |(hash, _)| spread(*hash));
    }

    pub(super) fn remove(&mut self, id: I) {
        let entry = std::mem::take(&mut self.entries.get_mut(id.number())[0]);
        let (table, hash) = self.locate(&entry.name);
        let table = &mut self.tables[table];
        if let Ok(found) = table.find_entry(spread(hash), |it| it.1 == id) {
            found.remove();
        }
        if table.len() * 4 < table.capacity() {
            table.shrink_to_fit(|it| spread(it.0));
        }
        self.free.insert(id.number());
    }
}

impl<I: Id, T: Compact> CompactInSteps for Dictionary<I, T> {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(id) = at.next_index(self.entries.len()) else {
            return true;
        };
        for entry in self.entries.compact_row(id, compactor) {
            compactor.slice(&mut entry.name);
            entry.value.compact(compactor);
        }
        false
    }
}
