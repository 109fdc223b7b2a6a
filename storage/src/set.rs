//! Set values: an intset, a listpack or a hash table.
//!
//! ```text
//! intset ──(non-integer member)──▶ listpack ──(too many or too long)──▶ hashtable
//!    └─────────────────────(too many)─────────────────────────────────────▲
//! ```
//! Once any member gets a TTL, the members are stored as fields of a hash; see ttl.rs.
//!
//! Conversions are one-way, except that SPOP rebuilds the set when it removes most of a table.

mod times;

use std::collections::HashSet;

use self::times::limits_of;
use crate::entry::canonical_int;
use crate::{Hash, hash, listpack};
use crate::{Intset, Listpack, Member, Rng, Spread, StrRef, Table, Thresholds, table};

/// Random draws beat a full scan when fewer than one in this many members is requested.
const SPARSE: usize = 3;
/// SPOP rebuilds the set if it removes at least this many members for each one that remains.
const MOSTLY_TAKEN: usize = 5;

/// A set of byte strings.
#[derive(Debug, Clone)]
pub struct Set(Form);

#[derive(Debug, Clone)]
enum Form {
    Ints(Intset),
    Pack(Listpack),
    Table(Box<Table<Member>>),
    Timed(Hash),
}

impl Default for Set {
    fn default() -> Self {
        Set(Form::Ints(Intset::new()))
    }
}

impl Set {
    /// Builds a set from an RDB intset, converting it if it exceeds the limits.
    pub fn from_intset(ints: Intset, limits: &Thresholds, rng: &mut Rng) -> Self {
        let mut set = Set(Form::Ints(ints));
        set.leave_intset_if_full(limits, rng);
        set
    }

    /// Builds a set from an RDB listpack. Returns `None` if it is empty or has duplicates.
    pub fn from_listpack(pack: Listpack, limits: &Thresholds, rng: &mut Rng) -> Option<Self> {
        if pack.is_empty() || !pack.all_differ(1) {
            return None;
        }
        let fits = pack.len() <= limits.set_max_listpack_entries
            && pack
                .iter()
                .all(|member| member.len() <= limits.set_max_listpack_value);
        let mut set = Set(Form::Pack(pack));
        if !fits {
            set.become_table(rng);
        }
        Some(set)
    }

    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Ints(ints) => ints.len(),
            Form::Pack(pack) => pack.len(),
            Form::Table(table) => table.len(),
            Form::Timed(members) => members.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.0 {
            Form::Ints(ints) => ints.is_empty(),
            Form::Pack(pack) => pack.is_empty(),
            Form::Table(table) => table.is_empty(),
            Form::Timed(members) => members.is_empty(),
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match &self.0 {
            Form::Ints(_) => "intset",
            Form::Pack(_) => "listpack",
            Form::Table(_) => "hashtable",
            Form::Timed(members) => members.encoding(),
        }
    }

