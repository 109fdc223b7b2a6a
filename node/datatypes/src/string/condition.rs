//! Value comparisons for SET and DELEX, and DIGEST, which lets clients compare a value without sending it.

use std::mem::discriminant;

use almandine_catalog::{Args, CommandError};
use almandine_storage::{StrRef, WrongType};
use xxhash_rust::xxh3::xxh3_64;

use super::set::remove;
use crate::{Call, CommandResult};

/// Hexadecimal digits of a digest.
const DIGEST_LENGTH: usize = 16;

/// A condition on a key's current value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison<'a> {
    /// IFEQ
    Equal(&'a [u8]),
    /// IFNE
    Unequal(&'a [u8]),
    /// IFDEQ
    EqualDigest(&'a [u8]),
    /// IFDNE
    UnequalDigest(&'a [u8]),
}

impl<'a> Comparison<'a> {
    /// Parses the keyword at argument `i` and its operand. Returns `None` for another keyword or a missing operand.
    pub(super) fn parse(args: Args<'a>, i: usize) -> Option<Self> {
        let other = args.get(i + 1)?;
        if args.is(i, "ifeq") {
            Some(Comparison::Equal(other))
        } else if args.is(i, "ifne") {
            Some(Comparison::Unequal(other))
        } else if args.is(i, "ifdeq") {
            Some(Comparison::EqualDigest(other))
        } else if args.is(i, "ifdne") {
            Some(Comparison::UnequalDigest(other))
        } else {
            None
        }
    }

    /// Returns whether both comparisons use the same keyword.
    pub(super) fn is_same_kind(self, other: Self) -> bool {
        discriminant(&self) == discriminant(&other)
    }

    /// Evaluates the condition. A missing key is unequal to every value.
    ///
    /// # Errors
    /// If the key exists and a digest operand has the wrong length.
    pub(super) fn holds(self, value: Option<StrRef<'_>>) -> Result<bool, CommandError> {
        let Some(value) = value else {
            return Ok(matches!(
                self,
                Comparison::Unequal(_) | Comparison::UnequalDigest(_)
            ));
        };
        let mut digits = itoa::Buffer::new();
        let bytes = value.bytes(&mut digits);
        match self {
            Comparison::Equal(other) => Ok(bytes == other),
            Comparison::Unequal(other) => Ok(bytes != other),
            Comparison::EqualDigest(other) => has_digest(bytes, other),
            Comparison::UnequalDigest(other) => Ok(!has_digest(bytes, other)?),
        }
    }
}

/// Returns whether `text` is the digest of `bytes`, ignoring case.
fn has_digest(bytes: &[u8], text: &[u8]) -> Result<bool, CommandError> {
    if text.len() != DIGEST_LENGTH {
        return Err(CommandError::new(
            "ERR must be exactly 16 hexadecimal characters",
        ));
    }
    Ok(text.eq_ignore_ascii_case(digest_of(bytes).as_bytes()))
}

fn digest_of(bytes: &[u8]) -> String {
    format!("{:0DIGEST_LENGTH$x}", xxh3_64(bytes))
}

/// Redis 8.4: the XXH3 hash of a string.
pub(super) fn digest(call: &mut Call<'_>) -> CommandResult {
    match call.keys.string(call.args.at(1))? {
        None => call.reply.null(),
        Some(value) => {
            let digest = digest_of(value.bytes(&mut itoa::Buffer::new()));
            call.reply.bulk(digest.as_bytes());
        }
    }
    Ok(())
}

/// Redis 8.4: deletes a key of any type, or a string that meets a condition.
pub(super) fn delex(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let db = &mut *call.keys;
    let should_delete = match args.len() {
        2 => true,
        // The condition is not even validated if the key is missing.
        4 => match db.string(key) {
            Ok(None) => false,
            Ok(value) => Comparison::parse(args, 2)
                .ok_or(CommandError::new(
                    "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE",
                ))?
                .holds(value)?,
            Err(WrongType) => {
                return Err(CommandError::new(
                    "ERR Key should be of string type if conditions are specified",
                ));
            }
        },
        _ => return Err(call.command.wrong_arity()),
    };
    let is_removed = should_delete && remove(call, key);
    call.reply.integer(i64::from(is_removed));
    Ok(())
}

/// Valkey 9.0: deletes a string if it equals the given value.
pub(super) fn delifeq(call: &mut Call<'_>) -> CommandResult {
    let (key, expected) = (call.args.at(1), call.args.at(2));
    let value = call.keys.string(key)?;
    let is_removed = Comparison::Equal(expected).holds(value)? && remove(call, key);
    call.reply.integer(i64::from(is_removed));
    Ok(())
}
