//! Hash values: a listpack of alternating fields and values, or a hash table. Conversions are one-way.
//!
//! ```text
//! listpack ──(too many fields, or a field or value too long)──▶ hashtable
//!     └───────────(a field gets a TTL)───────────────────────────────┴─────▶ TtlHash (see ttl/)
//! ```
//!
//! The 2 passed to a listpack's `find` and `all_distinct` is a stride: they check the fields and skip the values.

mod min_tree;
mod triples;
mod ttl;
mod ttl_hash;
mod ttl_table;

use std::collections::HashSet;

pub(crate) use triples::Triples;
pub use ttl_hash::Entry as TimedEntry;
use ttl_hash::TtlHash;

use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::table;
use crate::types::listpack;
use crate::types::packed::{Packed, PackedMut, PackedRef};
use crate::types::set::choose;
use crate::{Listpack, Pair, Rng, StrRef, Table, TableStats, Thresholds};

/// Random draws beat a full scan when fewer than one in this many fields is requested.
const SAMPLE_RATIO: usize = 3;

/// A map from byte strings to byte strings. `Packed<T, S>` is a tagged pointer to a large `T` or a compact `S`, which
/// is a listpack by default.
#[derive(Debug, Clone)]
pub struct Hash(Packed<TtlHash, Packed<Table<Pair>>>);

