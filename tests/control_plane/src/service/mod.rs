//! The simulated data plane: applies the failover state machine's effects, replicates writes, runs clients and checks
//! their reads.
//!
//! A host's runtime is its failover state machine, clock and dataset.

mod replication;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use almandine_cluster::driver::{DetectorInput, Host, Input};
use almandine_cluster::failover::{
    Effect, Event, ReplicationProgress, Settings, ShutdownOutcome, Stage,
};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::replication_ids::Id;
use almandine_cluster::topology::{AckMode, Change};

use super::data::{Data, Log, Packet, ReplicaLink, Resync, Upstream};
use super::durability::{Acked, DurabilityChecker, ServingPrimary};
use super::host::SimHost;
use super::invariants::GenerationId;
use super::keyspace::Keyspace;
use super::runtime::{Clock, NodeRuntime};
use super::world::{SimEvent, World};

/// A replica reconnects after this long without a packet.
const STALE_MS: u64 = 1_000;
/// The interval between connection attempts, and between keepalives to an up-to-date replica.
const RETRY_MS: u64 = 100;

/// Data-plane state shared by all hosts.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) settings: Settings,
    pub(super) durability: DurabilityChecker,
    /// Present if slots move. Reads are then checked by key instead of by shard.
    pub(super) keyspace: Option<Keyspace>,
    /// The number of zones that nodes announce if slots move.
    pub(super) zones: usize,
    /// The arrival time of the last packet between two hosts, which keeps streams ordered.
    last_arrival: BTreeMap<(usize, usize), u64>,
    writes: u64,
    links: u64,
    replication_ids: u64,
    /// Which hosts have completed a sync with the primary of a shard at an epoch.
    pub(super) synced: BTreeSet<(usize, ShardId, u64)>,
    /// The node that served each shard last, and in which epoch.
    pub(super) last_serving_primaries: BTreeMap<ShardId, (NodeId, u64)>,
    /// The longest full resync transfer during the fault phase.
    pub(super) transfer_max_ms: usize,
    /// Since when each directed link has been partitioned. `(host, host)` records since when that host has been down.
    pub(super) partitioned_since: BTreeMap<(usize, usize), u64>,
    /// When a promotion was last proposed.
    pub(super) proposed_at: u64,
    pub(super) healed_at: u64,
    /// Shards in which an operator has forced a failover.
    pub(super) forced: BTreeSet<ShardId>,
    /// The hosts to which no client writes.
    pub(super) unused: BTreeSet<usize>,
    /// Shards in which a member has lost its files.
    pub(super) wiped: BTreeSet<ShardId>,
}

impl Service {
    /// Allocates a replication ID.
    pub(super) fn next_replication_id(&mut self) -> Id {
        self.replication_ids += 1;
        Id::new(self.replication_ids)
    }

    /// Allocates the next write number.
    pub(super) fn next_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    pub(super) fn record_healed_link(&mut self, pair: (usize, usize), now: u64) {
        self.partitioned_since.remove(&pair);
        self.durability.record_fault(pair.0, now, now);
        self.durability.record_fault(pair.1, now, now);
    }

    pub(super) fn healed(&mut self, now: u64) {
        self.healed_at = now;
    }
}

/// The failover state machine.
impl World {
    /// Gives every node a dataset and starts the clients.
    pub(super) fn serve_clients(&mut self, settings: Settings) -> Result<(), String> {
        self.service.settings = settings;
        for host in 0..self.len() {
            let data = Data::new(Log::default(), self.service.next_replication_id());
            self.hosts[host].runtime = Some(self.new_runtime(data));
            self.on_cluster_change(host)?;
        }
        Ok(())
    }

    pub(super) fn new_runtime(&mut self, data: Data) -> Box<NodeRuntime> {
        let clock = Clock {
            offset_ms: self.rng.below(1_000_000) as u64,
            drift_ppm: self.rng.below(40_001) as i64 - 20_000,
        };
        Box::new(NodeRuntime::new(clock, data))
    }

    /// Applies new settings on every host.
    pub(super) fn configure(&mut self, settings: Settings) {
        self.service.settings = settings;
        for host in 0..self.len() {
            self.notify_failover(host, Event::Configure(settings));
        }
    }

