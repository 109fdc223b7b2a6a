//! The simulator's event loop, hosts, disks and network. Faults are injected by `faults.rs`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use almandine_cluster::driver::Input;
use almandine_cluster::frame::{Body, Frame};
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::{Effect, Event, Machine, NodeOptions, Proposal, TICK_MS};
use almandine_cluster::record::{Records, Write};
use almandine_cluster::topology::{Address, Kind, Layout, Topology};
use almandine_cluster::version::ClusterVersion;
use almandine_storage::Rng;

use super::Stats;
use super::data::Packet;
use super::group::Group;
use super::inspection::Recovery;
use super::invariants::Invariants;
use super::runtime::NodeRuntime;
use super::service::Service;

/// Whether to print every frame and cluster change, to explain the failure of a single seed.
static IS_TRACED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("SIMULATION_TRACE").is_some());

/// A simulated host: a cluster state machine and its disk.
pub(crate) struct Host {
    /// The ID of the node on this host, kept while it is down.
    pub(crate) node_id: NodeId,
    /// The cluster version of the installed release.
    pub(crate) version: ClusterVersion,
    pub(crate) machine: Option<Machine>,
    pub(crate) disk: Records,
    /// Incremented on each crash, which invalidates events for the previous process.
    pub(crate) incarnation: u64,
    frames: u64,
    /// Whether a disk write is in flight.
    pub(crate) is_writing: bool,
    pub(crate) frozen_until: u64,
    /// Present in runs in which nodes hold data.
    pub(crate) runtime: Option<Box<NodeRuntime>>,
}

/// A scheduled event.
pub(crate) enum SimEvent {
    /// A timer tick for a host and its incarnation.
    Tick(usize, u64),
    Arrive(usize, Frame),
    /// A replication packet, with its receiver and sender as `(host, incarnation)`.
    Replication((usize, u64), (usize, u64), Packet),
    /// A disk write completes: host, incarnation, batch number, writes, and whether a crash may keep only some of them.
    DiskWriteCompleted(usize, u64, u64, Vec<Write>, bool),
    Start(usize),
    HealLinks(Vec<(usize, usize)>),
    EndDegradation,
}

/// The complete state of a simulation.
pub(crate) struct World {
    pub(crate) now: u64,
    sequence: u64,
    pub(crate) queue: BinaryHeap<Reverse<(u64, u64)>>,
    pub(crate) pending: BTreeMap<u64, SimEvent>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) rng: Rng,
    /// Set in every other schedule, which then compacts the Raft log frequently.
    pub(crate) compact_above: Option<usize>,
    /// The number of active partitions on each directed link.
    pub(crate) partitions: BTreeMap<(usize, usize), usize>,
    pub(crate) is_degraded: bool,
    pub(crate) is_healed: bool,
    /// The frames that have arrived since [`World::record`], encoded.
    recorded: Option<Vec<Vec<u8>>>,
    pub(crate) clients: u64,
    pub(crate) service: Service,
    pub(crate) group: Group,
    pub(crate) invariants: Invariants,
    pub(crate) stats: Stats,
}

/// Checks that the generation that the state machine reports would survive a crash.
fn check_disk(disk: &Records, address: Address, machine: &Machine) -> Result<(), String> {
    let durable = Machine::recover(disk, address, 0).map_err(|damaged| damaged.to_string())?;
    let generation = |machine: &Machine| {
        let identity = machine.identity();
        (identity.cluster, identity.generation)
    };
    match generation(&durable.0) == generation(machine) {
        true => Ok(()),
        false => Err("reports a generation that is not on its disk".to_owned()),
    }
}

/// Returns whether `event` is a Raft message from another cluster or generation.
fn is_foreign(machine: &Machine, event: &Event) -> bool {
    let Event::Received { frame, .. } = event else {
        return false;
    };
    let identity = machine.identity();
    matches!(frame.body, Body::Raft(_))
        && (frame.cluster, frame.generation) != (identity.cluster, identity.generation)
}

pub(crate) const PEER_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub(crate) fn address(host: usize) -> Address {
    Address {
        ip: None,
        port: 1000 + host as u16,
        bus_port: host as u16,
        hostname: String::new(),
        tls_port: 0,
    }
}

