//! Tracks the Raft leader, and how long this node has been out of contact with one.

use crate::raft::RaftNode;
use crate::topology::RaftId;

/// Ticks without a leader after which the quorum is considered lost (1 s). An election takes much less.
pub(super) const QUORUM_TIMEOUT_TICKS: u32 = 40;

/// Timers that Raft itself lacks: a learner has no election timeout, so it never notices that its leader is gone.
#[derive(Debug, Default)]
pub(super) struct LeaderContact {
    /// The last known leader, or 0.
    leader: RaftId,
    /// Ticks since the last Raft message; 0 on the leader.
    silent_ticks: u32,
    /// Ticks without a live leader.
    leaderless_ticks: u32,
}

impl LeaderContact {
    /// Records the current leader and returns whether it has changed.
    pub(super) fn update_leader(&mut self, leader: RaftId) -> bool {
        std::mem::replace(&mut self.leader, leader) != leader
    }

    pub(super) fn message_received(&mut self) {
        self.silent_ticks = 0;
    }

    pub(super) fn log_replaced(&mut self) {
        (self.leader, self.silent_ticks) = (0, 0);
    }

    /// Advances and returns the number of ticks since the last Raft message.
    pub(super) fn tick_silence(&mut self, raft: &RaftNode) -> u32 {
        self.silent_ticks = match raft.is_leader() {
            true => 0,
            false => self.silent_ticks.wrapping_add(1),
        };
        self.silent_ticks
    }

    pub(super) fn tick_leaderless(&mut self, raft: &RaftNode) {
        let is_live = raft.is_voter() || self.silent_ticks <= QUORUM_TIMEOUT_TICKS;
        self.leaderless_ticks = match raft.leader() != 0 && is_live {
            true => 0,
            false => self.leaderless_ticks.saturating_add(1),
        };
    }

    pub(super) fn is_leaderless(&self) -> bool {
        self.leaderless_ticks > 0
    }

    pub(super) fn has_lost_quorum(&self) -> bool {
        self.leaderless_ticks >= QUORUM_TIMEOUT_TICKS
    }
}
