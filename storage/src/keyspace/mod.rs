//! The databases: keys with their values and TTLs, in memory or in the tier.

pub mod compression;
pub mod db;
pub mod digest;
pub(crate) mod entry;
pub(crate) mod tables;
pub mod tier;
