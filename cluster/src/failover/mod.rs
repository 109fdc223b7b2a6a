//! Failure detection, primary leases and failover, as a pure state machine. The cluster's `Machine` owns the Raft log;
//! this module tracks time and proposes changes to that log.
//!
//! ```text
//!   voter/       grants.rs           the leases that it has granted
//!                lease_length.rs     longer grants for a distant primary, and why they stay exclusive
//!                fences.rs           its promises not to renew a lease
//!   primary/     authority.rs        whether it may serve, and until when
//!                restart.rs          after a restart: whether another member has more data
//!                incomplete_data.rs  after a loss of data: which copy serves
//!                in_sync.rs          which replicas its replies wait for
//!                lags.rs             which of them lag
//!                delays.rs           which of them keep delaying replies
//!                minimum.rs          how many of them it needs
//!                solo.rs             whether the primary of a pair may do without its replica
//!                mode.rs             whether it waits for any
//!                readmission.rs      how long a failing replica stays out of that set
//!                predecessor.rs      after a promotion without complete data
//!                retention.rs        keeps the former primary promotable after a switchover
//!                staleness.rs        which replicas are too far behind in async mode
//!                pause.rs            pauses writes for a switchover
//!                shutdown.rs         hands over before it shuts down
//!                step_down.rs        hands over when it runs but cannot serve
//!                home.rs             moves to the home region
//!   replica/     switchover.rs       CLUSTER FAILOVER
//!   leader/      decision.rs         fences a failed primary, then proposes a promotion
//!                candidate.rs        chooses the replica
//!                process_exit.rs     fast path for processes that are known to have exited
//!                region_delay.rs     prefers the primary's region, and waits before it leaves that
//!                recency.rs          when each replica was last current, for two failovers in a row
//!                orphans.rs          moves replicas to orphaned primaries
//!                replacement.rs      replaces and removes dead members
//!                planning.rs         resizes the cluster as set with CLUSTER LAYOUT
//!                leadership.rs       hands over to a voter that reaches more members
//!
//!   context.rs         what these four share:
//!     local.rs           the settings, the log and the outbox; with locations.rs, the regions and zones
//!     detector/          suspects silent peers; a peer that a quorum suspects has failed
//!     standing.rs        what a node reports about its restart or its stop
//!   waiting.rs         whether a shard waits for a member that may have more data
//!   slot_migration.rs  starts and times out atomic slot migrations
//!   availability.rs    status for probes and logs
//!   progress.rs        logs and records failovers
//!   event.rs           the inputs and the effects
//!   message.rs         the protocol; migrations.rs has its encoding
//! ```
//!
//! **At most one node serves a shard.** A primary's lease lasts [`LEASE_MS`], or longer between regions, from when it
//! *sent* a ping that a quorum granted.
//! A voter grants no other node a lease on that shard for 10% longer, which tolerates clock drift of a few
//! percent. Any two quorums share a voter. Each ping lists the voters that the primary counts, and a voter whose log
//! has a different set refuses, so quorums from different configurations cannot be mixed.
//!
//! **A failover loses few writes.** Before the Raft leader proposes a promotion, a quorum confirms that its grants to
//! the old primary have expired and promises not to renew them for a while. The old primary therefore stops
//! acknowledging writes before its successor is chosen. The wait runs from the last renewal, so it overlaps with
//! failure detection.
//!
//! **Calls.** Every input goes through [`Failover::handle`], whose effects must be carried out in order. [`Failover`]
//! only dispatches it and orders the steps. The fields of a role are private to its folder, so a step that needs another
//! role gets it as an argument and calls its methods.

/// Lends the shared state of a [`Failover`] to one step. A method could not leave the roles free to be borrowed.
macro_rules! context {
    ($failover:expr, $now:expr) => {
        $crate::failover::Context {
            now: $now,
            are_voters_settled: $failover.voter.is_settled($now),
            own: $failover.primary.own_state(&$failover.local),
            local: &mut $failover.local,
            detector: &$failover.detector,
            standings: &$failover.standings,
            history: &$failover.history,
        }
    };
}

