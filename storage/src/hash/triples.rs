//! A packed encoding of (field, value, expiry) triples, ordered like Redis's `listpackex` but smaller.
//!
//! ```text
//! | count u32 | expired u32 | fields with a TTL, earliest first | fields without, in insertion order |
//!
//! entry   | head | high bits of the delta, if any | field and value lengths, unless repeated | field | value |
//! head    | 1 bit: high bits follow | low 6 bits of the delta | 1 bit: same lengths as the previous entry |
//! ```
//! The delta is 0 for no TTL, otherwise 1 plus the distance from the previous expiry. Expiries within a hash are
//! usually close, so most take one to three bytes instead of ten. The first `expired` fields had expired at the last
//! lookup.

use super::timed::Entry;
use crate::{Blob, Listpack, StrRef, varint};

/// Listpack elements per field in Redis's format.
const WIDTH: usize = 3;
const COUNT: usize = 0;
const DUE: usize = 4;
const FIRST: usize = 8;

/// Layout of the head byte.
const HAS_REST: u8 = 0x80;
const STEP_BITS: u32 = 6;
const REPEATS_LENGTHS: u8 = 1;
/// Maximum size of an entry header in bytes.
const HEAD_MAX: usize = 3 * varint::MAX;

/// A small hash with field TTLs, one pointer wide.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub(crate) struct Triples(Blob);

/// A decoded entry header. Each is encoded relative to the previous one.
#[derive(Debug, Clone, Copy)]
struct Head {
    time: Option<i64>,
    /// Lengths of the field and the value.
    lengths: (usize, usize),
}

/// The position and header of one entry.
#[derive(Debug, Clone, Copy)]
struct Place {
    head: Head,
    /// 1-based position of the entry.
    number: usize,
    /// Offset of the end of the value.
    end: usize,
}

/// Iterates over all fields, including expired ones.
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    triples: &'a Triples,
    last: Place,
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        self.last = self.triples.after(self.last)?;
        Some(self.triples.entry(self.last))
    }
}

impl Triples {
    /// Encodes entries that are already distinct and sorted.
    fn of<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Self {
        let (mut bytes, mut count, mut before) = (vec![0; FIRST], 0, Place::START.head);
        let (mut digits, mut more_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value, time) in entries {
            let (field, value) = (field.bytes(&mut digits), value.bytes(&mut more_digits));
            before = encode(&mut bytes, before, (field, value, time));
            count += 1;
        }
        let mut triples = Triples(Blob::from_slice(&bytes));
        triples.0.set_count(COUNT, count);
        triples
    }

    /// Converts a listpack of alternating fields and values.
    pub(super) fn of_pairs(pairs: &Listpack) -> Self {
        let mut elements = pairs.iter();
        Triples::of(std::iter::from_fn(|| {
            Some((elements.next()?, elements.next()?, None))
        }))
    }

    /// Converts Redis's `listpackex`. Returns `None` if a field is duplicated or incomplete.
    pub(super) fn of_listpack(pack: &Listpack) -> Option<Self> {
        if !pack.len().is_multiple_of(WIDTH) || !pack.all_differ(WIDTH) {
            return None;
        }
        let (mut elements, mut entries) = (pack.iter(), Vec::with_capacity(pack.len() / WIDTH));
        while let (Some(field), Some(value)) = (elements.next(), elements.next()) {
            let Some(StrRef::Int(time @ 0..)) = elements.next() else {
                return None;
            };
            entries.push((field, value, (time != 0).then_some(time)));
        }
        entries.sort_by_key(|(_, _, time)| (time.is_none(), *time));
        Some(Triples::of(entries.into_iter()))
    }

    /// Converts to Redis's `listpackex`, as stored in RDB files.
    pub(super) fn to_listpack(&self) -> Listpack {
        let mut pack = Listpack::new();
        pack.push_all(
            self.iter()
                .flat_map(|(field, value, time)| [field, value, StrRef::Int(time.unwrap_or(0))]),
        );
        pack
    }

    pub(super) fn len(&self) -> usize {
        self.0.count(COUNT)
    }

    /// Returns the number of fields that had expired at the last lookup.
    pub(super) fn due(&self) -> usize {
        self.0.count(DUE)
    }

    /// Recomputes which fields have expired at `now_ms`.
    pub(super) fn set_clock(&mut self, now_ms: i64) {
        let last = self.last_while(Place::START, |next| {
            next.head.time.is_some_and(|time| time <= now_ms)
        });
        self.0.set_count(DUE, last.number);
    }

    /// Returns a time at which the same fields are expired as at the last lookup.
    pub(super) fn clock(&self) -> i64 {
        let last = self.iter().take(self.due()).last();
        last.and_then(|(_, _, time)| time).unwrap_or(i64::MIN)
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.0.memory()
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter {
            triples: self,
            last: Place::START,
        }
    }

