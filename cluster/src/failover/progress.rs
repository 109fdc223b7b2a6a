//! Logs and records failovers.
//!
//! Each step is logged once, by the node that performs it. A new primary includes the record of its promotion in its
//! pings, so the voters and the shard's members learn it too.

use super::{Effect, Failover};
use crate::id::{NodeId, ShardId};
use crate::view::Verdict;

/// How long after FORCE or TAKEOVER a promotion is attributed to that command.
const FORCED_MS: u64 = 10_000;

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
    /// This primary cannot serve, and asks the node to take over.
    SteppingDown,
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
pub(super) struct PendingPromotion {
    shard: ShardId,
    epoch: u64,
    cause: Cause,
    from: NodeId,
    started_at: u64,
}

/// The last FORCE or TAKEOVER that this node received.
#[derive(Debug, Clone, Copy)]
pub(super) struct Forced {
    /// Whether [`Effect::PrimaryDrained`] has been emitted.
    pub(super) is_drained: bool,
    pub(super) cause: Cause,
    pub(super) at: u64,
}

/// The stage of a planned failover that involves this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HandoverState {
    #[default]
    Idle,
    WaitingForSync,
    InProgress,
}

impl HandoverState {
    /// Returns Redis's `master_failover_state`.
    pub fn name(self) -> &'static str {
        match self {
            HandoverState::InProgress => "failover-in-progress",
            HandoverState::Idle => "no-failover",
            HandoverState::WaitingForSync => "waiting-for-sync",
        }
    }
}

impl Failover {
    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    pub(super) fn force(&mut self, client: u64, is_takeover: bool, now: u64) {
        let cause = match is_takeover {
            true => Cause::Takeover,
            false => Cause::Forced,
        };
        self.forced = Some(Forced {
            cause,
            at: now,
            is_drained: false,
        });
        let was_awaiting_replicas = is_takeover && self.accept_own_data();
        let is_current = self.log_view.as_ref().is_some_and(|view| view.is_current);
        self.effects.push(
            match was_awaiting_replicas && is_current && self.reaches_quorum() {
                true => Effect::Reply {
                    client,
                    outcome: Ok(()),
                },
                false => Effect::Force {
                    client,
                    is_takeover,
                    is_in_sync: self.advertised_data().is_some_and(|data| data.is_complete),
                },
            },
        );
    }

    /// Whether an operator's TAKEOVER has just promoted this node.
    pub(super) fn has_taken_over(&self) -> bool {
        (self.pending_promotion).is_some_and(|promotion| promotion.cause == Cause::Takeover)
    }

    pub(super) fn log_step(
        &mut self,
        stage: Stage,
        shard: ShardId,
        node: NodeId,
        reason: &'static str,
    ) {
        let epoch = self.shard(shard).map(|state| state.epoch);
        self.effects.push(Effect::Step(Step {
            stage,
            shard,
            epoch: epoch.unwrap_or_default(),
            node,
            reason,
        }));
    }

    /// Logs changed verdicts of primaries that own slots.
    pub(super) fn log_verdicts(&mut self, changed: &[(NodeId, Verdict)]) {
        for &(node, verdict) in changed {
            let Some(shard) = self
                .shard_of_primary(node)
                .filter(|&shard| self.holds_data(shard))
            else {
                continue;
            };
            match verdict {
                Verdict::Reachable => {}
                Verdict::Suspected => {
                    let reason = match self.detector.has_exited(node) {
                        true => "the primary's process has exited",
                        false => "the primary missed heartbeats",
                    };
                    self.log_step(Stage::Suspected, shard, node, reason);
                }
                Verdict::Failed => {
                    let reason = "a majority of the voters cannot reach the primary";
                    self.log_step(Stage::Failed, shard, node, reason);
                }
            }
        }
    }

    /// Returns this node's shard and that shard's primary.
    pub(super) fn shard_and_primary(&self) -> Option<(ShardId, NodeId)> {
        let shard = self.role(self.myself)?.shard()?;
        Some((shard, self.shard(shard)?.primary))
    }

    /// Detects a change of primary. `before` is the previous result of [`Failover::shard_and_primary`].
    pub(super) fn detect_primary_change(&mut self, before: Option<(ShardId, NodeId)>, now: u64) {
        let after = self.shard_and_primary();
        if before == after {
            return;
        }
        self.pending_promotion = None;
        self.reconnect_epoch = None;
        let (Some((before, from)), Some((shard, to))) = (before, after) else {
            return;
        };
        if before != shard {
            return;
        }
        let epoch = self.shard(shard).map(|state| state.epoch);
        let epoch = epoch.unwrap_or_default();
        if to != self.myself {
            self.reconnect_epoch = Some(epoch);
            return;
        }
        let (cause, started_at) = self.cause(from, now);
        self.pending_promotion = Some(PendingPromotion {
            shard,
            epoch,
            cause,
            from,
            started_at,
        });
        self.log_step(Stage::Promoted, shard, to, cause.name());
    }

    /// Returns the cause and start time of the failover that promoted this node.
    fn cause(&self, from: NodeId, now: u64) -> (Cause, u64) {
        let forced = self.forced.filter(|forced| now < forced.at + FORCED_MS);
        match (self.handovers.proposed(), forced) {
            (Some(planned), _) => planned,
            (None, Some(Forced { cause, at, .. })) => (cause, at),
            (None, None) => {
                let last_seen_at = self.detector.reported_at(from);
                (
                    Cause::Automatic,
                    if last_seen_at > 0 { last_seen_at } else { now },
                )
            }
        }
    }

    pub(super) fn check_failover_completion(&mut self, now: u64, unix_ms: u64) {
        if let Some(promotion) = self.pending_promotion
            && self.authority.is_valid(now)
        {
            let PendingPromotion {
                shard,
                epoch,
                cause,
                from,
                started_at,
            } = promotion;
            (self.pending_promotion, self.forced) = (None, None);
            let last_failover = FailoverRecord {
                epoch,
                cause,
                from,
                to: self.myself,
                at_ms: unix_ms,
                took_ms: now.saturating_sub(started_at),
            };
            self.log_step(Stage::Serving, shard, self.myself, cause.name());
            self.record_failover(shard, last_failover);
        }
        let Some((shard, primary)) = self.shard_and_primary() else {
            return;
        };
        let known = self.last_failovers.get(&shard).copied();
        let known = known.filter(|known| Some(known.epoch) == self.reconnect_epoch);
        if let Some(known) = known
            && self.data.is_some_and(|data| data.is_linked)
        {
            self.reconnect_epoch = None;
            self.log_step(Stage::Replicating, shard, primary, known.cause.name());
        }
    }

    /// Stores a failover record if it is newer than the known one.
    pub(super) fn record_failover(&mut self, shard: ShardId, last_failover: FailoverRecord) {
        let known = self.last_failovers.get(&shard);
        if known.is_none_or(|known| known.epoch < last_failover.epoch) {
            self.last_failovers.insert(shard, last_failover);
            self.effects.push(Effect::FailoverCompleted {
                shard,
                last_failover,
            });
        }
    }

    /// Returns the record of the failover that promoted this node, if any.
    pub(super) fn own_promotion(&self, shard: ShardId) -> Option<FailoverRecord> {
        let last_failover = self.last_failovers.get(&shard).copied();
        last_failover.filter(|last_failover| last_failover.to == self.myself)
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
            Stage::SteppingDown => "stepping-down",
            Stage::Waiting => "waiting",
        }
    }
}