mod availability;
mod context;
mod detector;
mod event;
mod heartbeats;
mod leader;
mod local;
mod locations;
mod message;
mod migrations;
mod primary;
mod progress;
mod replica;
mod settings;
mod slot_migration;
mod standing;
mod voter;
mod voter_sets;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::availability::Monitor;
use self::context::Context;
use self::detector::{Detector, PingKind};
use self::leader::Leader;
use self::local::LocalView;
use self::primary::Primary;
use self::progress::{FailoverHistory, log_verdicts};
use self::replica::{Replica, Requester};
use self::slot_migration::SlotMigrations;
use self::standing::Standings;
use self::voter::Voter;
use crate::id::NodeId;
use crate::planted::Bug;
use crate::topology::Topology;
use crate::view::Peer;

pub use availability::Availability;
pub use detector::Gossip;
pub use event::{Effect, Event, HealthSample};
pub use message::{
    Claim, DataState, Fence, Fenced, Impairment, Message, MoveHome, Ping, Pong, Position, Priority,
    Report, SeqNo, Status, StepDown, SwitchoverMessage,
};
pub use primary::{Authority, Reason, ReplicationProgress, ShutdownOutcome};
pub use progress::{Cause, FailoverRecord, Stage, Step, SwitchoverState};
pub use replica::TIMEOUT_MS as SWITCHOVER_TIMEOUT_MS;
pub use settings::{MinInSync, Settings, ShardSize, Timeout, TwoNodePolicy, size_allowance_ms};
pub use standing::Standing;
pub use voter::LEASE_MAX_MS;
pub use voter_sets::VoterSets;

/// Interval between pings to a peer.
pub const PING_MS: u64 = 100;
/// Interval between retransmissions of an unacknowledged message.
const RETRY_MS: u64 = 100;
/// Lease duration on the primary's clock, counted from when it sent the ping that a quorum granted. Between
/// regions it can be longer; see `voter/lease_length.rs`.
pub const LEASE_MS: u64 = 500;
/// How long a voter treats such a lease as valid, on its own clock.
const VOTER_LEASE_MS: u64 = voter::with_drift(LEASE_MS);
/// With more members, the checks that visit every shard wait for the next tick instead of following each message.
const EAGER_MEMBERS_MAX: usize = 32;

/// The current time: `ms` is monotonic and may stop while the host is suspended; `unix_ms` is the wall clock.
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
    pub pending_demotions: BTreeSet<NodeId>,
    /// The lease limit as of the end of the log, including the entries that are not applied.
    pub pending_lease_limit_ms: Option<u64>,
}

/// The failover state machine of one node.
#[derive(Debug)]
pub struct Failover {
    local: LocalView,
    detector: Detector,
    standings: Standings,
    voter: Voter,
    primary: Primary,
    replica: Replica,
    leader: Leader,
    slot_migrations: SlotMigrations,
    history: FailoverHistory,
    monitor: Monitor,
    /// When the last ping cycle was sent.
    pinged_at: u64,
}

impl Failover {
    /// Creates the state machine. `incarnation` increases with every restart of the node.
    pub fn new(myself: NodeId, incarnation: u64, settings: Settings, now: Now) -> Failover {
        Failover {
            local: LocalView::new(myself, incarnation, settings, now.ms),
            detector: Detector::default(),
            standings: Standings::default(),
            voter: Voter::new(now.ms),
            primary: Primary::new(incarnation, settings.ack_mode),
            replica: Replica::default(),
            leader: Leader::default(),
            slot_migrations: SlotMigrations::default(),
            history: FailoverHistory::default(),
            monitor: Monitor::default(),
            pinged_at: 0,
        }
    }

