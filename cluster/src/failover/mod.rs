//! Failure detection, primary leases and failover, as a pure state machine. The cluster's `Machine` owns the Raft log;
//! this module tracks time and proposes changes to that log.
//!
//! ```text
//!                       ┌─ detector/        suspects silent peers; a peer that a quorum suspects has failed
//!   pings, pongs, links │
//!   topology, ticks ──▶ ├─ process_exit.rs  fast path for processes that are known to have exited
//!                       ├─ grants.rs        voter: the leases that it has granted
//!                       ├─ lease_length.rs  voter: longer grants for a distant primary, and why they stay exclusive
//!                       ├─ authority.rs     primary: whether it may serve, and until when
//!                       ├─ decision.rs      Raft leader: fences a failed primary, then proposes a promotion
//!                       ├─ region_delay.rs  Raft leader: prefers the primary's region, and waits before it leaves that
//!                       ├─ recency.rs       voter: when each replica was last current, for two failovers in a row
//!                       ├─ home.rs          primary: moves to the home region
//!                       ├─ locations.rs     the members' regions and zones, and the home region
//!                       ├─ leadership.rs    Raft leader: hands over to a voter that reaches more members
//!                       ├─ restart.rs       after a restart: whether another member has more data
//!                       ├─ standing.rs      what a node reports about its restart or its stop
//!                       ├─ waiting.rs       whether the shard waits for a member that may have more data
//!                       ├─ staleness.rs     primary: which replicas are too far behind in async mode
//!                       ├─ in_sync.rs       primary: which replicas its replies wait for
//!                       ├─ readmission.rs   primary: how long a failing replica stays out of that set
//!                       ├─ predecessor.rs   primary: was promoted without complete data
//!                       ├─ switchover.rs    both sides of CLUSTER FAILOVER
//!                       ├─ retention.rs     keeps the former primary promotable after it
//!                       ├─ shutdown.rs      primary: hands over before it shuts down
//!                       ├─ orphans.rs       Raft leader: moves replicas to orphaned primaries
//!                       ├─ planning.rs      Raft leader: resizes the cluster as set with CLUSTER LAYOUT
//!                       ├─ slot_migration.rs  starts and times out atomic slot migrations
//!                       ├─ step_down.rs     a primary that runs but cannot serve
//!                       ├─ replacement.rs   Raft leader: replaces and removes dead members
//!                       ├─ event.rs         the inputs and the effects
//!                       ├─ local.rs         the state that all of these read, and the outbox
//!                       ├─ availability.rs  status for probes and logs
//!                       └─ progress.rs      logs and records failovers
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
//! **Calls.** Every input goes through [`Failover::handle`], whose effects must be carried out in order. The components above
//! each have separate states.

mod authority;
mod availability;
mod decision;
mod detector;
mod event;
mod grants;
mod heartbeats;
mod home;
mod in_sync;
mod leadership;
mod lease_length;
mod local;
mod locations;
mod message;
mod orphans;
mod planning;
mod predecessor;
mod process_exit;
mod progress;
mod readmission;
mod recency;
mod region_delay;
mod replacement;
mod restart;
mod retention;
mod settings;
mod shutdown;
mod slot_migration;
mod staleness;
mod standing;
mod step_down;
mod switchover;
mod voter_sets;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::authority::Lease;
use self::availability::Monitor;
use self::decision::{Decisions, Fences};
use self::detector::{Detector, PingKind};
use self::grants::Grants;
use self::home::Home;
use self::in_sync::InSyncTracker;
use self::leadership::Leadership;
use self::local::LocalView;
use self::orphans::ReplicaMigrations;
use self::planning::Planning;
use self::progress::FailoverHistory;
use self::recency::Recency;
use self::shutdown::Shutdown;
use self::slot_migration::SlotMigrations;
use self::staleness::Staleness;
use self::standing::Standings;
use self::step_down::Health;
use self::switchover::{Requester, Switchovers, WritePause};
use crate::id::NodeId;
use crate::planted::Bug;
use crate::topology::Topology;
use crate::view::Peer;

