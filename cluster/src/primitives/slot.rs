//! Hash slots and slot sets.
//!
//! A key's slot is its CRC16/XMODEM modulo 16384. If the key has a non-empty hash tag (between the first `{` and the
//! next `}`), only the tag is hashed, as in the Redis cluster specification.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;

use crc::{CRC_16_XMODEM, Crc, Table};
use memchr::memchr;
use serde::de::{Error, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Serialize};

/// Number of hash slots.
pub const SLOTS: usize = 16384;
const WORDS: usize = SLOTS / 64;

static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

/// A hash slot; always below [`SLOTS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Slot(u16);

/// The error for an out-of-range slot number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("Invalid or out of range slot")]
pub struct NotASlot;

impl TryFrom<u16> for Slot {
    type Error = NotASlot;

    #[inline]
    fn try_from(number: u16) -> Result<Slot, NotASlot> {
        match usize::from(number) < SLOTS {
            true => Ok(Slot(number)),
            false => Err(NotASlot),
        }
    }
}

impl FromStr for Slot {
    type Err = NotASlot;

    fn from_str(text: &str) -> Result<Slot, NotASlot> {
        text.parse::<u16>().map_err(|_| NotASlot)?.try_into()
    }
}

impl From<Slot> for u16 {
    fn from(slot: Slot) -> u16 {
        slot.0
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Takes eight bytes at a time. The library's loop takes sixteen, which few keys have, and is not reliably inlined.
#[inline]
fn checksum(bytes: &[u8]) -> u16 {
    let (tables, mut crc) = (CRC.table(), 0_u16);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let word = u64::from_be_bytes(*word) ^ u64::from(crc) << 48;
        let parts = word.to_le_bytes().into_iter().zip(tables);
        crc = parts.fold(0, |sum, (byte, table)| sum ^ table[usize::from(byte)]);
    }
    for byte in rest {
        crc = crc << 8 ^ tables[0][usize::from(crc.to_be_bytes()[0] ^ byte)];
    }
    crc
}

impl Slot {
    /// Returns the slot of a key.
    pub fn of(key: &[u8]) -> Slot {
        Slot(checksum(hashed_part(key)) % SLOTS as u16)
    }

    /// Returns the slot of all keys that start with `prefix`, if it contains a complete hash tag.
    pub fn of_prefix(prefix: &[u8]) -> Option<Slot> {
        (hashed_part(prefix).len() < prefix.len()).then(|| Slot::of(prefix))
    }

    /// Returns all slots in ascending order.
    pub fn all() -> impl Iterator<Item = Slot> {
        (0..SLOTS as u16).map(Slot)
    }

    /// Returns the slots of `range` in ascending order.
    pub fn in_range(range: RangeInclusive<Slot>) -> impl Iterator<Item = Slot> {
        (range.start().0..=range.end().0).map(Slot)
    }

    /// Parses `5` or `5-9`, as in CLUSTER NODES. A descending range is invalid.
    pub fn parse_range(text: &str) -> Option<impl Iterator<Item = Slot> + use<>> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = first.parse::<Slot>().ok()?..=last.parse().ok()?;
        (!range.is_empty()).then(|| Slot::in_range(range))
    }

    /// Returns the slot as an index into an array of length [`SLOTS`].
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// The part of a key that its slot depends on.
fn hashed_part(key: &[u8]) -> &[u8] {
    let tag = || {
        let open = memchr(b'{', key)?;
        let rest = &key[open + 1..];
        let close = memchr(b'}', rest)?;
        (close > 0).then(|| &rest[..close])
    };
    tag().unwrap_or(key)
}

type Words = [u64; WORDS];
const BLOCK_WORDS: usize = WORDS / 64;

/// A set of slots: one bit each. Clones share the bits, because every change of the topology clones every shard.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SlotSet {
    len: usize,
    /// One bit for each block of [`BLOCK_WORDS`] words that has a slot.
    blocks: u64,
    /// `None` if the set is empty.
    words: Option<Arc<Words>>,
}

impl SlotSet {
    /// Returns the set of all slots.
    pub fn full() -> SlotSet {
        SlotSet {
            len: SLOTS,
            blocks: u64::MAX,
            words: Some(Arc::new([u64::MAX; WORDS])),
        }
    }

    #[inline]
    fn words(&self) -> &Words {
        self.words.as_deref().unwrap_or(&[0; WORDS])
    }

