//! Hash serialization: a listpack of alternating fields and values (a ziplist before RDB 10, originally a zipmap), or a
//! plain sequence of pairs. See `formats/rdb/field_ttl.rs` for fields with TTLs.

use std::borrow::Cow;
use std::ops::Range;

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::field_ttl::TYPE_VALKEY_TTL_HASH;
use crate::formats::rdb::incremental::{EncodedExpiry, PartWriter};
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::{Family, Version};
use crate::formats::rdb::{self, zipmap};
use crate::{EncodeCursor, Hash, Listpack, Rng, StrRef, Thresholds, Value};

const TYPE_HASH: u8 = 4;
const TYPE_HASH_LISTPACK: u8 = 16;
/// Plain pairs, each preceded by its expiry relative to the earliest one.
const TYPE_HASH_TTL: u8 = 24;
const TYPE_HASH_LISTPACK_TTL: u8 = 25;

impl Collection for Hash {
    super::table_introspection!();

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        self.packed()
            .map(Cow::from)
            .or_else(|| self.listpackex_bytes().map(Cow::from))
    }

    fn rdb_reader<I: Input>(rdb_type: u8, version: Version) -> Option<ReadFn<I>> {
        Some(match (version.family, rdb_type) {
            (_, TYPE_HASH) => Decoder::hash_of_pairs,
            (_, 9) => Decoder::hash_in_zipmap,
            (_, 13) => Decoder::hash_in_ziplist,
            (_, TYPE_HASH_LISTPACK) => Decoder::hash_in_listpack,
            // Redis 7.4 release candidates wrote types 22 and 23; 7.4 and later write 24 and 25.
            (Family::Redis, 22) => Decoder::ttl_hash_pre_ga,
            // Later versions reuse 23 for path hashes, a Valkey data type.
            (Family::Redis, 23) if version.number < rdb::VERSION_WITH_PATH_HASHES => {
                Decoder::ttl_hash_listpack_pre_ga
            }
            (Family::Redis, TYPE_HASH_TTL) => Decoder::ttl_hash,
            (Family::Redis, TYPE_HASH_LISTPACK_TTL) => Decoder::ttl_hash_listpack,
            // The compact hashes of Redis 8.10 share their field names through templates.
            (Family::Redis, 29) => Decoder::compact_hash_listpack,
            (Family::Redis, 30) => Decoder::compact_hash_listpack_of_template,
            (Family::Redis, 31) => Decoder::compact_hash,
            (Family::Redis, 32) => Decoder::compact_hash_of_template,
            (Family::Valkey, TYPE_VALKEY_TTL_HASH) => Decoder::valkey_ttl_hash,
            _ => return None,
        })
    }

    fn rdb_type(&self) -> u8 {
        match self.min_expiry() {
            None if self.packed().is_some() => TYPE_HASH_LISTPACK,
            None => TYPE_HASH,
            Some(_) if self.is_listpackex() => TYPE_HASH_LISTPACK_TTL,
            Some(_) => TYPE_HASH_TTL,
        }
    }

    fn rdb_version(&self) -> u32 {
        match self.min_expiry() {
            None => rdb::VERSION,
            Some(_) => rdb::VERSION_WITH_FIELD_TTL,
        }
    }

    fn rdb_min_expiry(&self) -> Option<i64> {
        self.min_expiry()
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        // A hash with no remaining field TTLs uses the plain encoding, so that older servers can load it.
        self.listpack()
            .map_or(RdbHead::Count(self.len()), RdbHead::Entire)
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let min_expiry = self.min_expiry();
        let encode_expiry = |expiry: Option<i64>| Some(relative_expiry(expiry, min_expiry?));
        part_writer.write_buckets(|cursor, visit| {
            self.scan_all(cursor, &mut |(field, value, expiry)| {
                visit(encode_expiry(expiry), field);
                visit(None, value);
            })
        })
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let start = at.position;
        builder.begin(&[b"HMSET"]);
        let is_done = builder.scan_buckets(at, |cursor, builder| {
            self.scan_all(cursor, &mut |(field, value, _)| {
                builder.add(field);
                builder.add(value);
            })
        });
        if self.min_expiry().is_some() {
            add_expiry_requests(
                self,
                builder,
                start..at.position,
                [b"HPEXPIREAT", b"FIELDS"],
            );
        }
        is_done
    }
}

/// Encodes an expiry relative to `min_expiry`; 0 means no TTL.
pub(super) fn relative_expiry(expiry: Option<i64>, min_expiry: i64) -> EncodedExpiry {
    EncodedExpiry::Prefix(expiry.map_or(0, |expiry| expiry.abs_diff(min_expiry) + 1))
}

