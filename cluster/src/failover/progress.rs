//! Logs and records failovers.
//!
//! Each step is logged once, by the node that performs it. A new primary includes the record of its promotion in its
//! pings, so the voters and the shard's members learn it too.

use std::collections::BTreeMap;

use super::{Authority, Detector, Effect, LocalView, Now, Replica};
use crate::id::{NodeId, ShardId};
use crate::view::Verdict;

/// The cause of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Cause {
    /// The voters detected that the primary had failed.
    Automatic,
    /// CLUSTER FAILOVER.
    Planned,
    /// The primary was shutting down.
    Shutdown,
    /// CLUSTER FAILOVER FORCE.
    Forced,
    /// CLUSTER FAILOVER TAKEOVER.
    Takeover,
}

impl Cause {
    pub const ALL: [Cause; 5] = [
        Cause::Automatic,
        Cause::Planned,
        Cause::Shutdown,
        Cause::Forced,
        Cause::Takeover,
    ];

    /// Returns the name shown in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Automatic => "automatic",
            Cause::Planned => "planned",
            Cause::Shutdown => "shutdown",
            Cause::Forced => "forced",
            Cause::Takeover => "takeover",
        }
    }
}

/// A completed failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FailoverRecord {
    /// The shard's epoch after the promotion.
    pub epoch: u64,
    pub cause: Cause,
    pub from: NodeId,
    pub to: NodeId,
    /// Unix time of completion, on the new primary's clock.
    pub at_ms: u64,
    /// Duration since the last contact with `from`, or since the failover was requested.
    pub took_ms: u64,
}

/// A stage of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// This node suspects the primary.
    Suspected,
    /// A quorum suspects the primary.
    Failed,
    /// A quorum has promised not to extend the primary's lease.
    Fenced,
    /// The promotion of `node` has been proposed.
    Proposed,
    /// The promotion is committed.
    Promoted,
    /// The new primary holds the lease.
    Serving,
    /// This node replicates from the new primary.
    Replicating,
    /// `node` is being moved to this shard as a replica. Not part of a failover.
    ReplicaMigration,
    /// `node` stays out of the in-sync set for a while. Not part of a failover.
    ReadmissionDelayed,
    /// `node` leaves the in-sync set because it keeps delaying replies. Not part of a failover.
    SlowReplica,
    /// This primary cannot serve, and asks the node to take over.
    SteppingDown,
    /// The primary is outside the home region, and asks the node to take over.
    MovingHome,
    /// The shard has no serving primary, and no node can be promoted safely.
    Waiting,
}

/// A failover step to log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub stage: Stage,
    pub shard: ShardId,
    /// The shard's epoch: the old one before the promotion, the new one after it.
    pub epoch: u64,
    /// The node that the step concerns.
    pub node: NodeId,
    pub reason: &'static str,
}

/// This node has been promoted but may not serve yet.
#[derive(Debug, Clone, Copy)]
struct PendingPromotion {
    shard: ShardId,
    epoch: u64,
    cause: Cause,
    from: NodeId,
    started_at: u64,
}

/// The stage of a planned failover that involves this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SwitchoverState {
    #[default]
    Idle,
    WaitingForSync,
    InProgress,
}

impl SwitchoverState {
    /// Returns Redis's `master_failover_state`.
    pub fn name(self) -> &'static str {
        match self {
            SwitchoverState::InProgress => "failover-in-progress",
            SwitchoverState::Idle => "no-failover",
            SwitchoverState::WaitingForSync => "waiting-for-sync",
        }
    }
}

/// The progress of a failover of this node's shard, and the latest known failover of each shard.
#[derive(Debug, Default)]
pub(super) struct FailoverHistory {
    pending_promotion: Option<PendingPromotion>,
    /// The epoch of a new primary that this replica has yet to connect to.
    reconnect_epoch: Option<u64>,
    last_failovers: BTreeMap<ShardId, FailoverRecord>,
}

impl FailoverHistory {
    /// Whether an operator's TAKEOVER has just promoted this node.
    pub(super) fn has_taken_over(&self) -> bool {
        (self.pending_promotion).is_some_and(|promotion| promotion.cause == Cause::Takeover)
    }

    /// Whether this node has just been promoted, although no command or switchover is waiting for that.
    pub(super) fn is_promoted_unasked(&self) -> bool {
        (self.pending_promotion).is_some_and(|promotion| promotion.cause == Cause::Automatic)
    }

