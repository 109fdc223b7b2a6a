//! Command and parameter metadata, and the request and config parsing that is driven by it.
//!
//! ```text
//!   command.rs   table entry types: flags, key specs, ACL categories
//!   args.rs      request arguments                keys.rs        key extraction
//!   index/       command lookup by name and ID    databases.rs   databases that a request accesses
//!   channels.rs  subscription kinds               conditions.rs  Valkey's `EXEC IFEQ key value` and the like
//!   docs.rs      synopses, COMMAND DOCS           renames.rs     `rename-command`
//!   error.rs     error replies                    events.rs      keyspace event classes
//!   module.rs    built-in equivalents of Redis modules
//!   stream.rs    the requests and the markers of a replication stream
//!   value_use.rs what a command needs from the tier
//!   migrations.rs the errors that the replay of an old AOF or recording may skip
//!   conversion.rs table entries without their handler types
//!   params/      parameters: types, config files, precedence
//! ```
//!
//! Architecture invariant: this crate has no state and no handlers; the command table belongs to the engine.

mod args;
pub mod channels;
mod command;
pub mod conditions;
mod conversion;
pub mod databases;
pub mod docs;
mod error;
pub mod events;
pub mod index;
pub mod keys;
pub mod migrations;
mod module;
pub mod params;
mod renames;
pub mod stream;
mod value_use;

pub use args::{Args, OwnedRequest};
pub use command::{
    Acl, ArgNote, BeginSearch, Channels, Command, Deprecated, Description, FindKeys, Flags, Group,
    Handlers, KeyFlags, KeySpec, Run, Secrets, Traits,
};
pub use conversion::CommandHeader;
pub use error::{Cause, CommandError};
pub use index::{CommandId, CommandIndex};
pub use module::Module;
pub use renames::{CommandNames, Renames};
pub use value_use::ValueUse;

/// The version of Almandine.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The Redis version that Almandine implements, as recorded in RDB files. Clients see the `redis-version` parameter.
pub const REDIS_VERSION: &str = "8.10.0";
/// The Valkey version that a node reports under one of Valkey's program names.
pub const VALKEY_VERSION: &str = "9.1.0";
/// The IDs of the endpoint's clients have this bit, and no higher one, so they differ from local ones and are exact as doubles.
pub const ENDPOINT_CLIENT_BIT: u64 = 1 << 52;

#[cfg(test)]
mod testing {
    /// Looks up a name in a minimal command table.
    pub(crate) fn lookup_command(name: &[u8]) -> Option<&'static str> {
        let mut names = ["config", "flushall", "get", "keys", "set"].into_iter();
        names.find(|known| known.as_bytes() == name)
    }
}
