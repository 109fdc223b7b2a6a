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
mod graph_file;
mod id;
mod index;
mod markup;
mod matching;
mod memory;
mod pace;
mod pipeline;
mod place;
mod plan;
mod query;
mod schema;
mod service;
mod shape;
#[cfg(test)]
mod tests;
mod text;
mod value;
mod words;

pub use self::error::{Error, Result};
pub use self::graph_file::{GraphError, GraphFile, GraphId, Restored};
pub use self::index::{
    Graph, GraphExport, GraphImport, Lag, MemoryUse, Prefixes, QueuedBytes, Scope,
};
pub use self::schema::{Catalog, Definition, Entry, Source};
pub use self::service::{
    Builds, Chunks, Indexes, Operation, Pending, Request, Shards, Summary, Task, Turn,
};
pub use self::words::Command;
