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
use super::error::DecodeError;
use super::incremental::{EncodedExpiry, PartWriter};
use super::input::Input;
use super::length;
use crate::types::collection::HashBuilder;
use crate::{Hash, Listpack, Set, StrRef, Value};

/// Valkey's type byte for a hash with field TTLs.
pub(crate) const TYPE_VALKEY_TTL_HASH: u8 = 22;

const EXPIRY_OVERFLOW: DecodeError = DecodeError::Corrupt("field expiry is out of range");

/// Continues writing a hash in Valkey's encoding. Returns `true` when done.
pub(super) fn write_valkey_ttl_hash(hash: &Hash, part_writer: &mut PartWriter<'_>) -> bool {
    if !std::mem::replace(&mut part_writer.at.header_written, true) {
        part_writer.length(hash.len() as u64);
    }
    part_writer.write_buckets(|cursor, visit| {
        hash.scan_all(cursor, &mut |(field, value, expiry)| {
            visit(None, field);
            visit(Some(EncodedExpiry::Suffix(expiry.unwrap_or(-1))), value);
        })
    })
}

/// Clamps an expiry to at least 1, because 0 means no TTL.
fn clamp_expiry(expiry: i64) -> i64 {
    expiry.max(1)
}

impl<I: Input> Decoder<I> {
    /// Reads Redis's plain encoding of a hash with TTLs.
    pub(crate) fn ttl_hash(&mut self) -> Result<Value, DecodeError> {
        let min_expiry = i64::from_le_bytes(self.input.array()?);
        self.ttl_hash_relative_to(min_expiry)
    }

    /// Reads the plain encoding of the Redis 7.4 release candidates.
    pub(crate) fn ttl_hash_pre_ga(&mut self) -> Result<Value, DecodeError> {
        self.ttl_hash_relative_to(1)
    }

    /// Reads pairs whose expiries are relative, with 1 meaning `min_expiry`.
    fn ttl_hash_relative_to(&mut self, min_expiry: i64) -> Result<Value, DecodeError> {
        let count = self.count()?;
        let mut builder = HashBuilder::new(self, count);
        for _ in 0..count {
            let expiry = self.relative_expiry(min_expiry)?;
            self.read_pair(&mut builder)?;
            builder.set_expiry(&self.first_of_pair, expiry);
        }
        Ok(builder.finish())
    }

    pub(crate) fn valkey_ttl_hash(&mut self) -> Result<Value, DecodeError> {
        let count = self.count()?;
        let mut builder = HashBuilder::new(self, count);
        for _ in 0..count {
            self.read_pair(&mut builder)?;
            let expiry = self.absolute_expiry()?;
            builder.set_expiry(&self.first_of_pair, expiry);
        }
        Ok(builder.finish())
    }

    /// Reads Redis's listpack encoding of a hash with TTLs.
    pub(crate) fn ttl_hash_listpack(&mut self) -> Result<Value, DecodeError> {
        self.skip_min_expiry()?;
        self.ttl_hash_listpack_pre_ga()
    }

    /// Reads the listpack encoding of the Redis 7.4 release candidates.
    pub(crate) fn ttl_hash_listpack_pre_ga(&mut self) -> Result<Value, DecodeError> {
        let pack = self.listpack()?;
        match strip_expiries(&pack, 3)? {
            Some(plain) => self.hash_of(plain),
            None => self.hash_of_triples(pack),
        }
    }

    /// Reads Redis's plain encoding of a set with TTLs.
    pub(crate) fn ttl_set(&mut self) -> Result<Value, DecodeError> {
        let min_expiry = i64::from_le_bytes(self.input.array()?);
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            let expiry = self.relative_expiry(min_expiry)?;
            self.add_member(&mut set, count)?;
            set.set_expiry(&self.first_of_pair, expiry, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    pub(crate) fn valkey_ttl_set(&mut self) -> Result<Value, DecodeError> {
        let (mut set, count) = (Set::default(), self.count()?);
        for _ in 0..count {
            self.add_member(&mut set, count)?;
            let expiry = self.absolute_expiry()?;
            set.set_expiry(&self.first_of_pair, expiry, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    /// Reads Redis's listpack encoding of a set with TTLs.
    pub(crate) fn ttl_set_listpack(&mut self) -> Result<Value, DecodeError> {
        self.skip_min_expiry()?;
        let pack = self.listpack()?;
        if let Some(plain) = strip_expiries(&pack, 2)? {
            return self.set_of(plain);
        }
        let members = pack.iter().step_by(2).map(|member| member.to_vec());
        let mut set = match self.set_of(members.collect())? {
            Value::Set(set) => set,
            value => return Ok(value),
        };
        let expiries = pack.iter().skip(1).step_by(2);
        for (member, expiry) in pack.iter().step_by(2).zip(expiries) {
            let expiry = match expiry {
                StrRef::Int(0) => None,
                StrRef::Int(expiry) => Some(clamp_expiry(expiry)),
                StrRef::Bytes(_) => return Err(DecodeError::Corrupt("expiry is not an integer")),
            };
            let member = member.to_vec();
            set.set_expiry(&member, expiry, &self.limits, &mut self.rng);
        }
        Ok(Value::Set(set))
    }

    fn skip_min_expiry(&mut self) -> Result<(), DecodeError> {
        self.input.array::<8>().map(drop)
    }

    /// Reads a relative expiry: 0 means no TTL and 1 means `min_expiry`.
    fn relative_expiry(&mut self, min_expiry: i64) -> Result<Option<i64>, DecodeError> {
        Ok(match length::read_plain(&mut self.input)? {
            0 => None,
            expiry => Some(clamp_expiry(
                min_expiry
                    .checked_add_unsigned(expiry - 1)
                    .ok_or(EXPIRY_OVERFLOW)?,
            )),
        })
    }

    fn absolute_expiry(&mut self) -> Result<Option<i64>, DecodeError> {
        let expiry = i64::from_le_bytes(self.input.array()?);
        Ok((expiry != -1).then(|| clamp_expiry(expiry)))
    }
}

/// Removes the expiry, the last of every `width` elements. Returns `None` if any expiry is set.
fn strip_expiries(pack: &Listpack, width: usize) -> Result<Option<Listpack>, DecodeError> {
    if !pack.len().is_multiple_of(width) {
        return Err(DecodeError::Corrupt("listpack entry has no expiry"));
    }
    let mut expiries = pack.iter().skip(width - 1).step_by(width);
    if !expiries.all(|expiry| expiry == StrRef::Int(0)) {
        return Ok(None);
    }
    let elements = pack.iter().enumerate();
    let plain = elements.filter(|(index, _)| (index + 1) % width != 0);
    Ok(Some(plain.map(|(_, element)| element.to_vec()).collect()))
}
