//! Set serialization: an intset, plain members, or a listpack (RDB 11 and later, so it is read but never written). See
//! `formats/rdb/field_ttl.rs` for members with TTLs.
//!
//! `write_rdb` and `aof_request` encode a part of the value per call and return `true` when it is complete. The cursor
//! `at` records where to continue.

use std::borrow::Cow;

use super::hash::{add_expiry_requests, relative_expiry};
use super::{Collection, rdb};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::{Family, Version};
use crate::types::collection::RdbHead;
use crate::types::set::Packed;
use crate::{EncodeCursor, Intset, Listpack, Set, Value};

const TYPE_SET: u8 = 2;
const TYPE_SET_INTSET: u8 = 11;
/// Plain members, each preceded by its expiry relative to the earliest one.
const TYPE_SET_TTL: u8 = 35;

impl Collection for Set {
    super::table_introspection!();

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        match self.packed() {
            Some(Packed::Listpack(bytes)) => Some(bytes.into()),
            Some(Packed::Intset(_)) | None => None,
        }
    }

    fn rdb_reader<I: Input>(rdb_type: u8, version: Version) -> Option<ReadFn<I>> {
        Some(match (version.family, rdb_type) {
            (_, TYPE_SET) => Decoder::set_of_members,
            (_, TYPE_SET_INTSET) => Decoder::set_in_intset,
            (_, 20) => Decoder::set_in_listpack,
            (Family::Redis, 34) => Decoder::ttl_set_listpack,
            (Family::Redis, TYPE_SET_TTL) => Decoder::ttl_set,
            (Family::Valkey, 24) => Decoder::valkey_ttl_set,
            _ => return None,
        })
    }

    fn rdb_type(&self) -> u8 {
        match self.packed() {
            Some(Packed::Intset(_)) => TYPE_SET_INTSET,
            None if self.min_expiry().is_some() => TYPE_SET_TTL,
            Some(Packed::Listpack(_)) | None => TYPE_SET,
        }
    }

    fn rdb_version(&self) -> u32 {
        match self.min_expiry() {
            None => rdb::VERSION,
            Some(_) => rdb::VERSION_WITH_MEMBER_TTL,
        }
    }

    fn rdb_min_expiry(&self) -> Option<i64> {
        self.min_expiry()
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        match self.packed() {
            Some(Packed::Intset(bytes)) => RdbHead::Entire(bytes.into()),
            Some(Packed::Listpack(_)) | None => RdbHead::Count(self.len()),
        }
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let min_expiry = self.min_expiry();
        part_writer.write_buckets(|cursor, visit| {
            self.scan_all(cursor, &mut |member, expiry| {
                visit(
                    min_expiry.map(|min_expiry| relative_expiry(expiry, min_expiry)),
                    member,
                );
            })
        })
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let start = at.position;
        builder.begin(&[b"SADD"]);
        let is_done = builder.scan_buckets(at, |cursor, builder| {
            self.scan_all(cursor, &mut |member, _| builder.add(member))
        });
        if let Some(members) = self.backing_hash().filter(|_| self.min_expiry().is_some()) {
            add_expiry_requests(
                members,
                builder,
                start..at.position,
                [b"SPEXPIREAT", b"MEMBERS"],
            );
        }
        is_done
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn set_in_intset(&mut self) -> Result<Value, DecodeError> {
        let ints = Intset::from_bytes(self.text()?);
        let ints = ints.ok_or(DecodeError::Corrupt("corrupt intset"))?;
        match ints.is_empty() {
            true => Err(DecodeError::Empty),
            false => {
                let set = Set::from_intset(ints, &self.limits, &mut self.rng);
                Ok(Value::Set(set))
            }
        }
    }

    pub(crate) fn set_in_listpack(&mut self) -> Result<Value, DecodeError> {
        let pack = self.listpack()?;
        self.set_of(pack)
    }

    /// Builds a set from a listpack of members.
    pub(crate) fn set_of(&mut self, pack: Listpack) -> Result<Value, DecodeError> {
        if pack.is_empty() {
            return Err(DecodeError::Empty);
        }
        let set = Set::from_listpack(pack, &self.limits, &mut self.rng);
        set.map(Value::Set).ok_or(DUPLICATE)
    }

    /// Reads a plain sequence of members.
    pub(crate) fn set_of_members(&mut self) -> Result<Value, DecodeError> {
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            self.add_member(&mut set, count)?;
        }
        Ok(Value::Set(set))
    }

    /// Reads one member into `set`; `count` is a size hint. The member stays in the `first_of_pair` buffer, so that the
    /// caller can set its expiry.
    pub(crate) fn add_member(&mut self, set: &mut Set, count: u64) -> Result<(), DecodeError> {
        self.read_first_of_pair()?;
        if set.is_empty() {
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            set.prepare_insert(&self.first_of_pair, count, &self.limits, &mut self.rng);
        }
        let is_new = set.add(&self.first_of_pair, &self.limits, &mut self.rng);
        is_new.then_some(()).ok_or(DUPLICATE)
    }
}

const DUPLICATE: DecodeError = DecodeError::Corrupt("duplicate set member");
