//! Fields, values and times in one block, in the order of Redis's `listpackex` and in two thirds of its bytes.
//!
//! ```text
//! | count u32 | due u32 | base u32 | those with a time, the earliest first | the others, as they came |
//!
//! each    | length of the field | length of time and value | field | time | value |
//! ```
//! Lengths and times are variable-length integers (LEB128). A time is 0 for none, else 1 more than its distance from the base in
//! zigzag form: the times of one hash lie close together, so most take one to three bytes instead of ten. The base counts
//! units of 1024 ms. The first `due` fields are those whose time was up at the last look-up.

use std::ops::Range;

use super::timed::Entry;
use crate::{Blob, Listpack, StrRef};

/// Elements of a field in Redis's listpack.
const WIDTH: usize = 3;
const COUNT: usize = 0;
const DUE: usize = 4;
const BASE: usize = 8;
const FIRST: usize = 12;
/// The unit of the base, as a shift of milliseconds.
const BASE_SHIFT: u32 = 10;

/// See the module. One pointer wide.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub(crate) struct Triples(Blob);

/// Where the parts of one field stand.
#[derive(Debug, Clone, Copy)]
struct Place {
    start: usize,
    field: usize,
    time: usize,
    end: usize,
}

/// All fields.
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    triples: &'a Triples,
    at: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        let place = self.triples.place(self.at)?;
        self.at = place.end;
        Some(self.triples.entry(place))
    }
}

impl Triples {
    /// These fields, which differ and are in order.
    fn of<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Self {
        let mut entries = entries.peekable();
        let mut triples = Triples(Blob::from_slice(&[0; FIRST]));
        triples.set_base(entries.peek().and_then(|(_, _, time)| *time).unwrap_or(0));
        let (mut bytes, mut count) = (Vec::new(), 0);
        let (mut digits, mut more_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value, time) in entries {
            let (field, value) = (field.bytes(&mut digits), value.bytes(&mut more_digits));
            encode(
                &mut bytes,
                field,
                value,
                Varint::of_time(time, triples.base()),
            );
            count += 1;
        }
        triples.0.splice(FIRST..FIRST, &bytes);
        triples.set_header(COUNT, count);
        triples
    }

    /// The same fields without times, from a listpack of fields and values.
    pub(super) fn of_pairs(pairs: &Listpack) -> Self {
        let mut elements = pairs.iter();
        Triples::of(std::iter::from_fn(|| {
            Some((elements.next()?, elements.next()?, None))
        }))
    }

    /// From Redis's listpack of fields, values and times; none if a field occurs twice or lacks its value or its time.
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

    /// As Redis holds them, and its files.
    pub(super) fn to_listpack(&self) -> Listpack {
        let mut pack = Listpack::new();
        pack.push_all(
            self.iter()
                .flat_map(|(field, value, time)| [field, value, StrRef::Int(time.unwrap_or(0))]),
        );
        pack
    }

    /// Number of fields.
    pub(super) fn len(&self) -> usize {
        self.header(COUNT)
    }

    /// Number of fields whose time was up at the last look-up.
    pub(super) fn due(&self) -> usize {
        self.header(DUE)
    }

    /// They are looked up at this time.
    pub(super) fn set_clock(&mut self, now_ms: i64) {
        self.set_header(DUE, self.places_due(now_ms).count());
    }

    /// A time at which as many were due as at the last look-up.
    pub(super) fn clock(&self) -> i64 {
        let last = self.places(FIRST).take(self.due()).last();
        last.and_then(|place| self.time(place)).unwrap_or(i64::MIN)
    }

    /// Bytes on the heap.
    pub(super) fn memory(&self) -> usize {
        self.0.memory()
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter {
            triples: self,
            at: FIRST,
        }
    }

