//! The value types other than plain strings, and the interface that the keyspace and the file formats use.
//!
//! To add a type, implement [`Collection`] and add a line to `with_collections!`. The value enums, entry layout,
//! database lookups, RDB, AOF and snapshot support derive from those.

mod array;
mod hash;
mod json;
mod list;
mod path_hash;
mod probabilistic;
mod set;
mod suggestions;
mod tagged;
mod vector;
mod zset;

use std::borrow::Cow;

pub(crate) use hash::HashBuilder;

use crate::formats::aof::RequestBuilder;
use crate::formats::rdb;
use crate::formats::rdb::decoder::ReadFn;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::Version;
use crate::{EncodeCursor, TableStats};

/// Invokes a macro with each collection's type, its TYPE name, and the name of its accessor in an entry.
macro_rules! with_collections {
    ($macro:ident) => {
        $macro! {
            List "list" list_mut;
            Set "set" set_mut;
            Hash "hash" hash_mut;
            Zset "zset" zset_mut;
            Stream "stream" stream_mut;
            Array "array" array_mut;
            Json "ReJSON-RL" json_mut;
            Bloom "MBbloom--" bloom_mut;
            Cuckoo "MBbloomCF" cuckoo_mut;
            CountMin "CMSk-TYPE" count_min_mut;
            TopK "TopK-TYPE" top_k_mut;
            TDigest "TDIS-TYPE" t_digest_mut;
            PathHash "pathhash" path_hash_mut;
            VectorSet "vectorset" vector_set_mut;
            Suggestions "trietype0" suggestions_mut;
            TimeSeries "TSDB-TYPE" time_series_mut;
        }
    };
}
pub(crate) use with_collections;

/// Implements the introspection methods of [`Collection`] for a type that becomes a hash table when it grows.
macro_rules! table_introspection {
    () => {
        fn size(&self) -> usize {
            self.len()
        }

        fn encoding(&self) -> &'static str {
            self.encoding()
        }

        fn memory(&self, samples: usize) -> usize {
            self.memory(samples)
        }

        fn table_stats(&self, full: bool) -> Option<crate::TableStats> {
            self.table_stats(full)
        }
    };
}
use table_introspection;

/// The start of a value's RDB encoding.
pub(crate) enum RdbHead<'a> {
    /// The entire value as one string, such as a listpack.
    Entire(Cow<'a, [u8]>),
    /// An element count or a module ID. [`Collection::write_rdb`] writes the rest.
    Count(usize),
}

/// A value type that is more than one string. The defaults suit a module value, which `formats/rdb/module.rs` finds by its type ID.
pub(crate) trait Collection {
    /// Returns the number of elements, members or fields, which estimates the cost of freeing it.
    fn size(&self) -> usize;

    /// Returns whether the key should be deleted because the collection is empty.
    fn should_delete(&self) -> bool {
        self.size() == 0
    }

    /// Returns the name reported by OBJECT ENCODING.
    fn encoding(&self) -> &'static str {
        "raw"
    }

    /// Returns heap usage in bytes, estimated from `samples` members for large collections (0 means all).
    fn memory(&self, samples: usize) -> usize;

    /// Returns hash table statistics, with a histogram if `_full`, or `None` if the encoding has no table.
    fn table_stats(&self, _full: bool) -> Option<TableStats> {
        None
    }

    /// Returns the listpack, if the collection is encoded as a single one.
    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        None
    }

    /// Returns the decoder for an RDB type byte, or `None` if it is not an encoding of this collection.
    fn rdb_reader<I: Input>(_rdb_type: u8, _version: Version) -> Option<ReadFn<I>>
    where
        Self: Sized,
    {
        None
    }

    /// Returns the RDB type byte.
    fn rdb_type(&self) -> u8 {
        rdb::module::VALUE
    }

    /// Returns the RDB version for DUMP payloads, so that older servers reject what they cannot load.
    fn rdb_version(&self) -> u32 {
        rdb::VERSION
    }

    /// Returns the earliest member expiry, if the RDB encoding starts with it.
    fn rdb_min_expiry(&self) -> Option<i64> {
        None
    }

    fn rdb_head(&self) -> RdbHead<'_>;

    /// Continues writing the RDB encoding. Returns `true` when done. Not called for single-string encodings.
    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool;

    /// Builds the next AOF request that recreates the value. Returns `true` for the last one.
    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool;
}
