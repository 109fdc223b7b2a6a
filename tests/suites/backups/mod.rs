//! Backups, their storage, and restores.

mod server_command;
mod subcommands;
mod cloud_identities;
mod mock_bucket;
mod object_storage;
pub(crate) mod point_in_time;
mod retention;