    /// Returns this node's view of its peers.
    pub fn peers(&self) -> BTreeMap<NodeId, Peer> {
        self.detector.peers()
    }

    /// Returns the number of the last ping cycle.
    pub fn cycle(&self) -> u64 {
        self.local.seq().number
    }

    /// Returns whether, and until when, this node may serve as primary.
    pub fn authority(&self) -> Authority {
        self.primary.authority()
    }

    /// Returns whether a quorum is reachable, counting this node if it is a voter.
    pub fn reaches_quorum(&self) -> bool {
        self.detector.reaches_quorum(&self.local)
    }

    /// Returns the replicas that may be promoted, and that the primary of a pair has stopped waiting for all the same.
    pub fn left_behind(&self) -> BTreeSet<NodeId> {
        self.primary.left_behind()
    }

    /// Returns the state of this node's switchover, as in Redis's `master_failover_state`.
    pub fn switchover_state(&self) -> SwitchoverState {
        match self.replica.switchover_state() {
            SwitchoverState::Idle if self.primary.is_pausing() => SwitchoverState::WaitingForSync,
            state => state,
        }
    }

    /// Returns the earliest time at which a requested fence can be acknowledged, so that the caller can schedule a
    /// tick.
    pub fn next_fence_at(&self) -> Option<u64> {
        self.voter.next_fence_at()
    }

    /// The availability as of the last tick.
    pub fn availability(&self) -> Availability {
        let (local, detector) = (&self.local, &self.detector);
        let (own, now) = (self.primary.own_state(local), local.ticked_at());
        let is_served = |shard| own.sees_served(shard, now, local, detector, &self.standings);
        Availability {
            spare_voters: detector.spare_voters(local),
            has_been_redundant: self.monitor.has_been_redundant(local),
            lacks_primary: local
                .shard_and_primary()
                .is_some_and(|(shard, _)| !is_served(shard)),
            is_isolated: own.impairment == Some(Impairment::Isolated)
                && self.primary.lacks_min_insync(),
            has_open_handover: self.primary.has_open_handover(),
            lacks_data: !local.data().is_some_and(|data| data.is_complete),
            has_unfit_standby: self.standings.knows_of_unfit_standby(local),
            home_wait: self.primary.home_wait(),
        }
    }

    /// Handles an event and returns its effects.
    pub fn handle(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let members = self.local.member_count().unwrap_or(0);
        // In a large cluster, messages are too frequent to visit every shard after each one, except during a single
        // node's failover.
        let checks_all_shards = members <= EAGER_MEMBERS_MAX
            || (self.detector.suspects_one() && members <= 4 * EAGER_MEMBERS_MAX)
            || !matches!(event, Event::Received { .. });
        self.dispatch(event, now);
        self.reconcile(now, checks_all_shards);
        self.local.take_effects()
    }

