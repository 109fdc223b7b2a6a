//! Command execution: the keyspace and its commands, blocked clients, the journal (the stream of writes), the node's
//! role and statistics.
//!
//! ```text
//!   requests ──▶ execution/ ──▶ commands/ ──▶ replies
//!                  │ changes
//!                  └──▶ journal ──▶ AOF and replicas
//!
//!   report/       node state for INFO and monitoring              node/         shared state; effects for the actors
//!   registries/   blocking, WATCH, tracking, subscriptions        cluster/      the node's view of the cluster
//!   scripting/    scripts and functions                           stats/        counters and histograms
//!   clients/      connections and their sessions                  process/      file descriptors, background time slices
//! ```
//!
//! Architecture invariant: the engine has no socket, no thread and no actor (background task). Its callers drive it,
//! and it returns replies, messages for other connections, and [effects](node::effects::Effect), which are requests for
//! the actors to do I/O.

pub mod clients;
pub mod cluster;
pub mod commands;
pub mod execution;
pub mod node;
pub mod process;
pub mod registries;
pub mod report;
pub mod scripting;
pub mod stats;
