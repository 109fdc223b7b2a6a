//! Times to live of fields. Times are Unix time in milliseconds.

use super::timed::{Entry, Timed};
use super::{Hash, Shape, ShapeMut};
use crate::packed::Packed;
use crate::{Listpack, Rng, StrRef, Table, Thresholds};

impl Hash {
    /// A hash from a listpack of fields, values and times, as an RDB file holds one; 0 = no time. None if a field occurs twice,
    /// lacks one of them, or there is none.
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

    /// Number of fields whose time is up and that were not taken out yet. [`Hash::len`] counts them; nobody else shows them.
    #[inline]
    pub fn due(&self) -> usize {
        self.timed().map_or(0, Timed::due)
    }

    /// Number of the others.
    #[inline]
    pub fn living(&self) -> usize {
        self.len() - self.due()
    }

    /// The nearest time of a field; none if no field has one.
    pub fn nearest_time(&self) -> Option<i64> {
        self.timed()?.nearest()
    }

    /// When the time of a field is up: `None` = no such field, `Some(None)` = never.
    pub fn time(&self, field: &[u8]) -> Option<Option<i64>> {
        match self.timed() {
            Some(timed) => timed.get(field).map(|(_, _, time)| time),
            None => self.contains(field).then_some(None),
        }
    }

    /// Gives a field another time, if it is there. Call [`crate::Db::note_times`] afterwards.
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

    /// Sets a field and leaves its time as it is; true if it is new.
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

    /// As [`Hash::scan`], with the times, and with the fields whose time is up.
    pub fn scan_all(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        match self.timed() {
            Some(timed) => timed.scan(cursor, visit),
            None => self.scan(cursor, &mut |field, value| visit((field, value, None))),
        }
    }

    /// Whether a field has a time and they are packed.
    pub(crate) fn has_triples(&self) -> bool {
        self.timed()
            .is_some_and(|timed| timed.nearest().is_some() && timed.table().is_none())
    }

    /// Then fields, values and times in Redis's format.
    pub(crate) fn triples(&self) -> Option<Vec<u8>> {
        let timed = self.timed().filter(|_| self.has_triples())?;
        Some(timed.to_listpack()?.as_bytes().to_vec())
    }

    /// It is looked up at this time.
    pub(crate) fn set_clock(&mut self, now_ms: i64) {
        if let Some(timed) = self.timed_mut() {
            timed.set_clock(now_ms);
        }
    }

    /// The time under which a database has noted the hash is this one now; returns the one before.
    pub(crate) fn replace_noted(&mut self, time: Option<i64>) -> Option<i64> {
        self.timed_mut()?.replace_noted(time)
    }

    /// See [`Hash::replace_noted`].
    pub(crate) fn noted(&self) -> Option<i64> {
        self.timed()?.noted()
    }

    /// Whether a field is there and its time is up.
    pub(crate) fn is_over(&self, field: &[u8]) -> bool {
        self.timed().is_some_and(|timed| timed.hides(field))
    }

    /// Takes out up to about `most` fields whose time is up.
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
