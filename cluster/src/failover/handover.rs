//! CLUSTER FAILOVER without FORCE: the primary pauses writes, and the replica catches up and is promoted.
//!
//! ```text
//!   replica                                     primary
//!   Requested{round, epoch} ──────────────────▶ pauses writes
//!   catches up to the position ◀─────────────── Paused{round, position}
//!   proposes its promotion ────▶ Raft log ────▶ applies it and becomes a replica
//! ```
//!
//! No write is lost, because the replica times out before the primary resumes. Either side can abort until the
//! promotion is proposed.

use super::{AGAIN_MS, Beat, Cause, Effect, Failover, Message, Position, Stage};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::switches::{Rule, is_off};
use crate::topology::{Change, Role};
use crate::view::Verdict;

/// How long a replica tries to take over, as in Redis.
pub const PATIENCE_MS: u64 = 5000;
/// How much longer than [`TIMEOUT_MS`] the primary stays paused, since a late proposal may still be committed.
const LONGER_MS: u64 = 1000;

/// The initiator of a handover.
#[derive(Debug, Clone, Copy)]
pub(super) enum Requester {
    /// A local client, which waits for the result.
    Client(u64),
    /// A local client that wants a forced failover if the primary is down.
    Successor(u64),
    /// The primary, which is shutting down.
    Primary { offer: Beat },
}

/// The replica's side of a handover.
#[derive(Debug)]
struct Request {
    by: Requester,
    round: Beat,
    primary: NodeId,
    shard: ShardId,
    epoch: u64,
    begun_at: u64,
    asked_at: u64,
    /// The position at which the primary paused.
    goal: Option<Position>,
    is_proposed: bool,
}

/// The primary's side of a handover.
#[derive(Debug)]
struct Pause {
    replica: NodeId,
    round: Beat,
    until: u64,
    position: Option<Position>,
    /// Set while the primary is trying to abort.
    recall: Option<Recall>,
}

/// The primary's attempt to abort a handover.
#[derive(Debug, Default)]
struct Recall {
    /// The clients waiting for the result.
    clients: Vec<u64>,
    said_at: u64,
}

/// A message of the handover protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum HandOver {
    /// The replica requests a write pause. `offer` is set if it responds to the primary's offer.
    Asked {
        round: Beat,
        epoch: u64,
        offer: Option<Beat>,
    },
    /// The primary refuses the request.
    Declined { round: Beat },
    /// The primary has paused writes at this position.
    Paused { round: Beat, position: Position },
    /// The replica has given up, so the primary may resume writes.
    CalledOff { round: Beat },
    /// The primary is shutting down and offers its role.
    Offered { offer: Beat, epoch: u64 },
    /// The primary wants the replica to cancel, unless it has already proposed.
    Recalled { round: Beat },
}

/// A node's handover state, as replica and as primary.
#[derive(Debug, Default)]
pub(super) struct HandOvers {
    request: Option<Request>,
    pause: Option<Pause>,
    /// Number of handovers started.
    rounds: u64,
}

impl Request {
    fn cause(&self) -> Cause {
        match self.by {
            Requester::Client(_) | Requester::Successor(_) => Cause::Planned,
            Requester::Primary { .. } => Cause::Shutdown,
        }
    }
}

impl HandOvers {
    /// Returns the cause and start time of the handover if this node has proposed its promotion.
    pub(super) fn proposed(&self) -> Option<(Cause, u64)> {
        let request = self.request.as_ref().filter(|request| request.is_proposed);
        request.map(|request| (request.cause(), request.begun_at))
    }

    /// Returns the state as shown in INFO.
    pub(super) fn state(&self) -> &'static str {
        match (&self.request, &self.pause) {
            (Some(request), _) if request.is_proposed => "failover-in-progress",
            (None, None) => "no-failover",
            _ => "waiting-for-sync",
        }
    }
}

/// Replica side.
impl Failover {
    /// Starts a handover to this node for a client.
    pub(super) fn request_hand_over(&mut self, by: Requester, now: u64) {
        match self.new_request(by, now) {
            Ok(request) => self.handovers.request = Some(request),
            Err(refusal) => self.answer(by, Err(refusal)),
        }
    }

