//! Failure detection, primary leases and failover, as a pure state machine. The cluster's `Machine` owns the Raft log;
//! this module tracks time and proposes changes to that log.
//!
//! ```text
//!                       ┌─ detector.rs      suspects silent peers; a peer that a quorum suspects has failed
//!   pings, pongs, links │
//!   topology, ticks ──▶ ├─ process_exit.rs  fast path for processes that are known to have exited
//!                       ├─ grants.rs        voter: the leases that it has granted
//!                       ├─ authority.rs     primary: whether it may serve, and until when
//!                       ├─ decision.rs      Raft leader: fences a failed primary, then proposes a promotion
//!                       ├─ restart.rs       after a restart: whether another member has more data
//!                       ├─ in_sync.rs       primary: which replicas its replies wait for
//!                       ├─ handover.rs      both sides of CLUSTER FAILOVER
//!                       ├─ shutdown.rs      primary: hands over before it shuts down
//!                       ├─ migration.rs     Raft leader: moves replicas to orphaned primaries
//!                       ├─ step_down.rs     a primary that runs but cannot serve
//!                       ├─ replacement.rs   Raft leader: replaces and removes dead members
//!                       ├─ availability.rs  status for probes and logs
//!                       └─ progress.rs      logs and records failovers
//! ```
//!
//! **At most one node serves a shard.** A primary's lease lasts [`LEASE_MS`] from when it *sent* a ping that a quorum
//! granted. A voter grants no other node a lease on that shard for 10% longer, which tolerates clock drift of a few
//! percent. Any two quorums share a voter. Each ping lists the voters that the primary counts, and a voter whose log
//! has a different set refuses, so quorums from different configurations cannot be mixed.
//!
//! **A failover loses few writes.** Before the Raft leader proposes a promotion, a quorum confirms that its grants to
//! the old primary have expired and promises not to renew them for a while. The old primary therefore stops
//! acknowledging writes before its successor is chosen. The wait runs from the last renewal, so it overlaps with
//! failure detection.

mod authority;
mod availability;
mod decision;
mod departure;
mod detector;
mod ended;
mod grants;
mod handover;
mod in_sync;
mod message;
mod migration;
mod replacement;
mod restart;
mod settings;
mod step_down;
mod succession;
mod voter_sets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::authority::Leadership;
use self::availability::Monitor;
use self::decision::{Decisions, Fences};
use self::departure::Departure;
use self::detector::{Detector, Round};
use self::grants::Grants;
use self::handover::{HandOvers, Requester};
use self::in_sync::InSyncTracker;
use self::migration::Migrations;
use self::restart::Restart;
use self::step_down::Health;
use self::succession::{Forced, PendingPromotion};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::switches::{Rule, is_off};
use crate::topology::{Change, Role, Shard, Topology};
use crate::view::{Peer, Verdict};

pub use authority::{Authority, Reason};
pub use availability::Availability;
pub use decision::{Fence, Fenced};
pub use departure::Departed;
pub use handover::{HandOver, PATIENCE_MS as HAND_OVER_MS};
pub use in_sync::Stream;
pub use message::{Beat, Claim, Message, Own, Ping, Pong, Position, Report, Status};
pub use replacement::ShardSize;
pub use settings::{Settings, Timeout, TwoNodePolicy};
pub use step_down::{Impairment, StepDown, Vitals};
pub use succession::{Cause, Stage, Step, Succession};
pub use voter_sets::VoterSets;

/// Interval between pings to a peer.
pub const PING_MS: u64 = 100;
/// Interval between retransmissions of an unacknowledged message.
const AGAIN_MS: u64 = 100;
/// Lease duration on the primary's clock, counted from when it sent the ping that a quorum granted.
pub const LEASE_MS: u64 = 500;
/// How long a voter honours a grant, on its own clock. The extra 10% allows for clock drift.
const GRANT_MS: u64 = LEASE_MS + LEASE_MS / 10;