impl RequestBuilder<'_> {
    /// Adds `name KEY expiry keyword 1 element`.
    pub(super) fn expire_element(&mut self, words: [&[u8]; 2], element: StrRef<'_>, expiry: i64) {
        let [name, keyword] = words;
        self.begin(&[name]);
        self.add_display(expiry);
        self.add(StrRef::Bytes(keyword));
        self.add_display(1);
        self.add(element);
    }
}

/// Adds a request for each field with a TTL in the scan cursor range.
pub(super) fn add_expiry_requests(
    hash: &Hash,
    builder: &mut RequestBuilder<'_>,
    cursors: Range<u64>,
    words: [&[u8]; 2],
) {
    let mut cursor = cursors.start;
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, _, expiry)| {
            if let Some(ms) = expiry {
                builder.expire_element(words, field, ms);
            }
        });
        if cursor == cursors.end {
            return;
        }
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a listpack of alternating fields and values.
    pub(crate) fn hash_in_listpack(&mut self) -> Result<Value, DecodeError> {
        let pack = self.listpack()?;
        self.hash_of(pack)
    }

    /// Reads a ziplist hash (before RDB 10).
    pub(crate) fn hash_in_ziplist(&mut self) -> Result<Value, DecodeError> {
        let pack = self.ziplist()?;
        self.hash_of(pack)
    }

    /// Reads a zipmap hash (before RDB 4).
    pub(crate) fn hash_in_zipmap(&mut self) -> Result<Value, DecodeError> {
        let pack = zipmap::to_listpack(self.text()?);
        self.hash_of(pack.ok_or(DecodeError::Corrupt("corrupt zipmap"))?)
    }

    /// Builds a hash from alternating fields and values.
    pub(crate) fn hash_of(&mut self, pack: Listpack) -> Result<Value, DecodeError> {
        if pack.is_empty() {
            return Err(DecodeError::Empty);
        }
        let hash = Hash::from_listpack(pack, &self.limits, &mut self.rng);
        hash.map(Value::Hash).ok_or(DUPLICATE)
    }

    /// Builds a hash from (field, value, expiry) triples.
    pub(crate) fn hash_of_triples(&mut self, pack: Listpack) -> Result<Value, DecodeError> {
        let hash = Hash::from_triples(pack, &self.limits, &mut self.rng);
        hash.map(Value::Hash).ok_or(DUPLICATE)
    }

    /// Reads a hash stored as plain pairs.
    pub(crate) fn hash_of_pairs(&mut self) -> Result<Value, DecodeError> {
        self.pairs().map(Value::Hash)
    }

    /// Reads a count followed by that many field-value pairs.
    pub(crate) fn pairs(&mut self) -> Result<Hash, DecodeError> {
        let count = self.count()?;
        let mut pairs = HashBuilder::new(self, count);
        for _ in 0..count {
            self.read_pair(&mut pairs)?;
        }
        Ok(pairs.hash)
    }

    /// Reads a field and its value.
    pub(crate) fn read_pair(&mut self, builder: &mut HashBuilder) -> Result<(), DecodeError> {
        self.read_first_of_pair()?;
        let field = std::mem::take(&mut self.first_of_pair);
        let added = builder.add(&field, self.text()?);
        self.first_of_pair = field;
        added
    }
}

/// Builds a hash one pair at a time.
pub(crate) struct HashBuilder {
    hash: Hash,
    limits: Thresholds,
    rng: Rng,
}

impl HashBuilder {
    /// Creates a builder; `count` is a size hint.
    pub(crate) fn new<I: Input>(decoder: &mut Decoder<I>, count: u64) -> Self {
        let (limits, mut rng) = (decoder.limits, decoder.rng.fork());
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut hash = Hash::default();
        hash.prepare_insert(count, 0, &limits, &mut rng);
        HashBuilder { hash, limits, rng }
    }

    /// Adds a pair. Fails on a duplicate field.
    pub(crate) fn add(&mut self, field: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let is_new = self.hash.set(field, value, &self.limits, &mut self.rng);
        is_new.then_some(()).ok_or(DUPLICATE)
    }

    /// Sets the expiry of a field that was already added.
    pub(crate) fn set_expiry(&mut self, field: &[u8], expiry: Option<i64>) {
        self.hash.set_expiry(field, expiry);
    }

    pub(crate) fn finish(self) -> Value {
        Value::Hash(self.hash)
    }
}

const DUPLICATE: DecodeError =
    DecodeError::Corrupt("hash has a duplicate field or a field without a value");