/// Returns a deterministic node ID for `index`.
pub(crate) fn node_id(index: usize) -> NodeId {
    let mut bytes = [0; 20];
    bytes[..8].copy_from_slice(
        &(index as u64)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .to_be_bytes(),
    );
    bytes[12..].copy_from_slice(&(index as u64).to_be_bytes());
    NodeId::new(bytes)
}

impl World {
    pub(crate) fn new(seed: u64, kinds: &[Kind]) -> World {
        let mut world = World {
            now: 0,
            sequence: 0,
            queue: BinaryHeap::new(),
            pending: BTreeMap::new(),
            hosts: Vec::new(),
            rng: Rng::new(seed ^ 0x5eed),
            compact_above: seed.is_multiple_of(2).then_some(12),
            partitions: BTreeMap::new(),
            is_degraded: false,
            is_healed: false,
            recorded: None,
            clients: 0,
            service: Service::default(),
            group: Group::default(),
            invariants: Invariants::default(),
            stats: Stats::default(),
        };
        for (host, &kind) in kinds.iter().enumerate() {
            world.install(host, node_id(host), kind, None, None);
        }
        world
    }

    /// Puts a new node with an empty disk on a host, in place of whatever was there.
    pub(crate) fn install(
        &mut self,
        host: usize,
        node: NodeId,
        kind: Kind,
        group: Option<&str>,
        layout: Option<Layout>,
    ) {
        let (mut machine, effects) = Machine::create(NodeOptions {
            node,
            kind,
            address: address(host),
            group: group.map(str::to_owned),
            layout,
            has_seeds: !self.group.unseeded.contains(&host),
            seed: self.rng.bits(),
        });
        if let Some(entries) = self.compact_above {
            machine.compact_above(entries);
        }
        let incarnation = self.hosts.get(host).map_or(0, |old| old.incarnation + 1);
        let new = Host {
            node_id: node,
            version: ClusterVersion::SUPPORTED,
            machine: Some(machine),
            disk: Records::new(),
            incarnation,
            frames: 0,
            is_writing: false,
            frozen_until: 0,
            runtime: None,
        };
        match self.hosts.get_mut(host) {
            Some(old) => *old = new,
            None => self.hosts.push(new),
        }
        self.pending
            .retain(|_, event| !matches!(event, SimEvent::Start(other) if *other == host));
        self.invariants.forget(host);
        // A new node's initial records are persisted before it starts.
        self.persist_initial(host, effects);
        let first = self.rng.below(TICK_MS as usize) as u64;
        self.schedule(first, SimEvent::Tick(host, incarnation));
    }

