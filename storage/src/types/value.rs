//! Owned and borrowed values.

use std::borrow::Cow;

use crate::formats::aof::RequestBuilder;
use crate::formats::rdb;
use crate::formats::rdb::incremental::PartWriter;
use crate::keyspace::compression::Compressed;
use crate::keyspace::tier::{Cold, PartError, PartReads};
use crate::types::collection::{Collection, with_collections};
use crate::types::node_deque::Parted;
use crate::{EncodeCursor, SharedBytes, StrRef, TableStats, Tagged};

// Defines the value enums. `with_collections!` passes each collection's Rust type (`$name`), its TYPE name (`$word`)
// and the name of an accessor, which is unused here.
macro_rules! values {
    ($($name:ident $word:literal $write:ident;)*) => {
        /// An owned value, as inserted into or removed from a [`crate::Db`].
        #[derive(Debug)]
        pub enum Value {
            /// A string, integer-encoded if it is a canonical decimal.
            String(Vec<u8>),
            /// A string that is never integer-encoded, such as the result of INCRBYFLOAT.
            Text(Vec<u8>),
            /// A string that was edited in place. Its OBJECT ENCODING is `raw` at any length.
            Edited(Vec<u8>),
            /// A long string whose buffer may be shared.
            Shared(SharedBytes),
            Tagged(Tagged),
            /// A value of any type that is in the tier. Only [`crate::Db::remove`] returns this, to be dropped.
            Cold(Cold),
            $(
                #[doc = concat!("A `", $word, "`.")]
                $name(crate::$name),
            )*
        }

        /// A value borrowed from a [`crate::Db`].
        #[derive(Debug, Clone, Copy)]
        pub enum ValueRef<'a> {
            /// A string without an ETag. [`ValueRef::as_string`] covers both kinds.
            String(StrRef<'a>),
            Tagged(&'a Tagged),
            $(
                #[doc = concat!("A `", $word, "`.")]
                $name(&'a crate::$name),
            )*
        }

        /// The type of a value, as TYPE names it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            /// `string`
            String,
            $(
                #[doc = concat!("`", $word, "`")]
                $name,
            )*
        }

        impl Kind {
            /// Returns the name reported by TYPE.
            pub fn name(self) -> &'static str {
                match self {
                    Kind::String => "string",
                    $(Kind::$name => $word,)*
                }
            }
        }

        impl Value {
            pub fn kind(&self) -> Kind {
                match self {
                    Value::String(_) | Value::Text(_) | Value::Edited(_) | Value::Shared(_) | Value::Tagged(_) => Kind::String,
                    Value::Cold(cold) => cold.kind,
                    $(Value::$name(_) => Kind::$name,)*
                }
            }

            /// Borrows the value.
            pub fn as_value_ref(&self) -> ValueRef<'_> {
                match self {
                    Value::String(bytes) | Value::Text(bytes) | Value::Edited(bytes) => {
                        ValueRef::String(StrRef::Bytes(bytes))
                    }
                    Value::Shared(bytes) => ValueRef::String(StrRef::Bytes(bytes)),
                    Value::Tagged(value) => ValueRef::Tagged(value),
                    Value::Cold(_) => unreachable!("a removed cold value is only dropped"),
                    $(Value::$name(value) => ValueRef::$name(value),)*
                }
            }

            /// Returns the number of elements, or 1 for a string. Estimates the cost of freeing the value.
            pub fn len(&self) -> usize {
                match self {
                    Value::String(_) | Value::Text(_) | Value::Edited(_) | Value::Shared(_) | Value::Tagged(_) => 1,
                    Value::Cold(_) => 1,
                    $(Value::$name(value) => value.size(),)*
                }
            }
        }

        impl<'a> ValueRef<'a> {
            pub fn kind(self) -> Kind {
                match self {
                    ValueRef::String(_) | ValueRef::Tagged(_) => Kind::String,
                    $(ValueRef::$name(_) => Kind::$name,)*
                }
            }

            /// Returns whether the key should be deleted because its collection is empty.
            pub(crate) fn should_delete(self) -> bool {
                match self {
                    ValueRef::String(_) | ValueRef::Tagged(_) => false,
                    $(ValueRef::$name(value) => value.should_delete(),)*
                }
            }

            pub(crate) fn shape(self) -> Shape<'a> {
                match self {
                    ValueRef::String(text) => Shape::String(text),
                    ValueRef::Tagged(value) => Shape::Collection(value),
                    $(ValueRef::$name(value) => Shape::Collection(value),)*
                }
            }
        }
    };
}
with_collections!(values);

