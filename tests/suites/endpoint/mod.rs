//! The endpoint: the port on which every node of a group or cluster looks like one standalone primary.

mod access;
mod clusters;
pub(crate) mod connection;
pub(crate) mod deployment;
mod drain;
mod failovers;
pub(crate) mod libraries;
mod limits;
mod one_server;
mod restarts;
mod transcripts;

use std::time::Duration;

/// Generous, because tests share the host.
const TIMEOUT: Duration = Duration::from_secs(30);
