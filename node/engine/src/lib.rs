//! What requests do: the keys and their commands, who waits for what, the journal, the role of the node, statistics.
//!
//! ```text
//!   requests ──▶ shard/ ──▶ commands/ ──▶ replies
//!                  │ changes
//!                  └──▶ journal/ ──▶ whoever writes files and feeds replicas
//!
//!   sentinel/     who leads the group, for clients of Sentinel    monitoring/   the report for browsers and Prometheus
//!   report/       all that the node tells of itself               node/         what all threads share; orders to the actors
//!   others/       who waits, watches and listens                  cluster/      the node's place in a cluster
//!   scripting/    scripts and functions                           stats/        what is counted
//!   clients/      the connections and their sessions              quarantine/   what only a deposed primary had
//!   replication/  its primary and its replicas                    acl/          who may do what
//!   process/      time, memory, file descriptors
//! ```
//!
//! Architecture invariant: the engine has no socket, no thread and no actor. It is called, and hands out replies, parcels for
//! other connections, and [orders](node::orders::Order).

pub mod acl;
pub mod clients;
pub mod cluster;
pub mod commands;
pub mod journal;
pub mod monitoring;
pub mod node;
pub mod others;
pub mod process;
pub mod quarantine;
pub mod replication;
pub mod report;
pub mod scripting;
pub mod sentinel;
pub mod shard;
pub mod stats;
