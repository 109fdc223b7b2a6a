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

use super::ttl_hash::Entry;
use crate::primitives::compaction::{Compact, Compactor};
use crate::primitives::varint;
use crate::{Blob, Listpack, StrRef};

/// Listpack elements per field in Redis's format.
const WIDTH: usize = 3;
const COUNT: usize = 0;
const EXPIRED: usize = 4;
const FIRST: usize = 8;

/// Layout of the head byte.
const HAS_REST: u8 = 0x80;
const DELTA_BITS: u32 = 6;
const REPEATS_LENGTHS: u8 = 1;
/// Maximum size of an entry header in bytes.
const HEAD_MAX: usize = 3 * varint::MAX;

/// A small hash with field TTLs, one pointer wide.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub(crate) struct Triples(Blob);

/// A decoded entry header. Each is encoded relative to the previous one.
#[derive(Debug, Clone, Copy)]
struct Header {
    expiry: Option<i64>,
    /// Lengths of the field and the value.
    lengths: (usize, usize),
}

/// The position and header of one entry.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    head: Header,
    /// 1-based position of the entry.
    number: usize,
    /// Offset of the end of the value.
    end: usize,
}

/// Iterates over all fields, including expired ones.
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    triples: &'a Triples,
    last: Cursor,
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
    fn from_sorted<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Self {
        let (mut bytes, mut count, mut before) = (vec![0; FIRST], 0, Cursor::START.head);
        let (mut digits, mut value_digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        for (field, value, expiry) in entries {
            let (field, value) = (field.bytes(&mut digits), value.bytes(&mut value_digits));
            before = encode(&mut bytes, before, (field, value, expiry));
            count += 1;
        }
        let mut triples = Triples(Blob::from_slice(&bytes));
        triples.0.set_count(COUNT, count);
        triples
    }

    /// Converts a listpack of alternating fields and values.
    pub(super) fn from_pairs(pairs: &Listpack) -> Self {
        let mut elements = pairs.iter();
        Triples::from_sorted(std::iter::from_fn(|| {
            Some((elements.next()?, elements.next()?, None))
        }))
    }

    /// Converts Redis's `listpackex`. Returns `None` if a field is duplicated or incomplete.
    pub(super) fn from_listpack(pack: &Listpack) -> Option<Self> {
        if !pack.len().is_multiple_of(WIDTH) || !pack.all_distinct(WIDTH) {
            return None;
        }
        let (mut elements, mut entries) = (pack.iter(), Vec::with_capacity(pack.len() / WIDTH));
        while let (Some(field), Some(value)) = (elements.next(), elements.next()) {
            let Some(StrRef::Int(expiry @ 0..)) = elements.next() else {
                return None;
            };
            entries.push((field, value, (expiry != 0).then_some(expiry)));
        }
        entries.sort_by_key(|(_, _, expiry)| (expiry.is_none(), *expiry));
        Some(Triples::from_sorted(entries.into_iter()))
    }

    /// Converts to Redis's `listpackex`, as stored in RDB files.
    pub(super) fn to_listpack(&self) -> Listpack {
        let mut pack = Listpack::new();
        pack.push_all(
            self.iter().flat_map(|(field, value, expiry)| {
                [field, value, StrRef::Int(expiry.unwrap_or(0))]
            }),
        );
        pack
    }

    pub(super) fn len(&self) -> usize {
        self.0.count(COUNT)
    }

    /// Returns the number of fields that had expired at the last lookup.
    pub(super) fn expired_count(&self) -> usize {
        self.0.count(EXPIRED)
    }

    /// Recomputes which fields have expired at `now_ms`.
    pub(super) fn set_clock(&mut self, now_ms: i64) {
        let last = self.last_while(Cursor::START, |next| {
            next.head.expiry.is_some_and(|expiry| expiry <= now_ms)
        });
        self.0.set_count(EXPIRED, last.number);
    }

    /// Returns a time at which the same fields are expired as at the last lookup.
    pub(super) fn clock(&self) -> i64 {
        let last = self.iter().take(self.expired_count()).last();
        last.and_then(|(_, _, expiry)| expiry).unwrap_or(i64::MIN)
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.0.memory()
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter {
            triples: self,
            last: Cursor::START,
        }
    }

    /// Returns a field and whether it has expired.
    pub(super) fn get(&self, field: &[u8]) -> Option<(Entry<'_>, bool)> {
        let (_, found) = self.find(field);
        found.map(|found| (self.entry(found), found.number <= self.expired_count()))
    }

    /// Sets a field and clears its TTL. Returns whether it is new.
    pub(super) fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let (before, found) = self.find(field);
        match found {
            Some(found) if found.head.expiry.is_some() => {
                self.remove_range(before, found);
                self.insert(self.last(before), (field, value, None));
            }
            _ => self.put(before, found, field, value),
        }
        found.is_none()
    }

    /// Sets a field and keeps its TTL. Returns whether it is new.
    pub(super) fn set_keeping_ttl(&mut self, field: &[u8], value: &[u8]) -> bool {
        let (before, found) = self.find(field);
        self.put(before, found, field, value);
        found.is_none()
    }

    /// Sets a field's expiry, if the field exists. As in Redis, it moves before fields with the same expiry, or to the
    /// end if the TTL is cleared.
    pub(super) fn set_expiry(&mut self, field: &[u8], expiry: Option<i64>) {
        let (before, Some(found)) = self.find(field) else {
            return;
        };
        if found.head.expiry == expiry {
            return;
        }
        let value = self.strings(found).1.to_vec();
        let stays_expired =
            found.number <= self.expired_count() && expiry.is_some() && expiry < found.head.expiry;
        self.remove_range(before, found);
        let before = match expiry {
            None => self.last(before),
            Some(expiry) => {
                let is_earlier =
                    |cursor: Cursor| cursor.head.expiry.is_some_and(|other| other < expiry);
                let from = if is_earlier(before) {
                    before
                } else {
                    Cursor::START
                };
                self.last_while(from, is_earlier)
            }
        };
        let is_expired = stays_expired || before.number < self.expired_count();
        self.insert(before, (field, &value, expiry));
        self.0
            .set_count(EXPIRED, self.expired_count() + usize::from(is_expired));
    }

    /// Removes a field. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let (before, found) = self.find(field);
        found
            .inspect(|found| self.remove_range(before, *found))
            .is_some()
    }

    /// Removes up to `limit` expired fields and appends their names to `out`.
    pub(super) fn remove_expired(&mut self, limit: usize, out: &mut Vec<Vec<u8>>) {
        let count = limit.min(self.expired_count());
        out.extend(self.iter().take(count).map(|(field, _, _)| field.to_vec()));
        let last = self.last_while(Cursor::START, |next| next.number <= count);
        self.remove_range(Cursor::START, last);
    }

    /// Replaces the value of `found`, or appends a field without a TTL if it is `None`.
    fn put(&mut self, before: Cursor, found: Option<Cursor>, field: &[u8], value: &[u8]) {
        match found {
            Some(found) => self.replace(before, found, Some((field, value, found.head.expiry))),
            None => self.insert(before, (field, value, None)),
        }
    }

    fn insert(&mut self, before: Cursor, triple: Triple<'_>) {
        self.replace(before, before, Some(triple));
        self.0.set_count(COUNT, self.len() + 1);
    }

    /// Removes the entries in `(before, last]`.
    fn remove_range(&mut self, before: Cursor, last: Cursor) {
        self.replace(before, last, None);
        let expired_count = self.expired_count();
        self.0
            .set_count(COUNT, self.len() - (last.number - before.number));
        self.0.set_count(
            EXPIRED,
            expired_count - (last.number.min(expired_count) - before.number.min(expired_count)),
        );
    }

    /// Replaces the entries in `(before, last]` with `triple` and re-encodes the next entry's header.
    fn replace(&mut self, before: Cursor, last: Cursor, triple: Option<Triple<'_>>) {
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
    fn after(&self, before: Cursor) -> Option<Cursor> {
        let (bytes, mut at) = (self.0.as_slice(), before.end);
        let head = Header::read(before.head, bytes, &mut at)?;
        Some(Cursor {
            head,
            number: before.number + 1,
            end: at + head.lengths.0 + head.lengths.1,
        })
    }

    /// Returns the last entry, scanning from `from`.
    fn last(&self, from: Cursor) -> Cursor {
        self.last_while(from, |_| true)
    }

    /// Advances while the next entry satisfies `predicate`.
    #[inline(always)]
    fn last_while(&self, mut last: Cursor, predicate: impl Fn(Cursor) -> bool) -> Cursor {
        while let Some(next) = self.after(last)
            && predicate(next)
        {
            last = next;
        }
        last
    }

    /// Returns the entry before `field` and the field's entry, or the last entry and `None` if it is missing.
    fn find(&self, field: &[u8]) -> (Cursor, Option<Cursor>) {
        let mut before = Cursor::START;
        while let Some(cursor) = self.after(before) {
            // Field names often share a prefix; comparing the last byte first avoids most `memcmp` calls.
            let (name, _) = self.strings(cursor);
            if name.last() == field.last() && name == field {
                return (before, Some(cursor));
            }
            before = cursor;
        }
        (before, None)
    }

    /// Returns an entry's field and value.
    #[inline]
    fn strings(&self, cursor: Cursor) -> (&[u8], &[u8]) {
        self.0.as_slice()[cursor.field()..cursor.end].split_at(cursor.head.lengths.0)
    }

    #[inline]
    fn entry(&self, cursor: Cursor) -> Entry<'_> {
        let (field, value) = self.strings(cursor);
        (
            StrRef::Bytes(field),
            StrRef::Bytes(value),
            cursor.head.expiry,
        )
    }
}

