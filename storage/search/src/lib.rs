//! Secondary indexes on hashes and JSON documents, with RediSearch's query language and replies.
//!
//! ```text
//!   FT.CREATE ──▶ schema ──▶ index ◀── changed keys
//!                              │
//!   FT.SEARCH ──▶ plan ──▶ matching ──▶ pipeline ──▶ service ──▶ reply
//!                  │       on each shard
//!                query, expression
//! ```
//!
//! Architecture invariant: only the [`Catalog`] is authoritative. [`Indexes`] derives everything else from the keys.

mod error;
mod expression;
mod geo;
mod index;
mod matching;
mod memory;
mod pace;
mod pipeline;
mod plan;
mod query;
mod schema;
mod service;
mod text;
mod value;
mod words;

pub use self::error::{Error, Result};
pub use self::index::{MemoryUse, QueuedBytes, Scope};
pub use self::schema::{Catalog, Definition, Source};
pub use self::service::{
    Chunks, Indexes, Operation, Pending, Prefixes, Request, Shards, Summary, Task, Turn,
};
pub use self::words::Command;
