//! The tests with real processes, besides the few of the quick tier. `.ci/long-tests` runs them. Each folder is a feature
//! of the manual. They are one program, so that they share one queue.
//!
//! A test that needs an outside program, root or an optional kernel feature is ignored, with that reason.
#![cfg(test)]

mod availability;
mod backups;
mod bad_input;
mod benchmarks;
mod clients;
mod cluster;
mod command_line;
mod commands;
mod databases;
mod defaults;
mod docs;
mod drop_in;
mod endpoint;
mod failover;
mod fixture;
mod groups;
mod http;
mod import;
mod install;
mod lifecycle;
mod memory;
mod operator;
mod persistence;
mod replication;
mod search;
mod security;
mod standby;
mod successors;
mod time_series;
mod tls;
mod verification;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Makes the tests that open hundreds of sockets take turns, so that the process stays within 1,024 open files.
fn reserve_sockets() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
