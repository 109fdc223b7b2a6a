//! The representation of a hash that has, or once had, field TTLs.
//!
//! Fields that had expired at the last lookup are hidden but stay until [`TtlHash::remove_expired`], because their
//! removal must be written to the journal.

use super::fields::{self, Fields};
use super::triples::{self, Triples};
use crate::packed::{Form, FormMut, Packed};
use crate::{Listpack, Pair, Rng, Spread, StrRef, Table, Thresholds};

/// A field, its value, and its optional expiry as Unix time in milliseconds.
pub type Entry<'a> = (StrRef<'a>, StrRef<'a>, Option<i64>);

/// A packed or table-encoded hash with per-field expiries.
#[derive(Debug, Clone)]
pub(super) struct Timed {
    form: Packed<Fields, Triples>,
    /// The expiry under which the database has indexed this hash, or [`NOT_INDEXED`].
    noted: i64,
}

/// A sentinel, because an `Option` would add eight bytes to every hash.
const UNNOTED: i64 = i64::MIN;

/// Iterates over all fields, including expired ones.
#[derive(Debug, Clone)]
pub enum Iter<'a> {
    Pack(triples::Iter<'a>),
    Table(fields::Iter<'a>),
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

impl Timed {
    /// Converts a listpack of alternating fields and values.
    pub(super) fn of_pairs(pairs: &Listpack) -> Self {
        Timed::of(Packed::pack(Triples::of_pairs(pairs)))
    }

    pub(super) fn of_table(table: Table<Pair>) -> Self {
        Timed::of(Packed::large(Fields::new(table)))
    }

    /// Converts an untrusted listpack; see [`Triples::from_listpack`].
    pub(super) fn of_triples(pack: &Listpack) -> Option<Self> {
        Some(Timed::of(Packed::pack(Triples::of_listpack(pack)?)))
    }

    fn of(form: Packed<Fields, Triples>) -> Self {
        Timed {
            form,
            noted: UNNOTED,
        }
    }

    /// Returns the Unix time in milliseconds up to which fields count as expired.
    pub(super) fn clock(&self) -> i64 {
        match self.form.get() {
            Form::Pack(pack) => pack.clock(),
            Form::Large(fields) => fields.clock,
        }
    }

    pub(super) fn set_clock(&mut self, now_ms: i64) {
        match self.form.get_mut() {
            FormMut::Pack(pack) => pack.set_clock(now_ms),
            FormMut::Large(fields) => fields.clock = now_ms,
        }
    }

    pub(super) fn noted(&self) -> Option<i64> {
        (self.noted != UNNOTED).then_some(self.noted)
    }

    pub(super) fn replace_noted(&mut self, time: Option<i64>) -> Option<i64> {
        let before = self.noted();
        self.noted = time.unwrap_or(UNNOTED);
        before
    }

    /// Returns the number of fields, including expired ones.
    pub(super) fn len(&self) -> usize {
        match self.form.get() {
            Form::Pack(pack) => pack.len(),
            Form::Large(fields) => fields.table().len(),
        }
    }

    pub(super) fn due(&self) -> usize {
        match self.form.get() {
            Form::Pack(pack) => pack.due(),
            Form::Large(fields) => fields.due(fields.clock),
        }
    }

    pub(super) fn encoding(&self) -> &'static str {
        match self.form.get() {
            Form::Pack(_) => "listpackex",
            Form::Large(_) => "hashtable",
        }
    }

    /// Converts a packed hash to Redis's `listpackex` format.
    pub(super) fn to_listpack(&self) -> Option<Listpack> {
        match self.form.get() {
            Form::Pack(pack) => Some(pack.to_listpack()),
            Form::Large(_) => None,
        }
    }

    pub(super) fn table(&self) -> Option<&Table<Pair>> {
        match self.form.get() {
            Form::Pack(_) => None,
            Form::Large(fields) => Some(fields.table()),
        }
    }

    pub(super) fn spread(&self, counted: bool) -> Option<Spread> {
        Some(self.table()?.spread(counted))
    }

    /// Returns heap usage in bytes, excluding the pairs of a table.
    pub(super) fn memory(&self) -> usize {
        match self.form.get() {
            Form::Pack(pack) => pack.memory(),
            Form::Large(fields) => fields.memory(),
        }
    }

    pub(super) fn nearest(&self) -> Option<i64> {
        match self.form.get() {
            Form::Pack(pack) => pack.iter().next()?.2,
            Form::Large(fields) => fields.nearest(),
        }
    }

    /// Returns a field and whether it has expired.
    fn find(&self, field: &[u8]) -> Option<(Entry<'_>, bool)> {
        match self.form.get() {
            Form::Pack(pack) => pack.get(field),
            Form::Large(fields) => {
                let entry @ (_, _, time) = fields.get(field)?;
                Some((entry, time.is_some_and(|at| at <= fields.clock)))
            }
        }
    }

    /// Returns a field unless it has expired.
    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        let (entry, is_over) = self.find(field)?;
        (!is_over).then_some(entry)
    }

    /// Returns whether a field is present but expired.
    pub(super) fn hides(&self, field: &[u8]) -> bool {
        self.find(field).is_some_and(|(_, is_over)| is_over)
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        match self.form.get() {
            Form::Pack(pack) => Iter::Pack(pack.iter()),
            Form::Large(fields) => Iter::Table(fields.iter()),
        }
    }

    /// Like [`crate::Hash::scan`], but includes expired fields.
    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        match self.form.get() {
            Form::Large(fields) => fields.scan(cursor, visit),
            Form::Pack(pack) => {
                pack.iter().for_each(visit);
                0
            }
        }
    }

    /// See [`crate::Hash::prepare_insert`].
    pub(super) fn expect(&mut self, fits: bool, rng: &mut Rng) {
        if !fits && matches!(self.form.get(), Form::Pack(_)) {
            self.become_table(rng);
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
        let is_new = match self.form.get_mut() {
            FormMut::Pack(pack) => pack.set(field, value),
            FormMut::Large(fields) => fields.set(field, value, None),
        };
        self.limit(limits, rng);
        is_new
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub(super) fn set_value(
        &mut self,
        field: &[u8],
        value: &[u8],
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> bool {
        let is_new = match self.form.get_mut() {
            FormMut::Pack(pack) => pack.set_value(field, value),
            FormMut::Large(fields) => {
                let time = fields.get(field).and_then(|(_, _, time)| time);
                fields.set(field, value, time)
            }
        };
        self.limit(limits, rng);
        is_new
    }

    /// Sets a field's expiry, if the field exists.
    pub(super) fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        match self.form.get_mut() {
            FormMut::Pack(pack) => pack.set_time(field, time),
            FormMut::Large(fields) => fields.set_time(field, time),
        }
    }

    /// Removes a field, expired or not. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        match self.form.get_mut() {
            FormMut::Pack(pack) => pack.remove(field),
            FormMut::Large(fields) => fields.remove(field),
        }
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(super) fn take_due(&mut self, most: usize, out: &mut Vec<Vec<u8>>) {
        match self.form.get_mut() {
            FormMut::Pack(pack) => pack.take_due(most, out),
            FormMut::Large(fields) => fields.take_due(fields.clock, most, out),
        }
    }

    fn limit(&mut self, limits: &Thresholds, rng: &mut Rng) {
        if let Form::Pack(pack) = self.form.get()
            && pack.len() > limits.hash_max_listpack_entries
        {
            self.become_table(rng);
        }
    }

    fn become_table(&mut self, rng: &mut Rng) {
        let mut fields = Fields::new(Table::new(rng.bits()));
        let (mut digits, mut more_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value, time) in self.iter() {
            fields.set(
                field.bytes(&mut digits),
                value.bytes(&mut more_digits),
                time,
            );
        }
        fields.clock = self.clock();
        self.form = Packed::large(fields);
    }
}
