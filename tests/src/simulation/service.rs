//! The simulated data plane: applies the failover state machine's effects, replicates writes, runs clients and checks
//! their reads.
//!
//! A host's runtime is its failover state machine, clock and dataset.

mod replication;

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::dataset::Contents;
use almandine_cluster::failover::{
    Effect, Event, Message, Ping, ReplicationProgress, Settings, ShutdownOutcome, Stage,
};
use almandine_cluster::frame::Body;
use almandine_cluster::history::Id;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::{self, Proposal};
use almandine_cluster::topology::AckMode;
use almandine_cluster::view::Verdict;

use super::data::{Data, Log, Packet, ReplicaLink, Resync, Upstream};
use super::durability::{Acked, DurabilityChecker, ServingPrimary};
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
    pub(super) healed_at: u64,
    /// Shards in which an operator has forced a failover.
    pub(super) forced: BTreeSet<ShardId>,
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
            runtime.inbox.push_back(event);
            let outcome = self.run_failover(host);
            self.invariants.defer(outcome);
        }
    }

    /// Propagates a change in a host's cluster state machine to its runtime.
    pub(super) fn on_cluster_change(&mut self, host: usize) -> Result<(), String> {
        let (now, settings) = (self.now, self.service.settings);
        let state = &mut self.hosts[host];
        let (Some(runtime), Some(machine)) = (state.runtime.as_deref_mut(), &state.machine) else {
            return Ok(());
        };
        state.node_id = machine.identity().node;
        if let Some(group) = &mut runtime.group {
            group.apply(machine);
        }
        runtime.refresh_data_state(now);
        runtime.queue_log_view(machine, settings, now);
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
        self.run_failover(host)
    }

    pub(super) fn host_of(&self, node: NodeId) -> Option<usize> {
        (0..self.len()).find(|&host| self.node_id(host) == node)
    }

    /// Delivers a message to the failover state machine.
    pub(super) fn receive_failover(
        &mut self,
        host: usize,
        generation: GenerationId,
        from: NodeId,
        message: Message,
    ) -> Result<(), String> {
        self.invariants.take_violation()?;
        let now = self.now;
        if self.generation_of(host) == Some(generation)
            && let Some(runtime) = self.runtime(host)
        {
            if matches!(
                message,
                Message::Handover(_) | Message::Ping(Ping { claim: None, .. })
            ) {
                runtime.refresh_data_state(now);
            }
            runtime.inbox.push_back(Event::Received { from, message });
            return self.run_failover(host);
        }
        Ok(())
    }

    pub(super) fn generation_of(&self, host: usize) -> Option<GenerationId> {
        let identity = self.hosts[host].machine.as_ref()?.identity();
        Some((identity.cluster, identity.generation))
    }

    /// Drains the failover inbox. Not reentrant: events caused by an effect wait until the remaining effects are
    /// applied.
    fn run_failover(&mut self, host: usize) -> Result<(), String> {
        let now = self.now;
        loop {
            let Some(runtime) = self.runtime(host).filter(|runtime| !runtime.is_busy) else {
                return Ok(());
            };
            let time = runtime.clock.now(now);
            let (Some((_, failover)), Some(event)) =
                (&mut runtime.failover, runtime.inbox.pop_front())
            else {
                return Ok(());
            };
            let log_view = match &event {
                Event::LogChanged(log_view) => Some(log_view.clone()),
                _ => None,
            };
            let effects = failover.handle(time, event);
            runtime.is_busy = true;
            if let Some(log_view) = log_view {
                let (served, epoch) = (runtime.served_shard(now), runtime.epoch());
                runtime.apply_log_view(&log_view, now);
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
            for effect in effects {
                self.apply_failover_effect(host, effect)?;
            }
            if let Some(runtime) = self.runtime(host) {
                runtime.is_busy = false;
            }
        }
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
            Effect::Send { to, message } => {
                if let Some(machine) = &self.hosts[host].machine {
                    let frame = machine.frame(Body::Failover(Box::new(message)));
                    let address = None;
                    self.apply_effect(host, machine::Effect::Send { to, address, frame });
                }
            }
            Effect::Verdicts(_) => return self.report_unreachable(host),
            Effect::Authority(authority) => {
                runtime.authority = authority;
                runtime.start_serving(self.service.next_replication_id(), self.now);
                return self.check_single_primary(host);
            }
            Effect::Lagging(replicas) => runtime.lagging = replicas,
            Effect::AbandonPendingWrites => runtime.data.abandon_pending(),
            Effect::AwaitReplicas(replicas) => {
                runtime.data.wait_for(replicas);
                self.acknowledge(host);
            }
            Effect::Propose(change) => {
                // These checks assume that only clients extend a log, and that only promotions raise an epoch.
                if self.service.keyspace.is_none() {
                    self.check_handover(host, &change)?;
                    self.check_eligible(host, &change)?;
                }
                self.record_proposal(host, &change);
                let client = self.next_client();
                let proposal = Proposal::Change(change);
                return self.event(host, machine::Event::Propose { client, proposal });
            }
            Effect::Remove(node) => self.propose(host, Proposal::Forget(node)),
            Effect::PauseWrites { round, until_ms } => {
                runtime.paused_until = Some(until_ms);
                runtime.refresh_data_state(self.now);
                let position = runtime.position();
                runtime.inbox.push_back(Event::Paused { round, position });
            }
            Effect::ResumeWrites => runtime.paused_until = None,
            Effect::ShutdownReady(ShutdownOutcome::Replaced(_)) => self.crash(host, 1_000),
            Effect::Step(step) => {
                self.stats.failovers += u64::from(step.stage == Stage::Serving);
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
            Effect::PrimaryDrained(node) => self.notify(
                host,
                almandine_cluster::machine::Event::PrimaryDrained(node),
            ),
            Effect::AcceptData if runtime.primary_shard().is_some() => {
                runtime.data.contents = Contents::Complete
            }
            Effect::AcceptData => {}
            Effect::Reply { outcome, .. } => self.stats.done += u64::from(outcome.is_ok()),
            // Check at once: replicas may sync before a client reads, and need not keep writes that the new primary
            // lacks.
            Effect::FailoverCompleted { .. } => return self.read(host).map(drop),
            Effect::ShutdownReady(_) => {}
        }
        Ok(())
    }

    /// Forwards reachability changes to the cluster state machine, as the real node does.
    fn report_unreachable(&mut self, host: usize) -> Result<(), String> {
        let Some(runtime) = self.runtime(host) else {
            return Ok(());
        };
        let Some((_, failover)) = &runtime.failover else {
            return Ok(());
        };
        let peers = failover.peers().into_iter();
        let unreachable = peers.filter(|(_, peer)| peer.verdict != Verdict::Reachable);
        let unreachable: BTreeSet<NodeId> = unreachable.map(|(node, _)| node).collect();
        let before = std::mem::replace(&mut runtime.unreachable, unreachable.clone());
        for &node in before.symmetric_difference(&unreachable) {
            let is_silent = unreachable.contains(&node);
            self.event(host, machine::Event::Reachability { node, is_silent })?;
        }
        Ok(())
    }

    /// Runs a host's periodic work: failover tick, replication and clients.
    pub(super) fn tick_runtime(&mut self, host: usize) -> Result<(), String> {
        let holds_keys = self.holds_keys(host);
        let now = self.now;
        let Some(runtime) = self.runtime(host) else {
            return Ok(());
        };
        runtime.refresh_data_state(now);
        runtime.inbox.push_back(Event::Tick);
        runtime
            .inbox
            .push_back(Event::Observed(runtime.health_sample(holds_keys)));
        if let Some(lineage) = runtime.lineage.take() {
            self.event(host, machine::Event::Synced(lineage))?;
        }
        self.run_failover(host)?;
        self.tick_group(host)?;
        if let Some(runtime) = self.runtime(host)
            && runtime.primary_shard().is_some()
        {
            runtime
                .inbox
                .push_back(Event::ReplicationProgress(ReplicationProgress {
                    offset: runtime.data.log.len() as u64,
                    replicas: runtime.data.confirmed(),
                    ..ReplicationProgress::default()
                }));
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
        let (now, min_insync) = (self.now, self.service.settings.min_insync);
        let (Some(shard), Some(runtime)) =
            (self.read(host)?, self.hosts[host].runtime.as_deref_mut())
        else {
            return Ok(());
        };
        if self.service.keyspace.is_some() {
            self.use_keys(host, shard)
                .map_err(|reason| format!("at {now} ms, host {host}: {reason}"))?;
        } else if runtime.accepts_writes(shard, min_insync, now) && self.rng.below(3) > 0 {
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
