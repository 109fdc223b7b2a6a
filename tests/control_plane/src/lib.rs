//! Deterministic simulation of the cluster state machines, with simulated clocks, network and disks. Each seed always
//! produces the same schedule (sequence of faults and events).
//!
//! ```text
//!   lib.rs          membership schedules: hosts join, crash and move slots, then must converge
//!   failovers.rs    schedules in which nodes also hold data, serve clients and fail over
//!   operators.rs    a replication group whose nodes are restored, added, replaced, cloned and removed
//!     group.rs        seeds and group invariants
//!   maintenance.rs  replacements, zone outages, impaired primaries and merges, with no operator to repair anything
//!   formation.rs    clusters of any layout whose nodes start in any order, and meet nodes that have keys
//!   losses.rs       every small layout loses every set of nodes, and must do as `status` has predicted
//!   procedures.rs   switchovers and restores
//!   reshaping/      slot migrations and CLUSTER LAYOUT
//!     transfer.rs     the data plane of a migration
//!     keyspace.rs     keys keep their acknowledged writes when they move
//!   scale/          a large cluster grows and loses a zone
//!   world.rs        time, hosts, disks that lose unsynced writes, a network that drops, delays and duplicates
//!   faults.rs       fault injection
//!   invariants.rs   safety checks on the cluster state machine after every event
//!     registers.rs    acknowledged topology changes must stay visible
//!     promotions.rs   in durable mode, only in-sync replicas may be promoted
//!   service/        runs the failover state machines, replication and clients
//!     host.rs         the server's drivers
//!     runtime.rs      a node's state outside the cluster state machine
//!     data.rs         a node's dataset and replication links
//!   inspection.rs   invariants of nodes that serve clients
//!     durability.rs   acknowledged writes must survive
//! ```
//!
//! Half of the schedules exercise membership and elections. A quarter serve clients in a cluster, with crashes,
//! partitions, wiped directories, lost AOF tails and slow full resyncs. In the last quarter an operator also restores a
//! group from a backup, adds, clones and removes nodes, and starts empty ones at the addresses of existing members. One
//! seed in 17 instead runs a rolling replacement, a zone outage, an impaired primary or a merge of two clusters, with
//! no operator to repair anything. Among the invariants:
//!
//! - No node discards a write that is neither on its primary nor in its quarantine, in either `ack-mode`.
//! - Durable mode loses no acknowledged write.
//! - Async mode promotes only a node that has synced with the current primary.
//! - Only one group of a name ever serves, and it has the keys of the backup.
//!
//! One seed in 23 runs migrations and the planner under faults; `--reshaping` runs only those. A quarter of them start
//! with one node of the previous cluster version, which must get no newer log entry until it is upgraded. Every slot
//! must have one owner and at most one writer, durable writes must survive, and the layout must converge. `--grow N`
//! grows a cluster in three zones, measures its traffic and stops one zone.

mod data;
mod durability;
mod failovers;
mod faults;
mod formation;
mod group;
mod host;
mod inspection;
mod invariants;
mod keyspace;
mod losses;
mod maintenance;
mod operators;
mod procedures;
mod promotions;
mod registers;
mod reshaping;
mod runtime;
mod scale;
mod service;
mod transfer;
mod world;

use std::num::NonZero;
use std::ops::Range;
use std::panic::{catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use almandine_cluster::machine::{Event, Proposal};
use almandine_cluster::planted::{Bug, PLANTED};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Change, Kind};
use almandine_cluster::view::Verdict;
use almandine_storage::Rng;

pub use self::losses::{Layout, LossReport, Outcome, Zones, lose_every_set_of_nodes};
pub use self::scale::{ScaleReport, Traffic, grow_and_lose_zone};
use self::world::World;

/// Counters from one or more schedules.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stats {
    /// Events handled by the cluster state machines.
    pub events: u64,
    /// Frames that arrived.
    pub frames: u64,
    pub crashes: u64,
    /// Client requests that succeeded.
    pub done: u64,
    /// New Raft histories started by a failover forced without a quorum.
    pub generations: u64,
    /// Completed failovers.
    pub failovers: u64,
    /// Those of them that CLUSTER FAILOVER started.
    pub planned: u64,
    pub freezes: u64,
    /// Acknowledged writes. `lost` counts those whose loss was permitted.
    pub acknowledged: u64,
    pub lost: u64,
    /// Nodes that operators added, replaced, cloned or removed, and their CLUSTER LAYOUT changes.
    pub operations: u64,
    /// Completed slot migrations.
    pub migrations: u64,
}

