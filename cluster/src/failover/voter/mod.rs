//! The voter: it grants leases to primaries, and promises the Raft leader not to renew the lease of a failed one.

mod fences;
mod grants;
mod lease_length;

use self::fences::Fences;
use self::grants::Grants;
use crate::failover::{Context, Effect, LogView};
use crate::id::NodeId;

pub(super) use self::fences::ATTEMPT_MS;
pub use self::lease_length::LEASE_MAX_MS;
pub(super) use self::lease_length::with_drift;

/// Interval between the reports of a voter that reaches both sides.
const PIN_MS: u64 = 200;

/// A node's state as a voter. Every node has it, because any node may get a vote.
#[derive(Debug)]
pub(super) struct Voter {
    grants: Grants,
    fences: Fences,
    /// When this voter may next propose a higher lease limit.
    next_limit_at: u64,
    /// While this voter reaches both sides of a cut, when it next reports that.
    next_pin_at: Option<u64>,
}

impl Voter {
    pub(super) fn new(now: u64) -> Voter {
        Voter {
            grants: Grants::new(now),
            fences: Fences::default(),
            next_limit_at: 0,
            next_pin_at: None,
        }
    }

    pub(super) fn update_log(&mut self, log_view: &LogView, now: u64) {
        self.grants.update_log(log_view, now);
    }

    /// Returns whether every valid lease was granted by the current voters.
    pub(super) fn is_settled(&self, now: u64) -> bool {
        self.grants.is_settled(now)
    }

    pub(super) fn on_process_exited(&mut self, node: NodeId) {
        self.grants.release(node, None);
    }

    /// A voter that reaches both sides must keep the leadership that it gets, even if it is about to lose its vote. The
    /// next leader would only hand it back.
    pub(super) fn pin_leadership(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if !cx.local.is_voter(cx.local.id()) || !cx.detector.sees_both_sides_of_cut() {
            self.next_pin_at = None;
        } else if now >= *self.next_pin_at.get_or_insert(now + PIN_MS) {
            self.next_pin_at = Some(now + PIN_MS);
            cx.local.emit(Effect::KeepLeadership);
        }
    }

    #[cfg(test)]
    pub(super) fn is_fenced(&self, primary: NodeId, epoch: u64, now: u64) -> bool {
        self.fences.is_fenced(primary, epoch, now)
    }
}
