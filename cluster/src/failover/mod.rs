//! Failure detection, primary leases and failover, as a pure state machine. The cluster's `Machine` owns the Raft log;
//! this module tracks time and proposes changes to that log.
//!
//! ```text
//!                       ┌─ detector/        suspects silent peers; a peer that a quorum suspects has failed
//!   pings, pongs, links │
//!   topology, ticks ──▶ ├─ process_exit.rs  fast path for processes that are known to have exited
//!                       ├─ grants.rs        voter: the leases that it has granted
//!                       ├─ authority.rs     primary: whether it may serve, and until when
//!                       ├─ decision.rs      Raft leader: fences a failed primary, then proposes a promotion
//!                       ├─ restart.rs       after a restart: whether another member has more data
//!                       ├─ in_sync.rs       primary: which replicas its replies wait for
//!                       ├─ handover.rs      both sides of CLUSTER FAILOVER
//!                       ├─ shutdown.rs      primary: hands over before it shuts down
//!                       ├─ orphans.rs       Raft leader: moves replicas to orphaned primaries
//!                       ├─ planning.rs      Raft leader: resizes the cluster as set with CLUSTER LAYOUT
//!                       ├─ slot_migration.rs  starts and times out atomic slot migrations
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
mod detector;
mod grants;
mod handover;
mod heartbeats;
mod in_sync;
mod message;
mod orphans;
mod planning;
mod process_exit;
mod progress;
mod replacement;
mod restart;
mod settings;
mod shutdown;
mod slot_migration;
mod step_down;
mod voter_sets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::authority::PrimaryState;
use self::availability::Monitor;
use self::decision::{Decisions, Fences};
use self::detector::{Detector, Round};
use self::grants::Grants;
use self::handover::{Handovers, Requester};
use self::in_sync::InSyncTracker;
use self::orphans::ReplicaMigrations;
use self::planning::Planning;
use self::progress::{Forced, PendingPromotion};
use self::restart::Restart;
use self::shutdown::ShutdownHandover;
use self::slot_migration::SlotMigrations;
use self::step_down::Health;
use crate::dataset::Lineage;
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::switches::{Rule, test_disables};
use crate::topology::{Change, Role, Shard, Topology};
use crate::view::{Peer, Verdict};

pub use authority::{Authority, Reason};
pub use availability::Availability;
pub use decision::{Fence, Fenced};
pub use handover::{HandoverMessage, TIMEOUT_MS as HANDOVER_TIMEOUT_MS};
pub use in_sync::ReplicationProgress;
pub use message::{Claim, DataState, Message, Ping, Pong, Position, Report, SeqNo, Status};
pub use progress::{Cause, FailoverRecord, HandoverState, Stage, Step};
pub use replacement::ShardSize;
pub use settings::{Settings, Timeout, TwoNodePolicy};
pub use shutdown::ShutdownOutcome;
pub use step_down::{HealthSample, Impairment, StepDown};
pub use voter_sets::VoterSets;

/// Interval between pings to a peer.
pub const PING_MS: u64 = 100;
/// Interval between retransmissions of an unacknowledged message.
const RETRY_MS: u64 = 100;
/// Lease duration on the primary's clock, counted from when it sent the ping that a quorum granted.
pub const LEASE_MS: u64 = 500;
/// How long a voter treats a lease that it has granted as valid, on its own clock. The extra 10% allows for clock
/// drift.
const VOTER_LEASE_MS: u64 = LEASE_MS + LEASE_MS / 10;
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
}

