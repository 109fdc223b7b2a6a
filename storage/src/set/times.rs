//! Member TTL operations on sets. Expiries are Unix time in milliseconds.
//!
//! A set that has ever had a member TTL is stored as a [`Hash`] with empty values, and reuses its field TTLs.

use super::{Form, Set};
use crate::{Hash, Rng, StrRef, Thresholds};

/// Returns thresholds that apply the set limits to the backing hash.
pub(super) fn limits_of(limits: &Thresholds) -> Thresholds {
    Thresholds {
        hash_max_listpack_entries: limits.set_max_listpack_entries,
        hash_max_listpack_value: limits.set_max_listpack_value,
        ..*limits
    }
}

impl Set {
    /// Returns the number of unexpired members. [`Set::len`] also counts expired ones not yet removed, which reads
    /// hide.
    pub fn living(&self) -> usize {
        match &self.0 {
            Form::Timed(members) => members.living(),
            _ => self.len(),
        }
    }

    /// Returns the earliest member expiry, if any.
    pub fn nearest_time(&self) -> Option<i64> {
        self.timed()?.nearest_time()
    }

    /// Returns a member's expiry, `Some(None)` without a TTL, or `None` for a missing member.
    pub fn time(&self, member: &[u8]) -> Option<Option<i64>> {
        match &self.0 {
            Form::Timed(members) => members.time(member),
            _ => self.contains(member).then_some(None),
        }
    }

    /// Sets a member's expiry, if the member exists. Call [`crate::Db::update_field_expiry`] afterwards.
    pub fn set_time(
        &mut self,
        member: &[u8],
        time: Option<i64>,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        if self.timed().is_none() {
            if time.is_none() || !self.contains(member) {
                return;
            }
            self.become_timed(limits, rng);
        }
        if let Form::Timed(members) = &mut self.0 {
            members.set_time(member, time);
        }
    }

    /// Like [`Set::scan`], but includes expiries and expired members.
    pub fn scan_all(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, Option<i64>)) -> u64 {
        match &self.0 {
            Form::Timed(members) => {
                members.scan_all(cursor, &mut |(member, _, time)| visit(member, time))
            }
            _ => self.scan(cursor, &mut |member| visit(member, None)),
        }
    }

    /// Returns the backing hash, if the set has ever had a member TTL.
    pub(crate) fn timed(&self) -> Option<&Hash> {
        match &self.0 {
            Form::Timed(members) => Some(members),
            _ => None,
        }
    }

    pub(crate) fn timed_mut(&mut self) -> Option<&mut Hash> {
        match &mut self.0 {
            Form::Timed(members) => Some(members),
            _ => None,
        }
    }

    fn become_timed(&mut self, limits: &Thresholds, rng: &mut Rng) {
        let (mut members, limits) = (Hash::default(), limits_of(limits));
        let longest = match &self.0 {
            // A table stays a table, even if its members are short.
            Form::Table(_) => usize::MAX,
            _ => self.iter().map(StrRef::len).max().unwrap_or(0),
        };
        members.expect(self.len(), longest, &limits, rng);
        let mut digits = itoa::Buffer::new();
        for member in self.iter() {
            members.set(member.bytes(&mut digits), b"", &limits, rng);
        }
        self.0 = Form::Timed(members);
    }
}
