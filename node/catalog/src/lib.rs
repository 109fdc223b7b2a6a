//! What commands and parameters are: the words in which they are described, and how requests and files are read by them.
//!
//! ```text
//!   command.rs   the vocabulary of a table entry: flags, key specs, categories
//!   args.rs      the arguments of a request          keys.rs     which of them are keys
//!   index.rs     commands by name and by number      databases.rs which databases a request is about
//!   channels.rs  the kinds of subscription           conditions.rs the conditions of EXEC
//!   docs.rs      the synopsis language, COMMAND DOCS  renames.rs  `rename-command`
//!   fault.rs     what a command may be refused with   events.rs   classes of keyspace events
//!   params/      every parameter: values, files, layers
//! ```
//!
//! Architecture invariant: there is no state here and no handler; the table of commands is the engine's, which knows how to
//! run them.

mod args;
pub mod channels;
mod command;
pub mod conditions;
pub mod databases;
pub mod docs;
pub mod events;
mod fault;
pub mod index;
pub mod keys;
pub mod params;
mod renames;

pub use args::{Args, OwnedRequest};
pub use command::{
    Acl, Begin, Channels, Command, Deprecated, Description, Find, Flags, Group, KeyFlags, KeySpec,
    Note, Run, Secrets, Traits,
};
pub use fault::Fault;
pub use index::{CommandId, CommandIndex};
pub use renames::{CommandNames, Renames};

/// The version of Almandine.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The version of Redis whose clients we serve: tools choose features by it.
pub const REDIS_VERSION: &str = "7.4.0";

#[cfg(test)]
mod testing {
    /// A table of few commands.
    pub(crate) fn named(name: &[u8]) -> Option<&'static str> {
        let mut names = ["config", "flushall", "get", "keys", "set"].into_iter();
        names.find(|known| known.as_bytes() == name)
    }
}
