//! What a key holds, as an owned value and as a loan.

use std::borrow::Cow;

use crate::aof::Words;
use crate::collection::{Collection, with_collections};
use crate::db::Position;
use crate::rdb::parts::PartWriter;
use crate::rdb::{self};
use crate::{Shared, Spread, StrRef};

macro_rules! values {
    ($($name:ident $word:literal $read:ident $write:ident $create:ident;)*) => {
        /// An owned value on its way into or out of a [`crate::Db`].
        #[derive(Debug)]
        pub enum Value {
            /// Any bytes; stored as an integer where they are one.
            String(Vec<u8>),
            /// Bytes that are no integer even where they could be one: what INCRBYFLOAT leaves.
            Text(Vec<u8>),
            /// Bytes that were edited in place: `raw`, however few.
            Edited(Vec<u8>),
            /// Many bytes that others may hold too.
            Shared(Shared),
            $(
                #[doc = concat!("A `", $word, "`.")]
                $name(crate::$name),
            )*
        }

        /// A value lent by a [`crate::Db`].
        #[derive(Debug, Clone, Copy)]
        pub enum ValueRef<'a> {
            /// Any bytes.
            String(StrRef<'a>),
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
            /// The name that TYPE answers.
            pub fn name(self) -> &'static str {
                match self {
                    Kind::String => "string",
                    $(Kind::$name => $word,)*
                }
            }
        }

        impl Value {
            /// Its type.
            pub fn kind(&self) -> Kind {
                match self {
                    Value::String(_) | Value::Text(_) | Value::Edited(_) | Value::Shared(_) => Kind::String,
                    $(Value::$name(_) => Kind::$name,)*
                }
            }

            /// The value, to be read.
            pub fn lend(&self) -> ValueRef<'_> {
                match self {
                    Value::String(bytes) | Value::Text(bytes) | Value::Edited(bytes) => {
                        ValueRef::String(StrRef::Bytes(bytes))
                    }
                    Value::Shared(bytes) => ValueRef::String(StrRef::Bytes(bytes)),
                    $(Value::$name(value) => ValueRef::$name(value),)*
                }
            }

            /// Elements or members; 1 for a string. What it costs to drop.
            pub fn len(&self) -> usize {
                match self {
                    Value::String(_) | Value::Text(_) | Value::Edited(_) | Value::Shared(_) => 1,
                    $(Value::$name(value) => value.size(),)*
                }
            }
        }

        impl<'a> ValueRef<'a> {
            /// Its type.
            pub fn kind(self) -> Kind {
                match self {
                    ValueRef::String(_) => Kind::String,
                    $(ValueRef::$name(_) => Kind::$name,)*
                }
            }

            /// Whether its key must go, for a collection is empty.
            pub(crate) fn is_spent(self) -> bool {
                match self {
                    ValueRef::String(_) => false,
                    $(ValueRef::$name(value) => value.is_spent(),)*
                }
            }

            pub(crate) fn collection(self) -> Result<&'a dyn Collection, StrRef<'a>> {
                match self {
                    ValueRef::String(text) => Err(text),
                    $(ValueRef::$name(value) => Ok(value),)*
                }
            }
        }
    };
}
with_collections!(values);

/// The key holds another kind of value than the one asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongType;

impl Value {
    /// A collection without elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a> ValueRef<'a> {
    /// What OBJECT ENCODING says of a collection; [`crate::Db::string_encoding`] tells it of a string.
    pub fn encoding(self) -> Option<&'static str> {
        Some(self.collection().ok()?.encoding())
    }

    /// How a collection is spread over the buckets of a table; none where it is in no table.
    pub fn spread(self, counted: bool) -> Option<Spread> {
        self.collection().ok()?.spread(counted)
    }

    /// The listpack that holds all of a collection, if one does.
    pub fn listpack(self) -> Option<Cow<'a, [u8]>> {
        self.collection().ok()?.listpack()
    }

    /// Bytes of a collection on the heap; members of a large one are counted by a sample (0 = all).
    pub(crate) fn memory(self, samples: usize) -> usize {
        self.collection().map_or(0, |value| value.memory(samples))
    }

    /// The number of the type that an RDB file stores it as.
    pub(crate) fn number(self) -> u8 {
        self.collection()
            .map_or(rdb::STRING, |value| value.number())
    }

    /// The oldest version of RDB files whose readers know the value.
    pub(crate) fn version(self) -> u32 {
        self.collection()
            .map_or(rdb::VERSION, |value| value.version())
    }

    /// What an RDB file says first of a collection whose members have times.
    pub(crate) fn least_time(self) -> Option<i64> {
        self.collection().ok()?.least_time()
    }

    /// Writes more of these pieces; true after the last one.
    pub(crate) fn write(self, part_writer: &mut PartWriter<'_>) -> bool {
        self.collection()
            .map_or(true, |value| value.write(part_writer))
    }

    /// The next of the requests that make a collection; true if it is the last.
    pub(crate) fn request(self, words: &mut Words<'_>, at: &mut Position) -> bool {
        self.collection()
            .map_or(true, |value| value.request(words, at))
    }
}
