//! Set values: an intset, a listpack or a hash table.
//!
//! ```text
//! intset ──(non-integer member)──▶ listpack ──(too many or too long)──▶ hashtable
//!    └─────────────────────(too many)─────────────────────────────────────▲
//! ```
//! Once any member gets a TTL, the members are stored as fields of a hash; see ttl.rs.
//!
//! Conversions are one-way, except that SPOP rebuilds the set when it removes most of a table.
//!
//! The 1 passed to a listpack's `find` and `all_distinct` is a stride: they check every element.

mod ttl;

use std::collections::HashSet;

use self::ttl::hash_limits;
use crate::Hash;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::primitives::integer::canonical_int;
use crate::primitives::table;
use crate::types::{hash, listpack};
use crate::{Intset, Listpack, Member, Rng, StrRef, Table, TableStats, Thresholds};

/// Random draws beat a full scan when fewer than one in this many members is requested.
const SAMPLE_RATIO: usize = 3;
/// SPOP rebuilds the set if it removes at least this many members for each one that remains.
const REBUILD_RATIO: usize = 5;
/// Merging two intsets beats binary searches while their sizes differ by at most this factor.
const MERGE_RATIO: usize = 4;

/// A set of byte strings.
#[derive(Debug, Clone)]
pub struct Set(Repr);

#[derive(Debug, Clone)]
enum Repr {
    Ints(Intset),
    Pack(Listpack),
    Table(Box<Table<Member>>),
    WithTtl(Hash),
}

impl Default for Set {
    fn default() -> Self {
        Set(Repr::Ints(Intset::new()))
    }
}

impl Set {
    /// Builds a set from an RDB intset, converting it if it exceeds the limits.
    pub fn from_intset(ints: Intset, limits: &Thresholds, rng: &mut Rng) -> Self {
        let mut set = Set(Repr::Ints(ints));
        set.convert_intset_if_full(limits, rng);
        set
    }

    /// Merges two intsets without formatting their members. Returns `None` if either set has another encoding.
    pub fn union_of_intsets(
        &self,
        other: &Set,
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> Option<Self> {
        let (Repr::Ints(a), Repr::Ints(b)) = (&self.0, &other.0) else {
            return None;
        };
        Some(Set::from_intset(a.union(b), limits, rng))
    }

    /// Intersects two intsets in one pass. Returns `None` if either set has another encoding, or if `larger` is so
    /// large that lookups are cheaper.
    pub fn intersection_of_intsets(&self, larger: &Set) -> Option<Vec<i64>> {
        let (Repr::Ints(a), Repr::Ints(b)) = (&self.0, &larger.0) else {
            return None;
        };
        (b.len() / MERGE_RATIO <= a.len()).then(|| a.intersection(b))
    }

    /// Builds a set from an RDB listpack. Returns `None` if it is empty or has duplicates.
    pub fn from_listpack(pack: Listpack, limits: &Thresholds, rng: &mut Rng) -> Option<Self> {
        if pack.is_empty() || !pack.all_distinct(1) {
            return None;
        }
        let fits = pack.len() <= limits.set_max_listpack_entries
            && pack
                .iter()
                .all(|member| member.len() <= limits.set_max_listpack_value);
        let mut set = Set(Repr::Pack(pack));
        if !fits {
            set.convert_to_table(rng);
        }
        Some(set)
    }

    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Ints(ints) => ints.len(),
            Repr::Pack(pack) => pack.len(),
            Repr::Table(table) => table.len(),
            Repr::WithTtl(members) => members.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.0 {
            Repr::Ints(ints) => ints.is_empty(),
            Repr::Pack(pack) => pack.is_empty(),
            Repr::Table(table) => table.is_empty(),
            Repr::WithTtl(members) => members.is_empty(),
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match &self.0 {
            Repr::Ints(_) => "intset",
            Repr::Pack(_) => "listpack",
            Repr::Table(_) => "hashtable",
            Repr::WithTtl(members) => members.encoding(),
        }
    }

    /// Returns the intset or listpack bytes, if the set has such an encoding.
    pub fn packed(&self) -> Option<Packed<'_>> {
        match &self.0 {
            Repr::Ints(ints) => Some(Packed::Intset(ints.as_bytes())),
            Repr::Pack(pack) => Some(Packed::Listpack(pack.as_bytes())),
            Repr::Table(_) | Repr::WithTtl(_) => None,
        }
    }

    /// Returns the hash seed of a table without TTLs.
    pub(crate) fn table_seed(&self) -> Option<u64> {
        match &self.0 {
            Repr::Table(table) => Some(table.seed()),
            _ => None,
        }
    }