/// A borrowed view of a hash's encoding.
enum Repr<'a> {
    Pack(&'a Listpack),
    Table(&'a Table<Pair>),
    WithTtl(&'a TtlHash),
}

/// A mutable view of a hash's encoding.
enum ReprMut<'a> {
    Pack(&'a mut Listpack),
    Table(&'a mut Table<Pair>),
    WithTtl(&'a mut TtlHash),
}

/// A field and its value.
pub type Entry<'a> = (StrRef<'a>, StrRef<'a>);

impl Default for Hash {
    fn default() -> Self {
        Hash(Packed::pack(Packed::pack(Listpack::new())))
    }
}

impl Hash {
    /// Builds a hash from an RDB listpack. Returns `None` if it is empty, or a field is duplicated or lacks a value.
    pub fn from_listpack(pack: Listpack, limits: &Thresholds, rng: &mut Rng) -> Option<Self> {
        let len = pack.len();
        if len == 0 || len % 2 == 1 || !pack.all_distinct(2) {
            return None;
        }
        let mut longest = 0;
        for element in &pack {
            longest = longest.max(element.len());
        }
        let mut hash = Hash(Packed::pack(Packed::pack(pack)));
        hash.prepare_insert(len / 2, longest, limits, rng);
        Some(hash)
    }

    /// Returns the number of fields, including expired ones not yet removed.
    #[inline]
    pub fn len(&self) -> usize {
        match self.repr() {
            Repr::Pack(pack) => pack.len() / 2,
            Repr::Table(table) => table.len(),
            Repr::WithTtl(ttl_hash) => ttl_hash.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match self.repr() {
            Repr::Pack(pack) => pack.is_empty(),
            Repr::Table(table) => table.is_empty(),
            Repr::WithTtl(ttl_hash) => ttl_hash.len() == 0,
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match self.repr() {
            Repr::Pack(_) => "listpack",
            Repr::Table(_) => "hashtable",
            Repr::WithTtl(ttl_hash) => ttl_hash.encoding(),
        }
    }

    /// Returns the listpack bytes, if the hash has that encoding.
    pub fn packed(&self) -> Option<&[u8]> {
        match self.repr() {
            Repr::Pack(pack) => Some(pack.as_bytes()),
            Repr::Table(_) | Repr::WithTtl(_) => None,
        }
    }

    /// Returns a read-only copy that shares the fields; see [`Table::freeze`].
    pub(crate) fn freeze(&mut self) -> Hash {
        match self.repr_mut() {
            ReprMut::Pack(_) => self.clone(),
            ReprMut::Table(table) => Hash(Packed::pack(Packed::large(table.freeze()))),
            ReprMut::WithTtl(ttl_hash) => Hash(Packed::large(ttl_hash.freeze())),
        }
    }

    /// Returns the hash seed of a table without TTLs.
    pub(crate) fn table_seed(&self) -> Option<u64> {
        match self.repr() {
            Repr::Table(table) => Some(table.seed()),
            _ => None,
        }
    }

    /// Returns hash table statistics, or `None` for packed encodings.
    pub fn table_stats(&self, full: bool) -> Option<TableStats> {
        match self.repr() {
            Repr::Table(table) => Some(table.stats(full)),
            Repr::WithTtl(ttl_hash) => ttl_hash.table_stats(full),
            Repr::Pack(_) => None,
        }
    }

    /// Returns heap usage in bytes, estimated from at most `samples` fields (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        match self.repr() {
            Repr::Pack(pack) => pack.memory(),
            Repr::Table(table) => {
                size_of_val(table) + table.memory() + pairs_memory(table, samples)
            }
            Repr::WithTtl(ttl_hash) => {
                let pairs = ttl_hash.table().map(|table| pairs_memory(table, samples));
                size_of_val(ttl_hash) + ttl_hash.memory() + pairs.unwrap_or(0)
            }
        }
    }

    /// Converts to a table up front if `count` fields with strings of up to `longest` bytes cannot fit the packed
    /// encoding, as Redis does for HSET.
    #[inline]
    pub fn prepare_insert(
        &mut self,
        count: usize,
        longest: usize,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        let fits =
            count <= limits.hash_max_listpack_entries && longest <= limits.hash_max_listpack_value;
        match self.repr_mut() {
            ReprMut::Pack(_) if !fits => self.convert_to_table(rng),
            ReprMut::WithTtl(ttl_hash) => ttl_hash.prepare_insert(fits, rng),
            _ => {}
        }
    }

    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<StrRef<'_>> {
        match self.repr() {
            Repr::Pack(pack) => {
                let value = pack.next(pack.find(field, 2)?)?;
                Some(pack.get(value))
            }
            Repr::Table(table) => table.get(field).map(|pair| StrRef::Bytes(pair.value())),
            Repr::WithTtl(ttl_hash) => ttl_hash.get(field).map(|(_, value, _)| value),
        }
    }

    /// Prefetches one field of each hash. It proceeds in stages, so that the cache misses of all hashes overlap.
    pub fn prefetch(fields: &[(&Hash, &[u8])]) {
        let tables = fields.iter().filter_map(|(hash, field)| match hash.repr() {
            Repr::Table(table) => Some((table, field)),
            Repr::Pack(_) | Repr::WithTtl(_) => None,
        });
        tables
            .clone()
            .for_each(|(table, _)| crate::primitives::prefetch::read_all(table));
        let lookups = Vec::from_iter(tables.map(|(table, field)| (table, table.hash(field))));
        for (table, hash) in &lookups {
            table.prefetch_bucket(*hash);
        }
        for (table, hash) in &lookups {
            table.prefetch_record(*hash);
        }
        for (table, hash) in &lookups {
            table.prefetch_rest(*hash, |pair| pair.value().len());
        }
    }

    #[inline]
    pub fn contains(&self, field: &[u8]) -> bool {
        match self.repr() {
            Repr::Pack(pack) => pack.find(field, 2).is_some(),
            Repr::Table(table) => table.get(field).is_some(),
            Repr::WithTtl(ttl_hash) => ttl_hash.get(field).is_some(),
        }
    }

    /// Sets a field and clears its TTL. Returns whether it is new.
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: &Thresholds, rng: &mut Rng) -> bool {
        self.prepare_insert(0, field.len().max(value.len()), limits, rng);
        match self.repr_mut() {
            ReprMut::Pack(pack) => {
                if let Some(at) = pack.find(field, 2).and_then(|at| pack.next(at)) {
                    pack.replace(at, value);
                    return false;
                }
                pack.push_pair(field, value);
                if pack.len() / 2 > limits.hash_max_listpack_entries {
                    self.convert_to_table(rng);
                }
                true
            }
            ReprMut::WithTtl(ttl_hash) => ttl_hash.set(field, value, limits, rng),
            ReprMut::Table(table) => {
                let hash = table.hash(field);
                if let Some(pair) = table.get_mut_hashed(hash, field) {
                    pair.set_value(value);
                    return false;
                }
                table.insert_new(hash, Pair::new(field, value));
                true
            }
        }
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        match self.repr_mut() {
            ReprMut::Pack(pack) => pack
                .find(field, 2)
                .is_some_and(|at| pack.remove(at, 2) == 2),
            ReprMut::Table(table) => table.remove(field).is_some(),
            ReprMut::WithTtl(ttl_hash) => ttl_hash.remove(field),
        }
    }

    /// Iterates over the unexpired fields and their values.
    pub fn iter(&self) -> Iter<'_> {
        match self.repr() {
            Repr::Pack(pack) => Iter::Pack(pack.iter()),
            Repr::Table(table) => Iter::Table(table.iter()),
            Repr::WithTtl(ttl_hash) => Iter::WithTtl(ttl_hash.clock(), ttl_hash.iter()),
        }
    }

    /// Visits some fields and returns the next cursor, or 0 at the end. A packed hash is visited in one call. A field
    /// that exists throughout the scan is visited, unless the encoding changes first.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, StrRef<'_>)) -> u64 {
        match self.repr() {
            Repr::Table(table) => table.scan(cursor, &mut |pair| {
                visit(StrRef::Bytes(pair.key()), StrRef::Bytes(pair.value()));
            }),
            Repr::WithTtl(ttl_hash) => {
                let clock = ttl_hash.clock();
                ttl_hash.scan(cursor, &mut |(field, value, expiry)| {
                    if expiry.is_none_or(|at| at > clock) {
                        visit(field, value);
                    }
                })
            }
            Repr::Pack(_) => {
                self.iter().for_each(|(field, value)| visit(field, value));
                0
            }
        }
    }

    /// Returns a uniformly random field.
    pub fn random(&self, rng: &mut Rng) -> Option<Entry<'_>> {
        match self.repr() {
            Repr::Pack(pack) if pack.is_empty() => None,
            Repr::Pack(pack) => {
                let field = pack.seek(rng.below(pack.len() / 2) * 2)?;
                Some((pack.get(field), pack.get(pack.next(field)?)))
            }
            Repr::Table(table) => table.random(rng).map(entry),
            Repr::WithTtl(ttl_hash) => match (ttl_hash.table(), ttl_hash.count_expired()) {
                (_, expired) if expired == ttl_hash.len() => None,
                (Some(table), 0) => {
                    let field = table.random(rng)?.key();
                    ttl_hash.get(field).map(|(field, value, _)| (field, value))
                }
                (_, expired) => self.iter().nth(rng.below(ttl_hash.len() - expired)),
            },
        }
    }

    /// Visits a uniform sample of `count` distinct fields, or all if there are fewer.
    pub fn sample<'a>(&'a self, count: usize, rng: &mut Rng, visit: &mut dyn FnMut(Entry<'a>)) {
        let (table, expired) = match self.repr() {
            Repr::Pack(_) => (None, 0),
            Repr::Table(table) => (Some(table), 0),
            Repr::WithTtl(ttl_hash) => (ttl_hash.table(), ttl_hash.count_expired()),
        };
        if table.is_none() || expired > 0 || count > self.len() / SAMPLE_RATIO {
            let live = self.len() - expired;
            return choose(live, count, rng, self.iter(), &mut |entry, chosen| {
                if chosen {
                    visit(entry);
                }
            });
        }
        let mut chosen = HashSet::with_capacity(count);
        while chosen.len() < count {
            let Some(entry @ (StrRef::Bytes(field), _)) = self.random(rng) else {
                return;
            };
            if chosen.insert(field.as_ptr()) {
                visit(entry);
            }
        }
    }

    #[inline]
    fn repr(&self) -> Repr<'_> {
        match self.0.get() {
            PackedRef::Large(ttl_hash) => Repr::WithTtl(ttl_hash),
            PackedRef::Pack(plain) => match plain.get() {
                PackedRef::Pack(pack) => Repr::Pack(pack),
                PackedRef::Large(table) => Repr::Table(table),
            },
        }
    }

    #[inline]
    fn repr_mut(&mut self) -> ReprMut<'_> {
        match self.0.get_mut() {
            PackedMut::Large(ttl_hash) => ReprMut::WithTtl(ttl_hash),
            PackedMut::Pack(plain) => match plain.get_mut() {
                PackedMut::Pack(pack) => ReprMut::Pack(pack),
                PackedMut::Large(table) => ReprMut::Table(table),
            },
        }
    }

    fn convert_to_table(&mut self, rng: &mut Rng) {
        let mut table = Table::new(rng.bits());
        let (mut digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value) in self.iter() {
            let pair = Pair::new(field.bytes(&mut digits), value.bytes(&mut value_digits));
            table.insert_new(table.hash(pair.key()), pair);
        }
        self.0 = Packed::pack(Packed::large(table));
    }
}

