//! The cluster version, which keeps Raft log entries and bus messages from reaching a member that cannot decode them.
//!
//! Each node announces the highest version that it supports when a bus link opens. The Raft leader appends the first
//! entry of a newer version only if every member supports it, and applying that entry raises the cluster's version. An
//! upgrade alone writes no such entry, so it can be rolled back until a new feature is used.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a peer below [`ClusterVersion::PREVIOUS`] is refused, and what to do about it.
pub const UPGRADE_STEP: &str = "it runs a release older than 0.10.0; upgrade every node to 0.10.0 first, \
    or stop all nodes and start them with this release";

/// A set of [features](Feature). Each version includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

/// Defines [`Feature`] from rows of the form `Name: version, whether it writes to the log;`.
macro_rules! features {
    ($($(#[$doc:meta])* $name:ident: $version:literal, $writes_to_log:literal;)*) => {
        /// Log entries, bus messages or values that only some releases can read.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $name,)*
        }

        impl Feature {
            /// All features, from the oldest to the newest.
            pub const ALL: &[Feature] = &[$(Feature::$name,)*];

            /// Returns the first version that has this feature.
            pub const fn version(self) -> ClusterVersion {
                match self {
                    $(Feature::$name => ClusterVersion($version),)*
                }
            }

            /// Whether using the feature raises the cluster's version, which rules out a rollback.
            pub const fn writes_to_log(self) -> bool {
                match self {
                    $(Feature::$name => $writes_to_log,)*
                }
            }
        }
    };
}

// The numbers are sent on the bus and stored in the log, so a released row never changes.
features! {
    /// What every release supports.
    Base: 1, true;
    /// Atomic slot migration, CLUSTER LAYOUT and cluster-wide settings.
    Managed: 2, true;
    /// The console's bus connections.
    Console: 3, false;
    /// The messages that make the nodes of a migration's target save its keys.
    SavedImports: 4, false;
    /// A primary's report to the planner of how many nodes it needs.
    WriteQuorums: 5, false;
    /// `cluster-announce-client-*`.
    ClientAddresses: 6, true;
    /// Search indexes in the settings, and the bus connections of queries.
    Search: 7, true;
    /// The messages that refuse a joining node whose slots have an owner.
    SlotClaims: 8, false;
    /// Synonyms, dictionaries, suggestions and further options of search indexes, and space for more settings.
    SearchOptions: 9, true;
    /// The message that keeps a former primary in the in-sync set.
    Retention: 10, false;
    /// The bus connections of the endpoint.
    Endpoint: 11, false;
    /// BLAKE3 tags on bus frames.
    Blake3: 12, false;
    /// Standby sites.
    Sites: 13, true;
    /// Time series and their label queries.
    TimeSeries: 13, false;
    /// The messages by which voters pass on to learners what they know of each member.
    Gossip: 14, false;
    /// Numbered databases in a cluster, and whole databases.
    Databases: 15, true;
    /// Search indexes in eleven more languages, or with SVS-VAMANA.
    SearchLanguages: 16, true;
    /// The message that reports restarts and clean stops, and the primary's records of stale replicas.
    Standing: 17, false;
    /// Regions: their announcement, the move of a primary to its home, and leases of other lengths.
    Regions: 18, true;
    /// The whole databases of a cluster that is restored from its files.
    RestoredKinds: 18, true;
    /// The public keys of members, and the handshake of a bus that a password protects.
    MemberKeys: 19, true;
}

impl ClusterVersion {
    /// Supported by every release.
    pub const BASE: ClusterVersion = Feature::Base.version();
    /// The version of the previous release. A peer with a lower one is refused, so every member supports it.
    pub const PREVIOUS: ClusterVersion = ClusterVersion(18);
    /// The highest version that this release supports.
    pub const SUPPORTED: ClusterVersion = Feature::ALL[Feature::ALL.len() - 1].version();

    /// Whether a peer that announces this version has `feature`. For a cluster's version, whether every member must.
    pub fn supports(self, feature: Feature) -> bool {
        self >= feature.version()
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_version_and_whether_it_has_log_entries() {
        let (_, section) = include_str!("../../../docs/formats.md")
            .split_once("### The cluster version")
            .unwrap();
        let rows = section.lines().filter_map(|line| {
            let cells = Vec::from_iter(line.split('|').map(str::trim));
            Some((cells.get(1)?.parse::<u8>().ok()?, *cells.get(4)? == "yes"))
        });
        let mut table = Vec::from_iter(Feature::ALL.iter().map(|feature| {
            let version = feature.version();
            (version.0, version.has_log_entries())
        }));
        table.dedup();
        assert_eq!(Vec::from_iter(rows), table);
        let numbers = table.iter().map(|(number, _)| *number);
        assert!(numbers.eq(1..=ClusterVersion::SUPPORTED.0));
    }
}
