//! Lets the primary of a pair continue without its replica, although it cannot commit that replica's removal from the
//! in-sync set. Nothing is promoted in a pair without the primary's vote or an operator's FORCE. The primary proposes the
//! removal when the replica returns.

use std::collections::BTreeSet;

use crate::id::NodeId;

#[derive(Debug, Default)]
pub(super) struct Solo {
    /// The replicas that the primary has stopped waiting for, although they may still be in the set.
    left_behind: BTreeSet<NodeId>,
    handover: Handover,
}

/// Whether the replica may have its own promotion in its log, where this primary cannot see it. It would commit that on
/// its return, so the primary must not acknowledge writes without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Handover {
    #[default]
    None,
    Running,
    /// It has ended at this revision without a promotion. The commit of any later one proves that none is pending.
    Unsettled(u64),
}

impl Solo {
    /// Records whether this primary is offering its role to a replica, at this `revision` of the shard.
    pub(super) fn track_handover(&mut self, is_running: bool, revision: u64) {
        self.handover = match self.handover {
            _ if is_running => Handover::Running,
            Handover::Running => Handover::Unsettled(revision),
            Handover::Unsettled(ended_at) if ended_at == revision => self.handover,
            Handover::Unsettled(_) | Handover::None => Handover::None,
        };
    }

    pub(super) fn has_open_handover(&self) -> bool {
        self.handover != Handover::None
    }

    /// Whether only the commit of a new revision can close the handover.
    pub(super) fn needs_revision(&self) -> bool {
        matches!(self.handover, Handover::Unsettled(_))
    }

    pub(super) fn left_behind(&self) -> &BTreeSet<NodeId> {
        &self.left_behind
    }

    /// Stops waiting for these replicas.
    pub(super) fn leave_behind(&mut self, replicas: impl Iterator<Item = NodeId>) {
        assert!(!self.has_open_handover(), "no promotion may be pending");
        self.left_behind.extend(replicas);
    }

    /// Lets the replicas outside `in_sync` join again. Call this only if no proposal can add them.
    pub(super) fn forget_removed(&mut self, in_sync: &BTreeSet<NodeId>) {
        self.left_behind.retain(|it| in_sync.contains(it));
    }
}