/// The current time: `ms` is monotonic and includes system suspend, `unix_ms` is the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    pub ms: u64,
    pub unix_ms: u64,
}

/// This node's view of the Raft log.
#[derive(Debug, Clone)]
pub struct LogView {
    pub topology: Arc<Topology>,
    pub voter_sets: VoterSets,
    pub leader: Option<NodeId>,
    /// Whether a quorum has confirmed that this node is up to date since it started with this log. Stays true if the
    /// leader is lost.
    pub is_current: bool,
    /// Primaries that an unapplied log entry demotes. The entry may already be committed.
    pub may_be_deposed: BTreeSet<NodeId>,
}

/// An input of [`Failover`].
#[derive(Debug, Clone)]
pub enum Event {
    /// A timer tick, expected every 25 ms.
    Tick,
    /// The topology, the voters, the leader or another part of the view has changed.
    Changed(LogView),
    /// A [`crate::frame::Body::Failover`] frame from the same cluster and generation has arrived.
    Received {
        from: NodeId,
        message: Message,
    },
    /// A bus link to the node was established.
    LinkUp {
        node: NodeId,
    },
    /// The last bus link to the node has closed.
    LinkLost {
        node: NodeId,
    },
    /// The node's process has exited: a port that it holds for its lifetime is closed. No more messages from it will
    /// arrive.
    ProcessEnded {
        node: NodeId,
    },
    /// Another process has taken over the links to this node; what the previous one reported is void.
    ProcessReplaced {
        node: NodeId,
    },
    /// The state of the local dataset. Sent once the files are loaded, and on every change.
    Own(Own),
    /// A primary's replication progress. Sampled on every tick, after all earlier effects have been applied.
    Streamed(Stream),
    /// Sent with every tick.
    Observed(Vitals),
    Configure(Settings),
    /// CLUSTER FAILOVER; results in [`Effect::Reply`].
    RequestHandOver {
        client: u64,
    },
    /// Like [`Event::RequestHandover`], but results in [`Effect::Force`] if the primary is down or fails before it
    /// hands over.
    TakeOver {
        client: u64,
    },
    /// CLUSTER FAILOVER FORCE or TAKEOVER; results in [`Effect::Force`] or [`Effect::Reply`].
    Forced {
        client: u64,
        is_takeover: bool,
    },
    /// CLUSTER FAILOVER ABORT; results in [`Effect::Reply`].
    Abort {
        client: u64,
    },
    /// The node is shutting down and should hand over to a replica within the timeout; results in
    /// [`Effect::ShutdownReady`].
    Depart {
        patience_ms: u64,
    },
    /// The shutdown was cancelled. There is no reply.
    Stay,
    /// [`Effect::PauseWrites`] has taken effect: no write is running, and the replication stream ends at `position`.
    Paused {
        round: Beat,
        position: Position,
    },
}

/// An output of [`Failover`]; effects are applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Send {
        to: NodeId,
        message: Message,
    },
    /// The failure verdicts of these nodes have changed.
    Verdicts(Vec<(NodeId, Verdict)>),
    /// This node's authority to serve as primary has changed. Must take effect before later effects.
    Authority(Authority),
    /// Never acknowledge the writes that are pending now; their outcome is unknown.
    GiveUp,
    /// From now on, acknowledge a write only when all of these replicas have it.
    Await(BTreeSet<NodeId>),
    /// These members of the in-sync set lag and do not count toward `min-insync`.
    Lagging(BTreeSet<NodeId>),
    /// Propose this change to the Raft log.
    Propose(Change),
    /// Propose the removal of this dead member.
    Remove(NodeId),
    /// Start no writes before the monotonic time `until_ms`, and send [`Event::Paused`] when the running ones have
    /// finished.
    PauseWrites {
        round: Beat,
        until_ms: u64,
    },
    /// Resume writes, if this node is still a primary.
    ResumeWrites,
    /// Log the progress of a failover.
    Step(Step),
    /// Record the latest known failover of a shard.
    Succeeded {
        shard: ShardId,
        succession: Succession,
    },
    /// The result of [`Event::PrepareShutdown`].
    Departed(Departed),
    /// Pass a forced failover on to the machine.
    Force {
        client: u64,
        is_takeover: bool,
        /// Whether this node has a complete dataset of its shard.
        is_in_sync: bool,
    },
    /// This primary's incomplete data is the best that exists, or an operator has chosen it: mark it as complete.
    AcceptData,
    /// Reply to a client's CLUSTER FAILOVER.
    Answer {
        client: u64,
        outcome: Result<(), Refusal>,
    },
}

