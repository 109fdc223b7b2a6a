//! Dispatches on RDB type bytes. Collections register their own types; unsupported types are listed here so that errors
//! can name them.

use super::decoder::{Decoder, ReadFn};
use super::input::Input;
use super::version::{Family, Version};
use crate::types::collection::{Collection, with_collections};

/// The handling of an RDB type.
pub(super) enum Type<I> {
    /// A supported type and its decoder.
    Read(ReadFn<I>),
    /// A known but unsupported type and its description.
    Unsupported(&'static str),
}

macro_rules! readers {
    ($($name:ident $word:literal $write:ident;)*) => {
        /// Returns the collection decoder for a type byte.
        fn reader<I: Input>(number: u8, version: Version) -> Option<ReadFn<I>> {
            None$(.or_else(|| <crate::$name as Collection>::rdb_reader(number, version)))*
        }
    };
}
with_collections!(readers);

impl<I: Input> Type<I> {
    /// Looks up a type byte. Returns `None` if it is unassigned.
    pub(super) fn from_byte(rdb_type: u8, version: Version) -> Option<Self> {
        use Family::Redis;
        use Type::Unsupported;
        if rdb_type == super::STRING {
            return Some(Type::Read(Decoder::string));
        }
        if let Some(read) = reader(rdb_type, version) {
            return Some(Type::Read(read));
        }
        Some(match (version.family, rdb_type) {
            (_, 6) => Unsupported("a value of an unnamed module"),
            (_, super::module::VALUE) => Type::Read(Decoder::module_value),
            (Redis, 33) if version.number < 17 => Unsupported("a rate limiter"),
            (Redis, 33) => Unsupported("a Roaring bitmap"),
            (Redis, 36) => Unsupported("a rate limiter"),
            _ => return None,
        })
    }
}
