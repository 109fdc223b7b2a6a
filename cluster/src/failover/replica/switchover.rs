//! A switchover is CLUSTER FAILOVER without FORCE: the primary pauses writes, and the replica catches up and is promoted.
//!
//! ```text
//!   replica                                     primary
//!   Requested{attempt, epoch} ──────────────────▶ pauses writes
//!   catches up to the position ◀─────────────── Paused{attempt, position}
//!   proposes its promotion ────▶ Raft log ────▶ applies it and becomes a replica
//! ```
//!
//! No write is lost, because the replica times out before the primary resumes. Either side can abort until the
//! promotion is proposed. In a pair, a proposal can outlast the pause; see `primary/restart.rs`.

use super::Replica;
use crate::failover::{
    Cause, Context, Effect, LocalView, Message, Position, Primary, RETRY_MS, SeqNo,
    SwitchoverMessage, SwitchoverState,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::topology::{Role, Shard};
use crate::view::Verdict;

/// How long a replica tries to take over, as in Redis.
pub const TIMEOUT_MS: u64 = 5000;
/// After a failed switchover, requests from the Raft leader are ignored for this many times its duration, because each
/// attempt pauses writes.
const DRAIN_BACKOFF: u64 = 4;

/// The initiator of a switchover.
#[derive(Debug, Clone, Copy)]
pub(in crate::failover) enum Requester {
    /// A local client, which waits for the result.
    Client(u64),
    /// A local client that wants a forced failover if the primary is down.
    ForcingClient(u64),
    /// The primary, which is shutting down.
    Primary { offer: SeqNo },
    /// The deployment itself, because the primary is draining (marked for removal) or outside the home region.
    Planner,
}

/// The replica's side of a switchover.
#[derive(Debug)]
pub(super) struct Request {
    requester: Requester,
    attempt: SeqNo,
    primary: NodeId,
    shard: ShardId,
    epoch: u64,
    /// The shard's epoch and revision when the switchover started. The revision changes with the primary and with the set
    /// of replicas that may be promoted.
    first_epoch: u64,
    revision: u64,
    started_at: u64,
    requested_at: u64,
    /// The position at which the primary paused.
    target: Option<Position>,
    is_proposed: bool,
}

impl Request {
    fn cause(&self) -> Cause {
        match self.requester {
            Requester::Client(_) | Requester::ForcingClient(_) | Requester::Planner => {
                Cause::Planned
            }
            Requester::Primary { .. } => Cause::Shutdown,
        }
    }
}

impl Replica {
    /// Returns the cause and start time of the switchover if this node has proposed its promotion.
    pub(in crate::failover) fn proposed(&self) -> Option<(Cause, u64)> {
        let request = self.request.as_ref().filter(|request| request.is_proposed);
        request.map(|request| (request.cause(), request.started_at))
    }

    /// Whether the promotion of a switchover that has timed out may still be committed.
    pub(in crate::failover) fn has_open_proposal(&self, local: &LocalView) -> bool {
        let shard = local.member_shard();
        shard.is_some_and(|(_, shard)| Some(shard.epoch) == self.abandoned_epoch)
    }

    /// Returns the state as shown in INFO.
    pub(in crate::failover) fn switchover_state(&self) -> SwitchoverState {
        match &self.request {
            Some(request) if request.is_proposed => SwitchoverState::InProgress,
            Some(_) => SwitchoverState::WaitingForSync,
            None => SwitchoverState::Idle,
        }
    }

    /// Whether the primary can still end this switchover. It cannot after the proposal, which may be committed.
    fn may_cancel(&self, from: NodeId, attempt: SeqNo) -> bool {
        self.request.as_ref().is_some_and(|request| {
            (request.primary, request.attempt) == (from, attempt) && !request.is_proposed
        })
    }

    /// Discards the pause position when the link to the primary is lost, because a pause does not survive a restart.
    pub(in crate::failover) fn forget_pause_position(&mut self, node: NodeId) {
        let request = self.request.as_mut();
        if let Some(request) = request.filter(|request| request.primary == node) {
            request.target = None;
        }
    }

    /// Starts a switchover to this node for a client.
    pub(in crate::failover) fn request(&mut self, requester: Requester, cx: &mut Context<'_>) {
        match self.new_request(requester, cx) {
            Ok(request) => self.request = Some(request),
            Err(refusal) => self.reply(requester, Err(refusal), cx),
        }
    }

    /// Handles the primary's offer. No refusal is sent: the primary times out and tries the next replica.
    fn on_offer(&mut self, from: NodeId, offer: SeqNo, epoch: u64, cx: &mut Context<'_>) {
        // The offer may have crossed the heartbeat that reports the defect. Only the log says whether the primary has files.
        let is_better_kept = cx.local.can_lose_voter() && !cx.local.is_diskless(from);
        if cx.local.health().is_harmful && is_better_kept {
            return;
        }
        if let Ok(request) = self.new_request(Requester::Primary { offer }, cx)
            && (request.primary, request.epoch) == (from, epoch)
        {
            self.request = Some(request);
        }
    }

    /// Starts a switchover, unless the request is outdated.
    pub(in crate::failover) fn on_drain_request(&mut self, cx: &mut Context<'_>) {
        let primary = cx.local.log().zip(cx.local.shard_and_primary());
        if cx.now >= self.next_drain_at
            && primary.is_some_and(|(view, (_, primary))| view.topology.is_draining(primary))
        {
            self.request(Requester::Planner, cx);
        }
    }

    /// Continues the switchover at the new epoch if the shard has received slots meanwhile. The promotion would otherwise be refused,
    /// and writes would stay paused until the timeout.
    pub(in crate::failover) fn follow_epoch(&mut self, cx: &mut Context<'_>) {
        let Some(request) = &mut self.request else {
            return;
        };
        let is_newer = |it: &&Shard| it.primary == request.primary && it.epoch > request.epoch;
        let Some(shard) = cx.local.shard(request.shard).filter(is_newer) else {
            return;
        };
        let expected = std::mem::replace(&mut request.epoch, shard.epoch);
        request.is_proposed = false;
        // At a new revision this replica may lack the imported keys. Cancelling lets the primary resume at once.
        if shard.revision != request.revision {
            let (shard, epoch) = (request.shard, shard.epoch);
            let refusal = Refusal::StaleEpoch {
                shard,
                epoch,
                expected,
            };
            self.finish_request(Err(refusal), cx);
        }
    }

    fn new_request(&mut self, requester: Requester, cx: &Context<'_>) -> Result<Request, Refusal> {
        if self.request.is_some() {
            return Err(Refusal::FailoverInProgress);
        }
        if cx.own.is_stopping {
            return Err(Refusal::ShuttingDown);
        }
        let Some(Role::Replica(shard)) = cx.local.role(cx.local.id()) else {
            return Err(Refusal::NotReplica);
        };
        let Some(own_shard) = cx.local.shard(shard) else {
            return Err(Refusal::UnknownPrimary);
        };
        // A requester that falls back to FORCE need not wait for the failure detector.
        let is_disconnected = matches!(requester, Requester::ForcingClient(_))
            && !cx.detector.has_link(own_shard.primary);
        if is_disconnected || cx.detector.verdict(own_shard.primary) != Verdict::Reachable {
            return Err(Refusal::PrimaryDown);
        }
        // A linked replica is incomplete only if it differs from its primary, and then catching up does not help.
        let data = cx.local.data();
        let differs = data.is_some_and(|it| it.is_linked && !it.is_complete);
        if differs || !own_shard.may_promote(cx.local.id()) {
            return Err(Refusal::NotInSync);
        }
        self.attempts += 1;
        Ok(Request {
            requester,
            attempt: cx.local.seq_no(self.attempts),
            primary: own_shard.primary,
            shard,
            epoch: own_shard.epoch,
            first_epoch: own_shard.epoch,
            revision: own_shard.revision,
            started_at: cx.now,
            requested_at: 0,
            target: None,
            is_proposed: false,
        })
    }

    fn reply(&mut self, requester: Requester, outcome: Result<(), Refusal>, cx: &mut Context<'_>) {
        match (requester, outcome) {
            (Requester::Primary { .. } | Requester::Planner, _) => {}
            (Requester::ForcingClient(client), Err(Refusal::PrimaryDown)) => {
                self.force(client, false, cx.local.ticked_at(), cx);
            }
            (Requester::Client(client) | Requester::ForcingClient(client), outcome) => {
                cx.local.emit(Effect::Reply { client, outcome });
            }
        }
    }

    pub(in crate::failover) fn advance_request(
        &mut self,
        own_primary: &mut Primary,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now;
        let Some(request) = &self.request else {
            return;
        };
        if let Some(outcome) = self.outcome(request, cx) {
            return self.finish_request(outcome, cx);
        }
        // Without a live replication link, the same offset may refer to different data.
        let data = cx.local.data();
        let data = data.filter(|data| data.is_linked && data.is_complete);
        // A new primary cannot serve right after a voter change, and a replica cannot catch up without its link. Do not
        // pause writes in either case.
        let may_start = (cx.local.is_in_every_quorum() || cx.are_voters_settled) && data.is_some();
        let Some(request) = &mut self.request else {
            return;
        };
        if data.is_none() && !Bug::EarlySwitchover.is_planted() {
            // The primary may have restarted and resumed writes, so request its position again.
            request.target = None;
        }
        let has_caught_up = |target: Position| {
            let is_own = |epoch| (request.first_epoch..=request.epoch).contains(&epoch);
            let is_same_stream =
                |epoch| epoch == target.epoch || (is_own(epoch) && is_own(target.epoch));
            let has_all = |at: Position| is_same_stream(at.epoch) && at.offset >= target.offset;
            data.is_some_and(|data| has_all(data.position)) || Bug::EarlySwitchover.is_planted()
        };
        if request.target.is_some_and(has_caught_up) && !request.is_proposed {
            assert!(
                now < request.started_at + TIMEOUT_MS,
                "a replica proposes its promotion only while the primary's pause still lasts"
            );
            request.is_proposed = true;
            let Request { shard, epoch, .. } = *request;
            let reason = request.cause().name();
            cx.local.promote(shard, epoch, cx.local.id(), reason);
        } else if request.target.is_none() && may_start && now >= request.requested_at + RETRY_MS {
            request.requested_at = now;
            let (primary, attempt, epoch) = (request.primary, request.attempt, request.epoch);
            let offer = match request.requester {
                Requester::Client(_) | Requester::ForcingClient(_) | Requester::Planner => None,
                Requester::Primary { offer } => Some(offer),
            };
            if offer.is_none() {
                own_primary.promise_retention(primary, cx.local);
            }
            let pause_request = SwitchoverMessage::Requested {
                attempt,
                epoch,
                offer,
            };
            cx.local.send(primary, Message::Switchover(pause_request));
        }
    }

    fn finish_request(&mut self, outcome: Result<(), Refusal>, cx: &mut Context<'_>) {
        let Some(request) = self.request.take() else {
            return;
        };
        if outcome.is_err() {
            let ticked_at = cx.local.ticked_at();
            let took = ticked_at.saturating_sub(request.started_at).min(TIMEOUT_MS);
            self.next_drain_at = ticked_at + DRAIN_BACKOFF * took;
            if request.is_proposed {
                self.abandoned_epoch = Some(request.epoch);
            } else {
                let (primary, attempt) = (request.primary, request.attempt);
                let cancelled = SwitchoverMessage::Cancelled { attempt };
                cx.local.send(primary, Message::Switchover(cancelled));
            }
        }
        self.reply(request.requester, outcome, cx);
    }

    /// Returns the result of the switchover, or `None` while it is in progress.
    fn outcome(&self, request: &Request, cx: &Context<'_>) -> Option<Result<(), Refusal>> {
        let own_shard = cx.local.topology()?.shards().get(&request.shard);
        match own_shard {
            Some(own_shard) if own_shard.primary == cx.local.id() => return Some(Ok(())),
            Some(own_shard) if own_shard.primary == request.primary => {}
            _ => return Some(Err(Refusal::PrimaryChanged)),
        }
        if cx.own.is_stopping && !request.is_proposed {
            return Some(Err(Refusal::ShuttingDown));
        }
        let is_down = cx.detector.verdict(request.primary) != Verdict::Reachable;
        if is_down
            && !request.is_proposed
            && matches!(request.requester, Requester::ForcingClient(_))
        {
            return Some(Err(Refusal::PrimaryDown));
        }
        // The parameter can only shorten the wait, because the primary's pause must outlast it.
        let timeout_ms = match request.requester {
            Requester::Client(_) if !request.is_proposed => {
                TIMEOUT_MS.min(cx.local.settings().manual_failover_timeout_ms)
            }
            _ => TIMEOUT_MS,
        };
        if cx.now < request.started_at + timeout_ms {
            return None;
        }
        let is_impaired = cx.status_of(request.primary).impairment.is_some();
        Some(Err(match (request.target, request.is_proposed) {
            (_, true) => Refusal::PromotionTimedOut,
            _ if is_impaired => Refusal::PrimaryDown,
            (None, _) if request.requested_at > 0 => Refusal::PauseTimedOut,
            _ => Refusal::CatchUpTimedOut,
        }))
    }

    /// CLUSTER FAILOVER ABORT.
    pub(in crate::failover) fn abort(&mut self, client: u64, cx: &mut Context<'_>) {
        let outcome = match &self.request {
            Some(request) if request.is_proposed => Err(Refusal::AlreadyProposed),
            Some(_) => Ok(()),
            None => Err(Refusal::NothingToAbort),
        };
        if outcome.is_ok() {
            self.finish_request(Err(Refusal::Aborted), cx);
        }
        self.reply(Requester::Client(client), outcome, cx);
    }

    pub(in crate::failover) fn on_switchover_message(
        &mut self,
        from: NodeId,
        message: SwitchoverMessage,
        cx: &mut Context<'_>,
    ) {
        match message {
            SwitchoverMessage::Declined { attempt } => {
                if self.may_cancel(from, attempt)
                    && let Some(request) = self.request.take()
                {
                    self.reply(request.requester, Err(Refusal::PrimaryDeclined), cx);
                }
            }
            SwitchoverMessage::Paused { attempt, position } => {
                if let Some(request) = &mut self.request
                    && (request.primary, request.attempt) == (from, attempt)
                {
                    request.target = request.target.or(Some(position));
                }
            }
            SwitchoverMessage::Requested { .. } | SwitchoverMessage::Cancelled { .. } => {}
            SwitchoverMessage::Drain => self.on_drain_request(cx),
            SwitchoverMessage::Offered { offer, epoch } => self.on_offer(from, offer, epoch, cx),
            SwitchoverMessage::AbortRequested { attempt } => {
                if self.may_cancel(from, attempt) {
                    self.finish_request(Err(Refusal::PrimaryAborted), cx);
                }
            }
        }
    }
}
