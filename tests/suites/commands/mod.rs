//! The commands, compared with Redis and Valkey. `tests/transcripts` has their exact replies.

mod differential;
mod table;
mod migrate;
mod renamed;
