//! Hash values: a listpack of alternating fields and values, or a hash table. Conversions are one-way.
//!
//! ```text
//! listpack ──(too many fields, or a field or value too long)──▶ hashtable
//!     └───────────(a field gets a TTL)───────────────────────────────┴─────▶ TtlHash (see ttl.rs)
//! ```

mod fields;
mod min_tree;
mod timed;
mod times;
mod triples;

use std::collections::HashSet;

pub use timed::Entry as TimedEntry;
use timed::Timed;
pub(crate) use triples::Triples;

use crate::packed::{Form, FormMut, Packed};
use crate::set::choose;
use crate::{Listpack, Pair, Rng, Spread, StrRef, Table, Thresholds, listpack, table};

/// Random draws beat a full scan when fewer than one in this many fields is requested.
const SPARSE: usize = 3;

/// A map from byte strings to byte strings.
#[derive(Debug, Clone)]
pub struct Hash(Packed<Timed, Packed<Table<Pair>>>);

/// A borrowed view of a hash's encoding.
enum Shape<'a> {
    Pack(&'a Listpack),
    Table(&'a Table<Pair>),
    Timed(&'a Timed),
}

/// A mutable view of a hash's encoding.
enum ShapeMut<'a> {
    Pack(&'a mut Listpack),
    Table(&'a mut Table<Pair>),
    Timed(&'a mut Timed),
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
        if len == 0 || len % 2 == 1 || !pack.all_differ(2) {
            return None;
        }
        let longest = pack.iter().map(StrRef::len).max().unwrap_or(0);
        let mut hash = Hash(Packed::pack(Packed::pack(pack)));
        hash.expect(len / 2, longest, limits, rng);
        Some(hash)
    }

    /// Returns the number of fields, including expired ones not yet removed.
    #[inline]
    pub fn len(&self) -> usize {
        match self.shape() {
            Shape::Pack(pack) => pack.len() / 2,
            Shape::Table(table) => table.len(),
            Shape::Timed(timed) => timed.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match self.shape() {
            Shape::Pack(pack) => pack.is_empty(),
            Shape::Table(table) => table.is_empty(),
            Shape::Timed(timed) => timed.len() == 0,
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match self.shape() {
            Shape::Pack(_) => "listpack",
            Shape::Table(_) => "hashtable",
            Shape::Timed(timed) => timed.encoding(),
        }
    }

    /// Returns the listpack bytes, if the hash has that encoding.
    pub fn packed(&self) -> Option<&[u8]> {
        match self.shape() {
            Shape::Pack(pack) => Some(pack.as_bytes()),
            Shape::Table(_) | Shape::Timed(_) => None,
        }
    }

    /// Returns hash table statistics, or `None` for packed encodings.
    pub fn spread(&self, counted: bool) -> Option<Spread> {
        match self.shape() {
            Shape::Table(table) => Some(table.spread(counted)),
            Shape::Timed(timed) => timed.spread(counted),
            Shape::Pack(_) => None,
        }
    }

    /// Returns heap usage in bytes, estimated from at most `samples` fields (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        match self.shape() {
            Shape::Pack(pack) => pack.memory(),
            Shape::Table(table) => {
                size_of_val(table) + table.memory() + pairs_memory(table, samples)
            }
            Shape::Timed(timed) => {
                let pairs = timed.table().map(|table| pairs_memory(table, samples));
                size_of_val(timed) + timed.memory() + pairs.unwrap_or(0)
            }
        }
    }

    /// Converts to a table up front if `count` fields with strings of up to `longest` bytes cannot fit the packed
    /// encoding, as Redis does for HSET.
    #[inline]
    pub fn expect(&mut self, count: usize, longest: usize, limits: &Thresholds, rng: &mut Rng) {
        let fits =
            count <= limits.hash_max_listpack_entries && longest <= limits.hash_max_listpack_value;
        match self.shape_mut() {
            ShapeMut::Pack(_) if !fits => self.become_table(rng),
            ShapeMut::Timed(timed) => timed.expect(fits, rng),
            _ => {}
        }
    }

    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<StrRef<'_>> {
        match self.shape() {
            Shape::Pack(pack) => {
                let value = pack.next(pack.find(field, 2)?)?;
                Some(pack.get(value))
            }
            Shape::Table(table) => table.get(field).map(|pair| StrRef::Bytes(pair.value())),
            Shape::Timed(timed) => timed.get(field).map(|(_, value, _)| value),
        }
    }

    #[inline]
    pub fn contains(&self, field: &[u8]) -> bool {
        match self.shape() {
            Shape::Pack(pack) => pack.find(field, 2).is_some(),
            Shape::Table(table) => table.get(field).is_some(),
            Shape::Timed(timed) => timed.get(field).is_some(),
        }
    }

    /// Sets a field and clears its TTL. Returns whether it is new.
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: &Thresholds, rng: &mut Rng) -> bool {
        self.expect(0, field.len().max(value.len()), limits, rng);
        match self.shape_mut() {
            ShapeMut::Pack(pack) => {
                if let Some(at) = pack.find(field, 2).and_then(|at| pack.next(at)) {
                    pack.replace(at, value);
                    return false;
                }
                pack.push_pair(field, value);
                if pack.len() / 2 > limits.hash_max_listpack_entries {
                    self.become_table(rng);
                }
                true
            }
            ShapeMut::Timed(timed) => timed.set(field, value, limits, rng),
            ShapeMut::Table(table) => {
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
        match self.shape_mut() {
            ShapeMut::Pack(pack) => pack
                .find(field, 2)
                .is_some_and(|at| pack.remove(at, 2) == 2),
            ShapeMut::Table(table) => table.remove(field).is_some(),
            ShapeMut::Timed(timed) => timed.remove(field),
        }
    }

    /// Iterates over the unexpired fields and their values.
    pub fn iter(&self) -> Iter<'_> {
        match self.shape() {
            Shape::Pack(pack) => Iter::Pack(pack.iter()),
            Shape::Table(table) => Iter::Table(table.iter()),
            Shape::Timed(timed) => Iter::Timed(timed.clock(), timed.iter()),
        }
    }

    /// Visits some fields and returns the next cursor, or 0 at the end. A packed hash is visited in one call. A field
    /// that exists throughout the scan is visited, unless the encoding changes first.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, StrRef<'_>)) -> u64 {
        match self.shape() {
            Shape::Table(table) => table.scan(cursor, &mut |pair| {
                visit(StrRef::Bytes(pair.key()), StrRef::Bytes(pair.value()));
            }),
            Shape::Timed(timed) => {
                let clock = timed.clock();
                timed.scan(cursor, &mut |(field, value, time)| {
                    if time.is_none_or(|at| at > clock) {
                        visit(field, value);
                    }
                })
            }
            Shape::Pack(_) => {
                self.iter().for_each(|(field, value)| visit(field, value));
                0
            }
        }
    }

    /// Returns a uniformly random field.
    pub fn random(&self, rng: &mut Rng) -> Option<Entry<'_>> {
        match self.shape() {
            Shape::Pack(pack) if pack.is_empty() => None,
            Shape::Pack(pack) => {
                let field = pack.seek(rng.below(pack.len() / 2) * 2)?;
                Some((pack.get(field), pack.get(pack.next(field)?)))
            }
            Shape::Table(table) => table.random(rng).map(entry),
            Shape::Timed(timed) => match (timed.table(), timed.due()) {
                (_, due) if due == timed.len() => None,
                (Some(table), 0) => {
                    let field = table.random(rng)?.key();
                    timed.get(field).map(|(field, value, _)| (field, value))
                }
                (_, due) => self.iter().nth(rng.below(timed.len() - due)),
            },
        }
    }

    /// Visits a uniform sample of `count` distinct fields, or all if there are fewer.
    pub fn sample<'a>(&'a self, count: usize, rng: &mut Rng, visit: &mut dyn FnMut(Entry<'a>)) {
        let (table, due) = match self.shape() {
            Shape::Pack(_) => (None, 0),
            Shape::Table(table) => (Some(table), 0),
            Shape::Timed(timed) => (timed.table(), timed.due()),
        };
        if table.is_none() || due > 0 || count > self.len() / SPARSE {
            let living = self.len() - due;
            return choose(living, count, rng, self.iter(), &mut |entry, chosen| {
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
    fn shape(&self) -> Shape<'_> {
        match self.0.get() {
            Form::Large(timed) => Shape::Timed(timed),
            Form::Pack(plain) => match plain.get() {
                Form::Pack(pack) => Shape::Pack(pack),
                Form::Large(table) => Shape::Table(table),
            },
        }
    }

    #[inline]
    fn shape_mut(&mut self) -> ShapeMut<'_> {
        match self.0.get_mut() {
            FormMut::Large(timed) => ShapeMut::Timed(timed),
            FormMut::Pack(plain) => match plain.get_mut() {
                FormMut::Pack(pack) => ShapeMut::Pack(pack),
                FormMut::Large(table) => ShapeMut::Table(table),
            },
        }
    }

    fn become_table(&mut self, rng: &mut Rng) {
        let mut table = Table::new(rng.bits());
        let (mut digits, mut more_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value) in self.iter() {
            let pair = Pair::new(field.bytes(&mut digits), value.bytes(&mut more_digits));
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
    Timed(i64, timed::Iter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        match self {
            Iter::Pack(pack) => Some((pack.next()?, pack.next()?)),
            Iter::Table(table) => table.next().map(entry),
            Iter::Timed(now_ms, fields) => {
                let living = fields.find(|(_, _, time)| time.is_none_or(|at| at > *now_ms));
                living.map(|(field, value, _)| (field, value))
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
    let looked_at = if samples == 0 {
        table.len()
    } else {
        samples.min(table.len())
    };
    let sum: usize = table.iter().take(looked_at).map(Pair::memory).sum();
    sum * table.len() / looked_at.max(1)
}

#[cfg(test)]
mod tests;
