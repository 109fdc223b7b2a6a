//! A client of our own, for programs that drive nodes from outside: the drill and the tests.
//!
//! ```text
//!   client.rs   a blocking connection: pipelines, timeouts, replies that nobody asked for
//!   writer.rs   writes wherever its shard is
//!   numbers.rs  what was sent to a list, a set, a stream or by a script, and what a node holds of that
//!   history.rs  the same of a counter, and what becomes of a write
//!   watch.rs    what writers and a story tell each other while it goes on
//!   wait.rs     waiting for a condition
//!   ports.rs    where nodes may listen
//! ```
//! A writer sends 0, 1, 2, ... to a list, to a set, to a stream and by a script to two keys, and counts in a counter. It never
//! sends a number again whose fate it does not know: so a gap is a loss, a repetition a duplicate, and a number in one of the two
//! keys half a script.

mod client;
mod deployment;
mod history;
mod load;
mod numbers;
mod ports;
mod wait;
mod watch;
mod writer;

pub use almandine_protocol::Value;

pub use client::{Client, ClientError};
pub use deployment::{Deployment, RaftStatus};
pub use history::Found;
pub use load::{under_load, wait_for_writes};
pub use ports::free_port;
pub use wait::{wait_for, wait_until};
pub use watch::Watch;
pub use writer::Writer;