impl std::ops::AddAssign for Stats {
    fn add_assign(&mut self, other: Stats) {
        self.events += other.events;
        self.frames += other.frames;
        self.crashes += other.crashes;
        self.done += other.done;
        self.generations += other.generations;
        self.failovers += other.failovers;
        self.planned += other.planned;
        self.freezes += other.freezes;
        self.acknowledged += other.acknowledged;
        self.lost += other.lost;
        self.operations += other.operations;
        self.migrations += other.migrations;
    }
}

/// The seeds that are multiples of this run slot migrations and CLUSTER LAYOUT.
pub const RESHAPING_STRIDE: u64 = 23;
/// Most seeds that are multiples of this vary the layout of a new cluster and the order of starts.
const FORMATION_STRIDE: u64 = 29;

/// How long faults are injected. The cluster must then converge within `CONVERGENCE_MS`.
const FAULT_PHASE_MS: u64 = 12_000;
const CONVERGENCE_MS: u64 = 12_000;
/// The longest that a primary keeps a replica out of the in-sync set after repeated failures.
const READMISSION_MS: u64 = 48_000;
/// Time for messages and restarts scheduled during the fault phase to complete.
const DRAIN_MS: u64 = 3_500;
/// How long the cluster must stay converged.
const STABLE_MS: u64 = 500;

/// The kind of a schedule without data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// Nodes join and leave.
    Membership,
    /// One shard, with crashes and forced failovers.
    Shard,
    /// One shard whose nodes crash and restart quickly, on a permanently degraded network.
    Elections,
}

/// Runs the schedule for `seed`. The error names the violated invariant and the time.
pub fn run_seed(seed: u64) -> Result<Stats, String> {
    let mut rng = Rng::new(seed);
    if seed.is_multiple_of(RESHAPING_STRIDE) {
        return reshaping::run(seed, rng).map(|world| world.stats());
    }
    if seed.is_multiple_of(17) {
        return maintenance::run(seed, rng).map(|world| world.stats());
    }
    if seed.is_multiple_of(19) {
        return procedures::run(seed, rng).map(|world| world.stats());
    }
    if seed.is_multiple_of(FORMATION_STRIDE) {
        return formation::run(seed, rng).map(|world| world.stats());
    }
    if seed.is_multiple_of(97) {
        return failovers::run_late_renewal(seed, rng).map(|world| world.stats());
    }
    let scenario = match rng.below(12) {
        0..=2 => Scenario::Membership,
        3 | 4 => Scenario::Shard,
        5 => Scenario::Elections,
        6..=8 => return operators::run(seed, rng).map(|world| world.stats()),
        _ => return failovers::run(seed, rng, |_| {}).map(|world| world.stats()),
    };
    let hosts = match scenario {
        Scenario::Membership => 2 + rng.below(5),
        // Favour two nodes, the only size that needs forced failovers.
        Scenario::Shard => [2, 2, 2, 3, 4][rng.below(5)],
        Scenario::Elections => 3 + 2 * rng.below(2),
    };
    let mut world = World::new(seed, &vec![Kind::Data; hosts]);
    if scenario != Scenario::Membership {
        create_shard(&mut world)?;
    }
    let (mut next, end) = (world.now(), world.now() + FAULT_PHASE_MS);
    while world.now() < end {
        if world.now() >= next {
            let pause = match scenario {
                Scenario::Membership | Scenario::Shard => 400,
                Scenario::Elections => 100,
            };
            match scenario {
                Scenario::Membership => disturb(&mut world, &mut rng),
                Scenario::Shard => disturb_shard(&mut world, &mut rng),
                Scenario::Elections => disturb_elections(&mut world, &mut rng),
            }
            next = world.now() + 20 + rng.below(pause) as u64;
        }
        world.step()?;
    }
    world.heal();
    for host in 0..world.len() {
        for other in 0..world.len() {
            let (node, verdict) = (world.node_id(other), Verdict::Reachable);
            world.notify(host, Event::Reachability { node, verdict });
        }
    }
    converge(&mut world)?;
    Ok(world.stats())
}

/// The combined results of many schedules.
#[derive(Debug, Default)]
pub struct Summary {
    pub stats: Stats,
    /// Failing seeds and their errors, sorted by seed.
    pub failures: Vec<(u64, String)>,
}

/// Runs a range of seeds on all CPUs, optionally with a planted bug. A panic counts as a failure.
pub fn run_many(seeds: Range<u64>, bug: Option<Bug>) -> Summary {
    run_multiples(1, seeds, bug)
}

