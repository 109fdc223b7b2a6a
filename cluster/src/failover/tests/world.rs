//! The fixture of the unit tests: `Failover` alone, with voters and a leader that the test chooses. Random schedules on
//! the real Raft log are in `tests/control_plane`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::super::*;
use super::plan::{ClusterShape, build_topology, node, shard};
use crate::id::ShardId;
use crate::refusal::Refusal;
use crate::topology::tests::random::Rng;
use crate::topology::{Change, Kind, Role};
use crate::view::Verdict;

#[derive(Debug)]
pub(super) struct Host {
    pub(super) node: NodeId,
    pub(super) kind: Kind,
    pub(super) failover: Failover,
    /// Clock drift in parts per million.
    pub(super) drift_ppm: i64,
    pub(super) clock_offset: u64,
    pub(super) incarnation: u64,
    pub(super) is_alive: bool,
    pub(super) frozen_at: Option<u64>,
    pub(super) backlog: Vec<Event>,
    pub(super) authority: Authority,
    pub(super) applied_index: usize,
    pub(super) leader: Option<usize>,
    pub(super) is_current: bool,
    pub(super) voter_sets: VoterSets,
    pub(super) verdicts: BTreeMap<NodeId, Verdict>,
    /// The zones that voters have passed on.
    pub(super) zones: BTreeMap<NodeId, String>,
    /// Whether requests for gossip to the host are lost.
    pub(super) ignores_gossip: bool,
    pub(super) data: DataState,
    /// A client waits for its CLUSTER FAILOVER.
    pub(super) has_failover_request: bool,
    pub(super) outcome: Option<Result<(), Refusal>>,
    /// Whether a switchover has fallen back to FORCE.
    pub(super) is_forcing: bool,
    /// The last reply to CLUSTER FAILOVER ABORT.
    pub(super) aborted: Option<Result<(), Refusal>>,
    /// The failover steps that the host has logged.
    pub(super) steps: Vec<Step>,
    pub(super) last_failover: Option<FailoverRecord>,
    pub(super) shutdown_outcome: Option<ShutdownOutcome>,
    /// Whether the host is still loading its files.
    pub(super) is_loading: bool,
    /// A stuck replica makes no progress; a stuck primary never completes a write pause.
    pub(super) is_stuck: bool,
    /// Number of `Suspected` and `Failed` verdicts that the host has issued.
    pub(super) suspicions: u64,
    /// The switchover attempt for which writes are paused.
    pub(super) paused: Option<SeqNo>,
    /// When the host started to claim its lease.
    pub(super) claims_since: Option<u64>,
    /// On a voter, the simulation time since which each primary has been reachable.
    pub(super) reachable_since: BTreeMap<usize, u64>,
}

impl Host {
    pub(super) fn now(&self, true_ms: u64) -> Now {
        let drift = true_ms as i64 * self.drift_ppm / 1_000_000;
        Now {
            ms: (self.clock_offset + true_ms).saturating_add_signed(drift),
            unix_ms: 1_700_000_000_000 + true_ms,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_alive && self.frozen_at.is_none()
    }
}

#[derive(Debug)]
pub(super) enum SimEvent {
    Tick {
        host: usize,
        incarnation: u64,
    },
    Deliver {
        to: usize,
        event: Event,
    },
    /// `demotes` is the failed primary, or `None` for a planned change.
    Commit {
        change: Change,
        demotes: Option<NodeId>,
    },
}

/// Counters for one schedule.
#[derive(Debug, Clone, Default)]
pub(super) struct Stats {
    pub(super) promotions: u64,
    pub(super) planned: u64,
    pub(super) migrations: u64,
}

pub(super) struct World {
    pub(super) now: u64,
    pub(super) rng: Rng,
    pub(super) hosts: Vec<Host>,
    pub(super) queue: BTreeMap<(u64, u64), SimEvent>,
    pub(super) event_count: u64,
    pub(super) delay_max: u64,
    pub(super) blocked_links: BTreeSet<(usize, usize)>,
    pub(super) log: Vec<Arc<Topology>>,
    /// The committed and pending voters.
    pub(super) voter_sets: VoterSets,
    pub(super) leader: Option<usize>,
    pub(super) leaderless_at: u64,
    pub(super) stepped_at: u64,
    pub(super) policy: TwoNodePolicy,
    pub(super) migration_barrier: Option<u32>,
    pub(super) stats: Stats,
    pub(super) violation: Option<String>,
}

/// Client IDs.
pub(super) const FAILOVER_CLIENT: u64 = 1;
pub(super) const ABORT_CLIENT: u64 = 2;
/// Interval between steps of the Raft and replication models.
const STEP_MS: u64 = 20;

impl World {
    pub(super) fn new(seed: u64, plan: &ClusterShape) -> World {
        let mut rng = Rng(seed);
        let (topology, kinds) = build_topology(plan);
        let count = kinds.len().min(5);
        let mut world = World {
            now: 1000,
            hosts: Vec::new(),
            queue: BTreeMap::new(),
            event_count: 0,
            delay_max: 1 + rng.below(8),
            blocked_links: BTreeSet::new(),
            log: vec![Arc::new(topology)],
            voter_sets: VoterSets::settled((0..count).map(node)),
            leader: None,
            leaderless_at: 1000,
            stepped_at: 0,
            policy: plan.policy,
            migration_barrier: Some(1),
            stats: Stats::default(),
            violation: None,
            rng,
        };
        for (number, kind) in kinds.into_iter().enumerate() {
            let host = world.host(number, kind);
            world.hosts.push(host);
        }
        for number in 0..world.hosts.len() {
            world.start(number);
        }
        world
    }

