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
//! promotion is proposed. In a pair, a proposal can outlast the pause; see `restart.rs`.

use super::{
    Cause, Effect, Failover, LocalView, Message, Position, RETRY_MS, SeqNo, Shutdown,
    SwitchoverState,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::topology::Role;
use crate::view::Verdict;

/// How long a replica tries to take over, as in Redis.
pub const TIMEOUT_MS: u64 = 5000;
/// How much longer than [`TIMEOUT_MS`] the primary stays paused, since a late proposal may still be committed.
const PAUSE_MARGIN_MS: u64 = 1000;
/// After a failed switchover, requests from the Raft leader are ignored for this many times its duration, because each
/// attempt pauses writes.
const DRAIN_BACKOFF: u64 = 4;

/// The initiator of a switchover.
#[derive(Debug, Clone, Copy)]
pub(super) enum Requester {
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
struct Request {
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

/// The primary's side of a switchover.
#[derive(Debug)]
struct Pause {
    replica: NodeId,
    attempt: SeqNo,
    until: u64,
    position: Option<Position>,
    /// Set while the primary is trying to abort.
    pending_abort: Option<PendingAbort>,
}

/// The primary's attempt to abort a switchover.
#[derive(Debug, Default)]
struct PendingAbort {
    /// The clients waiting for the result.
    clients: Vec<u64>,
    sent_at: u64,
}

/// A message of the switchover protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SwitchoverMessage {
    /// The replica requests a write pause. `offer` is set if it responds to the primary's offer.
    #[serde(rename = "Asked")]
    Requested {
        attempt: SeqNo,
        epoch: u64,
        offer: Option<SeqNo>,
    },
    /// The primary refuses the request.
    Declined { attempt: SeqNo },
    /// The primary has paused writes at this position.
    Paused { attempt: SeqNo, position: Position },
    /// The replica has given up, so the primary may resume writes.
    #[serde(rename = "CalledOff")]
    Cancelled { attempt: SeqNo },
    /// The primary is shutting down and offers its role.
    Offered { offer: SeqNo, epoch: u64 },
    /// The primary wants the replica to cancel, unless it has already proposed.
    #[serde(rename = "Recalled")]
    AbortRequested { attempt: SeqNo },
    /// The Raft leader asks the replica to take over from its draining primary.
    Drain,
}

/// A node's switchover state as a replica.
#[derive(Debug, Default)]
pub(super) struct Switchovers {
    request: Option<Request>,
    /// Number of switchovers started.
    attempts: u64,
    /// When the Raft leader may start another switchover.
    next_drain_at: u64,
    /// The epoch of the last promotion that this node proposed and then stopped waiting for.
    abandoned_epoch: Option<u64>,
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

impl Switchovers {
    /// Returns the cause and start time of the switchover if this node has proposed its promotion.
    pub(super) fn proposed(&self) -> Option<(Cause, u64)> {
        let request = self.request.as_ref().filter(|request| request.is_proposed);
        request.map(|request| (request.cause(), request.started_at))
    }

    /// Whether the promotion of a switchover that has timed out may still be committed.
    pub(super) fn has_open_proposal(&self, local: &LocalView) -> bool {
        let shard = local
            .shard_and_primary()
            .and_then(|(id, _)| local.shard(id));
        shard.is_some_and(|shard| Some(shard.epoch) == self.abandoned_epoch)
    }

    /// Returns the state as shown in INFO.
    pub(super) fn state(&self, pause: &WritePause) -> SwitchoverState {
        match (&self.request, &pause.active) {
            (Some(request), _) if request.is_proposed => SwitchoverState::InProgress,
            (None, None) => SwitchoverState::Idle,
            _ => SwitchoverState::WaitingForSync,
        }
    }

    /// Whether the primary can still end this switchover. It cannot after the proposal, which may be committed.
    fn may_cancel(&self, from: NodeId, attempt: SeqNo) -> bool {
        self.request.as_ref().is_some_and(|request| {
            (request.primary, request.attempt) == (from, attempt) && !request.is_proposed
        })
    }

    /// Discards the pause position when the link to the primary is lost, because a pause does not survive a restart.
    pub(super) fn forget_pause_position(&mut self, node: NodeId) {
        let request = self.request.as_mut();
        if let Some(request) = request.filter(|request| request.primary == node) {
            request.target = None;
        }
    }
}

/// A node's switchover state as a primary. Writes are paused for at most one replica.
#[derive(Debug, Default)]
pub(super) struct WritePause {
    active: Option<Pause>,
}

impl WritePause {
    fn on_request(
        &mut self,
        replica: NodeId,
        request: (SeqNo, u64, Option<SeqNo>),
        now: u64,
        local: &mut LocalView,
        shutdown: &Shutdown,
    ) {
        let (attempt, epoch, offer) = request;
        if let Some(pause) = &self.active
            && (pause.replica, pause.attempt) == (replica, attempt)
        {
            return self.send_position(local);
        }
        let own_shard = local.primary_shard().filter(|&id| {
            local.shard(id).is_some_and(|shard| shard.epoch == epoch)
                && local.role(replica) == Some(Role::Replica(id))
        });
        // A stalled replica may respond to a withdrawn offer.
        let is_valid_offer = offer.is_none_or(|offer| shutdown.is_current_offer(offer));
        if own_shard.is_none() || self.active.is_some() || !is_valid_offer {
            let declined = SwitchoverMessage::Declined { attempt };
            return local.send(replica, Message::Switchover(declined));
        }
        let until = now + TIMEOUT_MS + PAUSE_MARGIN_MS;
        self.active = Some(Pause {
            replica,
            attempt,
            until,
            position: None,
            pending_abort: None,
        });
        local.emit(Effect::PauseWrites {
            attempt,
            until_ms: until,
        });
    }

    /// Records that writes are paused and sends the position to the replica.
    pub(super) fn on_paused(&mut self, attempt: SeqNo, position: Position, local: &mut LocalView) {
        if let Some(pause) = &mut self.active
            && pause.attempt == attempt
        {
            pause.position = Some(position);
            self.send_position(local);
        }
    }

    fn send_position(&self, local: &mut LocalView) {
        let Some(pause) = &self.active else {
            return;
        };
        if let Some(position) = pause.position {
            let attempt = pause.attempt;
            let paused = SwitchoverMessage::Paused { attempt, position };
            local.send(pause.replica, Message::Switchover(paused));
        }
    }

    /// Returns whether this primary is pausing writes for a switchover.
    pub(super) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Aborts the switchover on the primary. Once the pause position has been sent, the replica may have proposed its
    /// promotion and must confirm the abort.
    pub(super) fn abort(&mut self, client: Option<u64>, now: u64, local: &mut LocalView) {
        let Some(pause) = &mut self.active else {
            return;
        };
        let abort = pause.pending_abort.get_or_insert_default();
        abort.clients.extend(client);
        match pause.position {
            Some(_) => self.check(now, local),
            None => {
                let declined = SwitchoverMessage::Declined {
                    attempt: pause.attempt,
                };
                local.send(pause.replica, Message::Switchover(declined));
                self.resume_writes(Ok(()), local);
            }
        }
    }

    pub(super) fn check(&mut self, now: u64, local: &mut LocalView) {
        let is_primary = local.primary_shard().is_some();
        let Some(pause) = &mut self.active else {
            return;
        };
        if !is_primary {
            self.resume_writes(Err(Refusal::AlreadyPromoted), local);
        } else if now >= pause.until {
            self.resume_writes(Ok(()), local);
        } else if let Some(pending_abort) = &mut pause.pending_abort
            && now >= pending_abort.sent_at + RETRY_MS
        {
            pending_abort.sent_at = now;
            let abort = SwitchoverMessage::AbortRequested {
                attempt: pause.attempt,
            };
            local.send(pause.replica, Message::Switchover(abort));
        }
    }

    /// Resumes writes and replies to the clients that requested an abort.
    fn resume_writes(&mut self, abort_result: Result<(), Refusal>, local: &mut LocalView) {
        let pause = self.active.take();
        let pending_abort = pause.and_then(|pause| pause.pending_abort);
        local.emit(Effect::ResumeWrites);
        for client in pending_abort.unwrap_or_default().clients {
            let outcome = abort_result.clone();
            local.emit(Effect::Reply { client, outcome });
        }
    }
}

/// Replica side.
impl Failover {
    /// Starts a switchover to this node for a client.
    pub(super) fn request_switchover(&mut self, requester: Requester, now: u64) {
        match self.new_request(requester, now) {
            Ok(request) => self.switchovers.request = Some(request),
            Err(refusal) => self.reply(requester, Err(refusal)),
        }
    }

    /// Handles the primary's offer. No refusal is sent: the primary times out and tries the next replica.
    fn on_offer(&mut self, from: NodeId, offer: SeqNo, epoch: u64, now: u64) {
        // The offer may have crossed the heartbeat that reports the defect. Only the log says whether the primary has files.
        let is_better_kept = self.local.can_lose_voter() && !self.local.is_diskless(from);
        if self.health.is_harmful && is_better_kept {
            return;
        }
        if let Ok(request) = self.new_request(Requester::Primary { offer }, now)
            && (request.primary, request.epoch) == (from, epoch)
        {
            self.switchovers.request = Some(request);
        }
    }

    /// Starts a switchover, unless the request is outdated.
    pub(super) fn on_drain_request(&mut self, now: u64) {
        let primary = self.local.log().zip(self.local.shard_and_primary());
        if now >= self.switchovers.next_drain_at
            && primary.is_some_and(|(view, (_, primary))| view.topology.is_draining(primary))
        {
            self.request_switchover(Requester::Planner, now);
        }
    }

    /// Continues the switchover at the new epoch if the shard has received slots meanwhile. The promotion would otherwise be refused,
    /// and writes would stay paused until the timeout.
    pub(super) fn follow_epoch(&mut self) {
        let (Some(request), Some(view)) = (&mut self.switchovers.request, self.local.log()) else {
            return;
        };
        let shard = view.topology.shards().get(&request.shard);
        let Some(shard) =
            shard.filter(|it| it.primary == request.primary && it.epoch > request.epoch)
        else {
            return;
        };
        let expected = std::mem::replace(&mut request.epoch, shard.epoch);
        request.is_proposed = false;
        // At a new revision this replica may lack the imported keys. Cancelling lets the primary resume at once.
        if shard.revision != request.revision {
            let (shard, epoch) = (request.shard, shard.epoch);
            self.finish_request(Err(Refusal::StaleEpoch {
                shard,
                epoch,
                expected,
            }));
        }
    }

    fn new_request(&mut self, requester: Requester, now: u64) -> Result<Request, Refusal> {
        if self.switchovers.request.is_some() {
            return Err(Refusal::FailoverInProgress);
        }
        if self.shutdown.is_requested() {
            return Err(Refusal::ShuttingDown);
        }
        let Some(Role::Replica(shard)) = self.local.role(self.local.id()) else {
            return Err(Refusal::NotReplica);
        };
        let Some(own_shard) = self.local.shard(shard) else {
            return Err(Refusal::UnknownPrimary);
        };
        // A requester that falls back to FORCE need not wait for the failure detector.
        let is_disconnected = matches!(requester, Requester::ForcingClient(_))
            && !self.detector.has_link(own_shard.primary);
        if is_disconnected || self.detector.verdict(own_shard.primary) != Verdict::Reachable {
            return Err(Refusal::PrimaryDown);
        }
        // A linked replica is incomplete only if it differs from its primary, and then catching up does not help.
        let data = self.local.data();
        let differs = data.is_some_and(|it| it.is_linked && !it.is_complete);
        if differs || !own_shard.may_promote(self.local.id()) {
            return Err(Refusal::NotInSync);
        }
        self.switchovers.attempts += 1;
        Ok(Request {
            requester,
            attempt: self.local.seq_no(self.switchovers.attempts),
            primary: own_shard.primary,
            shard,
            epoch: own_shard.epoch,
            first_epoch: own_shard.epoch,
            revision: own_shard.revision,
            started_at: now,
            requested_at: 0,
            target: None,
            is_proposed: false,
        })
    }

    fn reply(&mut self, requester: Requester, outcome: Result<(), Refusal>) {
        match (requester, outcome) {
            (Requester::Primary { .. } | Requester::Planner, _) => {}
            (Requester::ForcingClient(client), Err(Refusal::PrimaryDown)) => {
                self.force(client, false, self.ticked_at);
            }
            (Requester::Client(client) | Requester::ForcingClient(client), outcome) => {
                self.local.emit(Effect::Reply { client, outcome });
            }
        }
    }

    pub(super) fn advance_request(&mut self, now: u64) {
        let Some(request) = &self.switchovers.request else {
            return;
        };
        if let Some(outcome) = self.outcome(request, now) {
            return self.finish_request(outcome);
        }
        // Without a live replication link, the same offset may refer to different data.
        let data = self.local.data();
        let data = data.filter(|data| data.is_linked && data.is_complete);
        // A new primary cannot serve right after a voter change, and a replica cannot catch up without its link. Do not
        // pause writes in either case.
        let may_start =
            (self.local.is_in_every_quorum() || self.grants.is_settled(now)) && data.is_some();
        let Some(request) = &mut self.switchovers.request else {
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
            request.is_proposed = true;
            let Request { shard, epoch, .. } = *request;
            let reason = request.cause().name();
            self.local.promote(shard, epoch, self.local.id(), reason);
        } else if request.target.is_none() && may_start && now >= request.requested_at + RETRY_MS {
            request.requested_at = now;
            let (primary, attempt, epoch) = (request.primary, request.attempt, request.epoch);
            let offer = match request.requester {
                Requester::Client(_) | Requester::ForcingClient(_) | Requester::Planner => None,
                Requester::Primary { offer } => Some(offer),
            };
            if offer.is_none() {
                self.in_sync.promise_retention(primary, &mut self.local);
            }
            let pause_request = SwitchoverMessage::Requested {
                attempt,
                epoch,
                offer,
            };
            self.local.send(primary, Message::Switchover(pause_request));
        }
    }

    fn finish_request(&mut self, outcome: Result<(), Refusal>) {
        let Some(request) = self.switchovers.request.take() else {
            return;
        };
        if outcome.is_err() {
            let took = self
                .ticked_at
                .saturating_sub(request.started_at)
                .min(TIMEOUT_MS);
            self.switchovers.next_drain_at = self.ticked_at + DRAIN_BACKOFF * took;
        }
        if outcome.is_err() && request.is_proposed {
            self.switchovers.abandoned_epoch = Some(request.epoch);
        } else if outcome.is_err() {
            let attempt = request.attempt;
            let cancelled = SwitchoverMessage::Cancelled { attempt };
            self.local
                .send(request.primary, Message::Switchover(cancelled));
        }
        self.reply(request.requester, outcome);
    }

    /// Returns the result of the switchover, or `None` while it is in progress.
    fn outcome(&self, request: &Request, now: u64) -> Option<Result<(), Refusal>> {
        let own_shard = self.local.topology()?.shards().get(&request.shard);
        match own_shard {
            Some(own_shard) if own_shard.primary == self.local.id() => return Some(Ok(())),
            Some(own_shard) if own_shard.primary == request.primary => {}
            _ => return Some(Err(Refusal::PrimaryChanged)),
        }
        if self.shutdown.is_requested() && !request.is_proposed {
            return Some(Err(Refusal::ShuttingDown));
        }
        let is_down = self.detector.verdict(request.primary) != Verdict::Reachable;
        if is_down
            && !request.is_proposed
            && matches!(request.requester, Requester::ForcingClient(_))
        {
            return Some(Err(Refusal::PrimaryDown));
        }
        // The parameter can only shorten the wait, because the primary's pause must outlast it.
        let timeout_ms = match request.requester {
            Requester::Client(_) if !request.is_proposed => {
                TIMEOUT_MS.min(self.local.settings().manual_failover_timeout_ms)
            }
            _ => TIMEOUT_MS,
        };
        if now < request.started_at + timeout_ms {
            return None;
        }
        let is_impaired = self.status_of(request.primary, now).impairment.is_some();
        Some(Err(match (request.target, request.is_proposed) {
            (_, true) => Refusal::PromotionTimedOut,
            _ if is_impaired => Refusal::PrimaryDown,
            (None, _) if request.requested_at > 0 => Refusal::PauseTimedOut,
            _ => Refusal::CatchUpTimedOut,
        }))
    }
}

/// Both sides.
impl Failover {
    /// CLUSTER FAILOVER ABORT.
    pub(super) fn abort(&mut self, client: u64, now: u64) {
        let outcome = match &self.switchovers.request {
            Some(request) if request.is_proposed => Err(Refusal::AlreadyProposed),
            Some(_) => Ok(()),
            None if self.pause.is_active() => {
                return self.pause.abort(Some(client), now, &mut self.local);
            }
            None => Err(Refusal::NothingToAbort),
        };
        if outcome.is_ok() {
            self.finish_request(Err(Refusal::Aborted));
        }
        self.reply(Requester::Client(client), outcome);
    }

    pub(super) fn on_switchover_message(
        &mut self,
        from: NodeId,
        message: SwitchoverMessage,
        now: u64,
    ) {
        match message {
            SwitchoverMessage::Requested {
                attempt,
                epoch,
                offer,
            } => self.pause.on_request(
                from,
                (attempt, epoch, offer),
                now,
                &mut self.local,
                &self.shutdown,
            ),
            SwitchoverMessage::Declined { attempt } => {
                if self.switchovers.may_cancel(from, attempt)
                    && let Some(request) = self.switchovers.request.take()
                {
                    self.reply(request.requester, Err(Refusal::PrimaryDeclined));
                }
            }
            SwitchoverMessage::Paused { attempt, position } => {
                if let Some(request) = &mut self.switchovers.request
                    && (request.primary, request.attempt) == (from, attempt)
                {
                    request.target = request.target.or(Some(position));
                }
            }
            SwitchoverMessage::Cancelled { attempt } => {
                let is_current = |pause: &Pause| (pause.replica, pause.attempt) == (from, attempt);
                if self.pause.active.as_ref().is_some_and(is_current) {
                    self.pause.resume_writes(Ok(()), &mut self.local);
                }
            }
            SwitchoverMessage::Drain => self.on_drain_request(now),
            SwitchoverMessage::Offered { offer, epoch } => self.on_offer(from, offer, epoch, now),
            SwitchoverMessage::AbortRequested { attempt } => {
                if self.switchovers.may_cancel(from, attempt) {
                    self.finish_request(Err(Refusal::PrimaryAborted));
                }
            }
        }
    }
}
