//! The commands of the data types, with their table entries.
//!
//! ```text
//!   string/ list/ ...  one family each; table entries follow the handlers or are in entries.rs
//!   call.rs            the context passed to a handler
//!   changes/           what a handler has changed, for the journal and the observers
//!   scan.rs            code shared by the SCAN commands
//!   random.rs          code shared by the random-member commands
//!   element.rs         encoding of stored elements as replies
//!   help.rs            formatting of HELP replies
//!   field_ttl/         TTLs of hash fields and set members
//!   expiry.rs          parsing of expiry options
//!   work.rs            limits on what a short request may cost
//! ```
//!
//! Architecture invariant: a handler reaches only its [`Call`], so it can run on any thread. Commands that block, or
//! need the session or the node, belong to the engine.

pub mod array;
pub mod bitmap;
mod call;
pub mod changes;
pub mod cursor;
pub mod element;
pub mod expiry;
mod field_ttl;
pub mod geo;
pub mod hash;
pub mod help;
pub mod hyperloglog;
pub mod json;
pub mod label_query;
mod large_values;
pub mod list;
mod origin;
pub mod path_hash;
pub mod probabilistic;
mod random;
pub mod scan;
pub mod set;
pub mod sorted_set;
pub mod stream;
pub mod string;
pub mod time_series;
pub mod vector;
pub mod work;

pub use call::{Call, CommandResult, Heap, Memory};
pub use changes::Changes;
pub use large_values::{LargeRequest, SplicedValues};
pub use origin::Origin;

/// The handler of a key command. Like every handler, it writes to `call.reply` or returns an error.
pub type KeyHandler = fn(&mut Call<'_>) -> CommandResult;
/// One command or subcommand.
pub type Command = almandine_catalog::Command<KeysOnly>;
type Run = almandine_catalog::Run<KeysOnly>;

/// Selects the handler types of table entries that cannot have a node handler.
#[derive(Debug, Clone, Copy)]
pub struct KeysOnly;

impl almandine_catalog::Handlers for KeysOnly {
    type Key = KeyHandler;
    type Node = std::convert::Infallible;
}
