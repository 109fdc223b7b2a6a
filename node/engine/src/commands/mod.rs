//! Command handlers and their table entries, grouped by command family.
//!
//! ```text
//!   string/ list/ ...  one family each; table entries follow the handlers or are in entries.rs
//!   table.rs           the combined command table and its index
//!   call.rs            the context passed to a handler
//!   services.rs        node-wide services available to handlers
//!   scan.rs            code shared by the SCAN commands
//!   random.rs          code shared by the random-member commands
//!   element.rs         encoding of stored elements as replies
//!   help.rs            formatting of HELP replies
//!   field_ttl/         TTLs of hash fields and set members
//!   expiry.rs          parsing of expiry options
//! ```
//!
//! The types that describe a table entry are defined in `almandine_catalog`.

pub mod acl;
pub mod call;
pub(crate) mod client;
pub mod cluster;
pub mod config;
pub mod element;
#[cfg(test)]
pub(crate) mod fuzz;
pub mod help;
mod services;
pub mod settings;
pub mod table;
#[cfg(test)]
pub(crate) mod testing;

pub mod array;
pub mod bitmap;
pub mod connection;
mod expiry;
mod field_ttl;
pub mod generic;
pub mod geo;
pub mod hash;
pub mod hyperloglog;
pub mod json;
pub mod list;
pub mod path_hash;
pub mod probabilistic;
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

pub use call::{Call, CommandResult};
pub use services::Services;

/// A command handler. Writes its reply to `call.reply` or returns an error.
pub type Handler = fn(&mut Call<'_>) -> CommandResult;
/// One command or subcommand.
pub type Command = almandine_catalog::Command<Handler>;
/// A command's handler and where it runs.
pub type Run = almandine_catalog::Run<Handler>;
