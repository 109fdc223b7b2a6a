//! Transcript tests: requests and expected replies, stored as text files. The format is described in this crate's
//! `README.md`.
//!
//! ```text
//!   words.rs    a redis-cli line <-> arguments
//!   reply_text.rs  a reply as indented lines; exact, unordered and pattern comparison
//!   file.rs     a file -> sections -> steps
//!   session.rs  runs a section against a server
//!   rewrite.rs  writes the server's replies back into the file
//!   suite.rs    runs many files against one server
//! ```

mod file;
mod reply_text;
mod rewrite;
mod session;
mod suite;
pub mod words;

pub use file::{ParseError, Section, Transcript};
pub use reply_text::ReplyText;
pub use rewrite::rewritten;
pub use session::Mismatch;
pub use suite::{Report, Runner, directory, find_transcripts, selected_files};
