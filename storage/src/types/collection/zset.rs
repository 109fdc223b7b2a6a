//! Sorted set serialization: a listpack of alternating members and scores (a ziplist before RDB 10), or plain pairs
//! with the score as a binary double or, in old versions, a string. With member TTLs it is a module value: the count,
//! then each member with its score and its expiry or 0.

use std::borrow::Cow;

use super::{Collection, RdbHead};
use crate::formats::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::{self, module_opcode};
use crate::formats::rdb::version::Version;
use crate::types::zset::ZsetBuilder;
use crate::{EncodeCursor, Listpack, Value, Zset};

const TYPE_ZSET_2: u8 = 5;
const TYPE_ZSET_LISTPACK: u8 = 17;
/// The latest expiry that ZPEXPIREAT accepts, as it must when the value is sent in parts.
const EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

impl Collection for Zset {
    super::table_introspection!();

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        self.packed().map(Cow::from)
    }

    fn rdb_reader<I: Input>(rdb_type: u8, _: Version) -> Option<ReadFn<I>> {
        Some(match rdb_type {
            3 => Decoder::zset_with_string_scores,
            TYPE_ZSET_2 => Decoder::zset_with_doubles,
            12 => Decoder::zset_in_ziplist,
            TYPE_ZSET_LISTPACK => Decoder::zset_in_listpack,
            _ => return None,
        })
    }

    fn rdb_type(&self) -> u8 {
        match self.packed() {
            _ if self.has_ttls() => module::VALUE,
            Some(_) => TYPE_ZSET_LISTPACK,
            None => TYPE_ZSET_2,
        }
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        match self.has_ttls() {
            true => RdbHead::Count(module::EXPIRING_ZSET as usize),
            false => self
                .listpack()
                .map_or(RdbHead::Count(self.len()), RdbHead::Entire),
        }
    }

    /// Writes members in descending order, which Redis loads faster.
    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        if self.has_ttls() {
            return write_expiring(self, part_writer);
        }
        let done = usize::try_from(part_writer.at.position).unwrap_or(usize::MAX);
        let Some(next) = self.len().saturating_sub(1).checked_sub(done) else {
            return true;
        };
        for (member, score) in self.iter_back_from(next) {
            if !part_writer.text(member) {
                return false;
            }
            part_writer.raw(&score.to_le_bytes());
            part_writer.at.position += 1;
        }
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        builder.begin(&[b"ZADD"]);
        let first = usize::try_from(at.position).unwrap_or(usize::MAX);
        for (member, score) in self.iter_from(first).take(ELEMENTS_PER_REQUEST) {
            // The shortest text that round-trips; infinities are `inf` and `-inf`.
            builder.add_display(score);
            builder.add(member);
        }
        for (member, _) in self.iter_from(first).take(ELEMENTS_PER_REQUEST) {
            if let Some(expiry) = self.stored_expiry(member) {
                builder.expire_element([b"ZPEXPIREAT", b"MEMBERS"], member, expiry);
            }
        }
        at.position += ELEMENTS_PER_REQUEST as u64;
        at.position >= self.len() as u64
    }
}

fn write_expiring(zset: &Zset, part_writer: &mut PartWriter<'_>) -> bool {
    if std::mem::replace(&mut part_writer.at.step, 1) == 0 {
        part_writer.module_uint(zset.len() as u64);
    }
    for (member, score) in zset.iter_from(part_writer.at.position as usize) {
        if !part_writer.module_string(member.bytes(&mut itoa::Buffer::new())) {
            return false;
        }
        part_writer.module_double(score);
        part_writer.module_uint(zset.stored_expiry(member).unwrap_or(0).cast_unsigned());
        part_writer.at.position += 1;
    }
    part_writer.length(module_opcode::END);
    true
}

impl<I: Input> Decoder<I> {
    /// Reads a listpack of alternating members and scores.
    pub(crate) fn zset_in_listpack(&mut self) -> Result<Value, DecodeError> {
        let pack = self.listpack()?;
        self.zset_of(pack)
    }

    /// Reads a ziplist sorted set (before RDB 10).
    pub(crate) fn zset_in_ziplist(&mut self) -> Result<Value, DecodeError> {
        let pack = self.ziplist()?;
        self.zset_of(pack)
    }

    fn zset_of(&mut self, pack: Listpack) -> Result<Value, DecodeError> {
        if pack.is_empty() {
            return Err(DecodeError::Empty);
        }
        let zset = Zset::from_listpack(pack, &self.limits, &mut self.rng);
        zset.map(Value::Zset).ok_or(DecodeError::Corrupt(
            "sorted set has a duplicate member or a member without a score",
        ))
    }

    /// Reads plain pairs with binary scores.
    pub(crate) fn zset_with_doubles(&mut self) -> Result<Value, DecodeError> {
        self.zset_with(|decoder| Ok(f64::from_le_bytes(decoder.input.array()?)))
    }

    /// Reads plain pairs with string scores (before RDB 8).
    pub(crate) fn zset_with_string_scores(&mut self) -> Result<Value, DecodeError> {
        self.zset_with(Self::score_text)
    }

    fn zset_with(
        &mut self,
        score: impl Fn(&mut Self) -> Result<f64, DecodeError>,
    ) -> Result<Value, DecodeError> {
        let mut builder = ZsetBuilder::new(&mut self.rng);
        for _ in 0..self.count()? {
            self.read_first_of_pair()?;
            let score = score(self)?;
            if score.is_nan() {
                return Err(DecodeError::Corrupt("score is not a number"));
            }
            if !builder.add(&self.first_of_pair, score) {
                return Err(DecodeError::Corrupt("duplicate sorted set member"));
            }
        }
        Ok(Value::Zset(builder.finish(&self.limits)))
    }

    pub(crate) fn expiring_zset(&mut self) -> Result<Value, DecodeError> {
        let (mut zset, mut member) = (Zset::default(), Vec::new());
        for _ in 0..self.module_uint()? {
            self.module_string(&mut member)?;
            let (score, expiry) = (self.module_double()?, self.module_narrow()?);
            if score.is_nan() || expiry > EXPIRY_MAX_MS {
                return Err(DecodeError::Corrupt("invalid score or expiry"));
            }
            if zset
                .set(&member, score, &self.limits, &mut self.rng)
                .is_some()
            {
                return Err(DecodeError::Corrupt("duplicate sorted set member"));
            }
            zset.set_expiry(
                &member,
                (expiry > 0).then_some(expiry),
                &self.limits,
                &mut self.rng,
            );
        }
        self.expect_opcode(module_opcode::END)?;
        match zset.is_empty() {
            true => Err(DecodeError::Empty),
            false => Ok(Value::Zset(zset)),
        }
    }

    fn score_text(&mut self) -> Result<f64, DecodeError> {
        match self.input.byte()? {
            255 => Ok(f64::NEG_INFINITY),
            254 => Ok(f64::INFINITY),
            253 => Ok(f64::NAN),
            len => std::str::from_utf8(self.input.bytes(usize::from(len))?)
                .ok()
                .and_then(|text| text.parse().ok())
                .ok_or(DecodeError::Corrupt("score is not a number")),
        }
    }
}
