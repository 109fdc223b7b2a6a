//! The tests that start the server or read the repository. Each folder is a feature of the manual. They are one
//! program, so that they share one queue.
//!
//! A test that needs an outside program, root or an optional kernel feature is ignored, with that reason.
#![cfg(test)]

mod availability;
mod bad_input;
mod benchmarks;
mod cluster;
mod command_line;
mod databases;
mod drop_in;
mod endpoint;
mod groups;
mod http;
mod lifecycle;
mod operator;
mod replication;
mod security;
mod standby;
mod successors;
mod tidy;
mod tls;
mod memory;
mod search;
mod fixture;
mod persistence;
mod backups;
mod import;
mod time_series;
mod verification;
mod clients;
mod commands;
mod failover;
mod install;
mod docs;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Makes the tests that open hundreds of sockets take turns, so that the process stays within 1,024 open files.
fn reserve_sockets() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