    /// Returns a field and whether it has expired.
    pub(super) fn get(&self, field: &[u8]) -> Option<(Entry<'_>, bool)> {
        let (_, own) = self.find(field);
        own.map(|own| (self.entry(own), own.number <= self.due()))
    }

    /// Sets a field and clears its TTL. Returns whether it is new.
    pub(super) fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let (before, own) = self.find(field);
        match own {
            Some(own) if own.head.time.is_some() => {
                self.take_out(before, own);
                self.insert(self.last(before), (field, value, None));
            }
            _ => self.put(before, own, field, value),
        }
        own.is_none()
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub(super) fn set_value(&mut self, field: &[u8], value: &[u8]) -> bool {
        let (before, own) = self.find(field);
        self.put(before, own, field, value);
        own.is_none()
    }

    /// Sets a field's expiry, if the field exists. As in Redis, it moves before fields with the same expiry, or to the
    /// end if the TTL is cleared.
    pub(super) fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        let (before, Some(own)) = self.find(field) else {
            return;
        };
        if own.head.time == time {
            return;
        }
        let value = self.strings(own).1.to_vec();
        let stays_due = own.number <= self.due() && time.is_some() && time < own.head.time;
        self.take_out(before, own);
        let before = match time {
            None => self.last(before),
            Some(time) => {
                let is_earlier = |place: Place| place.head.time.is_some_and(|other| other < time);
                let from = if is_earlier(before) {
                    before
                } else {
                    Place::START
                };
                self.last_while(from, is_earlier)
            }
        };
        let is_due = stays_due || before.number < self.due();
        self.insert(before, (field, &value, time));
        self.0.set_count(DUE, self.due() + usize::from(is_due));
    }

    /// Removes a field. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let (before, own) = self.find(field);
        own.inspect(|own| self.take_out(before, *own)).is_some()
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(super) fn take_due(&mut self, most: usize, out: &mut Vec<Vec<u8>>) {
        let count = most.min(self.due());
        out.extend(self.iter().take(count).map(|(field, _, _)| field.to_vec()));
        let last = self.last_while(Place::START, |next| next.number <= count);
        self.take_out(Place::START, last);
    }

    /// Replaces the value of `found`, or appends a field without a TTL if it is `None`.
    fn put(&mut self, before: Place, own: Option<Place>, field: &[u8], value: &[u8]) {
        match own {
            Some(own) => self.replace(before, own, Some((field, value, own.head.time))),
            None => self.insert(before, (field, value, None)),
        }
    }

    fn insert(&mut self, before: Place, triple: Triple<'_>) {
        self.replace(before, before, Some(triple));
        self.0.set_count(COUNT, self.len() + 1);
    }

    /// Removes the entries in `(before, last]`.
    fn take_out(&mut self, before: Place, last: Place) {
        self.replace(before, last, None);
        let due = self.due();
        self.0
            .set_count(COUNT, self.len() - (last.number - before.number));
        self.0
            .set_count(DUE, due - (last.number.min(due) - before.number.min(due)));
    }

    /// Replaces the entries in `(before, last]` with `triple` and re-encodes the next entry's header.
    fn replace(&mut self, before: Place, last: Place, triple: Option<Triple<'_>>) {
        let strings = triple.map_or(0, |(field, value, _)| field.len() + value.len());
        let mut bytes = Vec::with_capacity(strings + 2 * HEAD_MAX);
        let head = triple.map_or(before.head, |new| encode(&mut bytes, before.head, new));
        let end = self.after(last).map_or(last.end, |next| {
            next.head.write(head, &mut bytes);
            next.field()
        });
        self.0.splice(before.end..end, &bytes);
    }

    #[inline(always)]
    fn after(&self, before: Place) -> Option<Place> {
        let (bytes, mut at) = (self.0.as_slice(), before.end);
        let head = Head::read(before.head, bytes, &mut at)?;
        Some(Place {
            head,
            number: before.number + 1,
            end: at + head.lengths.0 + head.lengths.1,
        })
    }

    /// Returns the last entry, scanning from `from`.
    fn last(&self, from: Place) -> Place {
        self.last_while(from, |_| true)
    }

    /// Advances while the next entry satisfies `predicate`.
    #[inline(always)]
    fn last_while(&self, mut last: Place, wanted: impl Fn(Place) -> bool) -> Place {
        while let Some(next) = self.after(last)
            && wanted(next)
        {
            last = next;
        }
        last
    }

    /// Returns the entry before `field` and the field's entry, or the last entry and `None` if it is missing.
    fn find(&self, field: &[u8]) -> (Place, Option<Place>) {
        let mut before = Place::START;
        while let Some(place) = self.after(before) {
            // Field names often share a prefix; comparing the last byte first avoids most `memcmp` calls.
            let (name, _) = self.strings(place);
            if name.last() == field.last() && name == field {
                return (before, Some(place));
            }
            before = place;
        }
        (before, None)
    }

    /// Returns an entry's field and value.
    #[inline]
    fn strings(&self, place: Place) -> (&[u8], &[u8]) {
        self.0.as_slice()[place.field()..place.end].split_at(place.head.lengths.0)
    }

    #[inline]
    fn entry(&self, place: Place) -> Entry<'_> {
        let (field, value) = self.strings(place);
        (StrRef::Bytes(field), StrRef::Bytes(value), place.head.time)
    }
}