    /// Returns hash table statistics, or `None` for packed encodings.
    pub fn table_stats(&self, full: bool) -> Option<TableStats> {
        match &self.0 {
            Repr::Table(table) => Some(table.stats(full)),
            Repr::WithTtl(members) => members.table_stats(full),
            Repr::Ints(_) | Repr::Pack(_) => None,
        }
    }

    /// Returns heap usage in bytes, estimated from at most `samples` members (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        match &self.0 {
            Repr::Ints(ints) => ints.memory(),
            Repr::Pack(pack) => pack.memory(),
            Repr::Table(table) => {
                size_of::<Table<Member>>() + table.memory() + members_memory(table, samples)
            }
            Repr::WithTtl(members) => members.memory(samples),
        }
    }

    /// Prepares to add `count` members, starting with `first`, as Redis does for SADD. An empty set picks a suitable
    /// encoding; any other converts to a table if they cannot fit.
    pub fn prepare_insert(
        &mut self,
        first: &[u8],
        count: usize,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        let fits_listpack = count <= limits.set_max_listpack_entries;
        if let Repr::WithTtl(members) = &mut self.0 {
            return members.prepare_insert(count, 0, &hash_limits(limits), rng);
        }
        let is_empty = self.is_empty();
        match &self.0 {
            Repr::Ints(_) if count <= limits.set_max_intset_entries => {
                if is_empty && canonical_int(first).is_none() {
                    self.0 = Repr::Pack(Listpack::new());
                    self.convert_listpack_unless(fits_listpack, rng);
                }
            }
            Repr::Ints(_) if is_empty && fits_listpack => self.0 = Repr::Pack(Listpack::new()),
            Repr::Ints(_) => self.convert_to_table(rng),
            Repr::Pack(_) => self.convert_listpack_unless(fits_listpack, rng),
            Repr::Table(_) | Repr::WithTtl(_) => {}
        }
    }

    #[inline]
    pub fn contains(&self, member: &[u8]) -> bool {
        match &self.0 {
            Repr::Ints(ints) => canonical_int(member).is_some_and(|n| ints.contains(n)),
            Repr::Pack(pack) => pack.find(member, 1).is_some(),
            Repr::Table(table) => table.get(member).is_some(),
            Repr::WithTtl(members) => members.contains(member),
        }
    }

    /// Like [`Set::contains`], but avoids formatting integers when possible.
    #[inline]
    pub fn contains_ref(&self, member: StrRef<'_>) -> bool {
        match (&self.0, member) {
            (Repr::Ints(ints), StrRef::Int(n)) => ints.contains(n),
            _ => self.contains(member.bytes(&mut itoa::Buffer::new())),
        }
    }

    /// Adds a member. Returns whether it is new.
    pub fn add(&mut self, member: &[u8], limits: &Thresholds, rng: &mut Rng) -> bool {
        match &mut self.0 {
            Repr::Table(table) => {
                let hash = table.hash(member);
                if table.get_hashed(hash, member).is_some() {
                    return false;
                }
                table.insert_new(hash, Member::new(member));
                true
            }
            Repr::WithTtl(members) => {
                let is_new = !members.contains(member);
                if is_new {
                    members.set(member, b"", &hash_limits(limits), rng);
                }
                is_new
            }
            Repr::Pack(pack) => {
                if pack.find(member, 1).is_some() {
                    return false;
                }
                if pack.len() < limits.set_max_listpack_entries
                    && member.len() <= limits.set_max_listpack_value
                {
                    pack.push_back(member);
                    return true;
                }
                self.convert_to_table(rng);
                self.add(member, limits, rng)
            }
            Repr::Ints(ints) => {
                let Some(n) = canonical_int(member) else {
                    self.convert_intset_for(member, limits, rng);
                    return self.add(member, limits, rng);
                };
                let is_new = ints.add(n);
                if is_new {
                    self.convert_intset_if_full(limits, rng);
                }
                is_new
            }
        }
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.0 {
            Repr::Ints(ints) => canonical_int(member).is_some_and(|n| ints.remove(n)),
            Repr::Pack(pack) => pack
                .find(member, 1)
                .is_some_and(|at| pack.remove(at, 1) == 1),
            Repr::Table(table) => table.remove(member).is_some(),
            Repr::WithTtl(members) => members.remove(member),
        }
    }

    /// Iterates over the members, in ascending order for an intset.
    pub fn iter(&self) -> Iter<'_> {
        match &self.0 {
            Repr::Ints(ints) => Iter::Ints(ints, 0),
            Repr::Pack(pack) => Iter::Pack(pack.iter()),
            Repr::Table(table) => Iter::Table(table.iter()),
            Repr::WithTtl(members) => Iter::WithTtl(members.iter()),
        }
    }

    /// Visits some members and returns the next cursor, or 0 at the end. A packed set is visited in one call. A member
    /// that exists throughout the scan is visited, unless the encoding changes first.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>)) -> u64 {
        match &self.0 {
            Repr::Table(table) => {
                table.scan(cursor, &mut |member| visit(StrRef::Bytes(member.bytes())))
            }
            Repr::WithTtl(members) => members.scan(cursor, &mut |member, _| visit(member)),
            _ => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Returns a uniformly random member.
    pub fn random(&self, rng: &mut Rng) -> Option<StrRef<'_>> {
        match &self.0 {
            Repr::Ints(ints) => ints.random(rng).map(StrRef::Int),
            Repr::Pack(pack) if pack.is_empty() => None,
            Repr::Pack(pack) => pack.seek(rng.below(pack.len())).map(|at| pack.get(at)),
            Repr::Table(table) => table
                .random(rng)
                .map(|member| StrRef::Bytes(member.bytes())),
            Repr::WithTtl(members) => members.random(rng).map(|(member, _)| member),
        }
    }

    /// Visits a uniform sample of `count` distinct members, or all if there are fewer.
    pub fn sample<'a>(&'a self, count: usize, rng: &mut Rng, visit: &mut dyn FnMut(StrRef<'a>)) {
        match &self.0 {
            Repr::Table(table) if count <= table.len() / SAMPLE_RATIO => {
                let mut chosen = HashSet::with_capacity(count);
                while chosen.len() < count {
                    let Some(member) = table.random(rng) else {
                        return;
                    };
                    if chosen.insert(member.bytes().as_ptr()) {
                        visit(StrRef::Bytes(member.bytes()));
                    }
                }
            }
            Repr::WithTtl(members) => members.sample(count, rng, &mut |(member, _)| visit(member)),
            _ => choose(
                self.len(),
                count,
                rng,
                self.iter(),
                &mut |member, chosen| {
                    if chosen {
                        visit(member);
                    }
                },
            ),
        }
    }

    /// Returns a read-only copy that shares the members; see [`Table::freeze`].
    pub(crate) fn freeze(&mut self) -> Set {
        match &mut self.0 {
            Repr::Ints(_) | Repr::Pack(_) => self.clone(),
            Repr::Table(table) => Set(Repr::Table(Box::new(table.freeze()))),
            Repr::WithTtl(members) => Set(Repr::WithTtl(members.freeze())),
        }
    }

    /// Removes a uniformly random member and passes it to `visit`. Returns `None` if the set is empty.
    pub fn pop<T>(&mut self, rng: &mut Rng, visit: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
        match &mut self.0 {
            Repr::Ints(ints) => {
                let n = ints.random(rng)?;
                ints.remove(n);
                Some(visit(StrRef::Int(n)))
            }
            Repr::Pack(pack) if pack.is_empty() => None,
            Repr::Pack(pack) => {
                let at = pack.seek(rng.below(pack.len()))?;
                let result = visit(pack.get(at));
                pack.remove(at, 1);
                Some(result)
            }
            Repr::Table(table) => {
                let member = table.take_random(rng)?;
                Some(visit(StrRef::Bytes(member.bytes())))
            }
            Repr::WithTtl(members) => {
                let member = members.random(rng)?.0.to_vec();
                members.remove(&member);
                Some(visit(StrRef::Bytes(&member)))
            }
        }
    }

    /// Removes a uniform sample of up to `count` members and passes each to `visit`.
    pub fn pop_many(
        &mut self,
        count: usize,
        limits: &Thresholds,
        rng: &mut Rng,
        visit: &mut dyn FnMut(StrRef<'_>),
    ) {
        if let Repr::WithTtl(members) = &mut self.0 {
            let mut popped = Vec::new();
            members.sample(count, rng, &mut |(member, _)| popped.push(member.to_vec()));
            for member in popped {
                members.remove(&member);
                visit(StrRef::Bytes(&member));
            }
            return;
        }
        let left = self.len().saturating_sub(count);
        if matches!(self.0, Repr::Table(_)) && left.saturating_mul(REBUILD_RATIO) > count {
            for _ in 0..count {
                self.pop(rng, &mut *visit);
            }
            return;
        }
        let mut rest = match self.0 {
            Repr::Ints(_) => Set::default(),
            Repr::Pack(_) | Repr::Table(_) | Repr::WithTtl(_) => Set(Repr::Pack(Listpack::new())),
        };
        let mut kept = Vec::with_capacity(left);
        choose(
            self.len(),
            count,
            rng,
            self.iter(),
            &mut |member, chosen| {
                if chosen {
                    visit(member);
                } else {
                    kept.push(member);
                }
            },
        );
        for member in kept {
            rest.add(member.bytes(&mut itoa::Buffer::new()), limits, rng);
        }
        *self = rest;
    }

    fn convert_intset_if_full(&mut self, limits: &Thresholds, rng: &mut Rng) {
        if let Repr::Ints(ints) = &self.0
            && ints.len() > limits.set_max_intset_entries
        {
            self.convert_to_table(rng);
        }
    }

    /// Converts an intset for a non-integer member: to a listpack if everything fits, otherwise to a table.
    fn convert_intset_for(&mut self, member: &[u8], limits: &Thresholds, rng: &mut Rng) {
        let Repr::Ints(ints) = &self.0 else { return };
        let ends = [
            ints.get(0),
            ints.len().checked_sub(1).and_then(|last| ints.get(last)),
        ];
        let longest = ends
            .into_iter()
            .flatten()
            .map(|n| StrRef::Int(n).len())
            .max();
        let fits = ints.len() < limits.set_max_listpack_entries
            && member.len() <= limits.set_max_listpack_value
            && longest.unwrap_or(0) <= limits.set_max_listpack_value;
        if !fits {
            return self.convert_to_table(rng);
        }
        let mut pack = Listpack::new();
        let mut digits = itoa::Buffer::new();
        ints.iter()
            .for_each(|n| pack.push_back(digits.format(n).as_bytes()));
        self.0 = Repr::Pack(pack);
    }

    fn convert_listpack_unless(&mut self, fits: bool, rng: &mut Rng) {
        if !fits {
            self.convert_to_table(rng);
        }
    }

    fn convert_to_table(&mut self, rng: &mut Rng) {
        let mut table = Table::new(rng.bits());
        table.reserve(self.len());
        let mut digits = itoa::Buffer::new();
        for member in self.iter() {
            let bytes = member.bytes(&mut digits);
            table.insert_new(table.hash(bytes), Member::new(bytes));
        }
        self.0 = Repr::Table(Box::new(table));
    }
}