    pub(super) fn runtime(&mut self, host: usize) -> Option<&mut NodeRuntime> {
        self.hosts[host].runtime.as_deref_mut()
    }

    /// Passes an event to a host's failover state machine. A violation is reported at the next step.
    pub(super) fn notify_failover(&mut self, host: usize, event: Event) {
        if self.hosts[host].machine.is_none() {
            return;
        }
        if let Some(runtime) = self.runtime(host) {
            runtime.inbox.push_back(event.into());
            let outcome = self.run_failover(host);
            self.invariants.defer(outcome);
        }
    }

    /// Propagates a change in a host's cluster state machine to its runtime.
    pub(super) fn on_cluster_change(&mut self, host: usize) -> Result<(), String> {
        let state = &mut self.hosts[host];
        let (Some(runtime), Some(machine)) = (state.runtime.as_deref_mut(), &state.machine) else {
            return Ok(());
        };
        state.node_id = machine.identity().node;
        let known = runtime.log_view.as_ref().map(|it| it.topology.clone());
        let topology = known.filter(|it| **it == *machine.topology());
        let topology = topology.unwrap_or_else(|| Arc::new(machine.topology().clone()));
        for (&id, shard) in machine.topology().shards() {
            // The primary has lost its AOF tail and has no in-sync replica, so acknowledged writes may be gone.
            let is_lost = runtime.data.is_truncated
                && shard.primary == state.node_id
                && shard.in_sync.is_empty();
            // A replication group's shard ID follows from its name, so a node that has not joined yet uses it too. Such
            // a node's state must not weaken the checks of the real shard.
            let is_joined = runtime.group.is_none() || machine.topology().members().len() > 1;
            if is_joined && (shard.ack_mode == AckMode::Async || is_lost) {
                self.service.durability.downgrade(id);
            }
        }
        // A real node reports at once that its link is up.
        runtime.inbox.push_back(DetectorInput::DataChanged);
        self.drive(host, Input::Changed(topology))
    }

    pub(super) fn host_of(&self, node: NodeId) -> Option<usize> {
        (0..self.len()).find(|&host| self.node_id(host) == node)
    }

    pub(super) fn generation_of(&self, host: usize) -> Option<GenerationId> {
        let identity = self.hosts[host].machine.as_ref()?.identity();
        Some((identity.cluster, identity.generation))
    }

    /// Drains the failover inbox. Not reentrant: events caused by an effect wait until the remaining effects are
    /// applied.
    pub(super) fn run_failover(&mut self, host: usize) -> Result<(), String> {
        let now = self.now;
        loop {
            let Some(runtime) = self.runtime(host).filter(|runtime| !runtime.is_busy) else {
                return Ok(());
            };
            let Some(input) = runtime.inbox.pop_front() else {
                return Ok(());
            };
            runtime.is_busy = true;
            if let DetectorInput::View(view) = &input {
                let (served, epoch) = (runtime.served_shard(now), runtime.epoch());
                runtime.apply_log_view(view, now);
                // Its primary was demoted and promoted again meanwhile, which closed the connection.
                if runtime.epoch() >= epoch + 2 {
                    runtime.data.upstream = None;
                }
                let is_primary = runtime.primary_shard().is_some();
                if let Some(shard) = served.filter(|_| !is_primary) {
                    self.record_demotion(host, shard);
                }
                self.drop_stale_upstream(host);
            }
            for effect in self.detect(host, input) {
                self.apply_failover_effect(host, effect)?;
            }
            if let Some(runtime) = self.runtime(host) {
                runtime.is_busy = false;
            }
        }
    }

    fn detect(&mut self, host: usize, input: DetectorInput) -> Vec<Effect> {
        let Some(runtime) = self.hosts[host].runtime.as_deref_mut() else {
            return Vec::new();
        };
        let mut detector = std::mem::take(&mut runtime.detector);
        let facts = SimHost {
            runtime,
            settings: &self.service.settings,
            clients: &mut self.clients,
            true_ms: self.now,
        };
        let effects = detector.handle(facts.now(), &facts, input);
        runtime.detector = detector;
        effects
    }

