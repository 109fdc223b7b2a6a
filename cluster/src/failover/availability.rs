//! Availability of a node's shard and quorum, for health checks, INFO and the log.
//!
//! An *impaired* node is running but unable to serve.

use std::collections::{BTreeMap, BTreeSet};

use super::{Failover, Impairment, Stage, Status};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};
use crate::view::{HomeWait, Verdict};

/// How long a shard is without a primary before a warning is logged.
const WARN_MS: u64 = 2000;
/// A peer's [`Status`] expires if no heartbeat repeats it for this long.
const STATUS_MS: u64 = 500;

/// One node's view of availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Availability {
    /// How many more voters can fail before the quorum is lost.
    pub spare_voters: usize,
    /// Whether, at some time since this node started, another node could have been stopped safely. This stays true: otherwise one
    /// failure would take every node out of its load balancer.
    pub has_been_redundant: bool,
    /// Whether the primary of this node's shard is unreachable, has no lease (permission to serve) or reports a fault.
    pub lacks_primary: bool,
    /// Whether this primary refuses writes because its replicas, though running, cannot reach it.
    pub is_isolated: bool,
    /// Whether this node is loading, or has no complete dataset of its shard.
    pub lacks_data: bool,
    /// Whether a primary of this site has found that the standby could not take over.
    pub has_unfit_standby: bool,
    /// Set on a primary outside the home region.
    pub home_wait: Option<HomeWait>,
}

/// The state behind [`Availability`].
#[derive(Debug, Default)]
pub(super) struct Monitor {
    has_been_redundant: bool,
    /// The last status of each peer, and when it arrived.
    statuses: BTreeMap<NodeId, (Status, u64)>,
    /// The start time of each shard's outage, or `None` once the outage has been logged.
    outages: BTreeMap<ShardId, Option<u64>>,
    next_check_at: u64,
}

impl Monitor {
    pub(super) fn record_status(&mut self, node: NodeId, status: Status, now: u64) {
        self.statuses.insert(node, (status, now));
    }

    pub(super) fn peer_status(&self, node: NodeId, now: u64) -> Status {
        match self.statuses.get(&node) {
            Some(&(status, at)) if now < at + STATUS_MS => status,
            _ => Status::default(),
        }
    }
}

impl Failover {
    /// The availability as of the last tick.
    pub fn availability(&self) -> Availability {
        let now = self.ticked_at;
        let own_shard = self.local.shard_and_primary();
        // Fewer than three members never have a voter to spare.
        let is_small = self.local.member_count().is_some_and(|count| count < 3);
        Availability {
            spare_voters: self.detector.spare_voters(&self.local),
            has_been_redundant: self.monitor.has_been_redundant
                || is_small
                || Bug::EarlyReadiness.is_planted(),
            lacks_primary: own_shard.is_some_and(|(shard, _)| !self.is_served(shard, now)),
            is_isolated: self.health.impairment == Some(Impairment::Isolated)
                && self.in_sync.lacks_min_insync(),
            lacks_data: !self.local.data().is_some_and(|data| data.is_complete),
            has_unfit_standby: self.knows_of_unfit_standby(),
            home_wait: self.home.wait(),
        }
    }

    pub(super) fn status_of(&self, node: NodeId, now: u64) -> Status {
        if node == self.local.id() {
            return Status {
                impairment: self.health.impairment,
                is_spare: self.local.is_spare(),
                has_keys_at_risk: self.has_keys_at_risk(),
            };
        }
        self.monitor.peer_status(node, now)
    }

    /// Whether the shard's primary serves clients. Only meaningful on voters and on members of the shard.
    pub(super) fn is_served(&self, shard: ShardId, now: u64) -> bool {
        let Some(&Shard { primary, .. }) = self.local.shard(shard) else {
            return false;
        };
        let has_lease = if primary == self.local.id() {
            self.lease.is_valid(now)
        } else {
            !self.detector.suspects_node(primary) && self.detector.claims_lease(primary)
        };
        has_lease && self.status_of(primary, now).impairment.is_none()
    }

    pub(super) fn monitor_availability(&mut self, now: u64) {
        self.monitor
            .statuses
            .retain(|_, (_, at)| now < *at + STATUS_MS);
        if !self.monitor.has_been_redundant {
            // A spare that is about to replace a failed member adds no redundancy yet.
            let awaits_role = self.local.is_spare()
                && self
                    .detector
                    .failed(now)
                    .any(|(node, _)| self.vacancy(node).is_some());
            self.monitor.has_been_redundant = self.local.is_current()
                && self.grants.is_settled(now)
                && self.detector.spare_voters(&self.local) > 0
                && !awaits_role;
        }
        if now >= self.monitor.next_check_at {
            self.monitor.next_check_at = now + WARN_MS / 8;
            self.log_outages(now);
        }
    }

    /// Logs once per outage that a shard has no primary.
    fn log_outages(&mut self, now: u64) {
        let before = std::mem::take(&mut self.monitor.outages);
        let Some(topology) = self.local.topology().cloned() else {
            return;
        };
        let observed: BTreeSet<ShardId> = self
            .detector
            .observed()
            .filter_map(|node| self.local.shard_of_primary(node))
            .collect();
        for id in observed {
            let shard = &topology.shards()[&id];
            let Some(reason) = self
                .outage_reason(shard, now)
                .filter(|_| !shard.slots.is_empty())
            else {
                continue;
            };
            let mut since = before.get(&id).copied().unwrap_or(Some(now));
            if since.take_if(|since| now >= *since + WARN_MS).is_some() {
                self.local
                    .log_step(Stage::Waiting, id, shard.primary, reason);
            }
            self.monitor.outages.insert(id, since);
        }
    }

    fn outage_reason(&self, shard: &Shard, now: u64) -> Option<&'static str> {
        let primary = shard.primary;
        let is_waiting = || {
            self.detector.is_not_claiming(primary, now, WARN_MS)
                && self.fresh_report(primary, now).is_some()
        };
        Some(match (self.detector.verdict(primary), shard.ack_mode) {
            (Verdict::Failed, _)
                if self.is_wait_limited(shard) && self.awaits_other_region(primary, now) =>
            {
                "no node in the primary's region can take over; another region does by itself after cluster-region-failover-delay"
            }
            (Verdict::Failed, _) if self.is_wait_limited(shard) => {
                "an absent member may have more data; a replica takes over by itself after cluster-return-timeout"
            }
            (Verdict::Failed, AckMode::Durable) => {
                "the primary has failed, and no reachable replica that may be promoted is in the in-sync set"
            }
            (Verdict::Failed, AckMode::Async) => {
                "the primary has failed, and each reachable replica is stale, has not synced with it, or may not be promoted; see cluster-replica-validity-factor"
            }
            (Verdict::Suspected, _) if !self.reaches_quorum() => {
                "neither the primary nor a quorum is reachable from this node"
            }
            (Verdict::Reachable, _) if is_waiting() => {
                "the primary is running but does not serve; its log has the reason"
            }
            _ => return None,
        })
    }
}
