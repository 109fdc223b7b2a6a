//! The operator subcommands, run against real nodes. `manual.rs` runs the operations guide as written.

mod access;
mod backup;
mod cli;
pub(crate) mod fixture;
mod healing;
mod health;
mod history;
mod import;
mod import_garnet;
mod memory;
mod messages;
mod mock_bucket;
mod object_storage;
mod point_in_time;
mod recover;
mod roles;
mod routing;
mod search;
mod search_import;
mod secrets;
mod series;
mod slips;
mod status;
mod terminal;
mod tier;
mod top;
mod verify;
