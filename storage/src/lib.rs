//! The keyspace of one command thread: values, expiry and eviction.
//!
//! ```text
//!            Databases ──── Db 0..15 ──── table of entries (key, value, expiry, access clock),
//!                                            │       or one table per slot
//!                 ┌──────────┬───────────┬───┴──────┬──────────┬─────────────┬───────────┐
//!              string      List         Set       Hash       Zset         Stream       Array    VectorSet
//!                        (listpacks) (intset,   (listpack, (listpack,    (nodes,      (slices)   (graph)
//!                                     listpack,  table)     table + tree) groups)
//!                                     table)
//! ```
//!
//! A string may hold a `hyperloglog`, and a `path_hash` has one Hash per path. The crate also contains the file formats
//! (`rdb`, `aof`), a file system abstraction (`disk`), and the `meta_store`, which persists a node's cluster state.
//!
//! Architecture invariant: `storage` does not depend on sockets, RESP connections or the cluster. Time and randomness
//! are passed in as arguments.

pub mod access;
pub mod aof;
pub mod array;
#[cfg(target_arch = "x86_64")]
mod avx2;
pub mod bits;
pub mod blob;
mod collection;
pub mod compaction;
mod cow_box;
pub mod db;
pub mod digest;
pub mod disk;
mod entry;
pub mod glob;
pub mod hash;
pub mod hyperloglog;
pub mod intset;
pub mod json;
pub mod list;
pub mod listpack;
pub mod long_string;
pub mod member;
pub mod meta_store;
mod murmur;
mod node_deque;
mod packed;
pub mod pair;
pub mod path_hash;
pub mod prefetch;
pub mod probabilistic;
pub mod rdb;
pub mod regex;
pub mod rng;
pub mod serialized;
pub mod set;
pub mod stream;
pub mod string;
pub mod suggestions;
pub mod table;
pub mod table_stats;
mod tables;
mod tagged;
pub mod thresholds;
pub mod tier;
pub mod time_series;
pub mod tree;
pub mod value;
mod varint;
pub mod vector;
pub mod work;
pub mod zset;

pub use access::{Access, Usage};
pub use array::Array;
pub use blob::Blob;
pub use db::{
    AnyKey, Candidate, Cause, ColdKeys, CompactionPass, Databases, DatasetExport, Db, Disposal,
    Elements, EncodeCursor, ExpiredFields, KeyDetails, KeyEncoder, KeySize, KeyUse, LazyCauses,
    Loan, Removed, StoredKey, Thawed, Ttl, Waiters,
};
pub use hash::Hash;
pub use intset::Intset;
pub use json::Json;
pub use list::List;
pub use listpack::Listpack;
pub use long_string::SharedBytes;
pub use member::Member;
pub use pair::{Pair, PairRef};
pub use path_hash::PathHash;
pub use probabilistic::{Bloom, CountMin, Cuckoo, TDigest, TopK};
pub use rng::Rng;
pub use serialized::serialized_len;
pub use set::Set;
pub use stream::Stream;
pub use string::{StrRef, StringEncoding};
pub use suggestions::Suggestions;
pub use table::{Record, Table};
pub use table_stats::TableStats;
pub use tables::{GROUPS, KeyHasher, Layout, SLOTS, SlotOf};
pub use tagged::Tagged;
pub use thresholds::Thresholds;
pub use time_series::TimeSeries;
pub use value::{Kind, Stored, Value, ValueRef, WrongType};
pub use vector::VectorSet;
pub use zset::Zset;