impl Cursor {
    /// Before the first field.
    const START: Cursor = Cursor {
        head: Header {
            expiry: Some(0),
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

impl Header {
    /// Encodes the header. Expiries are never negative, so a field with a TTL has a nonzero delta.
    fn write(self, before: Header, out: &mut Vec<u8>) {
        let from = before.expiry.unwrap_or(0);
        let delta = self.expiry.map_or(0, |expiry| {
            expiry.wrapping_sub(from).wrapping_add(1).cast_unsigned()
        });
        let (rest, repeats) = (delta >> DELTA_BITS, self.lengths == before.lengths);
        let has_rest = if rest > 0 { HAS_REST } else { 0 };
        out.push(has_rest | (delta << 1) as u8 & !HAS_REST | u8::from(repeats));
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
    fn read(before: Header, bytes: &[u8], at: &mut usize) -> Option<Header> {
        let head = *bytes.get(*at)?;
        *at += 1;
        let mut delta = u64::from((head & !HAS_REST) >> 1);
        if head & HAS_REST != 0 {
            delta |= varint::read(bytes, at) << DELTA_BITS;
        }
        let mut length = || varint::read(bytes, at) as usize;
        let from = before.expiry.unwrap_or(0);
        Some(Header {
            expiry: (delta.checked_sub(1)).map(|distance| from.wrapping_add_unsigned(distance)),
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
fn encode(out: &mut Vec<u8>, before: Header, (field, value, expiry): Triple<'_>) -> Header {
    let lengths = (field.len(), value.len());
    let head = Header { expiry, lengths };
    head.write(before, out);
    out.extend_from_slice(field);
    out.extend_from_slice(value);
    head
}

impl Compact for Triples {
    fn compact(&mut self, compactor: &mut Compactor) {
        self.0.compact(compactor);
    }
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    /// The order is visible to clients.
    #[test]
    fn set_expiry_orders_like_reinsertion() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut triples = Triples::from_sorted(std::iter::empty());
            for _ in 0..300 {
                // Cover single-byte and multi-byte lengths and deltas.
                let field = vec![b'a' + rng.below(3) as u8; [0, 1, 200][rng.below(3)]];
                let value = vec![b'v'; [0, 125, 126, 127, 20_000][rng.below(5)]];
                match rng.below(12) {
                    0 => drop(triples.set(&field, &value)),
                    1 => drop(triples.set_keeping_ttl(&field, &value)),
                    2 => drop(triples.remove(&field)),
                    _ => {}
                }
                let expiry = (rng.below(5) > 0).then(|| i64::MAX >> (rng.below(8) * 8));
                let now_ms = (i64::MAX >> (rng.below(8) * 8)) - 1;
                triples.set_clock(now_ms);
                let before = triples.clone();
                let mut expected: Vec<Entry<'_>> = before.iter().collect();
                let is_changed =
                    |entry: &Entry<'_>| entry.0 == StrRef::Bytes(&field) && entry.2 != expiry;
                if let Some(index) = expected.iter().position(is_changed) {
                    let (field, value, _) = expected.remove(index);
                    let position = expected.partition_point(|(_, _, other)| {
                        expiry.is_none_or(|expiry| other.is_some_and(|other| other < expiry))
                    });
                    expected.insert(position, (field, value, expiry));
                }
                triples.set_expiry(&field, expiry);
                assert_eq!(triples.iter().collect::<Vec<_>>(), expected, "seed {seed}");
                assert_eq!(triples.len(), expected.len(), "seed {seed}");
                // An expiry set in the past may not be counted until the next lookup.
                let is_expired = |entry: &&Entry<'_>| entry.2.is_some_and(|at| at <= now_ms);
                let unseen = expected.iter().filter(is_expired).count() - triples.expired_count();
                assert!(
                    unseen <= usize::from(expiry.is_some_and(|at| at <= now_ms)),
                    "seed {seed}"
                );
            }
            let reloaded = Triples::from_listpack(&triples.to_listpack()).expect("valid listpack");
            assert!(reloaded.iter().eq(triples.iter()), "seed {seed}");
        }
    }
}
