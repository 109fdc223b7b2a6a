//! Replication commands: role changes, the replica handshake and WAIT.

mod acknowledged;
mod attach;
mod entries;
mod failover;
mod follow;
mod group;
mod role;

pub use entries::COMMANDS;
