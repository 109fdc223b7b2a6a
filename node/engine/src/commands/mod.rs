//! Command handlers and their table entries, grouped by command family.
//!
//! ```text
//!   string/ list/ ...  one family each; table entries follow the handlers or are in entries.rs
//!   table/             the combined command table and its index
//!   call.rs            the context passed to a handler
//!   services.rs        node-wide services available to handlers
//!   scan.rs            code shared by the SCAN commands
//!   random.rs          code shared by the random-member commands
//!   element.rs         encoding of stored elements as replies
//!   help.rs            formatting of HELP replies
//!   field_ttl/         TTLs of hash fields and set members
//!   expiry.rs          parsing of expiry options
//!   work.rs            limits on what a short request may cost
//! ```
//!
//! The types that describe a table entry are defined in `almandine_catalog`.

use almandine_catalog::CommandError;
use almandine_storage::tier::{PartError, Unreadable};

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
#[cfg(test)]
mod tests;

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
pub mod search;
pub mod server;
pub mod set;
pub mod sorted_set;
pub mod stream;
pub mod string;
pub mod suggestions;
pub mod transactions;
pub mod vector;
mod wait;
mod work;

pub use call::{Call, CommandResult, NodeCall};
pub use services::{Memory, Services};

/// The handler of a key command. Like every handler, it writes to `call.reply` or returns an error.
pub type KeyHandler = fn(&mut Call<'_>) -> CommandResult;
/// The handler of a command that needs more than the selected database.
pub type NodeHandler = fn(&mut NodeCall<'_>) -> CommandResult;
/// One command or subcommand.
pub type Command = almandine_catalog::Command<DataPort>;
/// A command's handler.
pub type Run = almandine_catalog::Run<DataPort>;

/// Selects the handler types of the command table.
#[derive(Debug, Clone, Copy)]
pub struct DataPort;

impl almandine_catalog::Handlers for DataPort {
    type Key = KeyHandler;
    type Node = NodeHandler;
}

/// The reply to a request that needs a damaged value.
pub(crate) fn unreadable(error: Unreadable) -> CommandError {
    PartError::from(error).into()
}
