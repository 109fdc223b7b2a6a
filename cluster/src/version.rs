//! The cluster version, which keeps Raft log entries from reaching a member that cannot decode them.
//!
//! Each node announces the highest version that it supports when a bus link opens. The Raft leader appends the first
//! entry of a newer version only if every member supports it, and applying that entry raises the cluster's version. An
//! upgrade alone writes no such entry, so it can be rolled back until a new feature is used.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A set of Raft log entries and bus messages. Each version includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// Supported by every release.
    pub const BASE: ClusterVersion = ClusterVersion(1);
    /// Adds atomic slot migration, CLUSTER LAYOUT and cluster-wide settings.
    pub const MANAGED: ClusterVersion = ClusterVersion(2);
    /// Adds the console's bus connections. It has no log entries, so it never becomes the version of a cluster.
    pub const CONSOLE: ClusterVersion = ClusterVersion(3);
    /// Adds the messages that make the nodes of a migration's target save its keys. It has no log entries either.
    pub const SAVED_IMPORTS: ClusterVersion = ClusterVersion(4);
    /// Adds a message to the planner, and no log entries.
    pub const WRITE_QUORUMS: ClusterVersion = ClusterVersion(5);
    /// Adds the log entry for `cluster-announce-client-*`.
    pub const CLIENT_ADDRESSES: ClusterVersion = ClusterVersion(6);
    /// Adds search indexes to the settings, and the bus connections of queries.
    pub const SEARCH: ClusterVersion = ClusterVersion(7);
    /// Adds the messages that refuse a joining node whose slots have an owner, and no log entries.
    pub const SLOT_CLAIMS: ClusterVersion = ClusterVersion(8);
    /// Adds synonyms, dictionaries and further options of search indexes, and space for more settings.
    pub const SEARCH_OPTIONS: ClusterVersion = ClusterVersion(9);
    /// Adds the message that keeps a former primary in the in-sync set, and no log entries.
    pub const RETENTION: ClusterVersion = ClusterVersion(10);
    /// Adds the bus connections of the endpoint, and no log entries.
    pub const ENDPOINT: ClusterVersion = ClusterVersion(11);
    /// Changes the tags of bus frames, and adds no log entries.
    pub const BLAKE3: ClusterVersion = ClusterVersion(12);
    /// Adds the log entries of standby sites.
    pub const SITES: ClusterVersion = ClusterVersion(13);
    /// Adds time series and their label queries.
    pub const TIME_SERIES: ClusterVersion = ClusterVersion::SITES;
    /// The highest version that this release supports.
    pub const SUPPORTED: ClusterVersion = ClusterVersion::SITES;
}

impl Default for ClusterVersion {
    fn default() -> Self {
        ClusterVersion::BASE
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
