//! Moves Raft leadership to the voter that reaches the most members.
//!
//! In a partial cut, a leader can keep its quorum although it cannot reach some healthy members. Those could then commit
//! nothing: a durable primary could not take a lost replica out of its in-sync set, and an async one could not mark it as
//! stale. A voter that reaches both sides, such as a witness in a third place, serves all of them.

use crate::failover::{Context, Effect, Leader};
use crate::id::NodeId;
use crate::view::Verdict;

/// How long only a minority must have suspected a member. When a member dies, the other voters notice within this time,
/// plus the longer timeout of those that are more distant.
const PARTIAL_CUT_MS: u64 = 300;
/// Interval between attempts. The leader appends no entry during one.
const TRANSFER_MS: u64 = 2000;

/// The members that a voter cannot reach although a quorum can. Fewer is better, and primaries count first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Unreached {
    primaries: usize,
    members: usize,
}

impl Leader {
    pub(in crate::failover) fn check_leadership(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if !cx.local.runs_failovers() || now < self.next_transfer_at {
            return;
        }
        let longest_ms = cx.detector.longest_allowance_ms();
        let is_cut_off = |&node: &NodeId| {
            let distant_ms =
                longest_ms.saturating_sub(cx.detector.allowance_ms(node)) + longest_ms / 4;
            cx.detector.verdict(node) == Verdict::Suspected
                && !cx.detector.has_exited(node)
                && now >= cx.detector.verdict_at(node) + PARTIAL_CUT_MS + distant_ms
        };
        let own = unreached(cx.detector.suspects().into_iter().filter(is_cut_off), cx);
        if own == Unreached::default() {
            return;
        }
        let voters = cx.local.voters();
        let candidates = voters.filter(|&voter| cx.detector.is_responsive(voter, now));
        let ranked = candidates.filter_map(|voter| {
            let suspects = cx.detector.report(voter)?.suspects.iter().copied();
            Some((unreached(suspects, cx), voter))
        });
        // Each transfer is a strict improvement, so leadership cannot circle while the cut stays the same.
        if let Some((_, successor)) = ranked.min().filter(|&(theirs, _)| theirs < own) {
            self.next_transfer_at = now + TRANSFER_MS;
            cx.local.emit(Effect::TransferLeadership(successor));
        }
    }
}

fn unreached(suspects: impl Iterator<Item = NodeId>, cx: &Context<'_>) -> Unreached {
    let mut unreached = Unreached::default();
    for node in suspects.filter(|&it| cx.detector.verdict(it) != Verdict::Failed) {
        unreached.members += 1;
        unreached.primaries += usize::from(cx.local.shard_with_data(node).is_some());
    }
    unreached
}