pub use authority::{Authority, Reason};
pub use availability::Availability;
pub use decision::{Fence, Fenced};
pub use detector::Gossip;
pub use event::{Effect, Event};
pub use home::MoveHome;
pub use in_sync::ReplicationProgress;
pub use lease_length::LEASE_MAX_MS;
pub use message::{Claim, DataState, Message, Ping, Pong, Position, Report, SeqNo, Status};
pub use progress::{Cause, FailoverRecord, Stage, Step, SwitchoverState};
pub use replacement::ShardSize;
pub use settings::{Settings, Timeout, TwoNodePolicy};
pub use shutdown::ShutdownOutcome;
pub use standing::Standing;
pub use step_down::{HealthSample, Impairment, StepDown};
pub use switchover::{SwitchoverMessage, TIMEOUT_MS as SWITCHOVER_TIMEOUT_MS};
pub use voter_sets::VoterSets;

/// Interval between pings to a peer.
pub const PING_MS: u64 = 100;
/// Interval between retransmissions of an unacknowledged message.
const RETRY_MS: u64 = 100;
/// Lease duration on the primary's clock, counted from when it sent the ping that a quorum granted. Between
/// regions it can be longer; see `lease_length.rs`.
pub const LEASE_MS: u64 = 500;
/// How long a voter treats such a lease as valid, on its own clock.
const VOTER_LEASE_MS: u64 = lease_length::with_drift(LEASE_MS);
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
    /// When the last ping cycle was sent.
    pinged_at: u64,
    ticked_at: u64,
    detector: Detector,
    grants: Grants,
    fences: Fences,
    decisions: Decisions,
    /// Set when an input of the Raft leader's failover decisions has changed.
    needs_failover_check: bool,
    migrations: ReplicaMigrations,
    slot_migrations: SlotMigrations,
    planning: Planning,
    switchovers: Switchovers,
    pause: WritePause,
    shutdown: Shutdown,
    history: FailoverHistory,
    /// When the replication link was last up; initially the start time.
    linked_at: u64,
    started_at: u64,
    /// When this node was last loading its files.
    loading_at: u64,
    standings: Standings,
    staleness: Staleness,
    lease: Lease,
    in_sync: InSyncTracker,
    health: Health,
    monitor: Monitor,
    home: Home,
    recency: Recency,
    /// The value of the last [`Effect::Allowance`].
    allowance_ms: u64,
    next_replacement_at: u64,
    next_lease_limit_at: u64,
    leadership: Leadership,
}

