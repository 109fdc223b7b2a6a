//! RDB encodings of hashes and sets with field or member TTLs. Values without any TTL load as plain ones.
//!
//! ```text
//!                    plain                                        listpack
//! Redis 7.4, 8.12    min i64, count, (expiry, field, value) ...   min i64, (field, value, expiry) ...   0 = no TTL
//! Valkey 9.0         count, (field, value, expiry i64) ...                                             -1 = no TTL
//! ```
//! Set members have no value. In Redis's plain encoding, expiries are relative to `min`. The 7.4 release candidates
//! omit `min` and store absolute times.

use super::decoder::Decoder;
use super::error::Flaw;
use super::input::Input;
use super::length;
use super::parts::{PartWriter, Time};
use crate::collection::Pairs;
use crate::{Hash, Listpack, Set, StrRef, Value};

/// Valkey's type byte for a hash with field TTLs.
pub(crate) const WITH_TIMES_LAST: u8 = 22;

const BEYOND_TIME: Flaw = Flaw::Damaged("a field that lives beyond the end of time");

/// Continues writing a hash in Valkey's encoding. Returns `true` when done.
pub(super) fn write_with_times_last(hash: &Hash, part_writer: &mut PartWriter<'_>) -> bool {
    if !std::mem::replace(&mut part_writer.at.is_begun, true) {
        part_writer.length(hash.len() as u64);
    }
    part_writer.buckets(|cursor, visit| {
        hash.scan_all(cursor, &mut |(field, value, time)| {
            visit(None, field);
            visit(Some(Time::Behind(time.unwrap_or(-1))), value);
        })
    })
}

/// Clamps an expiry to at least 1, because 0 means no TTL.
fn sound(time: i64) -> i64 {
    time.max(1)
}

impl<I: Input> Decoder<I> {
    /// Reads Redis's plain encoding of a hash with TTLs.
    pub(crate) fn hash_with_least_time(&mut self) -> Result<Value, Flaw> {
        let least = i64::from_le_bytes(self.input.array()?);
        self.hash_with_times_from(least)
    }

    /// Reads the plain encoding of the Redis 7.4 release candidates.
    pub(crate) fn hash_with_times_first(&mut self) -> Result<Value, Flaw> {
        self.hash_with_times_from(1)
    }

    /// Reads pairs whose expiries are relative, with 1 meaning `min_expiry`.
    fn hash_with_times_from(&mut self, least: i64) -> Result<Value, Flaw> {
        let count = self.count()?;
        let mut pairs = Pairs::new(self, count);
        for _ in 0..count {
            let time = self.time_from(least)?;
            self.read_pair(&mut pairs)?;
            pairs.set_time(&self.first, time);
        }
        Ok(pairs.finish())
    }

    pub(crate) fn hash_with_times_last(&mut self) -> Result<Value, Flaw> {
        let count = self.count()?;
        let mut pairs = Pairs::new(self, count);
        for _ in 0..count {
            self.read_pair(&mut pairs)?;
            let time = self.time_or_never()?;
            pairs.set_time(&self.first, time);
        }
        Ok(pairs.finish())
    }

    /// Reads Redis's listpack encoding of a hash with TTLs.
    pub(crate) fn hash_listpack_with_least_time(&mut self) -> Result<Value, Flaw> {
        self.skip_least()?;
        self.hash_listpack_with_times()
    }

    /// Reads the listpack encoding of the Redis 7.4 release candidates.
    pub(crate) fn hash_listpack_with_times(&mut self) -> Result<Value, Flaw> {
        let pack = self.listpack()?;
        match without_times(&pack, 3)? {
            Some(lasting) => self.hash_of(lasting),
            None => self.hash_of_triples(pack),
        }
    }

    /// Reads Redis's plain encoding of a set with TTLs.
    pub(crate) fn set_with_least_time(&mut self) -> Result<Value, Flaw> {
        let least = i64::from_le_bytes(self.input.array()?);
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            let time = self.time_from(least)?;
            self.add_member(&mut set, count)?;
            set.set_time(&self.first, time, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    pub(crate) fn set_with_times_last(&mut self) -> Result<Value, Flaw> {
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            self.add_member(&mut set, count)?;
            let time = self.time_or_never()?;
            set.set_time(&self.first, time, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    /// Reads Redis's listpack encoding of a set with TTLs.
    pub(crate) fn set_listpack_with_least_time(&mut self) -> Result<Value, Flaw> {
        self.skip_least()?;
        let pack = self.listpack()?;
        if let Some(lasting) = without_times(&pack, 2)? {
            return self.set_of(lasting);
        }
        let members = pack.iter().step_by(2).map(|member| member.to_vec());
        let mut set = match self.set_of(members.collect())? {
            Value::Set(set) => set,
            value => return Ok(value),
        };
        let times = pack.iter().skip(1).step_by(2);
        for (member, time) in pack.iter().step_by(2).zip(times) {
            let time = match time {
                StrRef::Int(0) => None,
                StrRef::Int(time) => Some(sound(time)),
                StrRef::Bytes(_) => return Err(Flaw::Damaged("a time that is no number")),
            };
            let member = member.to_vec();
            set.set_time(&member, time, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    fn skip_least(&mut self) -> Result<(), Flaw> {
        self.input.array::<8>().map(drop)
    }

    /// Reads a relative expiry: 0 means no TTL and 1 means `min_expiry`.
    fn time_from(&mut self, least: i64) -> Result<Option<i64>, Flaw> {
        Ok(match length::read_plain(&mut self.input)? {
            0 => None,
            time => Some(sound(
                least.checked_add_unsigned(time - 1).ok_or(BEYOND_TIME)?,
            )),
        })
    }

    fn time_or_never(&mut self) -> Result<Option<i64>, Flaw> {
        let time = i64::from_le_bytes(self.input.array()?);
        Ok((time != -1).then(|| sound(time)))
    }
}

/// Removes the expiry, the last of every `width` elements. Returns `None` if any expiry is set.
fn without_times(pack: &Listpack, width: usize) -> Result<Option<Listpack>, Flaw> {
    if !pack.len().is_multiple_of(width) {
        return Err(Flaw::Damaged("a listpack without all of its times"));
    }
    let mut times = pack.iter().skip(width - 1).step_by(width);
    if !times.all(|time| time == StrRef::Int(0)) {
        return Ok(None);
    }
    let elements = pack.iter().enumerate();
    let lasting = elements.filter(|(place, _)| (place + 1) % width != 0);
    Ok(Some(lasting.map(|(_, element)| element.to_vec()).collect()))
}