    /// Replaces each word whose index is in `indexes`, given its index and value.
    fn update(&mut self, indexes: RangeInclusive<usize>, new: impl Fn(usize, u64) -> u64) {
        let words = Arc::make_mut(self.words.get_or_insert_with(|| Arc::new([0; WORDS])));
        for at in indexes {
            let (before, after) = (words[at], new(at, words[at]));
            if before != after {
                words[at] = after;
                self.len = self.len + after.count_ones() as usize - before.count_ones() as usize;
                let block = at / BLOCK_WORDS;
                let is_used = words.as_chunks::<BLOCK_WORDS>().0[block] != [0; BLOCK_WORDS];
                self.blocks = self.blocks & !(1 << block) | u64::from(is_used) << block;
            }
        }
        if self.len == 0 {
            self.words = None;
        }
    }

    /// Adds a slot. Returns whether it was absent.
    pub fn insert(&mut self, slot: Slot) -> bool {
        let was_absent = !self.contains(slot);
        if was_absent {
            self.toggle(slot);
        }
        was_absent
    }

    fn toggle(&mut self, slot: Slot) {
        let at = slot.index() / 64;
        self.update(at..=at, |_, word| word ^ 1 << (slot.index() % 64));
    }

    /// Inserts the slots from `first` to `last`, a word at a time.
    fn insert_range(&mut self, first: Slot, last: Slot) {
        let (first, last) = (first.index(), last.index());
        self.update(first / 64..=last / 64, |at, word| {
            let low = first.saturating_sub(at * 64);
            let high = (last - at * 64).min(63);
            word | (u64::MAX << low) & (u64::MAX >> (63 - high))
        });
    }

    /// Removes a slot. Returns whether it was present.
    pub fn remove(&mut self, slot: Slot) -> bool {
        let was_present = self.contains(slot);
        if was_present {
            self.toggle(slot);
        }
        was_present
    }

    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.words()[slot.index() / 64] >> (slot.index() % 64) & 1 == 1
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether no slot is in both.
    pub fn is_disjoint(&self, other: &SlotSet) -> bool {
        bits(self.blocks & other.blocks).all(|block| {
            let first = usize::from(block) * BLOCK_WORDS;
            (first..first + BLOCK_WORDS).all(|at| self.words()[at] & other.words()[at] == 0)
        })
    }

    /// Removes all slots in `other`.
    pub fn subtract(&mut self, other: &SlotSet) {
        if !self.is_disjoint(other) {
            self.update(0..=WORDS - 1, |at, word| word & !other.words()[at]);
        }
    }

    /// Adds all slots in `other`.
    pub fn union_with(&mut self, other: &SlotSet) {
        if !other.is_empty() {
            self.update(0..=WORDS - 1, |at, word| word | other.words()[at]);
        }
    }

    #[must_use]
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut rest = self.clone();
        rest.subtract(other);
        rest
    }

    #[must_use]
    pub fn intersection(&self, other: &SlotSet) -> SlotSet {
        self.without(&self.without(other))
    }

    /// Iterates in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        let words = (0..).step_by(64).zip(self.words());
        words.flat_map(|(first, &word)| bits(word).map(move |bit| Slot(first + bit)))
    }

    /// Returns the canonical form of the set: maximal ranges in ascending order.
    pub fn ranges(&self) -> Vec<RangeInclusive<u16>> {
        let mut ranges: Vec<RangeInclusive<u16>> = Vec::new();
        for (first, &word) in (0u16..).step_by(64).zip(self.words()) {
            for (from, to) in runs(word) {
                let (from, to) = (first + from, first + to);
                match ranges.last_mut() {
                    Some(last) if *last.end() + 1 == from => *last = *last.start()..=to,
                    _ => ranges.push(from..=to),
                }
            }
        }
        ranges
    }
}

/// Returns the positions of the set bits, lowest first.
fn bits(mut word: u64) -> impl Iterator<Item = u16> {
    std::iter::from_fn(move || {
        let bit = word.trailing_zeros() as u16;
        word &= word.wrapping_sub(1);
        (bit < 64).then_some(bit)
    })
}

/// Returns the first and last position of each run of set bits, lowest first.
fn runs(mut word: u64) -> impl Iterator<Item = (u16, u16)> {
    std::iter::from_fn(move || {
        let from = word.trailing_zeros();
        let rest = word.checked_shr(from)?;
        let end = from + rest.trailing_ones();
        word &= u64::MAX.checked_shl(end).unwrap_or(0);
        Some((from as u16, end as u16 - 1))
    })
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotSet {
        let mut set = SlotSet::default();
        set.extend(slots);
        set
    }
}

impl Extend<Slot> for SlotSet {
    fn extend<I: IntoIterator<Item = Slot>>(&mut self, slots: I) {
        let mut added = [0; WORDS];
        for slot in slots {
            added[slot.index() / 64] |= 1 << (slot.index() % 64);
        }
        self.update(0..=WORDS - 1, |at, word| word | added[at]);
    }
}

impl fmt::Display for SlotSet {
    /// Formats the ranges as `0-99 200-200`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.ranges().iter().enumerate() {
            let separator = if index == 0 { "" } else { " " };
            write!(f, "{separator}{}-{}", range.start(), range.end())?;
        }
        Ok(())
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ranges()).finish()
    }
}