    /// Drops the replication link unless it goes to the current primary.
    fn drop_stale_upstream(&mut self, host: usize) {
        let runtime = self.hosts[host].runtime.as_ref();
        let primary = runtime.and_then(|runtime| runtime.upstream_primary());
        let primary = primary.and_then(|primary| self.host_of(primary));
        if let Some(runtime) = self.runtime(host) {
            runtime.data.upstream.take_if(|up| Some(up.host) != primary);
        }
    }

    fn apply_failover_effect(&mut self, host: usize, effect: Effect) -> Result<(), String> {
        let Some(runtime) = self.hosts[host].runtime.as_deref_mut() else {
            return Ok(());
        };
        match effect {
            Effect::Authority(authority) => {
                runtime.authority = authority;
                self.drive(host, Input::Detector(effect))?;
                if let Some(runtime) = &mut self.hosts[host].runtime {
                    runtime.start_serving(self.service.next_replication_id(), self.now);
                }
                return self.check_single_primary(host);
            }
            Effect::Lagging(replicas) => runtime.lagging = replicas,
            Effect::MinInSyncWaived(_) => unreachable!("these nodes have a fixed min-insync"),
            Effect::AbandonPendingWrites => runtime.data.abandon_pending(),
            Effect::AwaitReplicas(replicas) => {
                runtime.data.wait_for(replicas);
                self.acknowledge(host);
            }
            Effect::Propose(change) => {
                // These checks assume that only clients extend a log, and that only promotions raise an epoch.
                if self.service.keyspace.is_none() {
                    self.check_switchover(host, &change)?;
                    self.check_eligible(host, &change)?;
                }
                self.record_proposal(host, &change);
                if matches!(change, Change::Promote { .. }) {
                    self.service.proposed_at = self.now;
                }
                return self.drive(host, Input::Detector(Effect::Propose(change)));
            }
            Effect::PauseWrites { attempt, until_ms } => {
                runtime.paused_until = Some(until_ms);
                let paused = DetectorInput::WritesPaused(attempt, runtime.data.log.len() as u64);
                runtime.inbox.push_back(paused);
            }
            Effect::ShutdownReady(ShutdownOutcome::Replaced(_)) => self.crash(host, 1_000),
            // A node that keeps running has cancelled its shutdown.
            Effect::ShutdownReady(_) => runtime.inbox.push_back(Event::CancelShutdown.into()),
            Effect::Step(step) => {
                let is_complete = step.stage == Stage::Serving;
                self.stats.failovers += u64::from(is_complete);
                self.stats.planned += u64::from(is_complete && step.reason == "planned");
            }
            Effect::Force {
                client,
                is_takeover,
                is_in_sync,
            } => {
                if is_takeover || self.may_be_forced(host) {
                    self.forward_force(host, client, is_takeover, is_in_sync);
                }
            }
            Effect::Reply { outcome, .. } => self.stats.done += u64::from(outcome.is_ok()),
            // Check at once: replicas may sync before a client reads, and need not keep writes that the new primary
            // lacks.
            Effect::FailoverCompleted { .. } => return self.read(host).map(drop),
            _ => return self.drive(host, Input::Detector(effect)),
        }
        Ok(())
    }

    /// Runs a host's periodic work: failover tick, replication and clients.
    pub(super) fn tick_runtime(&mut self, host: usize) -> Result<(), String> {
        let holds_keys = self.holds_keys(host);
        let Some(runtime) = self.runtime(host) else {
            return Ok(());
        };
        let sample = Event::Observed(runtime.health_sample(holds_keys));
        runtime.inbox.extend([Event::Tick.into(), sample.into()]);
        self.dial_seeds(host);
        self.drive(host, Input::Tick)?;
        if let Some(runtime) = self.runtime(host).filter(|it| it.primary_shard().is_some()) {
            let progress = Event::ReplicationProgress(ReplicationProgress {
                offset: runtime.data.log.len() as u64,
                replicas: runtime.data.confirmed(),
                ..ReplicationProgress::default()
            });
            runtime.inbox.push_back(progress.into());
            self.run_failover(host)?;
        }
        self.advance_export(host);
        self.connect_upstream(host);
        self.stream(host);
        self.serve(host)
    }
}

