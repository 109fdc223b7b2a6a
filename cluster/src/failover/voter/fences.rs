//! A voter's promises not to renew a primary's lease. `leader/decision.rs` describes the protocol.

use std::collections::BTreeMap;

use super::Voter;
use crate::failover::{Context, Fence, Fenced, Message, VOTER_LEASE_MS};
use crate::id::NodeId;
use crate::planted::Bug;

/// How long a voter keeps its promise, by its own clock.
const PROMISE_MS: u64 = 2000;
/// Duration of a fencing attempt on the leader's clock. Shorter than a promise even with clock drift.
pub(in crate::failover) const ATTEMPT_MS: u64 = 1500;

/// A fence that is requested of, or promised by, this voter.
#[derive(Debug, Clone, Copy)]
struct FenceEntry {
    sender: NodeId,
    fence: Fence,
    until: u64,
}

/// The voter's fencing state, keyed by primary.
#[derive(Debug, Default)]
pub(super) struct Fences {
    requested: BTreeMap<NodeId, FenceEntry>,
    /// Primaries whose leases must not be renewed.
    promises: BTreeMap<NodeId, FenceEntry>,
}

impl Fences {
    /// Whether the lease of this primary, of a shard at this epoch, must not be extended.
    pub(super) fn is_fenced(&self, primary: NodeId, epoch: u64, now: u64) -> bool {
        let promise = self.promises.get(&primary);
        promise.is_some_and(|promise| now < promise.until && epoch <= promise.fence.epoch)
    }
}

impl Voter {
    pub(in crate::failover) fn on_fence(&mut self, sender: NodeId, fence: Fence, cx: &Context<'_>) {
        let local = &*cx.local;
        if !local.is_voter(local.id()) || !local.is_voter(sender) || fence.primary == local.id() {
            return;
        }
        let until = cx.now + ATTEMPT_MS;
        let requested = FenceEntry {
            sender,
            fence,
            until,
        };
        self.fences.requested.insert(fence.primary, requested);
    }

    pub(in crate::failover) fn on_unfence(&mut self, sender: NodeId, fence: Fence) {
        for entries in [&mut self.fences.promises, &mut self.fences.requested] {
            entries.retain(|_, entry| (entry.sender, entry.fence) != (sender, fence));
        }
    }

    /// Acknowledges the requested fences whose conditions now hold. Returns those that this node has requested itself.
    pub(in crate::failover) fn check_fences(&mut self, cx: &mut Context<'_>) -> Vec<Fenced> {
        let (now, grants, fences) = (cx.now, &self.grants, &mut self.fences);
        let mut own = Vec::new();
        fences.requested.retain(|_, it| now < it.until);
        fences.promises.retain(|_, it| now < it.until);
        let mut due = fences.requested.clone();
        due.retain(|&primary, _| is_unavailable(primary, cx) && grants.has_expired(primary, now));
        for (primary, requested) in due {
            let FenceEntry { sender, fence, .. } = requested;
            fences.requested.remove(&primary);
            let until = now + PROMISE_MS;
            let promise = FenceEntry { until, ..requested };
            fences.promises.insert(primary, promise);
            assert!(
                grants.expires_at(primary).is_none_or(|at| at <= now)
                    || Bug::EarlyFence.is_planted(),
                "a voter confirms a fence only after its last grant has expired"
            );
            assert!(
                fences.is_fenced(primary, fence.epoch, now + ATTEMPT_MS),
                "a voter refuses the lease for as long as the leader relies on its confirmation"
            );
            let fenced = Fenced {
                fence,
                silence_ms: now.saturating_sub(cx.detector.reported_at(primary)),
            };
            match sender == cx.local.id() {
                true => own.push(fenced),
                false => cx.local.send(sender, Message::Fenced(fenced)),
            }
        }
        own
    }

    pub(in crate::failover) fn next_fence_at(&self) -> Option<u64> {
        let requested = self.fences.requested.keys();
        requested.filter_map(|&it| self.grants.expires_at(it)).min()
    }
}

/// Returns whether this node sees the primary as unreachable or unable to serve.
fn is_unavailable(primary: NodeId, cx: &Context<'_>) -> bool {
    cx.detector.suspects_node(primary) || cx.has_lost_data(primary) || cx.is_not_serving(primary)
}

// A promise must outlast its attempt. An attempt outlasts a grant too, except between regions, where a later attempt
// finds the grant expired.
const _: () = assert!(ATTEMPT_MS * 11 < PROMISE_MS * 10 && VOTER_LEASE_MS < ATTEMPT_MS);