impl Failover {
    /// Creates the state machine. `incarnation` increases with every restart of the node.
    pub fn new(myself: NodeId, incarnation: u64, settings: Settings, now: Now) -> Failover {
        Failover {
            local: LocalView::new(myself, incarnation, settings),
            pinged_at: 0,
            ticked_at: now.ms,
            detector: Detector::default(),
            grants: Grants::new(now.ms),
            fences: Fences::default(),
            decisions: Decisions::default(),
            needs_failover_check: false,
            migrations: ReplicaMigrations::default(),
            slot_migrations: SlotMigrations::default(),
            planning: Planning::default(),
            switchovers: Switchovers::default(),
            pause: WritePause::default(),
            shutdown: Shutdown::default(),
            history: FailoverHistory::default(),
            linked_at: now.ms,
            started_at: now.ms,
            loading_at: now.ms,
            standings: Standings::default(),
            staleness: Staleness::default(),
            lease: Lease::new(incarnation),
            in_sync: InSyncTracker::new(settings.ack_mode),
            health: Health::default(),
            monitor: Monitor::default(),
            home: Home::default(),
            recency: Recency::default(),
            allowance_ms: 0,
            next_replacement_at: 0,
            next_lease_limit_at: 0,
            leadership: Leadership::default(),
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
        self.lease.authority()
    }

    /// Returns the state of this node's switchover, as in Redis's `master_failover_state`.
    pub fn switchover_state(&self) -> SwitchoverState {
        self.switchovers.state(&self.pause)
    }

    /// Handles an event and returns its effects.
    pub fn handle(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let members = self.local.member_count().unwrap_or(0);
        // In a large cluster, messages are too frequent to visit every shard after each one, except during a single
        // node's failover.
        let checks_all_shards = members <= EAGER_MEMBERS_MAX
            || (self.detector.suspects_one() && members <= 4 * EAGER_MEMBERS_MAX)
            || !matches!(event, Event::Received { .. });
        match event {
            Event::Tick => self.tick(now),
            Event::LastTickOfCycle => {
                self.tick(now);
                // Ping now if the next tick would be more than a tick too late for it.
                if now.ms + PING_MS > self.next_ping_at(now.ms) + crate::raft::TICK_MS {
                    self.ping(PingKind::Periodic, now);
                }
            }
            Event::LogChanged(log_view) => self.on_log_changed(log_view, now),
            Event::Received { from, message } => self.receive(from, message, now),
            Event::LinkUp { node } => self.detector.link_up(node),
            Event::LinkLost { node } => {
                self.detector.link_lost(node, now.ms);
                self.switchovers.forget_pause_position(node);
                if Bug::AssumedExit.is_planted() {
                    self.on_process_exited(node);
                }
            }
            Event::ProcessExited { node } => self.on_process_exited(node),
            Event::ProcessReplaced { node } => self.detector.forget_reports(node),
            Event::DataChanged(data) => self.on_data_changed(Some(data), now),
            Event::Reloading => self.on_data_changed(None, now),
            Event::SnapshotChanged(snapshot) => self.standings.set_snapshot(snapshot),
            Event::ReplicationProgress(progress) => self.on_progress(&progress, now.ms),
            Event::Observed(sample) => self.observe(sample, now.ms),
            Event::Configure(settings) => {
                if settings.ack_mode != self.local.settings().ack_mode {
                    self.in_sync.request_mode(settings.ack_mode, &self.local);
                }
                self.local.set_settings(settings);
                self.detector.update_peers(now, &mut self.local);
            }
            Event::AckModeSet => {
                let mode = self.local.settings().ack_mode;
                self.in_sync.request_mode(mode, &self.local);
            }
            Event::RequestSwitchover { client } => {
                self.request_switchover(Requester::Client(client), now.ms)
            }
            Event::RequestSwitchoverOrForce { client } => {
                self.request_switchover(Requester::ForcingClient(client), now.ms)
            }
            Event::Forced {
                client,
                is_takeover,
            } => self.force(client, is_takeover, now.ms),
            Event::Abort { client } => self.abort(client, now.ms),
            Event::PrepareShutdown { timeout_ms } => self.prepare_shutdown(timeout_ms, now),
            Event::AnnounceStop { offset } => self.announce_stop(offset, now),
            Event::Location(node, location) => self.set_location(node, location),
            Event::HomeRegion(region) => self.configure_home_region(region),
            Event::CancelShutdown => self
                .shutdown
                .cancel(now.ms, &mut self.local, &mut self.pause),
            Event::Paused { attempt, position } => {
                self.pause.on_paused(attempt, position, &mut self.local)
            }
        }
        self.reconcile(now, checks_all_shards);
        self.local.take_effects()
    }

    fn on_progress(&mut self, progress: &ReplicationProgress, now: u64) {
        if self.lease.can_claim() {
            let (local, detector) = (&mut self.local, &self.detector);
            self.in_sync
                .on_progress(progress, now, local, detector, &self.monitor);
            self.staleness.on_progress(progress, now, local, detector);
        }
    }

    fn next_ping_at(&self, now: u64) -> u64 {
        self.pinged_at + self.lease.ping_interval(now, &self.local, &self.detector)
    }

    fn tick(&mut self, now: Now) {
        let elapsed = now.ms.saturating_sub(self.ticked_at);
        self.detector.discount_stall(elapsed, now.ms);
        self.ticked_at = now.ms;
        if self.local.is_linked() {
            self.linked_at = now.ms;
        }
        if self.local.data().is_none() {
            self.loading_at = now.ms;
        }
        self.detector.check_timeouts(now.ms, self.local.settings());
        self.tick_standing(now.ms);
        self.needs_failover_check = true;
        self.replace_dead_members(now.ms);
        self.monitor_availability(now.ms);
        self.check_orphans(now.ms);
        self.check_slot_migrations(now);
        self.run_planner(now);
        self.check_leadership(now.ms);
        self.check_home(now.ms);
        self.sample_recency(now.ms);
        self.raise_lease_limit(now.ms);
        self.poll_gossip(now);
        self.lease.repeat_acceptance(&mut self.local);
        if now.ms >= self.next_ping_at(now.ms) {
            self.ping(PingKind::Periodic, now);
        }
    }

    /// Pings at once if the replication link went down, because the Raft leader waits for final offsets before it picks
    /// a replica.
    fn on_data_changed(&mut self, data: Option<DataState>, now: Now) {
        let was_linked = self.local.is_linked();
        self.local.set_data(data);
        self.needs_failover_check = true;
        if was_linked && !self.local.is_linked() {
            self.ping(PingKind::Urgent, now);
        }
    }

    fn on_log_changed(&mut self, log_view: LogView, now: Now) {
        self.grants.update_log(&log_view, now.ms);
        let was_current = self.local.is_current();
        let before = self.local.shard_and_primary();
        let has_open_proposal = self.switchovers.has_open_proposal(&self.local);
        self.local.set_log(log_view);
        self.prune_locations();
        self.update_home_region(was_current);
        self.history.detect_primary_change(
            before,
            now.ms,
            self.started_at,
            &mut self.local,
            &self.detector,
            &self.switchovers,
        );
        if has_open_proposal && self.history.is_promoted_unasked() {
            self.lease.on_late_promotion(&self.local);
        }
        self.needs_failover_check = true;
        self.detector.update_peers(now, &mut self.local);
        self.check_slot_migrations(now);
    }

    /// Re-evaluates derived state; runs after every event.
    fn reconcile(&mut self, now: Now, checks_all_shards: bool) {
        let has_changed = checks_all_shards && self.detector.take_changed();
        if checks_all_shards {
            self.retry_pending_claims(now.ms);
        }
        self.in_sync.update(now.ms, &mut self.local);
        self.staleness.update_role(&self.local);
        let mut claim_changed = self.update_lease(now.ms);
        if self.settle_incomplete_data(now.ms) {
            claim_changed |= self.update_lease(now.ms);
        }
        if self.local.is_linked() || self.lease.is_valid(now.ms) {
            self.standings.record_activity();
        }
        if self.lease.lacks_data_to_start() {
            self.in_sync.reinstate_predecessor(now.ms, &mut self.local);
        }
        // Peers should learn promptly of new suspicions, and of claimed or released leases.
        if claim_changed || (has_changed && self.local.is_voter(self.local.id())) {
            // Suspicions are urgent only for voters, which every cycle reaches.
            let kind = if claim_changed {
                PingKind::Urgent
            } else {
                PingKind::Periodic
            };
            self.ping(kind, now);
            self.lease
                .update(now.ms, &mut self.local, &self.detector, &self.grants);
        }
        self.history
            .check_completion(now, &mut self.local, &self.lease);
        if checks_all_shards {
            self.needs_failover_check |= self.update_verdicts();
            self.check_fences(now.ms);
            if std::mem::take(&mut self.needs_failover_check) {
                self.check_failovers(now.ms);
            }
        }
        self.in_sync
            .retain_former_primary(now.ms, &mut self.local, &self.detector);
        self.follow_epoch();
        self.advance_request(now.ms);
        self.pause.check(now.ms, &mut self.local);
        self.history
            .report_drained_primary(&mut self.local, &self.detector);
        self.check_shutdown(now.ms);
    }

    /// Returns whether the lease claim has changed.
    fn update_lease(&mut self, now: u64) -> bool {
        let (local, detector) = (&mut self.local, &self.detector);
        let claim_changed =
            self.lease
                .update_role(now, local, detector, &self.health, &self.history);
        self.lease.update(now, local, detector, &self.grants);
        claim_changed
    }

    fn send_heartbeat(&mut self, to: NodeId, message: Message) {
        let status = self.status_of(self.local.id(), self.ticked_at);
        if status != Status::default() {
            self.local.send(to, Message::Status(status));
        }
        let standing = self.standing_of(self.local.id(), self.ticked_at);
        if standing != Standing::default() {
            self.local.send(to, Message::Standing(standing));
        }
        self.local.send(to, message);
    }
}

#[cfg(test)]
pub(crate) mod tests;
