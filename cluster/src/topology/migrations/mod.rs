//! The stored forms of the topology and of its changes, where they differ from the types. The previous release reads
//! what this one writes, so the old forms are written as well as read. Slot migrations are in slot_migration.rs.
//!
//! ```text
//!   entries.rs    log entries: the names of changes, and the records of copies
//!   snapshot.rs   the positions of a topology's fields, and the annex of a snapshot
//!   versions.rs   the cluster version of each entry, and the marks in the settings that raise it
//! ```

mod entries;
mod snapshot;
#[cfg(test)]
mod tests;
mod versions;

pub(super) use snapshot::StoredTopology;
pub(crate) use snapshot::{decode_snapshot, encode_snapshot};
