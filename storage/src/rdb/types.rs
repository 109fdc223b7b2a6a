//! Dispatches on RDB type bytes. Collections register their own types; unsupported types are listed here so that errors
//! can name them.

use super::decoder::{Decoder, Read};
use super::input::Input;
use super::version::{Family, Version};
use crate::collection::{Collection, with_collections};

/// The handling of an RDB type.
pub(super) enum Type<I> {
    /// A supported type and its decoder.
    Read(Read<I>),
    /// A known but unsupported type and its description.
    Foreign(&'static str),
}

macro_rules! readers {
    ($($name:ident $word:literal $read:ident $write:ident $create:ident;)*) => {
        /// Returns the collection decoder for a type byte.
        fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>> {
            None$(.or_else(|| <crate::$name as Collection>::reader(number, version)))*
        }
    };
}
with_collections!(readers);

impl<I: Input> Type<I> {
    /// Looks up a type byte. Returns `None` if it is unassigned.
    pub(super) fn of(number: u8, version: Version) -> Option<Self> {
        use Family::Redis;
        use Type::Foreign;
        if let Some(read) = reader(number, version) {
            return Some(Type::Read(read));
        }
        Some(match (version.family, number) {
            (_, super::STRING) => Type::Read(Decoder::string),
            (_, 6) => Foreign("a value of an unnamed module"),
            (_, super::module::VALUE) => Type::Read(Decoder::module_value),
            (Redis, 33) if version.number < 17 => Foreign("a rate limiter"),
            (Redis, 33) => Foreign("a bitmap in Roaring form"),
            (Redis, 36) => Foreign("a rate limiter"),
            _ => return None,
        })
    }
}