impl Place {
    /// Before the first field.
    const START: Place = Place {
        head: Head {
            time: Some(0),
            lengths: (0, 0),
        },
        number: 0,
        end: FIRST,
    };

    /// Returns the offset of the field name.
    #[inline]
    fn field(self) -> usize {
        self.end - self.head.lengths.0 - self.head.lengths.1
    }
}

impl Head {
    /// Encodes the header. Expiries are never negative, so a field with a TTL has a nonzero delta.
    fn write(self, before: Head, out: &mut Vec<u8>) {
        let from = before.time.unwrap_or(0);
        let step = self.time.map_or(0, |time| {
            time.wrapping_sub(from).wrapping_add(1).cast_unsigned()
        });
        let (rest, repeats) = (step >> STEP_BITS, self.lengths == before.lengths);
        let has_rest = if rest > 0 { HAS_REST } else { 0 };
        out.push(has_rest | (step << 1) as u8 & !HAS_REST | u8::from(repeats));
        if rest > 0 {
            varint::write(out, rest);
        }
        if !repeats {
            varint::write(out, self.lengths.0 as u64);
            varint::write(out, self.lengths.1 as u64);
        }
    }

    /// Decodes a header. Returns `None` at the end of the block.
    #[inline(always)]
    fn read(before: Head, bytes: &[u8], at: &mut usize) -> Option<Head> {
        let head = *bytes.get(*at)?;
        *at += 1;
        let mut step = u64::from((head & !HAS_REST) >> 1);
        if head & HAS_REST != 0 {
            step |= varint::read(bytes, at) << STEP_BITS;
        }
        let mut length = || varint::read(bytes, at) as usize;
        let from = before.time.unwrap_or(0);
        Some(Head {
            time: (step.checked_sub(1)).map(|distance| from.wrapping_add_unsigned(distance)),
            lengths: match head & REPEATS_LENGTHS {
                0 => (length(), length()),
                _ => before.lengths,
            },
        })
    }
}

/// A field, its value and its expiry.
type Triple<'a> = (&'a [u8], &'a [u8], Option<i64>);

/// Appends an entry after the one with header `before`, and returns the new header.
fn encode(out: &mut Vec<u8>, before: Head, (field, value, time): Triple<'_>) -> Head {
    let lengths = (field.len(), value.len());
    let head = Head { time, lengths };
    head.write(before, out);
    out.extend_from_slice(field);
    out.extend_from_slice(value);
    head
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    /// The order is visible to clients.
    #[test]
    fn a_field_stands_where_it_would_if_it_came_anew() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut triples = Triples::of(std::iter::empty());
            for _ in 0..300 {
                // Cover single-byte and multi-byte lengths and deltas.
                let field = vec![b'a' + rng.below(3) as u8; [0, 1, 200][rng.below(3)]];
                let value = vec![b'v'; [0, 125, 126, 127, 20_000][rng.below(5)]];
                match rng.below(12) {
                    0 => drop(triples.set(&field, &value)),
                    1 => drop(triples.set_value(&field, &value)),
                    2 => drop(triples.remove(&field)),
                    _ => {}
                }
                let time = (rng.below(5) > 0).then(|| i64::MAX >> (rng.below(8) * 8));
                let now_ms = (i64::MAX >> (rng.below(8) * 8)) - 1;
                triples.set_clock(now_ms);
                let before = triples.clone();
                let mut expected: Vec<Entry<'_>> = before.iter().collect();
                let is_changed =
                    |entry: &Entry<'_>| entry.0 == StrRef::Bytes(&field) && entry.2 != time;
                if let Some(index) = expected.iter().position(is_changed) {
                    let (field, value, _) = expected.remove(index);
                    let place = expected.partition_point(|(_, _, other)| {
                        time.is_none_or(|time| other.is_some_and(|other| other < time))
                    });
                    expected.insert(place, (field, value, time));
                }
                triples.set_time(&field, time);
                assert_eq!(triples.iter().collect::<Vec<_>>(), expected, "seed {seed}");
                assert_eq!(triples.len(), expected.len(), "seed {seed}");
                // An expiry set in the past may not be counted until the next lookup.
                let is_due = |entry: &&Entry<'_>| entry.2.is_some_and(|at| at <= now_ms);
                let unseen = expected.iter().filter(is_due).count() - triples.due();
                assert!(
                    unseen <= usize::from(time.is_some_and(|at| at <= now_ms)),
                    "seed {seed}"
                );
            }
            let again = Triples::of_listpack(&triples.to_listpack()).expect("sound");
            assert!(again.iter().eq(triples.iter()), "seed {seed}");
        }
    }
}