    /// Handles the primary's offer. No refusal is sent: the primary times out and tries the next replica.
    fn offered(&mut self, from: NodeId, offer: Beat, epoch: u64, now: u64) {
        if let Ok(request) = self.new_request(Requester::Primary { offer }, now)
            && (request.primary, request.epoch) == (from, epoch)
        {
            self.handovers.request = Some(request);
        }
    }

    fn new_request(&mut self, by: Requester, now: u64) -> Result<Request, Refusal> {
        if self.handovers.request.is_some() {
            return Err(Refusal::FailoverInProgress);
        }
        let (Some(Role::Replica(shard)), Some(log_view)) = (self.role(self.myself), &self.log_view)
        else {
            return Err(Refusal::NotReplica);
        };
        let Some(led) = log_view.topology.shards().get(&shard) else {
            return Err(Refusal::UnknownPrimary);
        };
        // A requester that falls back to FORCE need not wait for the verdict.
        let is_cut_off =
            matches!(by, Requester::Successor(_)) && !self.detector.has_link(led.primary);
        if is_cut_off || self.detector.verdict(led.primary) != Verdict::Reachable {
            return Err(Refusal::PrimaryDown);
        }
        if !led.may_succeed(self.myself) {
            return Err(Refusal::NotInSync);
        }
        let (primary, epoch) = (led.primary, led.epoch);
        self.handovers.rounds += 1;
        let round = Beat {
            start: self.beat.start,
            number: self.handovers.rounds,
        };
        Ok(Request {
            by,
            round,
            primary,
            shard,
            epoch,
            begun_at: now,
            asked_at: 0,
            goal: None,
            is_proposed: false,
        })
    }

    fn answer(&mut self, by: Requester, outcome: Result<(), Refusal>) {
        match (by, outcome) {
            (Requester::Primary { .. }, _) => {}
            (Requester::Successor(client), Err(Refusal::PrimaryDown)) => {
                self.force(client, false, self.ticked_at);
            }
            (Requester::Client(client) | Requester::Successor(client), outcome) => {
                self.effects.push(Effect::Answer { client, outcome });
            }
        }
    }

    fn look_at_request(&mut self, now: u64) {
        let Some(request) = &self.handovers.request else {
            return;
        };
        if let Some(outcome) = self.outcome(request, now) {
            return self.end_request(outcome);
        }
        // Without a live replication link, the same offset may refer to different data.
        let own = self.own.filter(|own| own.is_linked && own.is_whole);
        // A new primary cannot serve right after a voter change, and a replica cannot catch up without its link. Do not
        // pause writes in either case.
        let may_lead = (self.is_free() || self.grants.is_settled(now)) && own.is_some();
        let Some(request) = &mut self.handovers.request else {
            return;
        };
        if own.is_none() && !is_off(Rule::HandOversCatchUp) {
            // The primary may have restarted and resumed writes, so request its position again.
            request.goal = None;
        }
        let has_come = |goal: Position| {
            let has_all = |at: Position| at.term == goal.term && at.offset >= goal.offset;
            own.is_some_and(|own| has_all(own.position)) || is_off(Rule::HandOversCatchUp)
        };
        if request.goal.is_some_and(has_come) && !request.is_proposed {
            request.is_proposed = true;
            let change = Change::Promote {
                shard: request.shard,
                expected_epoch: request.epoch,
                candidate: self.myself,
            };
            let (shard, cause) = (request.shard, request.cause());
            self.tell(Stage::Proposed, shard, self.myself, cause.name());
            self.effects.push(Effect::Propose(change));
        } else if request.goal.is_none() && may_lead && now >= request.asked_at + AGAIN_MS {
            request.asked_at = now;
            let (primary, round, epoch) = (request.primary, request.round, request.epoch);
            let offer = match request.by {
                Requester::Client(_) | Requester::Successor(_) => None,
                Requester::Primary { offer } => Some(offer),
            };
            let asked = HandOver::Asked {
                round,
                epoch,
                offer,
            };
            self.send(primary, Message::HandOver(asked));
        }
    }

