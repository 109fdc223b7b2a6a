//! Backups, their storage, and restores.

mod cloud_identities;
mod mock_bucket;
mod object_storage;
pub(crate) mod point_in_time;
mod retention;
mod server_command;
mod subcommands;
