//! Hash serialization: a listpack of alternating fields and values (a ziplist before RDB 10, originally a zipmap), or a
//! plain sequence of pairs. See `rdb/field_ttl.rs` for fields with TTLs.

use std::borrow::Cow;
use std::ops::Range;

use super::Collection;
use crate::aof::Words;
use crate::db::Position;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::expiring::WITH_TIMES_LAST;
use crate::rdb::input::Input;
use crate::rdb::parts::{PartWriter, Time};
use crate::rdb::version::{Family, Version};
use crate::rdb::{self, zipmap};
use crate::{Hash, Listpack, Rng, Spread, StrRef, Thresholds, Value};

const ONE_BY_ONE: u8 = 4;
const IN_LISTPACK: u8 = 16;
/// Plain pairs, each preceded by its expiry relative to the earliest one.
const WITH_TIMES: u8 = 24;
const IN_LISTPACK_WITH_TIMES: u8 = 25;

impl Collection for Hash {
    fn size(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        self.encoding()
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn spread(&self, counted: bool) -> Option<Spread> {
        self.spread(counted)
    }

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        self.packed()
            .map(Cow::from)
            .or_else(|| self.triples().map(Cow::from))
    }

    fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>> {
        Some(match (version.family, number) {
            (_, ONE_BY_ONE) => Decoder::hash_of_pairs,
            (_, 9) => Decoder::hash_in_zipmap,
            (_, 13) => Decoder::hash_in_ziplist,
            (_, IN_LISTPACK) => Decoder::hash_in_listpack,
            // Redis 7.4 release candidates wrote types 22 and 23; 7.4 and later write 24 and 25.
            (Family::Redis, 22) => Decoder::hash_with_times_first,
            (Family::Redis, 23) if version.number < rdb::VERSION_WITH_PATH_HASHES => {
                Decoder::hash_listpack_with_times
            }
            (Family::Redis, WITH_TIMES) => Decoder::hash_with_least_time,
            (Family::Redis, IN_LISTPACK_WITH_TIMES) => Decoder::hash_listpack_with_least_time,
            (Family::Redis, 29) => Decoder::compact_hash_listpack,
            (Family::Redis, 30) => Decoder::compact_hash_listpack_of_template,
            (Family::Redis, 31) => Decoder::compact_hash,
            (Family::Redis, 32) => Decoder::compact_hash_of_template,
            (Family::Valkey, WITH_TIMES_LAST) => Decoder::hash_with_times_last,
            _ => return None,
        })
    }

    fn number(&self) -> u8 {
        match self.nearest_time() {
            None if self.packed().is_some() => IN_LISTPACK,
            None => ONE_BY_ONE,
            Some(_) if self.has_triples() => IN_LISTPACK_WITH_TIMES,
            Some(_) => WITH_TIMES,
        }
    }

    fn version(&self) -> u32 {
        match self.nearest_time() {
            None => rdb::VERSION,
            Some(_) => rdb::VERSION_WITH_TIMES,
        }
    }

    fn least_time(&self) -> Option<i64> {
        self.nearest_time()
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        // A hash with no remaining field TTLs uses the plain encoding, so that older servers can load it.
        self.listpack().ok_or(self.len())
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let least = self.nearest_time();
        let number = |time: Option<i64>| Some(from_least(time, least?));
        part_writer.buckets(|cursor, visit| {
            self.scan_all(cursor, &mut |(field, value, time)| {
                visit(number(time), field);
                visit(None, value);
            })
        })
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        let begins = at.unit;
        words.begin(&[b"HMSET"]);
        let is_over = words.buckets(at, |cursor, words| {
            self.scan_all(cursor, &mut |(field, value, _)| {
                words.add(field);
                words.add(value);
            })
        });
        if self.nearest_time().is_some() {
            request_times(self, words, begins..at.unit, [b"HPEXPIREAT", b"FIELDS"]);
        }
        is_over
    }
}

/// Encodes an expiry relative to `min_expiry`; 0 means no TTL.
pub(super) fn from_least(time: Option<i64>, least: i64) -> Time {
    Time::Before(time.map_or(0, |time| time.abs_diff(least) + 1))
}

