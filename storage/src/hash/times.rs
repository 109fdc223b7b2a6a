//! Field TTL operations on hashes. Expiries are Unix time in milliseconds.

use super::timed::{Entry, Timed};
use super::{Hash, Shape, ShapeMut};
use crate::packed::Packed;
use crate::{Listpack, Rng, StrRef, Table, Thresholds};

impl Hash {
    /// Builds a hash from an RDB listpack of (field, value, expiry) triples, where 0 means no TTL. Returns `None` if it
    /// is empty, or a field is duplicated or incomplete.
    pub fn from_triples(pack: Listpack, limits: &Thresholds, rng: &mut Rng) -> Option<Self> {
        if pack.is_empty() {
            return None;
        }
        let longest = pack.iter().map(StrRef::len).max().unwrap_or(0);
        let timed = Timed::of_triples(&pack)?;
        let count = timed.len();
        let mut hash = Hash(Packed::large(timed));
        hash.expect(count, longest, limits, rng);
        Some(hash)
    }

    fn timed(&self) -> Option<&Timed> {
        match self.shape() {
            Shape::Timed(timed) => Some(timed),
            _ => None,
        }
    }

    fn timed_mut(&mut self) -> Option<&mut Timed> {
        match self.shape_mut() {
            ShapeMut::Timed(timed) => Some(timed),
            _ => None,
        }
    }

    /// Counts expired fields not yet removed. [`Hash::len`] includes them, but reads hide them.
    #[inline]
    pub fn due(&self) -> usize {
        self.timed().map_or(0, Timed::due)
    }

    /// Returns the number of unexpired fields.
    #[inline]
    pub fn living(&self) -> usize {
        self.len() - self.due()
    }

    /// Returns the earliest field expiry, if any.
    pub fn nearest_time(&self) -> Option<i64> {
        self.timed()?.nearest()
    }

    /// Returns a field's expiry, `Some(None)` without a TTL, or `None` for a missing field.
    pub fn time(&self, field: &[u8]) -> Option<Option<i64>> {
        match self.timed() {
            Some(timed) => timed.get(field).map(|(_, _, time)| time),
            None => self.contains(field).then_some(None),
        }
    }

    /// Sets a field's expiry, if the field exists. Call [`crate::Db::update_field_expiry`] afterwards.
    pub fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        if self.timed().is_none() {
            if time.is_none() || !self.contains(field) {
                return;
            }
            self.become_timed();
        }
        if let Some(timed) = self.timed_mut() {
            timed.set_time(field, time);
        }
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub fn set_value(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> bool {
        self.expect(0, field.len().max(value.len()), limits, rng);
        match self.timed_mut() {
            Some(timed) => timed.set_value(field, value, limits, rng),
            None => self.set(field, value, limits, rng),
        }
    }

    /// Like [`Hash::scan`], but includes expiries and expired fields.
    pub fn scan_all(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        match self.timed() {
            Some(timed) => timed.scan(cursor, visit),
            None => self.scan(cursor, &mut |field, value| visit((field, value, None))),
        }
    }

    /// Returns whether the hash is packed and has a field with a TTL.
    pub(crate) fn has_triples(&self) -> bool {
        self.timed()
            .is_some_and(|timed| timed.nearest().is_some() && timed.table().is_none())
    }

    /// Returns the `listpackex` bytes if [`Hash::has_triples`].
    pub(crate) fn triples(&self) -> Option<Vec<u8>> {
        let timed = self.timed().filter(|_| self.has_triples())?;
        Some(timed.to_listpack()?.as_bytes().to_vec())
    }

    /// Sets the time against which fields are checked for expiry.
    pub(crate) fn set_clock(&mut self, now_ms: i64) {
        if let Some(timed) = self.timed_mut() {
            timed.set_clock(now_ms);
        }
    }

    /// Records the expiry under which the database indexes this hash, and returns the previous one.
    pub(crate) fn replace_noted(&mut self, time: Option<i64>) -> Option<i64> {
        self.timed_mut()?.replace_noted(time)
    }

    /// Returns the expiry under which the database has indexed this hash.
    pub(crate) fn noted(&self) -> Option<i64> {
        self.timed()?.noted()
    }

    /// Returns whether a field is present but expired.
    pub(crate) fn is_over(&self, field: &[u8]) -> bool {
        self.timed().is_some_and(|timed| timed.hides(field))
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(crate) fn take_due(&mut self, most: usize, out: &mut Vec<Vec<u8>>) {
        if let Some(timed) = self.timed_mut() {
            timed.take_due(most, out);
        }
    }

    fn become_timed(&mut self) {
        let timed = match self.shape_mut() {
            ShapeMut::Pack(pairs) => Timed::of_pairs(pairs),
            ShapeMut::Timed(_) => return,
            ShapeMut::Table(table) => {
                let empty = Table::new(0);
                Timed::of_table(std::mem::replace(table, empty))
            }
        };
        self.0 = Packed::large(timed);
    }
}

#[cfg(test)]
mod tests;
