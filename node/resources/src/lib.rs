//! Process-wide measurements of time and memory, cheap enough for the request path.
//!
//! ```text
//!   moment.rs   wall-clock and monotonic time
//!   memory.rs   allocated bytes
//!   buffers.rs  the part of them that is held by buffers rather than keys
//!   progress.rs   log lines about long work
//!   published.rs  a snapshot that one thread replaces and others read
//! ```
//!
//! Architecture invariant: this crate has no socket, thread or lock.

pub mod buffers;
pub mod memory;
pub mod moment;
pub mod progress;
pub mod published;