    /// What is said of a field.
    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        self.find(field).map(|place| self.entry(place))
    }

    /// Sets a field, which has no time then; true if it is new.
    pub(super) fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let found = self.find(field);
        match found {
            Some(place) if self.time(place).is_none() => {
                self.write(place.range(), field, value, None)
            }
            _ => {
                found.inspect(|place| self.take_out(place.range(), 1));
                self.push(field, value);
            }
        }
        found.is_none()
    }

    /// Sets a field and leaves its time as it is; true if it is new.
    pub(super) fn set_value(&mut self, field: &[u8], value: &[u8]) -> bool {
        let found = self.find(field);
        match found {
            Some(place) => self.write(place.range(), field, value, self.time(place)),
            None => self.push(field, value),
        }
        found.is_none()
    }

    /// Gives a field another time, if it is there. As in Redis, it comes before those of the same time, and without a time to the
    /// end.
    pub(super) fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        let Some(own) = self.find(field) else { return };
        let old = self.time(own);
        let to = match time {
            _ if time == old => return,
            None => self.0.len(),
            Some(time) => {
                let from = if old.is_some_and(|old| old < time) {
                    own.end
                } else {
                    FIRST
                };
                let is_later = |place: &Place| self.time(*place).is_none_or(|other| other >= time);
                self.places(from)
                    .find(is_later)
                    .map_or(self.0.len(), |place| place.start)
            }
        };
        if let Some(time) = time
            && self
                .place(FIRST)
                .is_some_and(|first| self.time(first).is_none())
        {
            // No other time counts from the base.
            self.set_base(time);
        }
        let clock = self.clock();
        let own = self.move_before(own, to);
        let (code, value) = (Varint::of_time(time, self.base()), self.value_start(own));
        if code.bytes().len() == value - own.time {
            self.0.as_mut_slice()[own.time..value].copy_from_slice(code.bytes());
        } else {
            let mut bytes = Vec::new();
            encode(&mut bytes, field, &self.0.as_slice()[value..own.end], code);
            self.0.splice(own.range(), &bytes);
        }
        self.set_clock(clock);
    }

    /// Takes a field out; false if it was not there.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let found = self.find(field);
        found
            .inspect(|place| self.take_out(place.range(), 1))
            .is_some()
    }

    /// Takes out up to `most` fields whose time is up.
    pub(super) fn take_due(&mut self, most: usize, out: &mut Vec<Vec<u8>>) {
        let (before, mut end) = (out.len(), FIRST);
        for place in self.places(FIRST).take(most.min(self.due())) {
            out.push(self.field(place).to_vec());
            end = place.end;
        }
        self.take_out(FIRST..end, out.len() - before);
    }

    /// Adds a field without a time.
    fn push(&mut self, field: &[u8], value: &[u8]) {
        self.write(self.0.len()..self.0.len(), field, value, None);
        self.set_header(COUNT, self.len() + 1);
    }

    fn write(&mut self, over: Range<usize>, field: &[u8], value: &[u8], time: Option<i64>) {
        let mut bytes = Vec::with_capacity(field.len() + value.len() + 3 * Varint::MAX);
        encode(&mut bytes, field, value, Varint::of_time(time, self.base()));
        self.0.splice(over, &bytes);
    }

    fn take_out(&mut self, range: Range<usize>, count: usize) {
        let clock = self.clock();
        self.0.splice(range, &[]);
        self.set_header(COUNT, self.len() - count);
        self.set_clock(clock);
    }

    /// Moves a field before the one that starts at `to`, or to the end; returns where it stands then.
    fn move_before(&mut self, own: Place, to: usize) -> Place {
        let (bytes, len) = (self.0.as_mut_slice(), own.end - own.start);
        let start = if to <= own.start {
            bytes[to..own.end].rotate_right(len);
            to
        } else {
            bytes[own.start..to].rotate_left(len);
            to - len
        };
        Place::at(bytes, start)
    }

    fn header(&self, at: usize) -> usize {
        let bytes = self.0.as_slice()[at..].first_chunk();
        u32::from_le_bytes(*bytes.expect("a block begins with its header")) as usize
    }

    /// Counts fit, for a blob is shorter than 4 GiB; and any base will do.
    fn set_header(&mut self, at: usize, number: usize) {
        self.0.as_mut_slice()[at..][..4].copy_from_slice(&(number as u32).to_le_bytes());
    }

    fn base(&self) -> i64 {
        (self.header(BASE) as i64) << BASE_SHIFT
    }

    fn set_base(&mut self, time: i64) {
        self.set_header(BASE, (time >> BASE_SHIFT) as usize);
    }

    fn places_due(&self, now_ms: i64) -> impl Iterator<Item = Place> {
        let is_due = move |place: &Place| self.time(*place).is_some_and(|at| at <= now_ms);
        self.places(FIRST).take_while(is_due)
    }

    #[inline]
    fn place(&self, start: usize) -> Option<Place> {
        let bytes = self.0.as_slice();
        (start < bytes.len()).then(|| Place::at(bytes, start))
    }

    #[inline]
    fn places(&self, mut from: usize) -> impl Iterator<Item = Place> {
        std::iter::from_fn(move || self.place(from).inspect(|place| from = place.end))
    }

    fn find(&self, field: &[u8]) -> Option<Place> {
        // Names of one hash mostly begin alike: the last byte tells them apart without a call.
        let is_it = |name: &[u8]| name.last() == field.last() && name == field;
        self.places(FIRST).find(|place| is_it(self.field(*place)))
    }

    #[inline]
    fn field(&self, place: Place) -> &[u8] {
        &self.0.as_slice()[place.field..place.time]
    }

    #[inline]
    fn time(&self, place: Place) -> Option<i64> {
        let zigzag = Varint::read(self.0.as_slice(), place.time)
            .0
            .checked_sub(1)?;
        let distance = (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64);
        Some(self.base().wrapping_add(distance))
    }

    #[inline]
    fn value_start(&self, place: Place) -> usize {
        Varint::read(self.0.as_slice(), place.time).1
    }

    #[inline]
    fn entry(&self, place: Place) -> Entry<'_> {
        let value = &self.0.as_slice()[self.value_start(place)..place.end];
        (
            StrRef::Bytes(self.field(place)),
            StrRef::Bytes(value),
            self.time(place),
        )
    }
}