pub(crate) enum Shape<'a> {
    String(StrRef<'a>),
    Collection(&'a dyn Collection),
}

/// The value of a key that has not been thawed or expanded.
#[derive(Debug, Clone, Copy)]
pub enum Stored<'a> {
    Warm(ValueRef<'a>),
    Compressed(Compressed<'a>),
    Cold(&'a Cold),
}

impl<'a> Stored<'a> {
    pub fn kind(self) -> Kind {
        match self {
            Stored::Warm(value) => value.kind(),
            Stored::Compressed(compressed) => compressed.kind(),
            Stored::Cold(cold) => cold.kind,
        }
    }

    #[inline]
    pub fn warm(self) -> Option<ValueRef<'a>> {
        match self {
            Stored::Warm(value) => Some(value),
            Stored::Compressed(_) | Stored::Cold(_) => None,
        }
    }

    pub fn as_cold(self) -> Option<&'a Cold> {
        match self {
            Stored::Warm(_) | Stored::Compressed(_) => None,
            Stored::Cold(cold) => Some(cold),
        }
    }
}

/// The key holds a value of a different type (WRONGTYPE).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongType;

impl Value {
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a> ValueRef<'a> {
    /// Returns the text of a string, with or without an ETag.
    #[inline]
    pub fn as_string(self) -> Option<StrRef<'a>> {
        match self {
            ValueRef::String(text) => Some(text),
            ValueRef::Tagged(it) => Some(it.text()),
            _ => None,
        }
    }

    fn collection(self) -> Option<&'a dyn Collection> {
        match self.shape() {
            Shape::String(_) => None,
            Shape::Collection(collection) => Some(collection),
        }
    }

    pub(crate) fn parted(self) -> Option<&'a dyn Parted> {
        match self {
            ValueRef::List(list) => list.parted(),
            ValueRef::Stream(stream) => Some(stream.parted()),
            _ => None,
        }
    }

    /// Whether the value is a list or stream that has spilled parts.
    #[inline]
    pub fn has_parts(self) -> bool {
        match self {
            ValueRef::List(list) => list.with_parts().is_some(),
            ValueRef::Stream(stream) => stream.has_parts(),
            _ => false,
        }
    }

    /// Loads all parts, for a command that needs the entire value.
    pub fn load_all(self, request: &mut PartReads) -> Result<(), PartError> {
        self.parted()
            .map_or(Ok(()), |parted| parted.load_all(request))
    }

    /// Returns the bytes of the parts that are only in the tier.
    pub fn cold_bytes(self) -> usize {
        self.parted().map_or(0, Parted::cold_bytes)
    }

    /// Returns a collection's OBJECT ENCODING. For strings, use [`crate::Db::string_encoding`].
    pub fn encoding(self) -> Option<&'static str> {
        Some(self.collection()?.encoding())
    }

    /// Returns hash table statistics, or `None` if the encoding has no table.
    pub fn table_stats(self, full: bool) -> Option<TableStats> {
        self.collection()?.table_stats(full)
    }

    /// Returns the listpack, if the value is encoded as a single one.
    pub fn listpack(self) -> Option<Cow<'a, [u8]>> {
        self.collection()?.listpack()
    }

    /// Returns a collection's heap usage in bytes, estimated from `samples` members (0 means all).
    pub fn memory(self, samples: usize) -> usize {
        self.collection().map_or(0, |value| value.memory(samples))
    }

    /// Returns the RDB type byte.
    pub(crate) fn rdb_type(self) -> u8 {
        self.collection()
            .map_or(rdb::STRING, |value| value.rdb_type())
    }

    /// Returns the minimum RDB version that can hold the value.
    pub(crate) fn rdb_version(self) -> u32 {
        self.collection()
            .map_or(rdb::VERSION, |value| value.rdb_version())
    }

    /// Returns the earliest member expiry, if the RDB encoding starts with it.
    pub(crate) fn rdb_min_expiry(self) -> Option<i64> {
        self.collection()?.rdb_min_expiry()
    }

    /// Continues writing a collection's RDB encoding. Returns `true` when done.
    pub(crate) fn write_rdb(self, part_writer: &mut PartWriter<'_>) -> bool {
        self.collection()
            .is_none_or(|value| value.write_rdb(part_writer))
    }

    /// Builds the next AOF request that recreates a collection. Returns `true` for the last one.
    pub(crate) fn aof_request(
        self,
        builder: &mut RequestBuilder<'_>,
        at: &mut EncodeCursor,
    ) -> bool {
        self.collection()
            .is_none_or(|value| value.aof_request(builder, at))
    }
}
