//! Replaces an *impaired* primary: one that sends heartbeats but cannot serve clients.
//!
//! The primary gives up its lease (permission to serve) and asks a healthy, eligible replica to propose its own
//! promotion. It does not propose that itself, because its Raft log may be on the disk that hangs. Without such a
//! replica it keeps its role.

use super::Primary;
use super::authority::Lease;
use crate::failover::context::may_succeed;
use crate::failover::{Context, Impairment, Message, RETRY_MS, Stage, StepDown};
use crate::id::NodeId;
use crate::planted::Bug;
use crate::topology::AckMode;

/// A longer gap between two observations means that the whole process was paused, which is not an impairment.
const GAP_MAX_MS: u64 = 200;
/// How long a primary releases its lease for each step-down attempt.
const ATTEMPT_MS: u64 = 5000;
/// How long it does so without finding a successor in the replicas' final reports.
const CHOICE_MS: u64 = 1000;
/// With `ack-mode async`, a replica whose stream stopped this long before the impairment began is too stale to promote.
const STALE_MS: u64 = 5000;
/// Each consecutive step-down multiplies the timeout by this, because clients may send the same blocking command to the
/// next primary.
const BACKOFF: u64 = 4;
const BACKOFF_EXPONENT_MAX: u32 = 3;

/// This node's impairment, and its attempts to step down.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) impairment: Option<Impairment>,
    impaired_ms: u64,
    observed_at: u64,
    /// The write counter at the last contact with a replica.
    writes_at_contact: Option<u64>,
    attempt: Option<Attempt>,
    retry_at: u64,
}

#[derive(Debug)]
struct Attempt {
    /// Chosen once, so that no two replicas propose their promotion.
    successor: Option<NodeId>,
    /// The last ping cycle before the primary gave up its lease.
    last_cycle: u64,
    request: StepDown,
    until: u64,
    send_at: u64,
}

impl Primary {
    /// Steps down if this node has been impaired for too long.
    /// `step_downs` is the length of the row of step-downs that has promoted this node.
    pub(in crate::failover) fn check_health(&mut self, step_downs: u32, cx: &mut Context<'_>) {
        let (now, health, lease) = (cx.now, &mut self.health, &self.lease);
        let sample = *cx.local.health();
        if cx.local.primary_shard().is_none() {
            (health.attempt, health.writes_at_contact) = (None, None);
        } else if sample.has_replica_contact {
            health.writes_at_contact = Some(sample.writes);
        }
        // A primary that still acknowledges writes is serving, and a failover would lose them.
        let is_idle =
            health.writes_at_contact == Some(sample.writes) || self.in_sync.lacks_min_insync();
        let is_isolated =
            !sample.has_replica_contact && is_idle && health.healthy_successor(cx).is_some();
        let isolation = is_isolated.then_some(Impairment::Isolated);
        health.record(sample.impairment.or(isolation), now);

        health.attempt.take_if(|attempt| now >= attempt.until);
        if health.attempt.is_none() && self.in_sync.left_behind().is_empty() {
            health.attempt = health.start_step_down(step_downs, lease, cx);
        }
        health.choose_successor(cx);
        if let Some(attempt) = health.attempt.as_mut().filter(|it| now >= it.send_at)
            && let Some(successor) = attempt.successor
        {
            assert!(
                !lease.is_valid(now),
                "a primary asks a replica to take over only after it has given up its lease"
            );
            attempt.send_at = now + RETRY_MS;
            cx.local.send(successor, Message::StepDown(attempt.request));
        }
    }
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

    fn start_step_down(
        &mut self,
        step_downs: u32,
        lease: &Lease,
        cx: &Context<'_>,
    ) -> Option<Attempt> {
        let now = cx.now;
        let (impairment, step_downs) = (self.impairment?, step_downs.min(BACKOFF_EXPONENT_MAX));
        let settings = cx.local.settings();
        let timeout = settings.stall_timeout_ms?.max(settings.node_timeout_ms);
        let timeout = timeout.saturating_mul(BACKOFF.pow(step_downs));
        let is_due = self.impaired_ms >= timeout && now >= self.retry_at;
        if !is_due
            || !lease.can_claim()
            || !cx.reaches_quorum()
            || Bug::SkippedStepDown.is_planted()
        {
            return None;
        }
        let shard = cx.local.primary_shard()?;
        self.permitted_successor(cx)?;
        let request = StepDown {
            epoch: cx.local.shard(shard)?.epoch,
            impairment,
            step_downs: step_downs + 1,
        };
        self.retry_at = (now + ATTEMPT_MS).saturating_add(timeout);
        // Delay the request so that the lease is released first.
        Some(Attempt {
            successor: None,
            last_cycle: cx.local.seq().number,
            request,
            until: now + CHOICE_MS,
            send_at: now + 1,
        })
    }

    /// In async mode, WAIT confirms writes until the lease is released, so the choice waits for later reports.
    fn choose_successor(&mut self, cx: &mut Context<'_>) {
        let attempt = self.attempt.as_ref().filter(|it| it.successor.is_none());
        let Some((attempt, shard)) = attempt.zip(cx.local.primary_shard()) else {
            return;
        };
        let is_final = |node| {
            let reply = cx.detector.data_in_pong_after(node, attempt.last_cycle);
            reply.is_some() || cx.fresh_report(node).is_none()
        };
        if (cx.local.is_durable() || cx.local.replicas(shard).all(is_final))
            && let Some(successor) = self.permitted_successor(cx)
            && let Some(attempt) = &mut self.attempt
        {
            (attempt.successor, attempt.until) = (Some(successor), cx.now + ATTEMPT_MS);
            let reason = attempt.request.impairment.describe();
            (cx.local).log_step(Stage::SteppingDown, shard, successor, reason);
        }
    }

    /// The healthy successor, unless the role may not leave this region yet.
    fn permitted_successor(&self, cx: &Context<'_>) -> Option<NodeId> {
        let may_leave_region = self.impaired_ms >= cx.local.settings().region_failover_delay_ms;
        let successor = self.healthy_successor(cx);
        successor.filter(|&it| may_leave_region || cx.local.are_neighbours(cx.local.id(), it))
    }

    /// The best replica of this primary that is eligible and not impaired itself.
    fn healthy_successor(&self, cx: &Context<'_>) -> Option<NodeId> {
        let id = cx.local.shard_with_data(cx.local.id())?;
        let shard = cx.local.shard(id)?;
        let reports = || {
            cx.local
                .replicas(id)
                .filter_map(|node| Some((node, cx.fresh_report(node)?)))
        };
        // In async mode, WAIT may have confirmed writes that only a remote or an impaired replica has.
        let promotable = reports().filter(|&(node, data)| may_succeed(shard, node, data));
        let needed_offset = match shard.ack_mode {
            AckMode::Async => promotable.map(|(_, data)| data.position.offset).max()?,
            AckMode::Durable => 0,
        };
        let eligible = reports().filter_map(|(node, data)| {
            let was_linked = shard.ack_mode == AckMode::Durable
                || cx.now <= cx.detector.linked_at(node) + self.impaired_ms + STALE_MS;
            let is_eligible = may_succeed(shard, node, data)
                && was_linked
                && data.position.offset >= needed_offset;
            (is_eligible && cx.status_of(node).impairment.is_none()).then_some((
                cx.local.remoteness(cx.local.id(), node),
                std::cmp::Reverse(data.position.offset),
                data.priority,
                node,
            ))
        });
        eligible.min().map(|(.., node)| node)
    }
}