/// The failover state machine of one node.
#[derive(Debug)]
pub struct Failover {
    myself: NodeId,
    settings: Settings,
    log_view: Option<LogView>,
    /// `None` until the node has loaded its data.
    own: Option<Own>,
    /// Sequence number of the last ping round.
    beat: Beat,
    /// When the last ping round was sent.
    pinged_at: u64,
    ticked_at: u64,
    detector: Detector,
    grants: Grants,
    fences: Fences,
    decisions: Decisions,
    /// Set when an input of the Raft leader's failover decisions has changed.
    are_cases_due: bool,
    migrations: Migrations,
    handovers: HandOvers,
    departure: Option<Departure>,
    /// Number of shutdown handovers started; identifies offers.
    departures: u64,
    forced: Option<Forced>,
    accession: Option<PendingPromotion>,
    /// The epoch of a new primary that this replica has yet to connect to.
    follows: Option<u64>,
    /// The latest known failover of each shard.
    successions: BTreeMap<ShardId, Succession>,
    /// When the replication link was last up; initially the start time.
    linked_at: u64,
    restart: Restart,
    leadership: Option<Leadership>,
    authority: Authority,
    keeping: InSyncTracker,
    health: Health,
    monitor: Monitor,
    next_replacement_at: u64,
    effects: Vec<Effect>,
}

impl Failover {
    /// Creates the state machine. `incarnation` increases with every restart of the node.
    pub fn new(myself: NodeId, start: u64, settings: Settings, now: Now) -> Failover {
        Failover {
            myself,
            settings,
            log_view: None,
            own: None,
            beat: Beat { start, number: 0 },
            pinged_at: 0,
            ticked_at: now.ms,
            detector: Detector::default(),
            grants: Grants::new(now.ms),
            fences: Fences::default(),
            decisions: Decisions::default(),
            are_cases_due: false,
            migrations: Migrations::default(),
            handovers: HandOvers::default(),
            departure: None,
            departures: 0,
            forced: None,
            accession: None,
            follows: None,
            successions: BTreeMap::new(),
            linked_at: now.ms,
            restart: Restart::new(start),
            leadership: None,
            authority: Authority::No(Reason::NotPrimary),
            keeping: InSyncTracker::new(settings.ack_mode),
            health: Health::default(),
            monitor: Monitor::default(),
            next_replacement_at: 0,
            effects: Vec::new(),
        }
    }

    /// Returns this node's view of its peers.
    pub fn peers(&self) -> BTreeMap<NodeId, Peer> {
        self.detector.peers()
    }

    /// Returns the number of the last ping round.
    pub fn round(&self) -> u64 {
        self.beat.number
    }

    /// Returns whether, and until when, this node may serve as primary.
    pub fn authority(&self) -> Authority {
        self.authority
    }

