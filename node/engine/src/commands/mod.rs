//! Commands: one table entry each, next to its handler, in the file of its family.
//!
//! ```text
//!   string/ list/ ...   the families: handlers, and their entries at the end of the file or in entries.rs
//!   table.rs    every family's entries, and their index
//!   call.rs     what a handler is given               services.rs what it may use beyond its shard
//!   scan.rs     what the SCAN commands share          random.rs   what the commands that draw members share
//!   element.rs  writing what storage lends            help.rs     the answer of HELP
//!   lifetimes/  how long fields and members live      expiry.rs   times as options
//! ```
//!
//! The vocabulary of an entry is `almandine_catalog`'s.

pub mod acl;
pub mod call;
pub(crate) mod client;
pub mod cluster;
pub mod config;
pub mod element;
#[cfg(test)]
mod fuzz;
pub mod help;
mod services;
pub mod table;
#[cfg(test)]
pub(crate) mod testing;

pub mod array;
pub mod bitmap;
pub mod connection;
mod expiry;
pub mod generic;
pub mod geo;
pub mod hash;
pub mod hyperloglog;
mod lifetimes;
pub mod list;
pub mod path_hash;
pub mod pubsub;
pub mod random;
pub mod replication;
pub mod scan;
pub mod scripting;
pub mod server;
pub mod set;
pub mod sorted_set;
pub mod stream;
pub mod string;
pub mod transactions;
pub mod vector;
mod wait;

pub use call::{Call, Outcome};
pub use services::Services;

/// A handler writes its reply into `call.reply` or refuses.
pub type Handler = fn(&mut Call<'_>) -> Outcome;
/// One command or subcommand.
pub type Command = almandine_catalog::Command<Handler>;
/// Where a command runs, and what runs it.
pub type Run = almandine_catalog::Run<Handler>;