    /// Returns the intset or listpack bytes, if the set has such an encoding.
    pub fn packed(&self) -> Option<Packed<'_>> {
        match &self.0 {
            Form::Ints(ints) => Some(Packed::Intset(ints.as_bytes())),
            Form::Pack(pack) => Some(Packed::Listpack(pack.as_bytes())),
            Form::Table(_) | Form::Timed(_) => None,
        }
    }

    /// Returns hash table statistics, or `None` for packed encodings.
    pub fn spread(&self, counted: bool) -> Option<Spread> {
        match &self.0 {
            Form::Table(table) => Some(table.spread(counted)),
            Form::Timed(members) => members.spread(counted),
            Form::Ints(_) | Form::Pack(_) => None,
        }
    }

    /// Returns heap usage in bytes, estimated from at most `samples` members (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        match &self.0 {
            Form::Ints(ints) => ints.memory(),
            Form::Pack(pack) => pack.memory(),
            Form::Table(table) => {
                size_of::<Table<Member>>() + table.memory() + members_memory(table, samples)
            }
            Form::Timed(members) => members.memory(samples),
        }
    }

    /// Prepares to add `count` members, starting with `first`, as Redis does for SADD. An empty set picks a suitable
    /// encoding; any other converts to a table if they cannot fit.
    pub fn expect(&mut self, first: &[u8], count: usize, limits: &Thresholds, rng: &mut Rng) {
        let packs = count <= limits.set_max_listpack_entries;
        if let Form::Timed(members) = &mut self.0 {
            return members.expect(count, 0, &limits_of(limits), rng);
        }
        let is_empty = self.is_empty();
        match &self.0 {
            Form::Ints(_) if count <= limits.set_max_intset_entries => {
                if is_empty && canonical_int(first).is_none() {
                    self.0 = Form::Pack(Listpack::new());
                    self.leave_listpack_unless(packs, rng);
                }
            }
            Form::Ints(_) if is_empty && packs => self.0 = Form::Pack(Listpack::new()),
            Form::Ints(_) => self.become_table(rng),
            Form::Pack(_) => self.leave_listpack_unless(packs, rng),
            Form::Table(_) | Form::Timed(_) => {}
        }
    }

    #[inline]
    pub fn contains(&self, member: &[u8]) -> bool {
        match &self.0 {
            Form::Ints(ints) => canonical_int(member).is_some_and(|n| ints.contains(n)),
            Form::Pack(pack) => pack.find(member, 1).is_some(),
            Form::Table(table) => table.get(member).is_some(),
            Form::Timed(members) => members.contains(member),
        }
    }

    /// Like [`Set::contains`], but avoids formatting integers when possible.
    #[inline]
    pub fn holds(&self, member: StrRef<'_>) -> bool {
        match (&self.0, member) {
            (Form::Ints(ints), StrRef::Int(n)) => ints.contains(n),
            _ => self.contains(member.bytes(&mut itoa::Buffer::new())),
        }
    }

    /// Adds a member. Returns whether it is new.
    pub fn add(&mut self, member: &[u8], limits: &Thresholds, rng: &mut Rng) -> bool {
        match &mut self.0 {
            Form::Table(table) => {
                let hash = table.hash(member);
                if table.get_hashed(hash, member).is_some() {
                    return false;
                }
                table.insert_new(hash, Member::new(member));
                true
            }
            Form::Timed(members) => {
                // An expired member counts as missing and is added again without a TTL.
                let is_new = !members.contains(member);
                if is_new {
                    members.set(member, b"", &limits_of(limits), rng);
                }
                is_new
            }
            Form::Pack(pack) => {
                if pack.find(member, 1).is_some() {
                    return false;
                }
                if pack.len() < limits.set_max_listpack_entries
                    && member.len() <= limits.set_max_listpack_value
                {
                    pack.push_back(member);
                    return true;
                }
                self.become_table(rng);
                self.add(member, limits, rng)
            }
            Form::Ints(ints) => {
                let Some(n) = canonical_int(member) else {
                    self.leave_intset_for(member, limits, rng);
                    return self.add(member, limits, rng);
                };
                let is_new = ints.add(n);
                if is_new {
                    self.leave_intset_if_full(limits, rng);
                }
                is_new
            }
        }
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.0 {
            Form::Ints(ints) => canonical_int(member).is_some_and(|n| ints.remove(n)),
            Form::Pack(pack) => pack
                .find(member, 1)
                .is_some_and(|at| pack.remove(at, 1) == 1),
            Form::Table(table) => table.remove(member).is_some(),
            Form::Timed(members) => members.remove(member),
        }
    }

    /// Iterates over the members, in ascending order for an intset.
    pub fn iter(&self) -> Iter<'_> {
        match &self.0 {
            Form::Ints(ints) => Iter::Ints(ints, 0),
            Form::Pack(pack) => Iter::Pack(pack.iter()),
            Form::Table(table) => Iter::Table(table.iter()),
            Form::Timed(members) => Iter::Timed(members.iter()),
        }
    }

    /// Visits some members and returns the next cursor, or 0 at the end. A packed set is visited in one call. A member
    /// that exists throughout the scan is visited, unless the encoding changes first.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>)) -> u64 {
        match &self.0 {
            Form::Table(table) => {
                table.scan(cursor, &mut |member| visit(StrRef::Bytes(member.bytes())))
            }
            Form::Timed(members) => members.scan(cursor, &mut |member, _| visit(member)),
            _ => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Returns a uniformly random member.
    pub fn random(&self, rng: &mut Rng) -> Option<StrRef<'_>> {
        match &self.0 {
            Form::Ints(ints) => ints.random(rng).map(StrRef::Int),
            Form::Pack(pack) if pack.is_empty() => None,
            Form::Pack(pack) => pack.seek(rng.below(pack.len())).map(|at| pack.get(at)),
            Form::Table(table) => table
                .random(rng)
                .map(|member| StrRef::Bytes(member.bytes())),
            Form::Timed(members) => members.random(rng).map(|(member, _)| member),
        }
    }

    /// Visits a uniform sample of `count` distinct members, or all if there are fewer.
    pub fn sample<'a>(&'a self, count: usize, rng: &mut Rng, visit: &mut dyn FnMut(StrRef<'a>)) {
        match &self.0 {
            Form::Table(table) if count <= table.len() / SPARSE => {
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
            Form::Timed(members) => members.sample(count, rng, &mut |(member, _)| visit(member)),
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

    /// Removes a uniformly random member and passes it to `visit`. Returns `None` if the set is empty.
    pub fn pop<T>(&mut self, rng: &mut Rng, visit: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
        match &mut self.0 {
            Form::Ints(ints) => {
                let n = ints.random(rng)?;
                ints.remove(n);
                Some(visit(StrRef::Int(n)))
            }
            Form::Pack(pack) if pack.is_empty() => None,
            Form::Pack(pack) => {
                let at = pack.seek(rng.below(pack.len()))?;
                let outcome = visit(pack.get(at));
                pack.remove(at, 1);
                Some(outcome)
            }
            Form::Table(table) => {
                let member = table.take_random(rng)?;
                Some(visit(StrRef::Bytes(member.bytes())))
            }
            Form::Timed(members) => {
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
        if let Form::Timed(members) = &mut self.0 {
            let mut popped = Vec::new();
            members.sample(count, rng, &mut |(member, _)| popped.push(member.to_vec()));
            for member in popped {
                members.remove(&member);
                visit(StrRef::Bytes(&member));
            }
            return;
        }
        let left = self.len().saturating_sub(count);
        if matches!(self.0, Form::Table(_)) && left.saturating_mul(MOSTLY_TAKEN) > count {
            for _ in 0..count {
                self.pop(rng, &mut *visit);
            }
            return;
        }
        let mut rest = match self.0 {
            Form::Ints(_) => Set::default(),
            Form::Pack(_) | Form::Table(_) | Form::Timed(_) => Set(Form::Pack(Listpack::new())),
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

    fn leave_intset_if_full(&mut self, limits: &Thresholds, rng: &mut Rng) {
        if let Form::Ints(ints) = &self.0
            && ints.len() > limits.set_max_intset_entries
        {
            self.become_table(rng);
        }
    }

    /// Converts an intset for a non-integer member: to a listpack if everything fits, otherwise to a table.
    fn leave_intset_for(&mut self, member: &[u8], limits: &Thresholds, rng: &mut Rng) {
        let Form::Ints(ints) = &self.0 else { return };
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
            return self.become_table(rng);
        }
        let mut pack = Listpack::new();
        let mut digits = itoa::Buffer::new();
        ints.iter()
            .for_each(|n| pack.push_back(digits.format(n).as_bytes()));
        self.0 = Form::Pack(pack);
    }

    fn leave_listpack_unless(&mut self, fits: bool, rng: &mut Rng) {
        if !fits {
            self.become_table(rng);
        }
    }

    fn become_table(&mut self, rng: &mut Rng) {
        let mut table = Table::new(rng.bits());
        let mut digits = itoa::Buffer::new();
        for member in self.iter() {
            let bytes = member.bytes(&mut digits);
            table.insert_new(table.hash(bytes), Member::new(bytes));
        }
        self.0 = Form::Table(Box::new(table));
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
    Timed(hash::Iter<'a>),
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
            Iter::Timed(members) => members.next().map(|(member, _)| member),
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
    let looked_at = if samples == 0 {
        table.len()
    } else {
        samples.min(table.len())
    };
    let sum: usize = table.iter().take(looked_at).map(Member::memory).sum();
    sum * table.len() / looked_at.max(1)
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

#[cfg(test)]
mod tests;
