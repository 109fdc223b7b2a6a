//! The stream of a node's writes, and the state of those that read it.
//!
//! ```text
//!   writes ──▶ journal/ ──┬──▶ the AOF
//!                         ├──▶ replication/   the links to the primary and the replicas
//!                         └──▶ quarantine/    a demoted primary's unreplicated writes
//! ```
//!
//! Architecture invariant: this crate has no socket, thread or actor, and runs no command.

pub mod journal;
pub mod quarantine;
pub mod replication;