    fn persist_initial(&mut self, host: usize, effects: Vec<Effect>) {
        for effect in effects {
            if let Effect::Persist { number, writes, .. } = effect {
                self.write(host, writes);
                let machine = self.hosts[host].machine.as_mut();
                let more = machine.map(|machine| machine.handle(Event::Persisted { number }));
                self.persist_initial(host, more.unwrap_or_default());
            }
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    pub(crate) fn len(&self) -> usize {
        self.hosts.len()
    }

    pub(crate) fn stats(&self) -> Stats {
        Stats {
            generations: self.invariants.generations(),
            acknowledged: self.service.durability.acknowledged,
            lost: self.service.durability.lost,
            ..self.stats
        }
    }

    /// Starts recording delivered frames.
    pub(crate) fn record(&mut self) {
        self.recorded = Some(Vec::new());
    }

    /// Returns the recorded frames, encoded.
    pub(crate) fn recorded(&self) -> &[Vec<u8>] {
        self.recorded.as_deref().unwrap_or_default()
    }

    /// Frames that each host has sent.
    pub(crate) fn traffic(&self) -> Vec<u64> {
        self.hosts.iter().map(|host| host.frames).collect()
    }

    pub(crate) fn next_client(&mut self) -> u64 {
        self.clients += 1;
        self.clients
    }

    /// The host's node ID, also while it is down.
    pub(crate) fn node_id(&self, host: usize) -> NodeId {
        self.hosts[host].node_id
    }

    pub(crate) fn node(&self, host: usize) -> Option<NodeId> {
        let machine = self.hosts[host].machine.as_ref()?;
        Some(machine.identity().node)
    }

    pub(crate) fn topology(&self, host: usize) -> Option<&Topology> {
        Some(self.hosts[host].machine.as_ref()?.topology())
    }

    pub(crate) fn member_count(&self, host: usize) -> usize {
        let machine = self.hosts[host].machine.as_ref();
        machine.map_or(0, |machine| machine.topology().members().len())
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: SimEvent) {
        self.sequence += 1;
        self.queue.push(Reverse((self.now + delay, self.sequence)));
        self.pending.insert(self.sequence, event);
    }

    pub(crate) fn run_for(&mut self, time: u64) -> Result<(), String> {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Runs the next scheduled event.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let Some(Reverse((at, sequence))) = self.queue.pop() else {
            return Err("the event queue is empty".to_owned());
        };
        self.now = at;
        let Some(event) = self.pending.remove(&sequence) else {
            return Ok(());
        };
        if let Some(thaw) = self.frozen_for(&event) {
            self.schedule(thaw, event);
            return Ok(());
        }
        self.dispatch(event)
    }

    fn dispatch(&mut self, event: SimEvent) -> Result<(), String> {
        if let SimEvent::Arrive(to, frame) = &event
            && *IS_TRACED
        {
            let from = self.host_of(frame.from);
            eprintln!("{} ms: {from:?} to {to}: {:?}", self.now, frame.body);
        }
        match event {
            SimEvent::Tick(host, incarnation) if incarnation == self.hosts[host].incarnation => {
                let jitter = self.rng.below(5) as u64;
                self.schedule(TICK_MS - 2 + jitter, SimEvent::Tick(host, incarnation));
                self.event(host, Event::Tick)?;
                self.tick_runtime(host)
            }
            SimEvent::Arrive(host, frame) => {
                self.stats.frames += 1;
                if let Some(recorded) = &mut self.recorded {
                    recorded.push(frame.to_bytes());
                }
                self.arrive(host, frame)
            }
            SimEvent::Replication(to, from, packet) => self.receive_packet(to, from, packet),
            SimEvent::DiskWriteCompleted(host, incarnation, number, writes, _)
                if incarnation == self.hosts[host].incarnation =>
            {
                self.write(host, writes);
                self.hosts[host].is_writing = false;
                self.event(host, Event::Persisted { number })
            }
            SimEvent::Start(host) => self.start(host),
            SimEvent::HealLinks(pairs) => {
                for pair in pairs {
                    self.heal_link(pair);
                }
                Ok(())
            }
            SimEvent::EndDegradation => {
                self.is_degraded = false;
                Ok(())
            }
            SimEvent::Tick(..) | SimEvent::DiskWriteCompleted(..) => Ok(()),
        }
    }

    fn arrive(&mut self, host: usize, frame: Frame) -> Result<(), String> {
        let version = self.hosts[host].version;
        if version < ClusterVersion::SUPPORTED && frame.body.version() > version {
            return Err(format!("host {host} cannot decode {:?}", frame.body));
        }
        let source_ip = Some(PEER_IP);
        match self.hosts[host].runtime {
            Some(_) => self.drive(host, Input::Received(frame, source_ip)),
            None => self.event(host, Event::Received { frame, source_ip }),
        }
    }

    pub(crate) fn write(&mut self, host: usize, writes: Vec<Write>) {
        for (key, value) in writes {
            match value {
                Some(value) => self.hosts[host].disk.insert(key, value),
                None => self.hosts[host].disk.remove(&key),
            };
        }
    }

    pub(crate) fn notify(&mut self, host: usize, event: Event) {
        // A violation is stored and reported at the next step.
        let outcome = self.event(host, event);
        self.invariants.defer(outcome);
    }

    pub(crate) fn event(&mut self, host: usize, event: Event) -> Result<(), String> {
        self.invariants.take_violation()?;
        let now = self.now;
        let Host {
            machine,
            disk,
            is_writing,
            ..
        } = &mut self.hosts[host];
        let Some(machine) = machine else {
            return Ok(());
        };
        self.stats.events += 1;
        // During a disk write, it is not yet known whether the event will be dropped.
        let is_foreign = !*is_writing && is_foreign(machine, &event);
        let dropped = machine.dropped_frames();
        let effects = machine.handle(event);
        let with_context = |reason| format!("at {now} ms, host {host}: {reason}");
        if is_foreign && machine.dropped_frames() == dropped {
            return Err(with_context(
                "accepted a Raft frame from another generation".to_owned(),
            ));
        }
        if self.invariants.has_changed_generation(host, machine) {
            check_disk(disk, address(host), machine).map_err(with_context)?;
        }
        self.invariants
            .check(host, machine, &effects)
            .map_err(with_context)?;
        let is_changed = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Changed));
        if is_changed && *IS_TRACED {
            let (identity, members) = (machine.identity(), machine.topology().members().len());
            eprintln!("{now} ms: host {host} has {members} members: {identity:?}");
        }
        for effect in effects {
            self.apply_effect(host, effect);
        }
        match is_changed {
            true => self.on_cluster_change(host),
            false => Ok(()),
        }
    }

