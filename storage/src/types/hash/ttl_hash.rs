//! The representation of a hash that has, or once had, field TTLs.
//!
//! Fields that had expired at the last lookup are hidden but stay until [`TtlHash::remove_expired`], because their
//! removal must be propagated to the AOF and replicas.

use super::triples::{self, Triples};
use super::ttl_table::{self, TtlTable};
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::types::packed::{Packed, PackedMut, PackedRef};
use crate::{Listpack, Pair, Rng, StrRef, Table, TableStats, Thresholds};

/// A field, its value, and its optional expiry as Unix time in milliseconds.
pub type Entry<'a> = (StrRef<'a>, StrRef<'a>, Option<i64>);

/// A packed or table-encoded hash with per-field expiries.
#[derive(Debug, Clone)]
pub(super) struct TtlHash {
    /// Either a hash table (`Large`) or one compact block of (field, value, expiry) triples (`Pack`).
    repr: Packed<TtlTable, Triples>,
    /// The expiry under which the database has indexed this hash, or [`NOT_INDEXED`].
    indexed_expiry: i64,
}

/// A sentinel, because an `Option` would add eight bytes to every hash.
const NOT_INDEXED: i64 = i64::MIN;

/// Iterates over all fields, including expired ones.
#[derive(Debug, Clone)]
pub enum Iter<'a> {
    Pack(triples::Iter<'a>),
    Table(ttl_table::Iter<'a>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        match self {
            Iter::Pack(pack) => pack.next(),
            Iter::Table(table) => table.next(),
        }
    }
}

impl TtlHash {
    /// Converts a listpack of alternating fields and values.
    pub(super) fn from_pairs(pairs: &Listpack) -> Self {
        TtlHash::new(Packed::pack(Triples::from_pairs(pairs)))
    }

    pub(super) fn from_table(table: Table<Pair>) -> Self {
        TtlHash::new(Packed::large(TtlTable::new(table)))
    }

    /// Converts an untrusted listpack; see [`Triples::from_listpack`].
    pub(super) fn from_triples(pack: &Listpack) -> Option<Self> {
        Some(TtlHash::new(Packed::pack(Triples::from_listpack(pack)?)))
    }

    fn new(repr: Packed<TtlTable, Triples>) -> Self {
        TtlHash {
            repr,
            indexed_expiry: NOT_INDEXED,
        }
    }

