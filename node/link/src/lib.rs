//! The decisions of a replica's link: when a dataset is discarded, and what a standby may claim.
//!
//! ```text
//!   attempt.rs ──▶ replacement.rs ──▶ mirror/, slot_migrations.rs
//!   up to PSYNC    a full resync      the stream of a standby's shard
//! ```
//!
//! Architecture invariant: this crate has no socket, file, thread or clock. `PrimaryLinkActor` carries out its effects.

pub mod attempt;
pub mod mirror;
pub mod replacement;
mod slot_migrations;
