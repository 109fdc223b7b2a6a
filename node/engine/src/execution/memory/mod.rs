//! Frees memory, and keeps it within its limits.

pub(super) mod client_eviction;
pub(super) mod compaction;
pub(super) mod compression;
pub(super) mod database_limits;
pub mod eviction;
pub(super) mod expiry;
pub mod tier;
pub(super) mod training;
pub(super) mod victim_pool;