    fn host(&mut self, number: usize, kind: Kind) -> Host {
        let data = DataState {
            position: Position::default(),
            is_linked: false,
            is_complete: true,
            priority: Priority::Fit(100),
        };
        Host {
            node: node(number),
            kind,
            failover: Failover::new(node(number), 0, self.settings(), Now::default()),
            drift_ppm: self.rng.below(40_001) as i64 - 20_000,
            clock_offset: self.rng.below(1_000_000),
            incarnation: 0,
            is_alive: false,
            frozen_at: None,
            backlog: Vec::new(),
            authority: Authority::Denied(Reason::NotPrimary),
            applied_index: 0,
            leader: None,
            is_current: false,
            voter_sets: self.voter_sets.clone(),
            verdicts: BTreeMap::new(),
            zones: BTreeMap::new(),
            ignores_gossip: false,
            data,
            has_failover_request: false,
            outcome: None,
            is_forcing: false,
            aborted: None,
            shutdown_outcome: None,
            steps: Vec::new(),
            last_failover: None,
            is_loading: false,
            is_stuck: false,
            suspicions: 0,
            paused: None,
            claims_since: None,
            reachable_since: BTreeMap::new(),
        }
    }

    pub(super) fn settings(&self) -> Settings {
        Settings {
            two_node_policy: self.policy,
            migration_barrier: self.migration_barrier,
            ..Settings::default()
        }
    }

    pub(super) fn record_violation(&mut self, message: String) {
        if self.violation.is_none() {
            self.violation = Some(format!("at {}: {message}", self.now));
        }
    }

    pub(super) fn schedule(&mut self, at: u64, sim_event: SimEvent) {
        self.event_count += 1;
        self.queue.insert((at, self.event_count), sim_event);
    }

    fn can_send(&self, from: usize, to: usize) -> bool {
        !self.blocked_links.contains(&(from, to))
    }

    pub(super) fn is_connected(&self, one: usize, other: usize) -> bool {
        one == other || (self.can_send(one, other) && self.can_send(other, one))
    }

    pub(super) fn topology(&self) -> Arc<Topology> {
        self.log[self.log.len() - 1].clone()
    }

    pub(super) fn number_of(&self, node: NodeId) -> Option<usize> {
        self.hosts.iter().position(|host| host.node == node)
    }

    pub(super) fn primary(&self, shard_number: usize) -> usize {
        let topology = self.topology();
        let primary = topology.shards()[&shard(shard_number)].primary;
        self.number_of(primary)
            .expect("the node is a simulated host")
    }

    /// Runs until the given time or the first violation.
    pub(super) fn run(&mut self, until: u64) {
        while self.now < until && self.violation.is_none() {
            let next = self.queue.first_key_value().map_or(until, |(key, _)| key.0);
            let next = next.min(self.stepped_at + STEP_MS).min(until);
            self.now = self.now.max(next);
            if self.now >= self.stepped_at + STEP_MS {
                self.stepped_at = self.now;
                self.step();
            }
            while let Some(entry) = self.queue.first_entry() {
                if entry.key().0 > self.now {
                    break;
                }
                let sim_event = entry.remove();
                self.dispatch(sim_event);
            }
        }
    }

    fn dispatch(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Tick { host, incarnation } => {
                if self.hosts[host].incarnation != incarnation || !self.hosts[host].is_alive {
                    return;
                }
                if self.hosts[host].is_running() {
                    self.deliver(host, Event::Tick);
                }
                let at = self.now + 22 + self.rng.below(7);
                self.schedule(at, SimEvent::Tick { host, incarnation });
            }
            SimEvent::Deliver { to, event } => self.deliver(to, event),
            SimEvent::Commit { change, demotes } => self.commit(change, demotes),
        }
    }