/// The bytes of a packed encoding, in RDB format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packed<'a> {
    /// All members are integers.
    Intset(&'a [u8]),
    /// Members of any kind.
    Listpack(&'a [u8]),
}

/// See [`Set::iter`].
#[derive(Debug, Clone)]
pub enum Iter<'a> {
    /// An intset and the next index.
    Ints(&'a Intset, usize),
    Pack(listpack::Iter<'a>),
    Table(table::Iter<'a, Member>),
    /// Skips expired members.
    WithTtl(hash::Iter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = StrRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<StrRef<'a>> {
        match self {
            Iter::Ints(ints, at) => {
                *at += 1;
                ints.get(*at - 1).map(StrRef::Int)
            }
            Iter::Pack(pack) => pack.next(),
            Iter::Table(table) => table.next().map(|member| StrRef::Bytes(member.bytes())),
            Iter::WithTtl(members) => members.next().map(|(member, _)| member),
        }
    }
}

impl<'a> IntoIterator for &'a Set {
    type Item = StrRef<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// Estimates the memory of all members from the first `samples` (0 means all).
fn members_memory(table: &Table<Member>, samples: usize) -> usize {
    let sampled = if samples == 0 {
        table.len()
    } else {
        samples.min(table.len())
    };
    let sum: usize = table.iter().take(sampled).map(Member::memory).sum();
    sum * table.len() / sampled.max(1)
}

/// Selects `count` of `population` elements uniformly, in one pass and without allocating (Knuth volume 2, algorithm
/// S). Passes each element to `visit` with whether it was selected.
pub(crate) fn choose<T>(
    population: usize,
    count: usize,
    rng: &mut Rng,
    elements: impl Iterator<Item = T>,
    visit: &mut dyn FnMut(T, bool),
) {
    let mut wanted = count.min(population);
    for (seen, element) in elements.enumerate().take(population) {
        let chosen = wanted > 0 && rng.below(population - seen) < wanted;
        wanted -= usize::from(chosen);
        visit(element, chosen);
    }
}

impl CompactInSteps for Set {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match &mut self.0 {
            Repr::Ints(ints) => ints.compact(compactor),
            Repr::Pack(pack) => pack.compact(compactor),
            Repr::Table(table) => {
                compactor.boxed(table);
                return table.compact_step(at, compactor);
            }
            Repr::WithTtl(hash) => return hash.compact_step(at, compactor),
        }
        true
    }
}
#[cfg(test)]
mod tests;