/// An input of [`Failover`].
#[derive(Debug, Clone)]
pub enum Event {
    /// A timer tick, expected every 25 ms.
    Tick,
    /// A tick of an idle node, whose next one may come [`PING_MS`] later.
    LastTickOfRound,
    /// The topology, the voters, the leader or another part of the view has changed.
    LogChanged(LogView),
    /// A [`crate::frame::Body::Failover`] frame from the same cluster and generation has arrived. A generation is a
    /// Raft history; forcing a failover without a quorum starts a new one.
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
    ProcessExited {
        node: NodeId,
    },
    /// Another process has taken over the links to this node; what the previous one reported is void.
    ProcessReplaced {
        node: NodeId,
    },
    /// The state of the local dataset. Sent once the files are loaded, and on every change.
    DataChanged(DataState),
    /// A primary's replication progress. Sampled on every tick, after all earlier effects have been applied.
    ReplicationProgress(ReplicationProgress),
    /// The node's health indicators, sampled on every tick.
    Observed(HealthSample),
    Configure(Settings),
    /// The `availability-zone` of a node, possibly of this one.
    Zone(NodeId, String),
    /// CLUSTER FAILOVER; results in [`Effect::Reply`].
    RequestHandover {
        client: u64,
    },
    /// Like [`Event::RequestHandover`], but results in [`Effect::Force`] if the primary is down or fails before it
    /// hands over.
    RequestHandoverOrForce {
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
    PrepareShutdown {
        timeout_ms: u64,
    },
    /// The shutdown was cancelled. There is no reply.
    CancelShutdown,
    /// [`Effect::PauseWrites`] has taken effect: no write is running, and the replication stream ends at `position`.
    Paused {
        round: SeqNo,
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
    AbandonPendingWrites,
    /// From now on, acknowledge a write only when all of these replicas have it.
    AwaitReplicas(BTreeSet<NodeId>),
    /// These members of the in-sync set (the replicas that must confirm each write) lag and do not count toward
    /// `min-insync`.
    Lagging(BTreeSet<NodeId>),
    /// Propose this change to the Raft log.
    Propose(Change),
    /// Propose the removal of this dead member.
    Remove(NodeId),
    /// Start no writes before the monotonic time `until_ms`, and send [`Event::Paused`] when the running ones have
    /// finished.
    PauseWrites {
        round: SeqNo,
        until_ms: u64,
    },
    /// Resume writes, if this node is still a primary.
    ResumeWrites,
    /// Log the progress of a failover.
    Step(Step),
    /// Record the latest known failover of a shard.
    FailoverCompleted {
        shard: ShardId,
        last_failover: FailoverRecord,
    },
    /// The result of [`Event::PrepareShutdown`].
    ShutdownReady(ShutdownOutcome),
    /// Pass a forced failover on to the cluster's `Machine`.
    Force {
        client: u64,
        is_takeover: bool,
        /// Whether this node has a complete dataset of its shard.
        is_in_sync: bool,
    },
    /// Follows [`Effect::Force`] if this primary's process has exited and its stream has been applied to the end.
    PrimaryDrained(NodeId),
    /// This primary's incomplete data is the best that exists, or an operator has chosen it: mark it as complete.
    AcceptData,
    /// The origin of the node's data has changed and must be persisted.
    Synced(Lineage),
    /// Follows [`Effect::Verdicts`] for a peer that has become, or stopped being, unreachable.
    Reachability {
        node: NodeId,
        is_silent: bool,
    },
    /// Reply to a client's CLUSTER FAILOVER.
    Reply {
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
    data: Option<DataState>,
    /// Sequence number of the last ping round.
    seq: SeqNo,
    /// When the last ping round was sent.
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
    handovers: Handovers,
    shutdown: Option<ShutdownHandover>,
    /// Number of shutdown handovers started; identifies offers.
    shutdown_count: u64,
    forced: Option<Forced>,
    pending_promotion: Option<PendingPromotion>,
    /// The epoch of a new primary that this replica has yet to connect to.
    reconnect_epoch: Option<u64>,
    /// The latest known failover of each shard.
    last_failovers: BTreeMap<ShardId, FailoverRecord>,
    /// When the replication link was last up; initially the start time.
    linked_at: u64,
    restart: Restart,
    primary_state: Option<PrimaryState>,
    authority: Authority,
    in_sync_tracker: InSyncTracker,
    health: Health,
    monitor: Monitor,
    next_replacement_at: u64,
    effects: Vec<Effect>,
}

impl Failover {
    /// Creates the state machine. `incarnation` increases with every restart of the node.
    pub fn new(myself: NodeId, incarnation: u64, settings: Settings, now: Now) -> Failover {
        Failover {
            myself,
            settings,
            log_view: None,
            data: None,
            seq: SeqNo {
                incarnation,
                number: 0,
            },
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
            handovers: Handovers::default(),
            shutdown: None,
            shutdown_count: 0,
            forced: None,
            pending_promotion: None,
            reconnect_epoch: None,
            last_failovers: BTreeMap::new(),
            linked_at: now.ms,
            restart: Restart::new(incarnation),
            primary_state: None,
            authority: Authority::Denied(Reason::NotPrimary),
            in_sync_tracker: InSyncTracker::new(settings.ack_mode),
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
        self.seq.number
    }

    /// Returns whether, and until when, this node may serve as primary.
    pub fn authority(&self) -> Authority {
        self.authority
    }

    /// Returns the state of this node's handover, as in Redis's `master_failover_state`.
    pub fn handover_state(&self) -> HandoverState {
        self.handovers.state()
    }

    /// Handles an event and returns its effects.
    pub fn handle(&mut self, now: Now, event: Event) -> Vec<Effect> {
        let members = self
            .log_view
            .as_ref()
            .map_or(0, |view| view.topology.members().len());
        // In a large cluster, messages are too frequent to visit every shard after each one, except during a single
        // node's failover.
        let checks_all_shards = members <= EAGER_MEMBERS_MAX
            || (self.detector.suspects_one() && members <= 4 * EAGER_MEMBERS_MAX)
            || !matches!(event, Event::Received { .. });
        match event {
            Event::Tick => self.tick(now),
            Event::LastTickOfRound => {
                self.tick(now);
                // Ping now if the next tick would be more than a tick too late for it.
                let due_at = self.pinged_at + self.ping_interval_ms(now.ms);
                if now.ms + PING_MS > due_at + crate::machine::TICK_MS {
                    self.ping(Round::Periodic, now);
                }
            }
            Event::LogChanged(log_view) => self.on_log_changed(log_view, now),
            Event::Received { from, message } => self.receive(from, message, now),
            Event::LinkUp { node } => self.detector.link_up(node),
            Event::LinkLost { node } => {
                self.detector.link_lost(node, now.ms);
                self.forget_pause_position(node);
                if test_disables(Rule::LostLinksProveNothing) {
                    self.on_process_exited(node);
                }
            }
            Event::ProcessExited { node } => self.on_process_exited(node),
            Event::ProcessReplaced { node } => self.detector.forget_reports(node),
            Event::DataChanged(data) => self.on_data_changed(data, now),
            Event::ReplicationProgress(progress) => self.on_replication_progress(&progress, now.ms),
            Event::Observed(sample) => self.observe(sample, now.ms),
            Event::Configure(settings) => {
                let before = std::mem::replace(&mut self.settings, settings);
                self.on_ack_mode_changed(before.ack_mode);
                self.update_peers(now);
            }
            Event::RequestHandover { client } => {
                self.request_handover(Requester::Client(client), now.ms)
            }
            Event::RequestHandoverOrForce { client } => {
                self.request_handover(Requester::ForcingClient(client), now.ms)
            }
            Event::Forced {
                client,
                is_takeover,
            } => self.force(client, is_takeover, now.ms),
            Event::Abort { client } => self.abort(client, now.ms),
            Event::PrepareShutdown { timeout_ms } => self.prepare_shutdown(timeout_ms, now.ms),
            Event::Zone(node, zone) => self.planning.set_zone(node, zone),
            Event::CancelShutdown => self.cancel_shutdown(now.ms),
            Event::Paused { round, position } => self.on_paused(round, position),
        }
        self.reconcile(now, checks_all_shards);
        std::mem::take(&mut self.effects)
    }

    fn tick(&mut self, now: Now) {
        let elapsed = now.ms.saturating_sub(self.ticked_at);
        self.detector.discount_stall(elapsed, now.ms);
        self.ticked_at = now.ms;
        if self.data.is_some_and(|data| data.is_linked) {
            self.linked_at = now.ms;
        }
        self.detector.check_timeouts(now.ms, &self.settings);
        self.needs_failover_check = true;
        self.replace_dead_members(now.ms);
        self.monitor_availability(now.ms);
        self.check_orphans(now.ms);
        self.check_slot_migrations(now);
        self.run_planner(now);
        self.repeat_acceptance();
        if now.ms >= self.pinged_at + self.ping_interval_ms(now.ms) {
            self.ping(Round::Periodic, now);
        }
    }

    /// Pings at once if the replication link went down, because the Raft leader waits for final offsets before it picks
    /// a replica.
    fn on_data_changed(&mut self, data: DataState, now: Now) {
        let before = self.data.replace(data);
        self.needs_failover_check = true;
        if before.is_some_and(|before| before.is_linked) && !data.is_linked {
            self.ping(Round::Urgent, now);
        }
    }

    fn on_log_changed(&mut self, log_view: LogView, now: Now) {
        self.grants.update_voters(&log_view.voter_sets, now.ms);
        let before = self.shard_and_primary();
        self.log_view = Some(log_view);
        self.detect_primary_change(before, now.ms);
        self.needs_failover_check = true;
        self.update_peers(now);
        self.check_slot_migrations(now);
    }

    /// Re-evaluates derived state; runs after every event.
    fn reconcile(&mut self, now: Now, checks_all_shards: bool) {
        let has_changed = checks_all_shards && self.detector.take_changed();
        if checks_all_shards {
            self.retry_pending_claims(now.ms);
        }
        self.update_in_sync(now.ms);
        let claim_changed = self.update_primary_state(now.ms);
        self.update_authority(now.ms);
        // Peers should learn promptly of new suspicions, and of claimed or released leases.
        if (has_changed && self.is_voter(self.myself)) || claim_changed {
            // Suspicions are urgent only for voters, which every round reaches.
            self.ping(
                if claim_changed {
                    Round::Urgent
                } else {
                    Round::Periodic
                },
                now,
            );
            self.update_authority(now.ms);
        }
        self.check_failover_completion(now.ms, now.unix_ms);
        if checks_all_shards {
            self.needs_failover_check |= self.update_verdicts();
            self.check_fences(now.ms);
            if std::mem::take(&mut self.needs_failover_check) {
                self.check_failovers(now.ms);
            }
        }
        self.check_handovers(now.ms);
        self.report_drained_primary();
        self.check_shutdown(now.ms);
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
        log_view.is_some_and(|log_view| log_view.voter_sets.contains(node))
    }

    fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.log_view.as_ref()?.topology.shards().get(&id)
    }

    /// Whether the shard counts as holding keys, judged from the topology; see [`Topology::holds_data`].
    fn holds_data(&self, id: ShardId) -> bool {
        self.log_view
            .as_ref()
            .is_some_and(|view| view.topology.holds_data(id))
    }

    /// Returns the node's shard if the node is a primary.
    fn shard_of_primary(&self, node: NodeId) -> Option<ShardId> {
        match self.role(node) {
            Some(Role::Primary(shard)) => Some(shard),
            _ => None,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
