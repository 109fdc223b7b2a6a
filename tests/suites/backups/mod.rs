//! Backups, their storage, and restores.
//!
//! The S3 tests need the path of a MinIO server in `MINIO`.

mod cloud_identities;
mod mock_bucket;
mod object_storage;
pub(crate) mod point_in_time;
mod retention;
mod server_command;
mod subcommands;