/// Like [`run_many`], for the seeds that are multiples of `stride`.
pub fn run_multiples(stride: u64, seeds: Range<u64>, bug: Option<Bug>) -> Summary {
    let (next, end) = (
        AtomicU64::new(seeds.start.next_multiple_of(stride)),
        seeds.end,
    );
    let work = || {
        PLANTED.set(bug);
        let mut summary = Summary::default();
        loop {
            let seed = next.fetch_add(stride, Ordering::Relaxed);
            if seed >= end {
                return summary;
            }
            match catch_unwind(|| run_seed(seed)) {
                Ok(Ok(stats)) => summary.stats += stats,
                Ok(Err(reason)) => summary.failures.push((seed, reason)),
                Err(_) => summary
                    .failures
                    .push((seed, "the schedule panicked".to_owned())),
            }
        }
    };
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    let mut all = Summary::default();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..cpus).map(|_| scope.spawn(work)).collect();
        for thread in threads {
            let summary = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
            all.stats += summary.stats;
            all.failures.extend(summary.failures);
        }
    });
    all.failures.sort();
    all
}

/// Runs until the cluster converges, and checks that it stays converged.
fn converge(world: &mut World) -> Result<(), String> {
    let end = world.now() + CONVERGENCE_MS;
    world.run_for(DRAIN_MS)?;
    run_until_stable(world, end, |world| match world.now() < end {
        true => world.check_converged(),
        false => world.check_recovered(inspection::Recovery::CaughtUp),
    })?;
    // Only the readmission of a replica may take longer.
    world
        .check_converged()
        .or_else(|_| run_until_stable(world, end + READMISSION_MS, |world| world.check_converged()))
}