/// Adds `name KEY expiry keyword 1 field` for each field with a TTL in the scan cursor range.
pub(super) fn request_times(
    hash: &Hash,
    words: &mut Words<'_>,
    cursors: Range<u64>,
    [name, word]: [&[u8]; 2],
) {
    let mut cursor = cursors.start;
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, _, time)| {
            if let Some(ms) = time {
                words.begin(&[name]);
                words.print(ms);
                words.add(StrRef::Bytes(word));
                words.print(1);
                words.add(field);
            }
        });
        if cursor == cursors.end {
            return;
        }
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a listpack of alternating fields and values.
    pub(crate) fn hash_in_listpack(&mut self) -> Result<Value, Flaw> {
        let pack = self.listpack()?;
        self.hash_of(pack)
    }

    /// Reads a ziplist hash (before RDB 10).
    pub(crate) fn hash_in_ziplist(&mut self) -> Result<Value, Flaw> {
        let pack = self.ziplist()?;
        self.hash_of(pack)
    }

    /// Reads a zipmap hash (before RDB 4).
    pub(crate) fn hash_in_zipmap(&mut self) -> Result<Value, Flaw> {
        let pack = zipmap::to_listpack(self.text()?);
        self.hash_of(pack.ok_or(Flaw::Damaged("a zipmap that is damaged"))?)
    }

    /// Builds a hash from alternating fields and values.
    pub(crate) fn hash_of(&mut self, pack: Listpack) -> Result<Value, Flaw> {
        if pack.is_empty() {
            return Err(Flaw::Empty);
        }
        let hash = Hash::from_listpack(pack, &self.limits, &mut self.rng);
        hash.map(Value::Hash).ok_or(TWICE)
    }

    /// Builds a hash from (field, value, expiry) triples.
    pub(crate) fn hash_of_triples(&mut self, pack: Listpack) -> Result<Value, Flaw> {
        let hash = Hash::from_triples(pack, &self.limits, &mut self.rng);
        hash.map(Value::Hash).ok_or(TWICE)
    }

    /// Reads a hash stored as plain pairs.
    pub(crate) fn hash_of_pairs(&mut self) -> Result<Value, Flaw> {
        self.pairs().map(Value::Hash)
    }

    /// Reads a count followed by that many field-value pairs.
    pub(crate) fn pairs(&mut self) -> Result<Hash, Flaw> {
        let count = self.count()?;
        let mut pairs = Pairs::new(self, count);
        for _ in 0..count {
            self.read_pair(&mut pairs)?;
        }
        Ok(pairs.hash)
    }

    /// Reads a field and its value.
    pub(crate) fn read_pair(&mut self, pairs: &mut Pairs) -> Result<(), Flaw> {
        self.read_first()?;
        let field = std::mem::take(&mut self.first);
        let added = pairs.add(&field, self.text()?);
        self.first = field;
        added
    }
}

/// Builds a hash one pair at a time.
pub(crate) struct Pairs {
    hash: Hash,
    limits: Thresholds,
    rng: Rng,
}

impl Pairs {
    /// Creates a builder; `count` is a size hint.
    pub(crate) fn new<I: Input>(decoder: &mut Decoder<I>, count: u64) -> Self {
        let (limits, mut rng) = (decoder.limits, Rng::new(decoder.rng.bits()));
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut hash = Hash::default();
        hash.expect(count, 0, &limits, &mut rng);
        Pairs { hash, limits, rng }
    }

    /// Adds a pair. Fails on a duplicate field.
    pub(crate) fn add(&mut self, field: &[u8], value: &[u8]) -> Result<(), Flaw> {
        let is_new = self.hash.set(field, value, &self.limits, &mut self.rng);
        is_new.then_some(()).ok_or(TWICE)
    }

    /// Sets the expiry of a field that was already added.
    pub(crate) fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        self.hash.set_time(field, time);
    }

    pub(crate) fn finish(self) -> Value {
        Value::Hash(self.hash)
    }
}

const TWICE: Flaw = Flaw::Damaged("a hash that holds a field twice or without a value");