    /// Discards the pause position when the link to the primary is lost, because a pause does not survive a restart.
    pub(super) fn doubt_pause(&mut self, node: NodeId) {
        let request = self.handovers.request.as_mut();
        if let Some(request) = request.filter(|request| request.primary == node) {
            request.goal = None;
        }
    }

    fn end_request(&mut self, outcome: Result<(), Refusal>) {
        let Some(request) = self.handovers.request.take() else {
            return;
        };
        if outcome.is_err() && !request.is_proposed {
            let round = request.round;
            let off = HandOver::CalledOff { round };
            self.send(request.primary, Message::HandOver(off));
        }
        self.answer(request.by, outcome);
    }

    /// Handles the primary's abort request. Ignored after the proposal, which may be committed.
    fn recalled(&mut self, from: NodeId, round: Beat) {
        let may_end = |request: &Request| {
            (request.primary, request.round) == (from, round) && !request.is_proposed
        };
        if self.handovers.request.as_ref().is_some_and(may_end) {
            self.end_request(Err(Refusal::PrimaryAborted));
        }
    }

    /// Returns the result of the handover, or `None` while it is in progress.
    fn outcome(&self, request: &Request, now: u64) -> Option<Result<(), Refusal>> {
        let led = self
            .log_view
            .as_ref()?
            .topology
            .shards()
            .get(&request.shard);
        match led {
            Some(led) if led.primary == self.myself => return Some(Ok(())),
            Some(led) if led.primary == request.primary => {}
            _ => return Some(Err(Refusal::PrimaryChanged)),
        }
        let is_down = self.detector.verdict(request.primary) != Verdict::Reachable;
        if is_down && !request.is_proposed && matches!(request.by, Requester::Successor(_)) {
            return Some(Err(Refusal::PrimaryDown));
        }
        if now < request.begun_at + PATIENCE_MS {
            return None;
        }
        let is_impaired = self.status_of(request.primary, now).impairment.is_some();
        Some(Err(match (request.goal, request.is_proposed) {
            (_, true) => Refusal::PromotionTimedOut,
            _ if is_impaired => Refusal::PrimaryDown,
            (None, _) if request.asked_at > 0 => Refusal::PauseTimedOut,
            _ => Refusal::CatchUpTimedOut,
        }))
    }

    fn declined(&mut self, from: NodeId, round: Beat) {
        let is_it = |request: &Request| {
            request.primary == from && request.round == round && !request.is_proposed
        };
        if self.handovers.request.as_ref().is_some_and(is_it)
            && let Some(request) = self.handovers.request.take()
        {
            self.answer(request.by, Err(Refusal::PrimaryDeclined));
        }
    }
}

/// Primary side.
impl Failover {
    fn asked(&mut self, replica: NodeId, asked: (Beat, u64, Option<Beat>), now: u64) {
        let (round, epoch, offer) = asked;
        if let Some(pause) = &self.handovers.pause
            && (pause.replica, pause.round) == (replica, round)
        {
            return self.tell_pause();
        }
        let led = self.led_by(self.myself);
        let led = led.and_then(|shard| {
            let led = self.shard(shard)?;
            (led.epoch == epoch && self.role(replica) == Some(Role::Replica(shard))).then_some(())
        });
        // A stalled replica may respond to a withdrawn offer.
        let is_meant = offer.is_none_or(|offer| self.offers(offer));
        if led.is_none() || self.handovers.pause.is_some() || !is_meant {
            let declined = HandOver::Declined { round };
            return self.send(replica, Message::HandOver(declined));
        }
        let until = now + PATIENCE_MS + LONGER_MS;
        self.handovers.pause = Some(Pause {
            replica,
            round,
            until,
            position: None,
            recall: None,
        });
        self.effects.push(Effect::PauseWrites {
            round,
            until_ms: until,
        });
    }

