//! What both ends of a forwarded request share. The *entry node* has the client's connection, and the *owner* is the
//! primary that runs its requests.
//!
//! ```text
//!   wire.rs      the messages between the two        state.rs    a session, as it moves to another owner
//!   policy.rs    how each command is treated         recent.rs   messages that a subscriber may have missed
//!   script.rs    the digests of scripts              migrations.rs  the form in which a token travels
//!   receipts.rs  the replies to writes, which travel with them in the journal
//!   patterns.rs  the pub/sub patterns that match a channel
//! ```
//!
//! Architecture invariant: this crate has no socket, thread or clock, and sees commands only through a `CommandIndex`.

mod migrations;
pub mod patterns;
pub mod policy;
pub mod receipts;
pub mod recent;
pub mod script;
pub mod state;
pub mod wire;

/// The error for a write whose result cannot be known.
pub const UNCERTAIN: &str =
    "UNCERTAIN The primary was lost during this request: it may or may not have been applied.";

impl wire::Obstacle {
    /// The error for a write that has run on a primary with this obstacle.
    pub const fn uncertain(self) -> &'static str {
        match self {
            Self::Replicas => {
                "UNCERTAIN The in-sync replicas have not confirmed this request: it may be kept or lost."
            }
            Self::FullDisk => {
                "UNCERTAIN The disk of the primary is full: this request may be kept or lost."
            }
        }
    }

    /// The error for a request that has had no effect.
    pub const fn refusal(self) -> &'static str {
        match self {
            Self::Replicas => "NOREPLICAS Not enough good replicas to confirm the last writes.",
            Self::FullDisk => {
                "TRYAGAIN The disk of the primary is full. The request has not been applied."
            }
        }
    }
}