/// See [`Hash::iter`].
#[derive(Debug, Clone)]
pub enum Iter<'a> {
    Pack(listpack::Iter<'a>),
    Table(table::Iter<'a, Pair>),
    /// Skips fields that have expired at the given time.
    WithTtl(i64, ttl_hash::Iter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        match self {
            Iter::Pack(pack) => Some((pack.next()?, pack.next()?)),
            Iter::Table(table) => table.next().map(entry),
            Iter::WithTtl(now_ms, fields) => {
                let live = fields.find(|(_, _, expiry)| expiry.is_none_or(|at| at > *now_ms));
                live.map(|(field, value, _)| (field, value))
            }
        }
    }
}

impl<'a> IntoIterator for &'a Hash {
    type Item = Entry<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

fn entry(pair: &Pair) -> Entry<'_> {
    (StrRef::Bytes(pair.key()), StrRef::Bytes(pair.value()))
}

/// Estimates the memory of all pairs from the first `samples` (0 means all).
fn pairs_memory(table: &Table<Pair>, samples: usize) -> usize {
    let sampled = if samples == 0 {
        table.len()
    } else {
        samples.min(table.len())
    };
    let sum: usize = table.iter().take(sampled).map(Pair::memory).sum();
    sum * table.len() / sampled.max(1)
}

impl CompactInSteps for Hash {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match self.0.compact(compactor) {
            PackedMut::Large(with_ttls) => with_ttls.compact_step(at, compactor),
            PackedMut::Pack(plain) => plain.compact_step(at, compactor),
        }
    }
}
#[cfg(test)]
mod tests;
