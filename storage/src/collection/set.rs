//! Set serialization: an intset, plain members, or a listpack (RDB 11 and later, so it is read but never written). See
//! `rdb/field_ttl.rs` for members with TTLs.

use std::borrow::Cow;

use super::hash::{from_least, request_times};
use super::{Collection, rdb};
use crate::aof::Words;
use crate::db::Position;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::{Family, Version};
use crate::set::Packed;
use crate::{Intset, Listpack, Set, Spread, Value};

const ONE_BY_ONE: u8 = 2;
const IN_INTSET: u8 = 11;
/// Plain members, each preceded by its expiry relative to the earliest one.
const WITH_TIMES: u8 = 35;

impl Collection for Set {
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
        match self.packed() {
            Some(Packed::Listpack(bytes)) => Some(bytes.into()),
            Some(Packed::Intset(_)) | None => None,
        }
    }

    fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>> {
        Some(match (version.family, number) {
            (_, ONE_BY_ONE) => Decoder::set_of_members,
            (_, IN_INTSET) => Decoder::set_in_intset,
            (_, 20) => Decoder::set_in_listpack,
            (Family::Redis, 34) => Decoder::set_listpack_with_least_time,
            (Family::Redis, WITH_TIMES) => Decoder::set_with_least_time,
            (Family::Valkey, 24) => Decoder::set_with_times_last,
            _ => return None,
        })
    }

    fn number(&self) -> u8 {
        match self.packed() {
            Some(Packed::Intset(_)) => IN_INTSET,
            None if self.nearest_time().is_some() => WITH_TIMES,
            Some(Packed::Listpack(_)) | None => ONE_BY_ONE,
        }
    }

    fn version(&self) -> u32 {
        match self.nearest_time() {
            None => rdb::VERSION,
            Some(_) => rdb::VERSION_WITH_TIMED_MEMBERS,
        }
    }

    fn least_time(&self) -> Option<i64> {
        self.nearest_time()
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        match self.packed() {
            Some(Packed::Intset(bytes)) => Ok(bytes.into()),
            Some(Packed::Listpack(_)) | None => Err(self.len()),
        }
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let least = self.nearest_time();
        part_writer.buckets(|cursor, visit| {
            self.scan_all(cursor, &mut |member, time| {
                visit(least.map(|least| from_least(time, least)), member);
            })
        })
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        let begins = at.unit;
        words.begin(&[b"SADD"]);
        let is_over = words.buckets(at, |cursor, words| {
            self.scan_all(cursor, &mut |member, _| words.add(member))
        });
        if let Some(members) = self.timed().filter(|_| self.nearest_time().is_some()) {
            request_times(members, words, begins..at.unit, [b"SPEXPIREAT", b"MEMBERS"]);
        }
        is_over
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn set_in_intset(&mut self) -> Result<Value, Flaw> {
        let ints = Intset::from_bytes(self.text()?);
        let ints = ints.ok_or(Flaw::Damaged("an intset that is damaged"))?;
        match ints.is_empty() {
            true => Err(Flaw::Empty),
            false => {
                let set = Set::from_intset(ints, &self.limits, &mut self.rng);
                Ok(Value::Set(set))
            }
        }
    }

    pub(crate) fn set_in_listpack(&mut self) -> Result<Value, Flaw> {
        let pack = self.listpack()?;
        self.set_of(pack)
    }

    /// Builds a set from a listpack of members.
    pub(crate) fn set_of(&mut self, pack: Listpack) -> Result<Value, Flaw> {
        if pack.is_empty() {
            return Err(Flaw::Empty);
        }
        let set = Set::from_listpack(pack, &self.limits, &mut self.rng);
        set.map(Value::Set).ok_or(TWICE)
    }

    /// Reads a plain sequence of members.
    pub(crate) fn set_of_members(&mut self) -> Result<Value, Flaw> {
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            self.add_member(&mut set, count)?;
        }
        Ok(Value::Set(set))
    }

    /// Reads one member into `set`; `count` is a size hint.
    pub(crate) fn add_member(&mut self, set: &mut Set, count: u64) -> Result<(), Flaw> {
        self.read_first()?;
        if set.is_empty() {
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            set.expect(&self.first, count, &self.limits, &mut self.rng);
        }
        let is_new = set.add(&self.first, &self.limits, &mut self.rng);
        is_new.then_some(()).ok_or(TWICE)
    }
}

const TWICE: Flaw = Flaw::Damaged("a set that holds a member twice");
