//! Member TTL operations on sets. Expiries are Unix time in milliseconds.
//!
//! A set that has ever had a member TTL is stored as a [`Hash`] with empty values, and reuses its field TTLs.

use super::{Repr, Set};
use crate::{Hash, Rng, StrRef, Thresholds};

/// Returns thresholds that apply the set limits to the backing hash.
pub(super) fn hash_limits(limits: &Thresholds) -> Thresholds {
    Thresholds {
        hash_max_listpack_entries: limits.set_max_listpack_entries,
        hash_max_listpack_value: limits.set_max_listpack_value,
        ..*limits
    }
}

impl Set {
    /// Returns the number of unexpired members. [`Set::len`] also counts expired ones not yet removed, which reads
    /// hide.
    pub fn live_len(&self) -> usize {
        match &self.0 {
            Repr::WithTtl(members) => members.live_len(),
            _ => self.len(),
        }
    }

    /// Returns the earliest member expiry, if any.
    pub fn min_expiry(&self) -> Option<i64> {
        self.backing_hash()?.min_expiry()
    }

    /// Returns a member's expiry, `Some(None)` without a TTL, or `None` for a missing member.
    pub fn expiry(&self, member: &[u8]) -> Option<Option<i64>> {
        match &self.0 {
            Repr::WithTtl(members) => members.expiry(member),
            _ => self.contains(member).then_some(None),
        }
    }

    /// Sets a member's expiry, if the member exists. Call [`crate::Db::update_field_expiry`] afterwards.
    pub fn set_expiry(
        &mut self,
        member: &[u8],
        expiry: Option<i64>,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        if self.backing_hash().is_none() {
            if expiry.is_none() || !self.contains(member) {
                return;
            }
            self.enable_ttls(limits, rng);
        }
        if let Repr::WithTtl(members) = &mut self.0 {
            members.set_expiry(member, expiry);
        }
    }

    /// Like [`Set::scan`], but includes expiries and expired members.
    pub fn scan_all(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, Option<i64>)) -> u64 {
        match &self.0 {
            Repr::WithTtl(members) => {
                members.scan_all(cursor, &mut |(member, _, expiry)| visit(member, expiry))
            }
            _ => self.scan(cursor, &mut |member| visit(member, None)),
        }
    }

    /// Returns the backing hash, if the set has ever had a member TTL.
    pub(crate) fn backing_hash(&self) -> Option<&Hash> {
        match &self.0 {
            Repr::WithTtl(members) => Some(members),
            _ => None,
        }
    }

    pub(crate) fn backing_hash_mut(&mut self) -> Option<&mut Hash> {
        match &mut self.0 {
            Repr::WithTtl(members) => Some(members),
            _ => None,
        }
    }

    fn enable_ttls(&mut self, limits: &Thresholds, rng: &mut Rng) {
        let (mut members, limits) = (Hash::default(), hash_limits(limits));
        let longest = match &self.0 {
            // A table stays a table, even if its members are short.
            Repr::Table(_) => usize::MAX,
            _ => self.iter().map(StrRef::len).max().unwrap_or(0),
        };
        members.prepare_insert(self.len(), longest, &limits, rng);
        let mut digits = itoa::Buffer::new();
        for member in self.iter() {
            members.set(member.bytes(&mut digits), b"", &limits, rng);
        }
        self.0 = Repr::WithTtl(members);
    }
}
