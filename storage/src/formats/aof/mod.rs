//! The AOF in Redis's multi-part layout: a base (a snapshot), incremental files ("increments") and a manifest that
//! lists them.
//!
//! ```text
//!   appendonlydir/
//!     appendonly.aof.manifest        manifest.rs   the live files, in load order
//!     appendonly.aof.1.base.rdb                    snapshot taken at the start of the first increment
//!     appendonly.aof.1.incr.aof      log/          appends requests in RESP
//!     appendonly.aof.2.incr.aof      read.rs       parses requests and detects torn tails
//!                                    checksums/    detects damage
//!                                    padding.rs    shortens fsyncs
//! ```
//!
//! The directory is interchangeable with that of Redis 7.0 or newer. The manifest has fields that Redis 7 ignores.
//! `startoffset` (also written by Redis 8) is the replication offset at which an increment starts. `preamble` is the
//! length of a leading SELECT that restores the stream's current database but is not part of the stream. `checksums` marks an
//! increment whose annotations are not part of the stream either.

mod checksums;
mod log;
mod manifest;
mod padding;
mod read;
mod requests;

pub use checksums::{Place, Scan, Verdict};
pub use log::{
    BaseFormat, Log, LogError, PartialAppend, Rewrite, StartPosition, Syncer, is_temporary_base,
    is_unlisted_increment, temporary_base,
};
pub use manifest::{Coverage, FileKind, IdSpan, KnownSnapshot, Manifest, ManifestError, Segment};
pub use padding::unpadded_length;
pub use read::{CommandOrTransaction, ReadError, RequestReader, Tail, contains_request};
pub use requests::RequestEncoder;
pub(crate) use requests::{ELEMENTS_PER_REQUEST, RequestBuilder};
