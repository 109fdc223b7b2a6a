//! The length of a grant, which follows the round trip between the voter and the primary.
//!
//! A lease must outlast the trip of its renewal, so a voter extends its grants to a distant primary beyond [`LEASE_MS`].
//! Leases of different lengths stay exclusive, for three reasons:
//!
//! 1. **The voter chooses the length, and names it in its pong.** The primary counts it from when it sent the ping. The
//!    voter counts 10% more from when it received that ping, and never shortens a grant that it has given. No two nodes
//!    have to agree on a round trip.
//! 2. **No grant exceeds the *lease limit* that the voter has applied from the Raft log,** and that limit only grows. A
//!    restarted voter has forgotten its grants but not its log, so it waits for the limit. It includes the entries that
//!    it has not applied again yet.
//! 3. **After a change of voters, a node waits for the limit too.** A voter that grants for the earlier set does not have
//!    that change in its log, so its limit precedes the change, and every node that has the change has that limit.
//!
//! A primary that stops claiming releases its grants early, and then forgets them itself.

use crate::failover::detector::ALLOWANCE_MAX_MS;
use crate::failover::{Context, LEASE_MS, Voter};
use crate::id::NodeId;
use crate::topology::Change;

/// The longest grant that any voter gives.
pub const LEASE_MAX_MS: u64 = LEASE_MS + ALLOWANCE_MAX_MS;
/// The limit is a multiple of this, so that it takes few log entries.
const LIMIT_STEP_MS: u64 = 250;
/// Interval between proposals of a limit.
const PROPOSAL_MS: u64 = 10_000;

/// Returns how long a voter remembers a grant of this length. The extra 10% allows for clock drift.
pub(in crate::failover) const fn with_drift(length_ms: u64) -> u64 {
    length_ms + length_ms / 10
}

/// Returns the length of this voter's next grant to `holder`.
pub(super) fn grant_length_ms(holder: NodeId, cx: &Context<'_>) -> u64 {
    if holder == cx.local.id() {
        return LEASE_MS;
    }
    (LEASE_MS + cx.detector.allowance_ms(holder)).min(cx.local.lease_limit_ms())
}

impl Voter {
    /// Proposes a higher limit if this voter needs one. A deployment with regions records one even if its round trips are short.
    pub(in crate::failover) fn raise_lease_limit(&mut self, cx: &mut Context<'_>) {
        let local = &*cx.local;
        let Some(topology) = local.topology().filter(|_| local.has_regions()) else {
            return;
        };
        let wanted_ms = LEASE_MS + cx.detector.settled_allowance_ms();
        let limit_ms = wanted_ms.next_multiple_of(LIMIT_STEP_MS);
        if topology.lease_limit_ms() >= Some(limit_ms) || cx.now < self.next_limit_at {
            return;
        }
        // The first entry of a version must wait for all admissions, and would hold up those of a forming cluster.
        let is_formed = topology.has_all_slots() && local.can_lose_voter();
        if is_formed && local.is_voter(local.id()) && local.is_current() && cx.reaches_quorum() {
            self.next_limit_at = cx.now + PROPOSAL_MS;
            cx.local.propose(Change::RaiseLeaseLimit { limit_ms });
        }
    }
}