    pub(super) fn deliver(&mut self, number: usize, event: Event) {
        let true_ms = self.now;
        let host = &mut self.hosts[number];
        if !host.is_alive {
            return;
        }
        if host.frozen_at.is_some() {
            host.backlog.push(event);
            return;
        }
        let now = host.now(true_ms);
        for effect in host.failover.handle(now, event) {
            self.apply_effect(number, effect);
        }
        self.record_reachability(number);
    }

    fn apply_effect(&mut self, number: usize, effect: Effect) {
        match effect {
            Effect::Send { to, message } => self.send(number, to, message),
            Effect::Verdicts(changed) => {
                let host = &mut self.hosts[number];
                let bad = changed
                    .iter()
                    .filter(|(_, verdict)| *verdict != Verdict::Reachable);
                host.suspicions += bad.count() as u64;
                host.verdicts.extend(changed);
            }
            Effect::Authority(authority) => {
                self.hosts[number].authority = authority;
                self.check_single_primary(number);
            }
            // Acknowledgements are not modelled here; see tests/in_sync/mod.rs.
            Effect::AbandonPendingWrites
            | Effect::AwaitReplicas(_)
            | Effect::Lagging(_)
            | Effect::MinInSyncWaived(_)
            | Effect::AcceptData
            | Effect::PrimaryDrained(_)
            | Effect::Retained(..)
            | Effect::Synced(_)
            | Effect::Reachability { .. }
            | Effect::Allowance(_)
            | Effect::KeepLeadership
            | Effect::TransferLeadership(_)
            | Effect::Remove(_) => {}
            Effect::Zones(zones) => self.hosts[number].zones.extend(zones),
            Effect::Propose(change) => self.propose(number, change),
            Effect::PauseWrites { attempt, .. } => self.hosts[number].paused = Some(attempt),
            Effect::ResumeWrites => self.hosts[number].paused = None,
            Effect::Step(step) => self.hosts[number].steps.push(step),
            Effect::FailoverCompleted { last_failover, .. } => {
                self.hosts[number].last_failover = Some(last_failover);
            }
            Effect::ShutdownReady(shutdown_outcome) => {
                self.hosts[number].shutdown_outcome = Some(shutdown_outcome)
            }
            Effect::Force { .. } => self.hosts[number].is_forcing = true,
            Effect::Reply { client, outcome } if client == ABORT_CLIENT => {
                self.hosts[number].aborted = Some(outcome);
            }
            Effect::Reply { outcome, .. } => {
                let host = &mut self.hosts[number];
                host.has_failover_request = false;
                host.outcome = Some(outcome);
            }
        }
    }

    fn send(&mut self, from: usize, to: NodeId, message: Message) {
        let Some(to) = self.number_of(to) else { return };
        if !self.can_send(from, to) || !self.hosts[to].is_alive {
            return;
        }
        if self.hosts[to].ignores_gossip && matches!(message, Message::GossipRequest(_)) {
            return;
        }
        let delay = 1 + self.rng.below(self.delay_max);
        let from = self.hosts[from].node;
        let event = Event::Received { from, message };
        self.schedule(self.now + delay, SimEvent::Deliver { to, event });
    }

    /// Returns the shard that the host is allowed to serve as primary, even if it is frozen.
    pub(super) fn serves(&self, number: usize) -> Option<ShardId> {
        let host = &self.hosts[number];
        let Some(Role::Primary(own_shard)) = self.log[host.applied_index].role(host.node) else {
            return None;
        };
        let is_valid = host.authority.is_valid(host.now(self.now).ms);
        (host.is_alive && is_valid).then_some(own_shard)
    }

    pub(super) fn check_single_primary(&mut self, number: usize) {
        let Some(shard) = self.serves(number) else {
            return;
        };
        let mut peers = (0..self.hosts.len()).filter(|&other| other != number);
        if let Some(other) = peers.find(|&other| self.serves(other) == Some(shard)) {
            self.record_violation(format!("hosts {number} and {other} serve the same shard"));
        }
        let topology = self.topology();
        let is_better = |host: &Host| {
            let member = topology.member(host.node);
            host.data.is_complete && member.is_some_and(|member| member.shard == shard)
        };
        if !self.hosts[number].data.is_complete && self.hosts.iter().any(is_better) {
            self.record_violation(format!("host {number} serves incomplete data"));
        }
    }
}
