//! Follows the changes of roles, slots and settings, and moves keys between nodes.

pub(super) mod cluster_wait;
pub(super) mod databases;
pub mod migrate_command;
pub(super) mod role;
pub mod role_notice;
pub(super) mod settings;
pub mod slot_transfer;
pub mod stray_keys;