    fn dispatch(&mut self, event: Event, now: Now) {
        let cx = &mut context!(self, now.ms);
        let (primary, replica) = (&mut self.primary, &mut self.replica);
        match event {
            Event::Tick => self.tick(now),
            Event::LastTickOfCycle => self.tick_before_idling(now),
            Event::LogChanged(log_view) => self.on_log_changed(log_view, now),
            Event::Received { from, message } => self.receive(from, message, now),
            Event::LinkUp { node } => self.detector.link_up(node),
            Event::LinkLost { node } => {
                self.detector.link_lost(node, now.ms);
                self.replica.forget_pause_position(node);
                if Bug::AssumedExit.is_planted() {
                    self.on_process_exited(node);
                }
            }
            Event::ProcessExited { node } => self.on_process_exited(node),
            Event::ProcessReplaced { node } => self.detector.forget_reports(node),
            Event::Outdated { node } => self.detector.record_refusal(node, now.ms),
            Event::DataChanged(data) => self.on_data_changed(Some(data), now),
            Event::Reloading => self.on_data_changed(None, now),
            Event::SnapshotChanged(snapshot) => self.standings.set_snapshot(snapshot),
            Event::ReplicationProgress(progress) => primary.on_progress(&progress, cx),
            Event::Observed(sample) => {
                cx.local.set_health(sample);
                primary.check_health(replica.step_downs(now.ms), cx);
            }
            Event::Configure(settings) => {
                if settings.ack_mode != cx.local.settings().ack_mode {
                    primary.request_mode(settings.ack_mode, cx.local);
                }
                self.local.set_settings(settings);
                self.detector.update_peers(now, &mut self.local);
            }
            Event::AckModeSet => primary.request_mode(cx.local.settings().ack_mode, cx.local),
            Event::RequestSwitchover { client } => replica.request(Requester::Client(client), cx),
            Event::RequestSwitchoverOrForce { client } => {
                replica.request(Requester::ForcingClient(client), cx);
            }
            Event::Forced {
                client,
                is_takeover,
            } => self.force(client, is_takeover, now.ms),
            Event::Abort { client } => match replica.switchover_state() {
                SwitchoverState::Idle if primary.is_pausing() => primary.abort(Some(client), cx),
                _ => replica.abort(client, cx),
            },
            Event::PrepareShutdown { timeout_ms } => {
                primary.prepare_shutdown(timeout_ms, cx);
                // The primary should learn at once that this replica is no successor any more.
                self.ping(PingKind::Urgent, now);
            }
            Event::AnnounceStop { offset } => {
                if primary.announce_stop(offset, cx) {
                    self.ping(PingKind::Urgent, now);
                }
            }
            Event::Location(node, location) => cx.local.set_location(node, location),
            Event::HomeRegion(region) => {
                if cx.local.configure_home_region(region) {
                    primary.order_move_home();
                }
            }
            Event::CancelShutdown => primary.cancel_shutdown(cx),
            Event::Paused { attempt, position } => primary.on_paused(attempt, position, cx.local),
        }
    }

    fn next_ping_at(&mut self, now: u64) -> u64 {
        self.pinged_at + self.primary.ping_interval(&context!(self, now))
    }

    fn tick(&mut self, now: Now) {
        let elapsed = self.local.tick(now.ms);
        self.detector.discount_stall(elapsed, now.ms);
        self.detector.check_timeouts(now.ms, self.local.settings());
        self.standings.tick(now.ms, &mut self.local, &self.detector);
        self.leader.request_check();
        let cx = &mut context!(self, now.ms);
        self.leader.replace_dead_members(cx);
        self.monitor.update(&self.leader, cx);
        self.leader.check_orphans(cx);
        self.slot_migrations.check(now, cx);
        for successor in self.leader.run_planner(now, cx) {
            let drain = Message::Switchover(SwitchoverMessage::Drain);
            match successor == cx.local.id() {
                true => self.replica.on_drain_request(cx),
                false => cx.local.send(successor, drain),
            }
        }
        self.voter.pin_leadership(cx);
        self.leader.check_leadership(cx);
        self.primary.check_home(cx);
        self.leader.sample_recency(cx);
        self.voter.raise_lease_limit(cx);
        self.detector.poll_gossip(now, &mut self.local);
        self.primary.repeat_acceptance(&mut self.local);
        if now.ms >= self.next_ping_at(now.ms) {
            self.ping(PingKind::Periodic, now);
        }
    }

    fn tick_before_idling(&mut self, now: Now) {
        self.tick(now);
        // Ping now if the next tick would be more than a tick too late for it.
        if now.ms + PING_MS > self.next_ping_at(now.ms) + crate::raft::TICK_MS {
            self.ping(PingKind::Periodic, now);
        }
    }

    /// Pings at once if the replication link went down, because the Raft leader waits for final offsets before it picks
    /// a replica.
    fn on_data_changed(&mut self, data: Option<DataState>, now: Now) {
        let was_linked = self.local.is_linked();
        self.local.set_data(data);
        self.leader.request_check();
        if was_linked && !self.local.is_linked() {
            self.ping(PingKind::Urgent, now);
        }
    }

