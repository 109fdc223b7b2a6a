//! The commands, compared with Redis and Valkey. `tests/transcripts` has their exact replies.

mod client_filters;
mod differential;
mod migrate;
mod renamed;
mod table;
