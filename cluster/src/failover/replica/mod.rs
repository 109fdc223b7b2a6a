//! The replica: it takes over when a client, its primary or the planner requests that.

mod switchover;

use self::switchover::Request;
use crate::failover::context::may_succeed;
use crate::failover::{Cause, Context, Effect, MoveHome, StepDown};
use crate::id::NodeId;

pub(super) use self::switchover::Requester;
pub use self::switchover::TIMEOUT_MS;

/// How long after FORCE or TAKEOVER a promotion is attributed to that command.
const FORCED_MS: u64 = 10_000;
/// Interval between proposals of the same promotion.
const PROPOSAL_MS: u64 = 1000;
/// A row of step-downs ends this long after the last one.
const STEP_DOWNS_MS: u64 = 600_000;

/// The last FORCE or TAKEOVER that this node received.
#[derive(Debug, Clone, Copy)]
struct Forced {
    /// Whether [`Effect::PrimaryDrained`] has been emitted.
    is_drained: bool,
    cause: Cause,
    at: u64,
}

/// A node's state as a replica.
#[derive(Debug, Default)]
pub(super) struct Replica {
    request: Option<Request>,
    /// Number of switchovers started.
    attempts: u64,
    /// When the Raft leader may start another switchover.
    next_drain_at: u64,
    /// The epoch of the last promotion that this node proposed and then stopped waiting for.
    abandoned_epoch: Option<u64>,
    forced: Option<Forced>,
    /// The last step-down that this node accepted, and when.
    accepted: Option<(StepDown, u64)>,
    /// The last request to move home that this node has logged.
    logged_move: Option<MoveHome>,
}

impl Replica {
    /// Returns the cause and the start time of the promotion that a switchover or an operator is waiting for.
    pub(super) fn requested_promotion(&self, now: u64) -> Option<(Cause, u64)> {
        let forced = self.forced.filter(|forced| now < forced.at + FORCED_MS);
        self.proposed().or(forced.map(|it| (it.cause, it.at)))
    }

    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    pub(super) fn force(&mut self, client: u64, is_takeover: bool, now: u64, cx: &mut Context<'_>) {
        self.record_force(is_takeover, now);
        cx.local.emit(Effect::Force {
            client,
            is_takeover,
            is_in_sync: cx.own.data.is_some_and(|data| data.is_complete),
        });
    }

    pub(super) fn record_force(&mut self, is_takeover: bool, now: u64) {
        let cause = match is_takeover {
            true => Cause::Takeover,
            false => Cause::Forced,
        };
        self.forced = Some(Forced {
            cause,
            at: now,
            is_drained: false,
        });
    }

    pub(super) fn forget_force(&mut self) {
        self.forced = None;
    }

    /// Lets a forced failover proceed once this replica has all that its exited primary has sent.
    pub(super) fn report_drained_primary(&mut self, cx: &mut Context<'_>) {
        if let Some(forced) = self.forced.as_mut().filter(|it| !it.is_drained)
            && let Some((_, primary)) = cx.local.shard_and_primary()
            && primary != cx.local.id()
            && cx.detector.has_exited(primary)
            && cx.local.data().is_some_and(|data| !data.is_linked)
        {
            forced.is_drained = true;
            cx.local.emit(Effect::PrimaryDrained(primary));
        }
    }

    /// Proposes the promotion that an impaired primary requests; see `primary/step_down.rs`.
    pub(super) fn accept_step_down(
        &mut self,
        from: NodeId,
        request: StepDown,
        cx: &mut Context<'_>,
    ) {
        let Some((id, shard)) = cx.local.member_shard() else {
            return;
        };
        let is_eligible = (shard.primary, shard.epoch) == (from, request.epoch)
            && (cx.own.data).is_some_and(|data| may_succeed(shard, cx.local.id(), data));
        let is_due = self
            .accepted
            .is_none_or(|(_, at)| cx.now >= at + PROPOSAL_MS);
        // A primary that claims its lease again has abandoned the attempt.
        if is_eligible && is_due && !cx.detector.claims_lease(from) {
            self.accepted = Some((request, cx.now));
            let reason = request.impairment.describe();
            cx.local.promote(id, request.epoch, cx.local.id(), reason);
        }
    }

    /// Returns the length of the row of step-downs that has promoted this node.
    pub(super) fn step_downs(&self, now: u64) -> u32 {
        let recent = self.accepted.filter(|&(_, at)| now < at + STEP_DOWNS_MS);
        recent.map_or(0, |(request, _)| request.step_downs)
    }

    /// Starts the switchover that a primary outside the home region requests; see `primary/home.rs`.
    pub(super) fn on_move_home(&mut self, from: NodeId, request: MoveHome, cx: &mut Context<'_>) {
        let Some((id, shard)) = cx.local.member_shard() else {
            return;
        };
        let myself = cx.local.id();
        let is_current = (shard.primary, shard.epoch) == (from, request.epoch);
        // Two nodes whose flags name each other's region would pass the role back and forth.
        let disagrees = cx.local.home_region().is_some() && !cx.local.is_at_home(myself);
        // Without these, the primary would pause its writes for a promotion that cannot be committed or cannot serve.
        let leader = cx.local.log().and_then(|view| view.leader);
        let is_connected = cx.reaches_quorum()
            && leader.is_some_and(|it| it == myself || !cx.detector.suspects_node(it));
        if is_current && !disagrees && is_connected {
            request.log_once(id, myself, &mut self.logged_move, cx.local);
            self.request(Requester::Planner, cx);
        }
    }
}