    fn on_log_changed(&mut self, log_view: LogView, now: Now) {
        self.voter.update_log(&log_view, now.ms);
        let was_current = self.local.is_current();
        let before = self.local.shard_and_primary();
        let has_open_proposal = self.replica.has_open_proposal(&self.local);
        self.local.set_log(log_view);
        self.local.prune_locations(&self.detector);
        // Until its log is current, the node only learns what the setting already was.
        if self.local.update_home_region() && was_current {
            self.primary.order_move_home();
        }
        let requested = self.replica.requested_promotion(now.ms);
        self.history
            .detect_primary_change(before, requested, &mut self.local, &self.detector);
        if has_open_proposal && self.history.is_promoted_unasked() {
            self.primary.on_late_promotion(&self.local);
        }
        self.leader.request_check();
        self.detector.update_peers(now, &mut self.local);
        self.slot_migrations.check(now, &mut context!(self, now.ms));
    }

    fn on_process_exited(&mut self, node: NodeId) {
        if node != self.local.id() {
            self.detector.mark_exited(node);
            self.voter.on_process_exited(node);
        }
    }

    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    fn force(&mut self, client: u64, is_takeover: bool, now: u64) {
        let was_awaiting_replicas = is_takeover && self.primary.accept_own_data(&mut self.local);
        if was_awaiting_replicas && self.local.is_current() && self.reaches_quorum() {
            self.replica.record_force(is_takeover, now);
            let outcome = Ok(());
            return self.local.emit(Effect::Reply { client, outcome });
        }
        let cx = &mut context!(self, now);
        self.replica.force(client, is_takeover, now, cx);
    }

    /// Re-evaluates derived state; runs after every event.
    fn reconcile(&mut self, now: Now, checks_all_shards: bool) {
        let has_changed = checks_all_shards && self.detector.take_changed();
        let (myself, cx) = (self.local.id(), &mut context!(self, now.ms));
        if checks_all_shards && let Some((cycle, granted_ms)) = self.voter.retry_claims(cx) {
            self.primary.record_grant(myself, cycle, granted_ms);
        }
        let claim_changed = self.primary.update(cx);
        if self.local.is_linked() || self.authority().is_valid(now.ms) {
            self.standings.record_activity();
        }
        // Peers should learn promptly of new suspicions, and of claimed or released leases.
        if claim_changed || (has_changed && self.local.is_voter(myself)) {
            // Suspicions are urgent only for voters, which every cycle reaches.
            let kind = match claim_changed {
                true => PingKind::Urgent,
                false => PingKind::Periodic,
            };
            self.ping(kind, now);
            self.primary.update_authority(&mut context!(self, now.ms));
        }
        let authority = self.authority();
        self.history
            .check_completion(now, authority, &mut self.local, &mut self.replica);
        if checks_all_shards {
            self.publish_verdicts();
        }
        let cx = &mut context!(self, now.ms);
        if checks_all_shards {
            for fenced in self.voter.check_fences(cx) {
                self.leader.on_fenced(myself, fenced, now.ms);
            }
            self.leader.check_failovers(&mut self.voter, cx);
        }
        self.primary.retain_former_primary(cx);
        self.replica.follow_epoch(cx);
        self.replica.advance_request(&mut self.primary, cx);
        self.primary.check_pause(cx);
        self.replica.report_drained_primary(cx);
        self.primary.check_shutdown(cx);
    }

    fn publish_verdicts(&mut self) {
        let local = &mut self.local;
        let changed = self.detector.verdicts(local.id(), local.ticked_at());
        if !changed.is_empty() {
            log_verdicts(&changed, local, &self.detector);
            local.emit(Effect::Verdicts(changed));
            self.leader.request_check();
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
