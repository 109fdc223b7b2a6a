//! The RDB format: snapshot files, full resync payloads and DUMP payloads.
//!
//! ```text
//! file    | REDIS0010 | aux ... | functions ... | (select db, sizes, key ...) ... | 255 | checksum u64 |
//! key     | optional expiry and LRU/LFU | type | name | value |
//!
//!   writer ── encoder ── incremental ──┐                     ┌── decoder ── reader
//!        │                             ├─── `collection` ────┤      │
//!     checksum                         │ (one file per type) │   input: slice, stream, envelope
//!                                  length, lzf            types: type byte dispatch
//!                                                         ziplist, zipmap, field_ttl, template, module
//! ```
//!
//! We write version 10, which Redis 7.0+ and every Valkey can load, unless the data needs more: 12 for hash field TTLs,
//! 14 for arrays, 17 for set member TTLs or no-evict keys, and 81 for path hashes. We read all versions in use.
//! Unsupported data (most module types) causes an error that names it and is never dropped. Packed encodings are fully
//! validated before they are used as is.
//!
//! Architecture invariant: this module does not use clocks, actors or files. Corrupt input causes an error, never a
//! panic.

mod batch;
mod builder;
mod crc64;
pub(crate) mod decoder;
mod dump;
mod encoder;
mod envelope;
pub(crate) mod error;
pub(crate) mod field_ttl;
pub(crate) mod incremental;
pub(crate) mod input;
pub(crate) mod length;
mod lzf;
pub(crate) mod module;
mod reader;
pub mod search;
mod tag;
mod template;
mod types;
pub(crate) mod version;
mod writer;
mod ziplist;
pub(crate) mod zipmap;

pub use crate::primitives::access::Usage;
pub use batch::{Batch, Decoded};
pub use builder::RdbBuilder;
pub use crc64::fails_checksum;
pub use dump::{
    DumpError, dump, dump_for, dump_functions, dump_to_move, payload_version, restore,
    restore_functions,
};
pub(crate) use dump::{decode_bare, encode_bare};
pub use encoder::{Compression, Encoder};
pub use error::{DecodeError, Error};
pub use incremental::{RdbKeyEncoder, SaveUsage};
pub use reader::{Dropped, Entry, Item, Reader};
pub use version::{Family, has_magic};
pub use writer::{ChecksumMode, Writer};

/// The RDB type byte for strings.
pub(crate) const STRING: u8 = 0;

/// The version written unless the data requires a later one.
pub const VERSION: u32 = 10;
/// The first version with hash field TTLs.
pub const VERSION_WITH_FIELD_TTL: u32 = 12;
/// The first Valkey version with hash field TTLs, which it encodes differently.
pub const VALKEY_VERSION_WITH_FIELD_TTL: u32 = 80;
/// The first version with arrays.
pub const VERSION_WITH_ARRAYS: u32 = 14;
/// The first version with set member TTLs.
pub const VERSION_WITH_MEMBER_TTL: u32 = 17;
/// The first version with the no-evict flag.
pub const VERSION_WITH_NO_EVICT: u32 = 17;

/// The version with path hashes, a data type of Valkey 9.2. We write it as `REDIS0081`, so that the file can hold
/// Redis's types as well. Neither Redis nor Valkey loads such a file.
pub const VERSION_WITH_PATH_HASHES: u32 = 81;

/// Whether to verify the checksum (`rdbchecksum`, DEBUG SET-SKIP-CHECKSUM-VALIDATION).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verify {
    Yes,
    No,
}

/// Which RDB versions to accept (`rdb-version-check`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Versions {
    /// Only known versions.
    #[default]
    Known,
    /// Also later versions, provided that they contain only known types.
    Any,
}

/// The checks to apply when loading a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadChecks {
    pub verify: Verify,
    pub versions: Versions,
}

impl From<Verify> for LoadChecks {
    /// Accepts only known versions.
    fn from(verify: Verify) -> Self {
        let versions = Versions::Known;
        LoadChecks { verify, versions }
    }
}

#[cfg(test)]
mod tests;
