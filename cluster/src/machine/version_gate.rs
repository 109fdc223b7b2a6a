//! Ensures that every member runs a release that can decode all entries in the Raft log; see [`crate::version`].

use super::LocalNode;
use super::membership::MembershipQueue;
use super::peers::Peers;
use crate::id::NodeId;
use crate::version::ClusterVersion;

/// Whether the Raft leader may append an entry.
pub(super) enum Gate {
    Open,
    /// The versions of the members are not known yet. The proposer retries.
    Undecided,
    /// This member is too old, or is down and may return with the oldest version that the bus accepts.
    Blocked(NodeId),
}

pub(super) fn check(
    required: ClusterVersion,
    local: &LocalNode,
    peers: &Peers,
    membership: &MembershipQueue,
) -> Gate {
    if required <= ClusterVersion::PREVIOUS || required <= local.raft().log_version() {
        return Gate::Open;
    }
    let mut doubtful = local.other_members();
    doubtful.retain(|&node| peers.version(node) < Some(required));
    // An admission that is not applied yet adds a member of unknown version.
    if doubtful.is_empty() && local.raft().may_change_members() && !membership.has_admissions() {
        return Gate::Open;
    }
    // A new member or leader may not have its links yet.
    let blocks =
        |&node: &NodeId| peers.is_older_than(node, required) || peers.silence(node).is_some();
    doubtful
        .into_iter()
        .find(blocks)
        .map_or(Gate::Undecided, Gate::Blocked)
}