impl Place {
    #[inline]
    fn at(bytes: &[u8], start: usize) -> Place {
        let (field_len, next) = Varint::read(bytes, start);
        let (rest_len, field) = Varint::read(bytes, next);
        let time = field + field_len as usize;
        Place {
            start,
            field,
            time,
            end: time + rest_len as usize,
        }
    }

    fn range(self) -> Range<usize> {
        self.start..self.end
    }
}

fn encode(out: &mut Vec<u8>, field: &[u8], value: &[u8], time: Varint) {
    let lengths = [field.len(), time.bytes().len() + value.len()].map(|len| Varint::of(len as u64));
    for part in [
        lengths[0].bytes(),
        lengths[1].bytes(),
        field,
        time.bytes(),
        value,
    ] {
        out.extend_from_slice(part);
    }
}

/// Seven bits a byte, the lowest first; the high bit says that more follow.
#[derive(Clone, Copy)]
struct Varint([u8; Varint::MAX], usize);

impl Varint {
    const MAX: usize = 10;

    fn of(mut number: u64) -> Varint {
        let (mut bytes, mut last) = ([0; Varint::MAX], 0);
        while number >= 0x80 {
            bytes[last] = number as u8 | 0x80;
            (number, last) = (number >> 7, last + 1);
        }
        bytes[last] = number as u8;
        Varint(bytes, last + 1)
    }

    /// Neither time is negative, so their distance is never the one whose code would be 0.
    fn of_time(time: Option<i64>, base: i64) -> Varint {
        let zigzag = |distance: i64| ((distance << 1) ^ (distance >> 63)) as u64;
        Varint::of(time.map_or(0, |time| zigzag(time.wrapping_sub(base)).wrapping_add(1)))
    }

    fn bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }

    /// The number at `at`, and where what follows it begins.
    #[inline]
    fn read(bytes: &[u8], mut at: usize) -> (u64, usize) {
        let (mut number, mut shift) = (0, 0);
        while bytes[at] >= 0x80 {
            number |= u64::from(bytes[at] & 0x7f) << shift;
            (at, shift) = (at + 1, shift + 7);
        }
        (number | u64::from(bytes[at]) << shift, at + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    /// Others read the order, too.
    #[test]
    fn a_field_stands_where_it_would_if_it_came_anew() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut triples = Triples::of(std::iter::empty());
            for _ in 0..300 {
                // Lengths and times of one byte and of several.
                let field = vec![b'a' + rng.below(3) as u8; [0, 1, 200][rng.below(3)]];
                let value = vec![b'v'; [0, 125, 126, 127, 20_000][rng.below(5)]];
                match rng.below(12) {
                    0 => drop(triples.set(&field, &value)),
                    1 => drop(triples.set_value(&field, &value)),
                    2 => drop(triples.remove(&field)),
                    _ => {}
                }
                let time = (rng.below(5) > 0).then(|| i64::MAX >> (rng.below(8) * 8));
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
            }
            let again = Triples::of_listpack(&triples.to_listpack()).expect("sound");
            assert!(again.iter().eq(triples.iter()), "seed {seed}");
        }
    }
}
