//! Moves Raft leadership to the voter that reaches the most members.
//!
//! In a partial cut, a leader can keep its quorum although it cannot reach some healthy members. Those could then commit
//! nothing: a durable primary could not take a lost replica out of its in-sync set, and an async one could not mark it as
//! stale. A voter that reaches both sides, such as a witness in a third place, serves all of them.

use super::{Effect, Failover};
use crate::id::NodeId;
use crate::view::Verdict;

/// How long only a minority must have suspected a member. When a member dies, the other voters notice within this time,
/// plus the longer timeout of those that are more distant.
const PARTIAL_CUT_MS: u64 = 300;
/// Interval between attempts. The leader appends no entry during one.
const TRANSFER_MS: u64 = 2000;
/// Interval between the reports of a voter that reaches both sides.
const PIN_MS: u64 = 200;

/// This node's pace of transfers, and its view of a cut between others.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    next_transfer_at: u64,
    /// While this voter reaches both sides of a cut, when it next reports that.
    next_pin_at: Option<u64>,
}

/// The members that a voter cannot reach although a quorum can. Fewer is better, and primaries count first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Unreached {
    primaries: usize,
    members: usize,
}

impl Failover {
    pub(super) fn check_leadership(&mut self, now: u64) {
        self.pin_leadership(now);
        if !self.local.runs_failovers() || now < self.leadership.next_transfer_at {
            return;
        }
        let longest_ms = self.detector.longest_allowance_ms();
        let is_cut_off = |&node: &NodeId| {
            let distant_ms =
                longest_ms.saturating_sub(self.detector.allowance_ms(node)) + longest_ms / 4;
            self.detector.verdict(node) == Verdict::Suspected
                && !self.detector.has_exited(node)
                && now >= self.detector.verdict_at(node) + PARTIAL_CUT_MS + distant_ms
        };
        let own = self.unreached(self.detector.suspects().into_iter().filter(is_cut_off));
        if own == Unreached::default() {
            return;
        }
        let voters = self.local.voters();
        let candidates = voters.filter(|&voter| self.detector.is_responsive(voter, now));
        let ranked = candidates.filter_map(|voter| {
            let suspects = self.detector.report(voter)?.suspects.iter().copied();
            Some((self.unreached(suspects), voter))
        });
        // Each transfer is a strict improvement, so leadership cannot circle while the cut stays the same.
        if let Some((_, successor)) = ranked.min().filter(|&(theirs, _)| theirs < own) {
            self.leadership.next_transfer_at = now + TRANSFER_MS;
            self.local.emit(Effect::TransferLeadership(successor));
        }
    }

    /// A voter that reaches both sides must keep the leadership that it gets, even if it is about to lose its vote. The
    /// next leader would only hand it back.
    fn pin_leadership(&mut self, now: u64) {
        if !self.local.is_voter(self.local.id()) || !self.detector.sees_both_sides_of_cut() {
            self.leadership.next_pin_at = None;
        } else if now >= *self.leadership.next_pin_at.get_or_insert(now + PIN_MS) {
            self.leadership.next_pin_at = Some(now + PIN_MS);
            self.local.emit(Effect::KeepLeadership);
        }
    }

    fn unreached(&self, suspects: impl Iterator<Item = NodeId>) -> Unreached {
        let mut unreached = Unreached::default();
        for node in suspects.filter(|&it| self.detector.verdict(it) != Verdict::Failed) {
            unreached.members += 1;
            unreached.primaries += usize::from(self.local.shard_with_data(node).is_some());
        }
        unreached
    }
}