    /// Assigns or unassigns, through `host`, a slot that serves as a one-bit register for consistency checks.
    pub(crate) fn use_register(&mut self, host: usize) {
        let client = self.next_client();
        let Some(machine) = &self.hosts[host].machine else {
            return;
        };
        if let Some(proposal) = self
            .invariants
            .use_register(host, client, machine.topology())
        {
            self.notify(host, Event::Propose { client, proposal });
        }
    }

    /// Proposes a promotion for an outdated epoch.
    pub(crate) fn propose_stale_promotion(&mut self, host: usize) {
        let client = self.next_client();
        let Some(machine) = &self.hosts[host].machine else {
            return;
        };
        if let Some(change) = self.invariants.stale_promotion(client, machine) {
            let proposal = Proposal::Change(change);
            self.notify(host, Event::Propose { client, proposal });
        }
    }

    pub(crate) fn apply_effect(&mut self, host: usize, effect: Effect) {
        match effect {
            Effect::Persist {
                number,
                writes,
                are_independent,
            } => {
                let slow = if self.is_degraded { 40 } else { 3 };
                let delay = self.rng.below(slow) as u64;
                self.hosts[host].is_writing = true;
                let incarnation = self.hosts[host].incarnation;
                self.schedule(
                    delay,
                    SimEvent::DiskWriteCompleted(
                        host,
                        incarnation,
                        number,
                        writes,
                        are_independent,
                    ),
                );
            }
            Effect::Send { to, frame, .. } => {
                if let Some(to) = (0..self.len()).find(|&other| self.node(other) == Some(to)) {
                    self.send(host, to, &frame);
                }
            }
            Effect::Dial {
                bus_port, frame, ..
            } => self.send(host, usize::from(bus_port), &frame),
            Effect::Reply { outcome, .. } => self.stats.done += u64::from(outcome.is_ok()),
            Effect::Changed | Effect::Halt { .. } => {}
        }
    }

    pub(crate) fn send(&mut self, from: usize, to: usize, frame: &Frame) {
        self.hosts[from].frames += 1;
        let (lost, duplicated) = match (self.is_healed, self.is_degraded) {
            (true, _) => (0, 0),
            (false, false) => (2, 1),
            (false, true) => (25, 15),
        };
        let is_lost = self.rng.below(100) < lost;
        if is_lost || self.partitions.contains_key(&(from, to)) || self.is_refused(from, to) {
            return;
        }
        let copies = 1 + usize::from(self.rng.below(100) < duplicated);
        for _ in 0..copies {
            let max_delay = match (self.is_degraded, self.rng.below(50)) {
                (true, 0..=4) => 3_000,
                (true, _) => 120,
                (false, _) => 4,
            };
            let delay = 1 + self.rng.below(max_delay) as u64;
            self.schedule(delay, SimEvent::Arrive(to, frame.clone()));
        }
    }

    pub(crate) fn meet(&mut self, host: usize, other: usize, client: u64) {
        self.notify(
            host,
            Event::Meet {
                client,
                ip: PEER_IP,
                bus_port: other as u16,
            },
        );
    }

    pub(crate) fn propose(&mut self, host: usize, proposal: Proposal) {
        let client = self.next_client();
        self.notify(host, Event::Propose { client, proposal });
    }

    /// Checks that all hosts are up, have converged and serve their shards.
    pub(crate) fn check_converged(&self) -> Result<(), String> {
        self.check_recovered(Recovery::Promotable)
    }

    pub(crate) fn check_recovered(&self, recovery: Recovery) -> Result<(), String> {
        let mut machines = Vec::new();
        for (host, state) in self.hosts.iter().enumerate() {
            let machine = state.machine.as_ref();
            machines.push(machine.ok_or(format!("host {host} is down"))?);
        }
        self.invariants.check_converged(&machines)?;
        self.check_serving(recovery)
    }
}
