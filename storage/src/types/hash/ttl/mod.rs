//! Field TTL operations on hashes. Expiries are Unix time in milliseconds.

use super::ttl_hash::{Entry, TtlHash};
use super::{Hash, Repr, ReprMut};
use crate::types::packed::Packed;
use crate::{Listpack, Rng, StrRef, Table, Thresholds};

impl Hash {
    /// Builds a hash from an RDB listpack of (field, value, expiry) triples, where 0 means no TTL. Returns `None` if it
    /// is empty, or a field is duplicated or incomplete.
    pub fn from_triples(pack: Listpack, limits: &Thresholds, rng: &mut Rng) -> Option<Self> {
        if pack.is_empty() {
            return None;
        }
        let longest = pack.iter().map(StrRef::len).max().unwrap_or(0);
        let ttl_hash = TtlHash::from_triples(&pack)?;
        let count = ttl_hash.len();
        let mut hash = Hash(Packed::large(ttl_hash));
        hash.prepare_insert(count, longest, limits, rng);
        Some(hash)
    }

    /// Whether a field has ever had a TTL.
    pub(crate) fn tracks_ttls(&self) -> bool {
        self.ttl_hash().is_some()
    }

    fn ttl_hash(&self) -> Option<&TtlHash> {
        match self.repr() {
            Repr::WithTtl(ttl_hash) => Some(ttl_hash),
            _ => None,
        }
    }

    fn ttl_hash_mut(&mut self) -> Option<&mut TtlHash> {
        match self.repr_mut() {
            ReprMut::WithTtl(ttl_hash) => Some(ttl_hash),
            _ => None,
        }
    }

    /// Counts expired fields not yet removed. [`Hash::len`] includes them, but reads hide them.
    #[inline]
    pub fn count_expired(&self) -> usize {
        self.ttl_hash().map_or(0, TtlHash::count_expired)
    }

    /// Returns the number of unexpired fields.
    #[inline]
    pub fn live_len(&self) -> usize {
        self.len() - self.count_expired()
    }

    /// Returns the earliest field expiry, if any.
    pub fn min_expiry(&self) -> Option<i64> {
        self.ttl_hash()?.min_expiry()
    }

    /// Returns a field's expiry, `Some(None)` without a TTL, or `None` for a missing field.
    pub fn expiry(&self, field: &[u8]) -> Option<Option<i64>> {
        match self.ttl_hash() {
            Some(ttl_hash) => ttl_hash.get(field).map(|(_, _, expiry)| expiry),
            None => self.contains(field).then_some(None),
        }
    }

    /// Sets a field's expiry, if the field exists. Call [`crate::Db::update_field_expiry`] afterwards.
    pub fn set_expiry(&mut self, field: &[u8], expiry: Option<i64>) {
        if self.ttl_hash().is_none() {
            if expiry.is_none() || !self.contains(field) {
                return;
            }
            self.enable_ttls();
        }
        if let Some(ttl_hash) = self.ttl_hash_mut() {
            ttl_hash.set_expiry(field, expiry);
        }
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub fn set_keeping_ttl(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> bool {
        self.prepare_insert(0, field.len().max(value.len()), limits, rng);
        match self.ttl_hash_mut() {
            Some(ttl_hash) => ttl_hash.set_keeping_ttl(field, value, limits, rng),
            None => self.set(field, value, limits, rng),
        }
    }

    /// Like [`Hash::scan`], but includes expiries and expired fields.
    pub fn scan_all(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        match self.ttl_hash() {
            Some(ttl_hash) => ttl_hash.scan(cursor, visit),
            None => self.scan(cursor, &mut |field, value| visit((field, value, None))),
        }
    }

    /// Returns a field's value and expiry, even if it has expired.
    pub(crate) fn get_stored(&self, field: &[u8]) -> Option<(StrRef<'_>, Option<i64>)> {
        match self.ttl_hash() {
            Some(ttl_hash) => ttl_hash
                .find(field)
                .map(|((_, value, expiry), _)| (value, expiry)),
            None => self.get(field).map(|value| (value, None)),
        }
    }

    /// Returns whether the hash is packed and has a field with a TTL.
    pub(crate) fn is_listpackex(&self) -> bool {
        self.ttl_hash()
            .is_some_and(|ttl_hash| ttl_hash.min_expiry().is_some() && ttl_hash.table().is_none())
    }

    /// Returns the `listpackex` bytes if [`Hash::is_listpackex`].
    pub(crate) fn listpackex_bytes(&self) -> Option<Vec<u8>> {
        let ttl_hash = self.ttl_hash().filter(|_| self.is_listpackex())?;
        Some(ttl_hash.to_listpack()?.as_bytes().to_vec())
    }

    /// Sets the time against which fields are checked for expiry.
    pub(crate) fn set_clock(&mut self, now_ms: i64) {
        if let Some(ttl_hash) = self.ttl_hash_mut() {
            ttl_hash.set_clock(now_ms);
        }
    }

    /// Records the expiry under which the database indexes this hash, and returns the previous one.
    pub(crate) fn replace_indexed_expiry(&mut self, expiry: Option<i64>) -> Option<i64> {
        self.ttl_hash_mut()?.replace_indexed_expiry(expiry)
    }

    /// Returns the expiry under which the database has indexed this hash.
    pub(crate) fn indexed_expiry(&self) -> Option<i64> {
        self.ttl_hash()?.indexed_expiry()
    }

    /// Returns whether any field had expired at the last lookup.
    pub(crate) fn has_expired(&self) -> bool {
        self.ttl_hash()
            .is_some_and(|fields| fields.min_expiry().is_some_and(|at| at <= fields.clock()))
    }

    /// Visits the fields that expire by `time_ms`, with their expiries.
    pub(crate) fn visit_due(&self, time_ms: i64, visit: impl FnMut(&[u8], i64)) {
        if let Some(ttl_hash) = self.ttl_hash() {
            ttl_hash.visit_due(time_ms, visit);
        }
    }

    /// Whether at least `count` buckets hold a field that has expired by `time_ms`.
    pub(crate) fn has_due_buckets(&self, time_ms: i64, count: usize) -> bool {
        self.ttl_hash()
            .is_some_and(|ttl_hash| ttl_hash.has_due_buckets(time_ms, count))
    }

    /// Returns whether a field is present but expired.
    pub(crate) fn is_expired(&self, field: &[u8]) -> bool {
        self.ttl_hash()
            .is_some_and(|ttl_hash| ttl_hash.is_expired(field))
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(crate) fn remove_expired(&mut self, limit: usize, out: &mut Vec<Vec<u8>>) {
        if let Some(ttl_hash) = self.ttl_hash_mut() {
            ttl_hash.remove_expired(limit, out);
        }
    }

    fn enable_ttls(&mut self) {
        let ttl_hash = match self.repr_mut() {
            ReprMut::Pack(pairs) => TtlHash::from_pairs(pairs),
            ReprMut::WithTtl(_) => return,
            ReprMut::Table(table) => {
                let empty = Table::new(0);
                TtlHash::from_table(std::mem::replace(table, empty))
            }
        };
        self.0 = Packed::large(ttl_hash);
    }
}

#[cfg(test)]
mod tests;