/// Serializes as ranges, which is compact for typical clusters.
impl Serialize for SlotSet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ranges = self.ranges();
        serializer.collect_seq(ranges.iter().map(|range| (range.start(), range.end())))
    }
}

/// Accepts only the canonical form of [`SlotSet::ranges`], so a hostile peer cannot repeat ranges.
impl<'de> Deserialize<'de> for SlotSet {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<SlotSet, D::Error> {
        deserializer.deserialize_seq(Ranges)
    }
}

struct Ranges;

impl<'de> Visitor<'de> for Ranges {
    type Value = SlotSet;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("maximal ranges of slots in ascending order")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut ranges: A) -> Result<SlotSet, A::Error> {
        let mut set = SlotSet::default();
        let mut last: Option<Slot> = None;
        while let Some((from, to)) = ranges.next_element::<(Slot, Slot)>()? {
            let is_apart = last.is_none_or(|last| last.0 + 1 < from.0);
            if to < from || !is_apart {
                return Err(A::Error::invalid_value(Unexpected::Seq, &self));
            }
            set.insert_range(from, to);
            last = Some(to);
        }
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::try_from(number).expect("the slot number is valid")
    }

    #[test]
    fn key_slots_match_redis() {
        let known: &[(&[u8], u16)] = &[
            (b"", 0),
            (b"123456789", 12739),
            (b"foo", 12182),
            (b"foo{bar}x", 5061),
            (b"bar", 5061),
        ];
        for &(key, number) in known {
            assert_eq!(Slot::of(key), slot(number), "{key:?}");
        }
    }

    #[test]
    fn the_checksum_of_every_length_is_that_of_the_library() {
        let bytes = Vec::from_iter((0..100_u8).map(|it| it.wrapping_mul(151)));
        for length in 0..bytes.len() {
            assert_eq!(checksum(&bytes[..length]), CRC.checksum(&bytes[..length]));
        }
    }

    #[test]
    fn only_the_first_tag_counts_and_only_if_it_is_not_empty() {
        assert_eq!(Slot::of(b"{user1000}.following"), Slot::of(b"user1000"));
        assert_eq!(Slot::of(b"foo{bar}{zap}"), Slot::of(b"bar"));
        assert_eq!(Slot::of(b"foo{{bar}}zap"), Slot::of(b"{bar"));
        assert_ne!(Slot::of(b"foo{}{bar}"), Slot::of(b"bar"));
        assert_ne!(Slot::of(b"foo{bar"), Slot::of(b"bar"));
    }

    #[test]
    fn set_operations_and_ranges() {
        let slots = [0, 1, 2, 63, 64, 65, 100, 16383].map(slot);
        let mut set: SlotSet = slots.into_iter().collect();
        assert_eq!(set.ranges(), [0..=2, 63..=65, 100..=100, 16383..=16383]);
        assert_eq!(set.len(), 8);
        let bytes = rmp_serde::to_vec(&set).expect("serialization succeeds");
        assert_eq!(
            rmp_serde::from_slice::<SlotSet>(&bytes).expect("the set round-trips"),
            set
        );
        assert!(set.remove(slot(64)) && !set.remove(slot(64)));
        assert!(set.insert(slot(64)) && !set.insert(slot(64)));
        let mut rest = SlotSet::full();
        rest.subtract(&set);
        assert_eq!(rest.ranges(), [3..=62, 66..=99, 101..=16382]);
        assert!(rest.is_disjoint(&set) && !rest.is_disjoint(&SlotSet::full()));
        rest.union_with(&set);
        assert_eq!(rest, SlotSet::full());
        assert_eq!(SlotSet::full().ranges(), [0..=16383]);
        assert!(SlotSet::default().is_empty() && SlotSet::default().ranges().is_empty());
    }

    #[test]
    fn rejects_out_of_range_slots() {
        let bytes = rmp_serde::to_vec(&[(0u16, 16384u16)]).expect("serialization succeeds");
        assert!(rmp_serde::from_slice::<SlotSet>(&bytes).is_err());
        assert_eq!(Slot::try_from(16384), Err(NotASlot));
    }

    #[test]
    fn rejects_non_canonical_ranges() {
        let wrong: [&[(u16, u16)]; 4] = [
            &[(5, 4)],
            &[(0, 3), (3, 5)],
            &[(0, 3), (4, 5)],
            &[(8, 9), (0, 3)],
        ];
        for ranges in wrong {
            let bytes = rmp_serde::to_vec(ranges).expect("serialization succeeds");
            assert!(
                rmp_serde::from_slice::<SlotSet>(&bytes).is_err(),
                "{ranges:?}"
            );
        }
    }
}
