//! Replaces an *impaired* primary: one that sends heartbeats but cannot serve clients.
//!
//! The primary gives up its lease (permission to serve) and asks a healthy, eligible replica to propose its own
//! promotion. It does not propose that itself, because its Raft log may be on the disk that hangs. Without such a
//! replica it keeps its role.

use serde::{Deserialize, Serialize};

use super::restart::is_recent;
use super::{DataState, Failover, Message, RETRY_MS, Stage};
use crate::id::NodeId;
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};

/// A longer gap between two observations means that the whole process was paused, which is not an impairment.
const GAP_MAX_MS: u64 = 200;
/// How long a primary releases its lease for each step-down attempt.
const ATTEMPT_MS: u64 = 5000;
/// Interval between proposals of the same promotion.
const PROPOSAL_MS: u64 = 1000;
/// With `ack-mode async`, a replica whose stream stopped this long before the impairment began is too stale to promote.
const STALE_MS: u64 = 5000;
/// Each consecutive step-down multiplies the timeout by this, because clients may send the same blocking command to the
/// next primary.
const BACKOFF: u64 = 4;
const BACKOFF_EXPONENT_MAX: u32 = 3;
/// The timeout is back to normal this long after the last step-down.
const BACKOFF_MS: u64 = 600_000;

/// Why a running node cannot serve clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impairment {
    /// A command thread is stuck, or is running a script.
    Stalled,
    /// The disk hangs or is full.
    Disk,
    /// Neither replicas nor writes reach the primary's data port.
    Isolated,
}

impl Impairment {
    /// The explanation in logs and health checks.
    pub fn describe(self) -> &'static str {
        match self {
            Impairment::Stalled => "a command thread is blocked by a command, a script or the disk",
            Impairment::Disk => "a disk is full, hangs or fails",
            Impairment::Isolated => "no replica reaches the primary's data port",
        }
    }
}

/// The health of the node's command threads, disk and replication, sampled on every tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HealthSample {
    /// An impairment that the node can detect locally.
    pub impairment: Option<Impairment>,
    /// Whether a replica is syncing or has recently acknowledged the stream.
    pub has_replica_contact: bool,
    /// A counter that changes with every write.
    pub writes: u64,
    /// Whether the node has keys that clients can list.
    pub holds_keys: bool,
    /// Whether the node persists only by snapshots and has yet to save keys that it received from another node.
    pub lacks_snapshot: bool,
    pub has_aof: bool,
    /// Whether the node has neither an AOF nor save points.
    pub is_diskless: bool,
    /// Whether the node's previous process stopped cleanly, with all of its data in its files.
    pub follows_clean_stop: bool,
    /// Whether the node is a replica with a defect that would lose data or fail requests after its promotion.
    pub is_harmful: bool,
    /// Whether the node is a primary whose shard at the standby could not take over.
    pub has_unfit_standby: bool,
}

/// An impaired primary asks a replica to take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDown {
    epoch: u64,
    impairment: Impairment,
    /// Step-downs of this shard in a row, including this one.
    step_downs: u32,
}

/// This node's impairment, and its attempts to step down.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) impairment: Option<Impairment>,
    pub(super) holds_keys: bool,
    pub(super) lacks_snapshot: bool,
    pub(super) has_aof: bool,
    pub(super) is_diskless: bool,
    pub(super) follows_clean_stop: bool,
    pub(super) is_harmful: bool,
    pub(super) has_unfit_standby: bool,
    impaired_ms: u64,
    observed_at: u64,
    /// The write counter at the last contact with a replica.
    writes_at_contact: Option<u64>,
    attempt: Option<Attempt>,
    retry_at: u64,
    /// The last request that this node accepted as a replica, and when.
    accepted: Option<(StepDown, u64)>,
}

#[derive(Debug)]
struct Attempt {
    successor: NodeId,
    request: StepDown,
    until: u64,
    send_at: u64,
}

impl Health {
    /// Whether the primary must not claim its lease.
    pub(super) fn is_stepping_down(&self) -> bool {
        self.attempt.is_some()
    }

    fn record(&mut self, impairment: Option<Impairment>, now: u64) {
        let gap = now.saturating_sub(std::mem::replace(&mut self.observed_at, now));
        self.impairment = impairment;
        self.impaired_ms = impairment.map_or(0, |_| self.impaired_ms + gap.min(GAP_MAX_MS));
    }

    fn step_downs(&self, now: u64) -> u32 {
        let recent = self.accepted.filter(|&(_, at)| now < at + BACKOFF_MS);
        recent.map_or(0, |(request, _)| {
            request.step_downs.min(BACKOFF_EXPONENT_MAX)
        })
    }
}

