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

/// Log entries, bus messages or values that [`ClusterVersion::PREVIOUS`] lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// The public keys of members, and the handshake of a bus that a password protects.
    MemberKeys,
}

impl Feature {
    /// Returns the first version that has this feature. The number is sent on the bus and stored in the log.
    pub const fn version(self) -> ClusterVersion {
        match self {
            Feature::MemberKeys => ClusterVersion(19),
        }
    }
}

impl ClusterVersion {
    /// The version of a new log.
    pub const BASE: ClusterVersion = ClusterVersion(1);
    /// The version of the previous release. A peer with a lower one is refused, so every member supports it.
    pub const PREVIOUS: ClusterVersion = ClusterVersion(18);
    /// The highest version that this release supports.
    pub const SUPPORTED: ClusterVersion = Feature::MemberKeys.version();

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
    fn the_manual_lists_each_version_that_a_log_can_have() {
        let (_, section) = include_str!("../../../docs/formats.md")
            .split_once("### The cluster version")
            .unwrap();
        let listed = section
            .lines()
            .filter_map(|line| line.split('|').nth(1)?.trim().parse().ok());
        let versions = 1..=ClusterVersion::SUPPORTED.0;
        let expected = versions.filter(|&it| ClusterVersion(it).has_log_entries());
        assert_eq!(Vec::<u8>::from_iter(listed), Vec::from_iter(expected));
    }
}
