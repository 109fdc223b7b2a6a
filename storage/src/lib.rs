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
//! A string may hold a `hyperloglog`, and a `path_hash` has one Hash per path. [`keyspace`] has the databases, [`types`]
//! their values, and [`formats`] the files, including the metadata store. All three are built on [`primitives`].
//! `types` and `formats` know no database. Of `keyspace` they use only the tier and the compression, because a value
//! can be on disk or compressed.
//!
//! Architecture invariant: `storage` does not depend on sockets, RESP connections or the cluster. Time and randomness
//! are passed in as arguments.

pub mod formats;
pub mod keyspace;
pub mod primitives;
pub mod types;

pub use formats::key_encoder::{KeyEncoder, StoredKey};
pub use formats::serialized::serialized_len;
pub use keyspace::db::{
    AnyKey, Candidate, Cause, ColdKeys, CompactionPass, Databases, DatasetExport, Db, Disposal,
    Elements, ExpiredFields, KeyDetails, KeySize, KeyUse, LazyCauses, Loan, Removed, Thawed, Ttl,
    Waiters,
};
pub use keyspace::tables::{GROUPS, KeyHasher, Layout, SLOTS, SlotOf};
pub use primitives::access::{Access, Tracking, Usage};
pub use primitives::blob::Blob;
pub use primitives::long_string::SharedBytes;
pub use primitives::member::Member;
pub use primitives::pair::{Pair, PairRef};
pub use primitives::rng::Rng;
pub use primitives::string::{StrRef, StringEncoding};
pub use primitives::table::{Record, Table};
pub use primitives::table_stats::TableStats;
pub use types::array::Array;
pub use types::encode_cursor::EncodeCursor;
pub use types::hash::Hash;
pub use types::intset::Intset;
pub use types::json::Json;
pub use types::list::List;
pub use types::listpack::Listpack;
pub use types::path_hash::PathHash;
pub use types::probabilistic::{Bloom, CountMin, Cuckoo, TDigest, TopK};
pub use types::set::Set;
pub use types::stream::Stream;
pub use types::suggestions::Suggestions;
pub use types::tagged::Tagged;
pub use types::thresholds::Thresholds;
pub use types::time_series::TimeSeries;
pub use types::value::{Kind, Stored, Value, ValueRef, WrongType};
pub use types::vector::VectorSet;
pub use types::zset::Zset;
