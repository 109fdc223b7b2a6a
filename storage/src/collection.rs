//! The types of values beside strings: the list of them, and what the keyspace and the files must know of each.
//!
//! A further type is a file that implements [`Collection`] and a line in the list; the enums of values, the blocks of keys,
//! the look-ups of a database, RDB files, append-only files and snapshots follow from these.

mod array;
mod hash;
mod list;
mod path_hash;
mod set;
mod vector;
mod zset;

use std::borrow::Cow;

pub(crate) use hash::Pairs;

use crate::Spread;
use crate::aof::Words;
use crate::db::Position;
use crate::rdb::decoder::Read;
use crate::rdb::input::Input;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::Version;
use crate::rdb::{self};

/// Hands the list to a macro: name of the type, what TYPE says, and the look-ups to read, to change and to make one.
macro_rules! with_collections {
    ($macro:ident) => {
        $macro! {
            List "list" list list_mut list_or_create;
            Set "set" set set_mut set_or_create;
            Hash "hash" hash hash_mut hash_or_create;
            Zset "zset" zset zset_mut zset_or_create;
            Stream "stream" stream stream_mut stream_or_create;
            Array "array" array array_mut array_or_create;
            PathHash "pathhash" path_hash path_hash_mut path_hash_or_create;
            VectorSet "vectorset" vector_set vector_set_mut vector_set_or_create;
        }
    };
}
pub(crate) use with_collections;

/// A type of values that hold more than one string.
pub(crate) trait Collection {
    /// Elements, members or fields: what it costs to drop.
    fn size(&self) -> usize;

    /// Whether its key must go, for nothing is left.
    fn is_spent(&self) -> bool {
        self.size() == 0
    }

    /// What OBJECT ENCODING says.
    fn encoding(&self) -> &'static str;

    /// Bytes on the heap; members of a large one are counted by a sample (0 = all).
    fn memory(&self, samples: usize) -> usize;

    /// How it is spread over the buckets of a table; none where it is in no table.
    fn spread(&self, _counted: bool) -> Option<Spread> {
        None
    }

    /// The listpack that holds all of it, if one does.
    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        None
    }

    /// What reads one that an RDB file stores as the type of this number; none if it is not stored so.
    fn reader<I: Input>(number: u8, version: Version) -> Option<Read<I>>
    where
        Self: Sized;

    /// The number of the type that an RDB file stores it as.
    fn number(&self) -> u8;

    /// The version of RDB files that its payloads state: older servers refuse it by that.
    fn version(&self) -> u32 {
        rdb::VERSION
    }

    /// The least of the times of its members, if an RDB file says that first.
    fn least_time(&self) -> Option<i64> {
        None
    }

    /// The one string that it is in an RDB file, or else the number that comes first: how many pieces follow, or whose they are.
    fn whole(&self) -> Result<Cow<'_, [u8]>, usize>;

    /// Writes more pieces; true after the last one. Never called where it is one string.
    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool;

    /// The next of the requests that make it; true if it is the last.
    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool;
}