/// Runs until `check` passes twice in a row: a node that has just joined may still announce its address.
fn run_until_stable(
    world: &mut World,
    end: u64,
    mut check: impl FnMut(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let mut has_passed = false;
    loop {
        has_passed = match check(world) {
            Ok(()) if has_passed => return Ok(()),
            Err(reason) if world.now() >= end => return Err(format!("at {end} ms: {reason}")),
            outcome => outcome.is_ok(),
        };
        world.run_for(STABLE_MS)?;
    }
}

/// Makes host 0 the primary of all slots and the other hosts its replicas.
fn create_shard(world: &mut World) -> Result<(), String> {
    let (slots, primary) = (SlotSet::full(), world.node_id(0));
    let node = primary;
    world.propose(0, Proposal::Change(Change::AddSlots { node, slots }));
    for host in 1..world.len() {
        let client = world.next_client();
        world.meet(host, 0, client);
        let node = world.node_id(host);
        world.propose(host, Proposal::Change(Change::Replicate { node, primary }));
    }
    world.run_for(1_500)
}

/// The frames of a schedule in which nodes meet, serve clients and fail over, encoded.
pub fn frames(seed: u64) -> Result<Vec<Vec<u8>>, String> {
    let world = failovers::run(seed, Rng::new(seed), World::record)?;
    Ok(world.recorded().to_vec())
}

/// Starts a group of `nodes` seeds, which are empty or have one backup. Returns the milliseconds until it serves.
pub fn form_group(seed: u64, nodes: usize) -> Result<u64, String> {
    let mut world = World::new(seed, &vec![Kind::Data; nodes + 1]);
    operators::Operator::new(&world).form(&mut world, &mut Rng::new(seed))?;
    Ok(world.now())
}

/// Kills a primary after a schedule of faults. Returns the milliseconds until a promotion is proposed and until the
/// successor serves, or `None` if the cluster of this seed needs an operator for that.
pub fn failover_after_faults(seed: u64) -> Result<Option<(u64, u64)>, String> {
    let mut world = failovers::run(seed, Rng::new(seed), |_| {})?;
    world.run_for(4_500)?;
    let serving = |it: &World| (0..it.len()).filter(|&host| it.is_serving(host)).count();
    let is_automatic = world.len() > 2 && !world.service.durability.has_takeovers();
    let Some(victim) = maintenance::primary(&world).filter(|_| is_automatic) else {
        return Ok(None);
    };
    let (shards, at) = (serving(&world), world.now());
    world.crash(victim, maintenance::FOREVER_MS);
    maintenance::wait_for(&mut world, "a successor", |it| serving(it) == shards)?;
    Ok(Some((world.service.proposed_at - at, world.now() - at)))
}

/// Measures the cluster bus traffic of an idle cluster of `hosts` nodes.
pub fn idle(hosts: usize, seed: u64) -> Result<IdleTraffic, String> {
    const IDLE_MS: u64 = 10_000;
    let mut world = World::new(seed, &vec![Kind::Data; hosts]);
    world.heal();
    let mut client = 0;
    for host in 1..hosts {
        client += 1;
        world.meet(host, 0, client);
        world.run_for(300)?;
    }
    world.run_for(5_000)?;
    world.check_converged()?;
    let members = world.member_count(0);
    if members != hosts {
        return Err(format!("only {members} of {hosts} hosts joined"));
    }
    world.record();
    let traffic = world.traffic();
    world.run_for(IDLE_MS)?;
    let max_frames = world
        .traffic()
        .iter()
        .zip(traffic)
        .map(|(now, then)| now - then)
        .max();
    let seconds = IDLE_MS as f64 / 1000.0;
    let node_seconds = hosts as f64 * seconds;
    Ok(IdleTraffic {
        members,
        frames: world.recorded().len() as f64 / node_seconds,
        bytes: world.recorded().iter().map(Vec::len).sum::<usize>() as f64 / node_seconds,
        max_frames: max_frames.unwrap_or(0) as f64 / seconds,
    })
}

/// The result of [`idle`], per node and second.
#[derive(Debug, Clone, Copy)]
pub struct IdleTraffic {
    pub members: usize,
    pub frames: f64,
    pub bytes: f64,
    /// Frames of the busiest node.
    pub max_frames: f64,
}

fn disturb(world: &mut World, rng: &mut Rng) {
    let (host, other) = (rng.below(world.len()), rng.below(world.len()));
    match rng.below(23) {
        0..=4 => {
            let client = world.next_client();
            world.meet(host, other, client);
        }
        5..=9 => propose(world, rng, host, other),
        10 => {
            if let (Some(node), true) = (world.node(other), world.member_count(host) > 2) {
                world.propose(host, Proposal::Forget(node));
            }
        }
        11..=13 => world.crash(host, rng.below(3_000) as u64),
        14 => world.crash_all(rng.below(1_500) as u64),
        15 | 16 => world.partition(host, other, rng.below(2_500) as u64),
        17 => world.isolate(host, rng.below(2_500) as u64),
        18 => world.degrade(rng.below(1_500) as u64),
        19 | 20 => world.force(host, rng.below(4) == 0),
        21 => {
            let node = world.node_id(other);
            let verdict = [Verdict::Failed, Verdict::Reachable][rng.below(2)];
            world.notify(host, Event::Reachability { node, verdict });
        }
        _ => world.notify(host, Event::HoldsKeys(rng.below(2) == 0)),
    }
}

fn disturb_shard(world: &mut World, rng: &mut Rng) {
    let (host, other) = (rng.below(world.len()), rng.below(world.len()));
    let pause = rng.below(2_500) as u64;
    for host in 0..world.len() {
        if rng.below(2) == 0 {
            world.use_register(host);
        }
    }
    match rng.below(24) {
        0 | 1 => {
            let node = world.node_id(host);
            world.propose(host, Proposal::Change(Change::BumpEpoch { node }));
        }
        20..=23 => {
            let (topology, node) = (world.topology(host), world.node_id(other));
            let candidate =
                topology.and_then(|topology| promotions::random_change(rng, topology, node));
            if let Some(change) = candidate {
                world.propose(host, Proposal::Change(change));
            }
        }
        2 | 3 => world.propose_stale_promotion(host),
        4 => {
            let (node, primary) = (world.node_id(host), world.node_id(other));
            world.propose(host, Proposal::Change(Change::Replicate { node, primary }));
        }
        5..=7 => world.crash(host, pause),
        8 | 9 => world.isolate(host, pause),
        10 => world.partition(host, other, pause),
        11 => world.degrade(pause),
        12 => world.crash_all(pause),
        13 => {
            let client = world.next_client();
            world.meet(host, other, client);
        }
        _ => world.force(host, rng.below(8) == 0),
    }
}

fn disturb_elections(world: &mut World, rng: &mut Rng) {
    let host = rng.below(world.len());
    world.degrade(1_000);
    match rng.below(6) {
        0 => world.crash(host, 5 + rng.below(100) as u64),
        1 => world.isolate(host, rng.below(800) as u64),
        _ => world.use_register(host),
    }
}

fn propose(world: &mut World, rng: &mut Rng, host: usize, other: usize) {
    let (Some(node), Some(to)) = (world.node(host), world.node(other)) else {
        return;
    };
    let first = rng.below(16_000) as u16;
    let slots: SlotSet = (first..first + 1 + rng.below(300) as u16)
        .filter_map(|slot| slot.try_into().ok())
        .collect();
    let change = match rng.below(6) {
        0 | 1 => Change::AddSlots { node, slots },
        2 => Change::DelSlots { slots },
        3 => Change::Replicate { node, primary: to },
        4 => Change::FlushSlots { node },
        _ => Change::BumpEpoch { node },
    };
    world.propose(host, Proposal::Change(change));
}