    /// Returns the Unix time in milliseconds up to which fields count as expired.
    pub(super) fn clock(&self) -> i64 {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.clock(),
            PackedRef::Large(fields) => fields.clock,
        }
    }

    pub(super) fn set_clock(&mut self, now_ms: i64) {
        match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.set_clock(now_ms),
            PackedMut::Large(fields) => fields.clock = now_ms,
        }
    }

    pub(super) fn indexed_expiry(&self) -> Option<i64> {
        (self.indexed_expiry != NOT_INDEXED).then_some(self.indexed_expiry)
    }

    pub(super) fn replace_indexed_expiry(&mut self, expiry: Option<i64>) -> Option<i64> {
        let before = self.indexed_expiry();
        self.indexed_expiry = expiry.unwrap_or(NOT_INDEXED);
        before
    }

    /// Returns the number of fields, including expired ones.
    pub(super) fn len(&self) -> usize {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.len(),
            PackedRef::Large(fields) => fields.table().len(),
        }
    }

    pub(super) fn count_expired(&self) -> usize {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.expired_count(),
            PackedRef::Large(fields) => fields.count_expired(fields.clock),
        }
    }

    pub(super) fn visit_due(&self, time_ms: i64, mut visit: impl FnMut(&[u8], i64)) {
        match self.repr.get() {
            PackedRef::Large(fields) => fields.visit_due(time_ms, visit),
            PackedRef::Pack(pack) => {
                for (field, _, expiry) in pack.iter() {
                    let Some(expiry) = expiry.filter(|at| *at <= time_ms) else {
                        break;
                    };
                    visit(field.bytes(&mut itoa::Buffer::new()), expiry);
                }
            }
        }
    }

    pub(super) fn encoding(&self) -> &'static str {
        match self.repr.get() {
            PackedRef::Pack(_) => "listpackex",
            PackedRef::Large(_) => "hashtable",
        }
    }

    /// Converts a packed hash to Redis's `listpackex` format.
    pub(super) fn to_listpack(&self) -> Option<Listpack> {
        match self.repr.get() {
            PackedRef::Pack(pack) => Some(pack.to_listpack()),
            PackedRef::Large(_) => None,
        }
    }

    pub(super) fn table(&self) -> Option<&Table<Pair>> {
        match self.repr.get() {
            PackedRef::Pack(_) => None,
            PackedRef::Large(fields) => Some(fields.table()),
        }
    }

    pub(super) fn freeze(&mut self) -> TtlHash {
        match self.repr.get_mut() {
            PackedMut::Pack(_) => self.clone(),
            PackedMut::Large(fields) => TtlHash {
                repr: Packed::large(fields.freeze()),
                indexed_expiry: NOT_INDEXED,
            },
        }
    }

    pub(super) fn table_stats(&self, full: bool) -> Option<TableStats> {
        Some(self.table()?.stats(full))
    }

    /// Returns heap usage in bytes, excluding the pairs of a table.
    pub(super) fn memory(&self) -> usize {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.memory(),
            PackedRef::Large(fields) => fields.memory(),
        }
    }

    pub(super) fn min_expiry(&self) -> Option<i64> {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.iter().next()?.2,
            PackedRef::Large(fields) => fields.min_expiry(),
        }
    }

    /// Returns a field and whether it has expired.
    pub(super) fn find(&self, field: &[u8]) -> Option<(Entry<'_>, bool)> {
        match self.repr.get() {
            PackedRef::Pack(pack) => pack.get(field),
            PackedRef::Large(fields) => {
                let entry @ (_, _, expiry) = fields.get(field)?;
                Some((entry, expiry.is_some_and(|at| at <= fields.clock)))
            }
        }
    }

    /// Returns a field unless it has expired.
    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        let (entry, is_expired) = self.find(field)?;
        (!is_expired).then_some(entry)
    }

    /// Returns whether a field is present but expired.
    pub(super) fn is_expired(&self, field: &[u8]) -> bool {
        self.find(field).is_some_and(|(_, is_expired)| is_expired)
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        match self.repr.get() {
            PackedRef::Pack(pack) => Iter::Pack(pack.iter()),
            PackedRef::Large(fields) => Iter::Table(fields.iter()),
        }
    }

    /// Like [`crate::Hash::scan`], but includes expired fields.
    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        match self.repr.get() {
            PackedRef::Large(fields) => fields.scan(cursor, visit),
            PackedRef::Pack(pack) => {
                pack.iter().for_each(visit);
                0
            }
        }
    }

    /// See [`crate::Hash::prepare_insert`].
    pub(super) fn prepare_insert(&mut self, fits: bool, rng: &mut Rng) {
        if !fits && matches!(self.repr.get(), PackedRef::Pack(_)) {
            self.convert_to_table(rng);
        }
    }

    /// Sets a field and clears its TTL. Returns whether it is new.
    pub(super) fn set(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> bool {
        let is_new = match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.set(field, value),
            PackedMut::Large(fields) => fields.set(field, value, None),
        };
        self.convert_if_large(limits, rng);
        is_new
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub(super) fn set_keeping_ttl(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> bool {
        let is_new = match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.set_keeping_ttl(field, value),
            PackedMut::Large(fields) => {
                let expiry = fields.get(field).and_then(|(_, _, expiry)| expiry);
                fields.set(field, value, expiry)
            }
        };
        self.convert_if_large(limits, rng);
        is_new
    }

    /// Sets a field's expiry, if the field exists.
    pub(super) fn set_expiry(&mut self, field: &[u8], expiry: Option<i64>) {
        match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.set_expiry(field, expiry),
            PackedMut::Large(fields) => fields.set_expiry(field, expiry),
        }
    }

    /// Removes a field, expired or not. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.remove(field),
            PackedMut::Large(fields) => fields.remove(field),
        }
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(super) fn remove_expired(&mut self, limit: usize, out: &mut Vec<Vec<u8>>) {
        match self.repr.get_mut() {
            PackedMut::Pack(pack) => pack.remove_expired(limit, out),
            PackedMut::Large(fields) => fields.remove_expired(fields.clock, limit, out),
        }
    }

    fn convert_if_large(&mut self, limits: &Thresholds, rng: &mut Rng) {
        if let PackedRef::Pack(pack) = self.repr.get()
            && pack.len() > limits.hash_max_listpack_entries
        {
            self.convert_to_table(rng);
        }
    }

    fn convert_to_table(&mut self, rng: &mut Rng) {
        let mut fields = TtlTable::new(Table::new(rng.bits()));
        let (mut digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value, expiry) in self.iter() {
            fields.set(
                field.bytes(&mut digits),
                value.bytes(&mut value_digits),
                expiry,
            );
        }
        fields.clock = self.clock();
        self.repr = Packed::large(fields);
    }
}

impl CompactInSteps for TtlHash {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        self.repr.compact_step(at, compactor)
    }
}

impl TtlHash {
    pub(super) fn has_due_buckets(&self, time_ms: i64, count: usize) -> bool {
        matches!(self.repr.get(), PackedRef::Large(fields) if fields.has_due_buckets(time_ms, count))
    }
}