    /// Records that writes are paused and sends the position to the replica.
    pub(super) fn paused(&mut self, round: Beat, position: Position) {
        if let Some(pause) = &mut self.handovers.pause
            && pause.round == round
        {
            pause.position = Some(position);
            self.tell_pause();
        }
    }

    fn tell_pause(&mut self) {
        let Some(pause) = &self.handovers.pause else {
            return;
        };
        if let Some(position) = pause.position {
            let round = pause.round;
            let paused = HandOver::Paused { round, position };
            self.send(pause.replica, Message::HandOver(paused));
        }
    }

    /// Returns whether this primary is pausing writes for a handover.
    pub(super) fn is_handing_over(&self) -> bool {
        self.handovers.pause.is_some()
    }

    /// Aborts the handover on the primary. Once the pause position has been sent, the replica may have proposed its
    /// promotion and must confirm the abort.
    pub(super) fn recall(&mut self, client: Option<u64>, now: u64) {
        let Some(pause) = &mut self.handovers.pause else {
            return;
        };
        pause.recall.get_or_insert_default().clients.extend(client);
        match pause.position {
            Some(_) => self.look_at_pause(now),
            None => {
                let (replica, round) = (pause.replica, pause.round);
                let declined = HandOver::Declined { round };
                self.send(replica, Message::HandOver(declined));
                self.go_on(Ok(()));
            }
        }
    }

    fn look_at_pause(&mut self, now: u64) {
        let is_primary = self.led_by(self.myself).is_some();
        let Some(pause) = &mut self.handovers.pause else {
            return;
        };
        if !is_primary {
            self.go_on(Err(Refusal::AlreadyPromoted));
        } else if now >= pause.until {
            self.go_on(Ok(()));
        } else if let Some(recall) = &mut pause.recall
            && now >= recall.said_at + AGAIN_MS
        {
            recall.said_at = now;
            let (replica, round) = (pause.replica, pause.round);
            let recalled = HandOver::Recalled { round };
            self.send(replica, Message::HandOver(recalled));
        }
    }

    /// Resumes writes and replies to the clients that requested an abort.
    fn go_on(&mut self, recalled: Result<(), Refusal>) {
        let pause = self.handovers.pause.take();
        let recall = pause.and_then(|pause| pause.recall);
        self.effects.push(Effect::ResumeWrites);
        for client in recall.unwrap_or_default().clients {
            self.answer(Requester::Client(client), recalled.clone());
        }
    }
}

/// Both sides.
impl Failover {
    /// CLUSTER FAILOVER ABORT.
    pub(super) fn abort(&mut self, client: u64, now: u64) {
        let outcome = match &self.handovers.request {
            Some(request) if request.is_proposed => Err(Refusal::AlreadyProposed),
            Some(_) => Ok(()),
            None if self.is_handing_over() => return self.recall(Some(client), now),
            None => Err(Refusal::NothingToAbort),
        };
        if outcome.is_ok() {
            self.end_request(Err(Refusal::Aborted));
        }
        self.answer(Requester::Client(client), outcome);
    }
}

impl Failover {
    pub(super) fn look_at_handovers(&mut self, now: u64) {
        self.look_at_request(now);
        self.look_at_pause(now);
    }

    pub(super) fn hand_over(&mut self, from: NodeId, said: HandOver, now: u64) {
        match said {
            HandOver::Asked {
                round,
                epoch,
                offer,
            } => self.asked(from, (round, epoch, offer), now),
            HandOver::Declined { round } => self.declined(from, round),
            HandOver::Paused { round, position } => {
                if let Some(request) = &mut self.handovers.request
                    && (request.primary, request.round) == (from, round)
                {
                    request.goal = request.goal.or(Some(position));
                }
            }
            HandOver::CalledOff { round } => {
                let is_it = |pause: &Pause| (pause.replica, pause.round) == (from, round);
                if self.handovers.pause.as_ref().is_some_and(is_it) {
                    self.go_on(Ok(()));
                }
            }
            HandOver::Offered { offer, epoch } => self.offered(from, offer, epoch, now),
            HandOver::Recalled { round } => self.recalled(from, round),
        }
    }
}
