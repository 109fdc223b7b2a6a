//! The audit log: which commands it records, what it may say about them, and the queue to its writer.
//!
//! ```text
//!   policy.rs     the event of each command       arguments.rs  the arguments and keys that are safe to record
//!   record.rs     a record and its JSON           queue.rs      merges repeats, bounds memory and counts losses
//! ```
//!
//! Architecture invariant: this crate has no file, socket, thread or clock. Adding a record never waits for the output.

mod arguments;
mod policy;
mod queue;
mod record;

pub use self::arguments::summary;
pub use self::policy::{Order, Policy, event_of, order_of};
pub use self::queue::{AuditLog, Counts};
pub use self::record::{Event, Outcome, Record, Via, text};
