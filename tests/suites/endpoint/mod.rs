//! The endpoint: the port on which every node of a group or cluster looks like one standalone primary.
//!
//! The tests cover what its clients see during failovers and migrations, also with six client libraries and their
//! default settings. `restarts.rs` restarts all entry nodes behind HAProxy, and `RESTART_ROUNDS=30` makes that a long
//! run. The transcripts also run through a replica, with the exceptions in `transcripts/endpoint.txt`.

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
