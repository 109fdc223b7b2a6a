//! The commands, compared with Redis and Valkey. `tests/transcripts` has their exact replies.
//!
//! `table.rs` compares COMMAND with `data/commands.jsonl`. `UPDATE_EXPECT=1` regenerates that file if Redis 8.10 and
//! Valkey are installed.

mod client_filters;
mod differential;
mod migrate;
mod renamed;
mod table;