impl Failover {
    pub(super) fn observe(&mut self, sample: HealthSample, now: u64) {
        self.health.holds_keys = sample.holds_keys;
        self.health.lacks_snapshot = sample.lacks_snapshot;
        self.health.has_aof = sample.has_aof;
        self.health.is_diskless = sample.is_diskless;
        self.health.follows_clean_stop = sample.follows_clean_stop;
        self.health.is_harmful = sample.is_harmful;
        self.health.has_unfit_standby = sample.has_unfit_standby;
        if self.local.primary_shard().is_none() {
            (self.health.attempt, self.health.writes_at_contact) = (None, None);
        } else if sample.has_replica_contact {
            self.health.writes_at_contact = Some(sample.writes);
        }
        // A primary that still acknowledges writes is serving, and a failover would lose them.
        let is_idle =
            self.health.writes_at_contact == Some(sample.writes) || self.in_sync.lacks_min_insync();
        let is_isolated =
            !sample.has_replica_contact && is_idle && self.healthy_successor(now).is_some();
        let isolation = is_isolated.then_some(Impairment::Isolated);
        self.health.record(sample.impairment.or(isolation), now);

        self.health.attempt.take_if(|attempt| now >= attempt.until);
        if self.health.attempt.is_none() {
            self.health.attempt = self.start_step_down(now);
        }
        if let Some(attempt) = self.health.attempt.as_mut().filter(|it| now >= it.send_at) {
            attempt.send_at = now + RETRY_MS;
            let (to, request) = (attempt.successor, attempt.request);
            self.local.send(to, Message::StepDown(request));
        }
    }

    fn start_step_down(&mut self, now: u64) -> Option<Attempt> {
        let (impairment, step_downs) = (self.health.impairment?, self.health.step_downs(now));
        let settings = self.local.settings();
        let timeout = settings.stall_timeout_ms?.max(settings.node_timeout_ms);
        let timeout = timeout.saturating_mul(BACKOFF.pow(step_downs));
        let is_due = self.health.impaired_ms >= timeout && now >= self.health.retry_at;
        if !is_due
            || !self.lease.can_claim()
            || !self.reaches_quorum()
            || Bug::SkippedStepDown.is_planted()
        {
            return None;
        }
        let shard = self.local.primary_shard()?;
        let successor = self.healthy_successor(now)?;
        let may_leave_region = self.health.impaired_ms >= settings.region_failover_delay_ms;
        if !may_leave_region && !self.local.are_neighbours(self.local.id(), successor) {
            return None;
        }
        let request = StepDown {
            epoch: self.local.shard(shard)?.epoch,
            impairment,
            step_downs: step_downs + 1,
        };
        self.local
            .log_step(Stage::SteppingDown, shard, successor, impairment.describe());
        let until = now + ATTEMPT_MS;
        self.health.retry_at = until.saturating_add(timeout);
        // Delay the request so that the lease is released first.
        Some(Attempt {
            successor,
            request,
            until,
            send_at: now + 1,
        })
    }

    /// The best replica of this primary that is eligible and not impaired itself.
    fn healthy_successor(&self, now: u64) -> Option<NodeId> {
        let id = self.local.shard_with_data(self.local.id())?;
        let shard = self.local.shard(id)?;
        let eligible = self.local.replicas(id).filter_map(|node| {
            let data = self.fresh_report(node, now)?;
            let was_linked = shard.ack_mode == AckMode::Durable
                || now <= self.detector.linked_at(node) + self.health.impaired_ms + STALE_MS;
            let is_eligible = may_succeed(shard, node, data) && was_linked;
            (is_eligible && self.status_of(node, now).impairment.is_none()).then_some((
                self.local.remoteness(self.local.id(), node),
                std::cmp::Reverse(data.position.offset),
                data.priority,
                node,
            ))
        });
        eligible.min().map(|(.., node)| node)
    }

    pub(super) fn accept_step_down(&mut self, from: NodeId, request: StepDown, now: u64) {
        let Some((id, primary)) = self.local.shard_and_primary() else {
            return;
        };
        let data = self.reported_data(self.local.id());
        let is_eligible = self.local.shard(id).zip(data).is_some_and(|(shard, data)| {
            primary == from
                && shard.epoch == request.epoch
                && may_succeed(shard, self.local.id(), data)
        });
        let is_due = self
            .health
            .accepted
            .is_none_or(|(_, at)| now >= at + PROPOSAL_MS);
        // A primary that claims its lease again has abandoned the attempt.
        if is_eligible && is_due && !self.detector.claims_lease(from) {
            self.health.accepted = Some((request, now));
            let reason = request.impairment.describe();
            self.local
                .promote(id, request.epoch, self.local.id(), reason);
        }
    }
}

fn may_succeed(shard: &Shard, replica: NodeId, data: DataState) -> bool {
    data.is_complete && data.is_promotable() && is_recent(shard, replica, data)
}