    /// Detects a change of primary. `before` is the previous result of [`LocalView::shard_and_primary`], and
    /// `requested` is [`Replica::requested_promotion`].
    pub(super) fn detect_primary_change(
        &mut self,
        before: Option<(ShardId, NodeId)>,
        requested: Option<(Cause, u64)>,
        local: &mut LocalView,
        detector: &Detector,
    ) {
        let after = local.shard_and_primary();
        if before == after {
            return;
        }
        self.pending_promotion = None;
        self.reconnect_epoch = None;
        let (Some((before, from)), Some((shard, to))) = (before, after) else {
            return;
        };
        // A removed replica is left alone in its shard, which is no promotion.
        if before != shard || local.role(from).is_none() && local.member_count() == Some(1) {
            return;
        }
        let epoch = local.shard(shard).map_or(0, |state| state.epoch);
        if to != local.id() {
            self.reconnect_epoch = Some(epoch);
            return;
        }
        // A node that has not heard from the old primary has been without it at least since its own start.
        let last_seen_at = detector.reported_at(from).max(local.started_at());
        let (cause, started_at) = requested.unwrap_or((Cause::Automatic, last_seen_at));
        self.pending_promotion = Some(PendingPromotion {
            shard,
            epoch,
            cause,
            from,
            started_at,
        });
        local.log_step(Stage::Promoted, shard, to, cause.name());
    }

    pub(super) fn check_completion(
        &mut self,
        now: Now,
        authority: Authority,
        local: &mut LocalView,
        replica: &mut Replica,
    ) {
        if authority.is_valid(now.ms)
            && let Some(promotion) = self.pending_promotion.take()
        {
            let PendingPromotion { shard, cause, .. } = promotion;
            replica.forget_force();
            let last_failover = FailoverRecord {
                epoch: promotion.epoch,
                cause,
                from: promotion.from,
                to: local.id(),
                at_ms: now.unix_ms,
                took_ms: now.ms.saturating_sub(promotion.started_at),
            };
            local.log_step(Stage::Serving, shard, local.id(), cause.name());
            self.record(shard, last_failover, local);
        }
        let Some((shard, primary)) = local.shard_and_primary() else {
            return;
        };
        if let Some(known) = self.latest(shard)
            && Some(known.epoch) == self.reconnect_epoch
            && local.is_linked()
        {
            self.reconnect_epoch = None;
            local.log_step(Stage::Replicating, shard, primary, known.cause.name());
        }
    }

    /// Stores a failover record if it is newer than the known one.
    pub(super) fn record(&mut self, shard: ShardId, new: FailoverRecord, local: &mut LocalView) {
        if self.latest(shard).is_none_or(|old| old.epoch < new.epoch) {
            self.last_failovers.insert(shard, new);
            local.emit(Effect::FailoverCompleted {
                shard,
                last_failover: new,
            });
        }
    }

    /// Returns the latest known failover of a shard.
    pub(super) fn latest(&self, shard: ShardId) -> Option<FailoverRecord> {
        self.last_failovers.get(&shard).copied()
    }
}

/// Logs changed verdicts of primaries that own slots.
pub(super) fn log_verdicts(
    changed: &[(NodeId, Verdict)],
    local: &mut LocalView,
    detector: &Detector,
) {
    for &(node, verdict) in changed {
        let Some(shard) = local.shard_with_data(node) else {
            continue;
        };
        match verdict {
            Verdict::Reachable => {}
            // The step would become the failover's reason in the history, although this node has seen nothing.
            Verdict::Suspected if detector.reported_at(node) == 0 => {}
            Verdict::Suspected => {
                let reason = match detector.has_exited(node) {
                    true => "the primary's process has exited",
                    false => "the primary missed heartbeats",
                };
                local.log_step(Stage::Suspected, shard, node, reason);
            }
            Verdict::Failed => {
                let reason = "a majority of the voters cannot reach the primary";
                local.log_step(Stage::Failed, shard, node, reason);
            }
        }
    }
}

impl Stage {
    /// Returns the name of the step in the log.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Suspected => "suspected",
            Stage::Failed => "failed",
            Stage::Fenced => "fenced",
            Stage::Proposed => "proposed",
            Stage::Promoted => "promoted",
            Stage::Serving => "serving",
            Stage::Replicating => "replicating",
            Stage::ReplicaMigration => "reassigned",
            Stage::ReadmissionDelayed => "readmission-delayed",
            Stage::SlowReplica => "slow-replica",
            Stage::SteppingDown => "stepping-down",
            Stage::MovingHome => "moving-home",
            Stage::Waiting => "waiting",
        }
    }
}
