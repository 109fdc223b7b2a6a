//! Command handlers and their table entries, grouped by command family.
//!
//! ```text
//!   server/ acl/ ...   one family each; table entries follow the handlers or are in entries.rs
//!   blocking/          data type commands that can block, and their non-blocking variants
//!   table/             the combined command table and its index
//!   call.rs            the context passed to a handler
//!   services.rs        node-wide services available to handlers
//! ```
//!
//! The types that describe a table entry are defined in `almandine_catalog`. The data type commands that need only
//! their keys are in `almandine_datatypes`.

use almandine_catalog::CommandError;
use almandine_catalog::Flags;
use almandine_protocol::Reply;
use almandine_storage::keyspace::tier::{PartError, Unreadable};

pub mod acl;
pub mod call;
pub(crate) mod client;
pub mod cluster;
pub mod config;
#[cfg(test)]
pub(crate) mod fuzz;
pub mod help;
mod services;
pub mod settings;
pub mod table;
pub mod testing;
#[cfg(test)]
mod tests;

mod blocking;
mod collect;
pub mod connection;
pub mod generic;
mod hash_import;
pub mod pubsub;
pub mod replication;
pub mod scripting;
pub mod search;
pub mod server;
pub mod suggestions;
mod time_series;
pub mod transactions;
mod vector_search;

pub use almandine_datatypes::{Call, CommandResult, KeyHandler, Memory};

pub use call::NodeCall;
pub use services::Services;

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

/// The flags of a command that needs no dataset, and that scripts may not run.
const NO_DATA_FLAGS: Flags = Flags::LOADING.union(Flags::NOSCRIPT).union(Flags::STALE);
const ADMIN_FLAGS: Flags = NO_DATA_FLAGS.union(Flags::ADMIN);
const SESSION_FLAGS: Flags = NO_DATA_FLAGS.union(Flags::ALLOW_BUSY).union(Flags::FAST);

/// Writes an array of bulk strings.
fn write_bulks(reply: &mut Reply<'_>, items: &[impl AsRef<[u8]>]) {
    reply.array(items.len());
    items.iter().for_each(|item| reply.bulk(item.as_ref()));
}
