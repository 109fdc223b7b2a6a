//! The tests that start the server or read the repository. They are one program, so that they share one queue.
//!
//! A test that needs an outside program, root or an optional kernel feature is ignored, with that reason.
#![cfg(test)]

mod access;
mod availability;
mod backup;
mod bad_input;
mod benchmarks;
mod cluster;
mod command_line;
mod command_table;
mod connections;
mod consistency;
mod containers;
mod damaged_log;
mod data_files;
mod databases;
mod differential;
mod disk_full;
mod docs;
mod drop_in;
mod endpoint;
mod failovers;
mod files;
mod foreign_files;
mod golden;
mod groups;
mod history;
mod http;
mod kills;
mod lifecycle;
mod long_values;
mod manual;
mod memory_limit;
mod migrate;
mod open_files;
mod operator;
mod packages;
mod pods;
mod pressure;
mod programs;
mod rdb;
mod renamed_commands;
mod replication;
mod search_frameworks;
mod security;
mod sentinel;
mod standby;
mod successors;
mod sync_errors;
mod threads;
mod tidy;
mod tls;
mod tools;
mod transcripts;
mod transports;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Makes the tests that open hundreds of sockets take turns, so that the process stays within 1,024 open files.
fn reserve_sockets() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