/// Clients.
impl World {
    /// Simulates a client read and checks it. Returns the shard that the host serves, if any.
    fn read(&mut self, host: usize) -> Result<Option<ShardId>, String> {
        let (now, generation, node) = (self.now, self.generation_of(host), self.node_id(host));
        let Some(runtime) = self.hosts[host].runtime.as_deref_mut() else {
            return Ok(None);
        };
        let (Some(shard), Some(generation)) = (runtime.served_shard(now), generation) else {
            return Ok(None);
        };
        let epoch = runtime.shard(shard).map_or(0, |shard| shard.epoch);
        let server = ServingPrimary {
            host,
            generation,
            epoch,
        };
        runtime.served_at = Some(now);
        runtime.start_serving(self.service.next_replication_id(), now);
        self.service
            .last_serving_primaries
            .insert(shard, (node, epoch));
        if self.service.keyspace.is_some() {
            return Ok(Some(shard));
        }
        let durability = &mut self.service.durability;
        let with_context = |reason| format!("at {now} ms, host {host}: {reason}");
        let descends_from = |other| self.invariants.descends_from(generation, other);
        durability
            .check(shard, server, &runtime.data.log, descends_from)
            .map_err(with_context)?;
        self.check_group(host, generation).map_err(with_context)?;
        Ok(Some(shard))
    }

    /// Simulates a client read, usually followed by a write.
    fn serve(&mut self, host: usize) -> Result<(), String> {
        let (now, min_insync) = (self.now, self.service.settings.min_insync.nodes(None));
        let (Some(shard), Some(runtime)) =
            (self.read(host)?, self.hosts[host].runtime.as_deref_mut())
        else {
            return Ok(());
        };
        if self.service.keyspace.is_some() {
            self.use_keys(host, shard)
                .map_err(|reason| format!("at {now} ms, host {host}: {reason}"))?;
        } else if runtime.accepts_writes(shard, min_insync, now)
            && !self.service.unused.contains(&host)
            && self.rng.below(3) > 0
        {
            runtime.data.append(self.service.next_write());
        }
        self.acknowledge(host);
        self.check_single_primary(host)?;
        self.check_quorum_contact(host)
    }

    /// Returns the replicas for which both ends consider the link up, since one end may not have noticed a disconnect.
    fn replicas_of(&self, host: usize) -> BTreeSet<usize> {
        let runtime = |host: usize| self.hosts[host].runtime.as_deref();
        let replicas = runtime(host)
            .into_iter()
            .flat_map(|runtime| runtime.data.replicas.values());
        let is_linked = |replica: &&ReplicaLink| {
            let upstream = runtime(replica.host).and_then(|runtime| runtime.data.upstream.as_ref());
            let is_same_link =
                |up: &Upstream| up.is_linked && (up.host, up.link) == (host, replica.link);
            replica.confirmed.is_some() && upstream.is_some_and(is_same_link)
        };
        replicas
            .filter(is_linked)
            .map(|replica| replica.host)
            .collect()
    }

    /// Records the writes that can now be acknowledged.
    fn acknowledge(&mut self, host: usize) {
        let (now, generation) = (self.now, self.generation_of(host));
        let Some(runtime) = self.hosts[host].runtime.as_deref_mut() else {
            return;
        };
        let (Some(id), Some(generation)) = (runtime.primary_shard(), generation) else {
            return;
        };
        let mode = runtime.shard(id).map(|shard| shard.ack_mode);
        // The durability guarantee ends as soon as the operator configures async mode.
        let is_wanted = self.service.settings.ack_mode == AckMode::Durable;
        let is_durable = mode == Some(AckMode::Durable) && is_wanted;
        let acknowledged = runtime.data.acknowledge();
        let replicas = self.replicas_of(host);
        for write in acknowledged {
            self.acknowledge_entry(host, write);
            let acked = Acked {
                at: now,
                by: host,
                generation,
                is_durable,
                replicas: replicas.clone(),
            };
            self.service.durability.acknowledge(id, write, acked);
        }
    }
}