    /// Returns the state of this node's handover, as in Redis's `master_failover_state`.
    pub fn hand_over_state(&self) -> &'static str {
        self.handovers.state()
    }

    /// Handles an event and returns its effects.
    pub fn handle(&mut self, now: Now, event: Event) -> Vec<Effect> {
        match event {
            Event::Tick => self.tick(now),
            Event::Changed(log_view) => self.changed(log_view, now),
            Event::Received { from, message } => self.receive(from, message, now),
            Event::LinkUp { node } => self.detector.link_up(node),
            Event::LinkLost { node } => {
                self.detector.link_lost(node, now.ms);
                self.doubt_pause(node);
                if is_off(Rule::LostLinksProveNothing) {
                    self.process_ended(node);
                }
            }
            Event::ProcessEnded { node } => self.process_ended(node),
            Event::ProcessReplaced { node } => self.detector.forget_reports(node),
            Event::Own(own) => self.note_own(own, now),
            Event::Streamed(stream) => self.streamed(&stream, now.ms),
            Event::Observed(vitals) => self.observe(vitals, now.ms),
            Event::Configure(settings) => {
                let before = std::mem::replace(&mut self.settings, settings);
                self.mode_was(before.ack_mode);
                self.watch(now);
            }
            Event::RequestHandOver { client } => {
                self.request_hand_over(Requester::Client(client), now.ms)
            }
            Event::TakeOver { client } => {
                self.request_hand_over(Requester::Successor(client), now.ms)
            }
            Event::Forced {
                client,
                is_takeover,
            } => self.force(client, is_takeover, now.ms),
            Event::Abort { client } => self.abort(client, now.ms),
            Event::Depart { patience_ms } => self.depart(patience_ms, now.ms),
            Event::Stay => self.stay(now.ms),
            Event::Paused { round, position } => self.paused(round, position),
        }
        self.look(now);
        std::mem::take(&mut self.effects)
    }

    fn tick(&mut self, now: Now) {
        let passed = now.ms.saturating_sub(self.ticked_at);
        self.detector.forgive(passed, now.ms);
        self.ticked_at = now.ms;
        if self.own.is_some_and(|own| own.is_linked) {
            self.linked_at = now.ms;
        }
        self.detector.judge(now.ms, &self.settings);
        self.are_cases_due = true;
        self.replace_dead_members(now.ms);
        self.monitor_availability(now.ms);
        self.look_at_orphans(now.ms);
        self.repeat_acceptance();
        if now.ms >= self.pinged_at + self.pace_ms(now.ms) {
            self.ping(Round::Periodic, now);
        }
    }

    /// Pings at once if the replication link went down, because the Raft leader waits for final offsets before it picks
    /// a replica.
    fn note_own(&mut self, own: Own, now: Now) {
        let before = self.own.replace(own);
        self.are_cases_due = true;
        if before.is_some_and(|before| before.is_linked) && !own.is_linked {
            self.ping(Round::News, now);
        }
    }

    fn changed(&mut self, log_view: LogView, now: Now) {
        self.grants.look(&log_view.voter_sets, now.ms);
        let before = self.own_seat();
        self.log_view = Some(log_view);
        self.note_succession(before, now.ms);
        self.are_cases_due = true;
        self.watch(now);
    }

    /// Re-evaluates derived state; runs after every event.
    fn look(&mut self, now: Now) {
        let has_changed = self.detector.has_changed();
        self.look_at_refused(now.ms);
        self.look_at_in_sync(now.ms);
        let is_other_leadership = self.look_at_leadership(now.ms);
        self.look_at_authority(now.ms);
        // Peers should learn promptly of new suspicions, and of claimed or released leases.
        if (has_changed && self.is_voter(self.myself)) || is_other_leadership {
            // Suspicions are urgent only for voters, which every round reaches.
            self.ping(
                if is_other_leadership {
                    Round::News
                } else {
                    Round::Periodic
                },
                now,
            );
            self.look_at_authority(now.ms);
        }
        self.look_at_succession(now.ms, now.unix_ms);
        self.are_cases_due |= self.look_at_verdicts();
        self.look_at_fences(now.ms);
        if std::mem::take(&mut self.are_cases_due) {
            self.look_at_cases(now.ms);
        }
        self.look_at_handovers(now.ms);
        self.look_at_departure(now.ms);
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    fn send_heartbeat(&mut self, to: NodeId, message: Message) {
        let status = self.status_of(self.myself, self.ticked_at);
        if status != Status::default() {
            self.send(to, Message::Status(status));
        }
        self.send(to, message);
    }

    fn role(&self, node: NodeId) -> Option<Role> {
        self.log_view.as_ref()?.topology.role(node)
    }

    fn is_voter(&self, node: NodeId) -> bool {
        let log_view = self.log_view.as_ref();
        log_view.is_some_and(|log_view| log_view.voter_sets.has(node))
    }

    fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.log_view.as_ref()?.topology.shards().get(&id)
    }

    fn has_slots(&self, id: ShardId) -> bool {
        self.shard(id).is_some_and(|shard| !shard.slots.is_empty())
    }

    /// Returns the node's shard if the node is a primary.
    fn led_by(&self, node: NodeId) -> Option<ShardId> {
        match self.role(node) {
            Some(Role::Primary(shard)) => Some(shard),
            _ => None,
        }
    }

    /// Sends a round of pings.
    fn ping(&mut self, round: Round, now: Now) {
        if self.log_view.is_none() {
            return;
        }
        self.beat.number += 1;
        self.pinged_at = now.ms;
        let claim = self.claim();
        let claimed = claim.as_ref().map(|claim| claim.shard);
        self.grants.release(self.myself, claimed);
        self.note_round(now.ms);
        if let Some(claim) = claim.clone()
            && self.extends_or_waits(self.myself, self.beat, claim, now.ms)
        {
            self.confirmed(self.myself, self.beat.number);
        }
        let ping = Ping {
            report: self.report(),
            claim,
        };
        for to in self.detector.pinged(round, now) {
            self.send_heartbeat(to, Message::Ping(ping.clone()));
        }
    }

    fn report(&self) -> Report {
        let suspects = match self.is_voter(self.myself) {
            true => self.detector.suspects(),
            false => Vec::new(),
        };
        Report {
            beat: self.beat,
            own: self.shown(),
            suspects,
        }
    }

    fn receive(&mut self, from: NodeId, message: Message, now: Now) {
        if from == self.myself {
            return;
        }
        match message {
            Message::Ping(ping) => self.pinged(from, ping, now),
            Message::Pong(pong) => self.ponged(from, pong, now),
            Message::Fence(fence) => self.fence(from, fence, now.ms),
            Message::Fenced(fenced) => self.fenced(from, fenced, now.ms),
            Message::Spare(fence) => self.spare(from, fence),
            Message::Status(status) => self.monitor.note_status(from, status, now.ms),
            Message::StepDown(request) => self.accept_step_down(from, request, now.ms),
            Message::HandOver(said) => self.hand_over(from, said, now.ms),
        }
    }

    fn pinged(&mut self, from: NodeId, ping: Ping, now: Now) {
        if let Some(claim) = &ping.claim
            && let Some(succession) = claim.succession.filter(|known| known.to == from)
        {
            self.learn_succession(claim.shard, succession);
        }
        self.are_cases_due |= self.is_replacing_any();
        let beat = ping.report.beat;
        let is_news = self.detector.pinged_by(from, ping.report, now.ms);
        let is_extended = is_news && self.answer_claim(from, beat, ping.claim, now.ms);
        let pong = Pong {
            answers: beat,
            is_extended,
            report: self.report(),
        };
        self.send_heartbeat(from, Message::Pong(pong));
    }

    fn ponged(&mut self, from: NodeId, pong: Pong, now: Now) {
        if pong.answers.start != self.beat.start || pong.answers > self.beat {
            return;
        }
        self.are_cases_due |= self.is_replacing_any();
        let round = pong.answers.number;
        self.detector.ponged_by(from, round, pong.report, now);
        if pong.is_extended {
            self.confirmed(from, round);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
