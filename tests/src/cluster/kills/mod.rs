//! Kills one or all nodes during topology changes. After the restart, acknowledged changes must be present, no epoch or
//! vote may have regressed, and every metadata store must open.
//!
//! Four clients move disjoint sets of slots (CLUSTER SETSLOT) and bump epochs (CLUSTER BUMPEPOCH). In the end, each
//! slot must belong to the shard named in its last acknowledged request or in an unacknowledged one. The metadata store
//! holds a node's Raft log and cluster state on disk.
//!
//! ```text
//!   mod.rs         setup, load, kill, restart and checks
//!   changer.rs     a client that changes the topology
//!   persisted.rs   reads the metadata store of a stopped node
//! ```

mod changer;
mod persisted;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use almandine_cluster::slot::SLOTS;
use almandine_storage::Rng;

use self::changer::{Changer, Target};
use self::persisted::PersistedState;
use super::nodes::{Cluster, Plan as Nodes};
use super::topology::{self, Topology};
use crate::process::wait_until;

const PRIMARIES: usize = 3;
const REPLICAS: usize = 2;
/// Clients that change the topology.
const CHANGERS: usize = 4;
/// Maximum duration of the load in one round.
const LOAD_MAX: Duration = Duration::from_secs(10);

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of kill rounds.
    pub times: usize,
    /// Seed for the timing, the victims and the changes.
    pub seed: u64,
    /// Maximum number of acknowledged changes before a kill.
    pub changes_max: u64,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of kill rounds.
    pub kills: usize,
    /// Rounds that killed all nodes at once.
    pub full_outages: usize,
    /// Nodes that were killed and came back.
    pub restarts: usize,
    /// Changes that were acknowledged.
    pub acknowledged: u64,
    /// Changes that took effect without an acknowledgement.
    pub unacknowledged: u64,
    /// The epoch at the end.
    pub epoch: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} kills ({} of all nodes at once), {} restarts, {} acknowledged topology changes, none lost; {} \
             unacknowledged; epoch {}",
            self.kills,
            self.full_outages,
            self.restarts,
            self.acknowledged,
            self.unacknowledged,
            self.epoch
        )
    }
}

/// Values that must never decrease.
#[derive(Debug, Default)]
struct HighWaterMarks {
    /// The highest epoch that a node has acknowledged or shown.
    epoch: u64,
    /// The state last read from each node's metadata store.
    persisted: BTreeMap<usize, PersistedState>,
}

/// Runs `plan`.
///
/// # Errors
/// Fails if state is lost or regresses, or if a node does not start.
pub fn run(plan: &Plan, mut progress: impl FnMut(&str)) -> Result<Report, String> {
    let mut rng = Rng::new(plan.seed);
    let mut cluster = set_up();
    let ids: Vec<String> = (0..cluster.count())
        .map(|number| cluster.id(number))
        .collect();
    let mut changers: Vec<Changer> = (0..CHANGERS)
        .map(|number| Changer::new(number, CHANGERS))
        .collect();
    let (mut report, mut marks) = (Report::default(), HighWaterMarks::default());
    let mut topology = cluster.converged();
    for kill in 0..plan.times {
        let changes = 1 + rng.below(plan.changes_max as usize) as u64;
        let victims: Vec<usize> = match rng.below(3) {
            0 => (0..ids.len()).collect(),
            _ => vec![rng.below(ids.len())],
        };
        let label = format!("kill {kill} of {victims:?}");
        let targets = targets(&cluster, &topology, &ids);
        let mut round = || -> Result<(), String> {
            report.acknowledged += load(
                &mut cluster,
                &targets,
                &mut changers,
                changes,
                &victims,
                &mut rng,
            )?;
            for victim in &victims {
                marks.check_meta_store(&cluster, *victim)?;
            }
            for victim in &victims {
                cluster.restart(*victim)?;
                report.restarts += 1;
            }
            cluster.commit_barrier()?;
            topology = cluster.try_wait_for_topology("all nodes are up", |topology| {
                all_nodes_up(topology, ids.len())
            })?;
            report.unacknowledged += compare(&topology, &ids, &mut changers)?;
            marks.compare(&cluster, &changers)
        };
        round().map_err(|error| format!("{label}: {error}\n{}", cluster.logs()))?;
        report.kills += 1;
        report.full_outages += usize::from(victims.len() > 1);
        report.epoch = marks.epoch;
        progress(&format!("{label}: {report}"));
    }
    Ok(report)
}

/// Starts three primaries, two of them with a replica. Each owns far more slots than are moved, because a primary that
/// loses its last slot becomes a replica, and the cluster would collapse into one shard.
fn set_up() -> Cluster {
    let cluster = Nodes::new().start(PRIMARIES + REPLICAS);
    for number in 1..PRIMARIES + REPLICAS {
        cluster.meet(number, 0);
    }
    cluster.wait_for_topology("all nodes have joined", |topology| {
        topology.nodes.len() == PRIMARIES + REPLICAS
    });
    let share = SLOTS / PRIMARIES;
    for number in 0..PRIMARIES {
        let last = match number + 1 {
            PRIMARIES => SLOTS - 1,
            next => next * share - 1,
        };
        let first = number * share;
        cluster.call_ok(number, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"));
    }
    for number in 0..REPLICAS {
        let primary = cluster.id(number);
        cluster.call_ok(PRIMARIES + number, &format!("CLUSTER REPLICATE {primary}"));
    }
    cluster.wait_for_topology("replicas", |topology| {
        topology.replicas().count() == REPLICAS
    });
    cluster
}

fn all_nodes_up(topology: &Topology, count: usize) -> bool {
    let is_up = |node: &topology::NodeEntry| !node.has_flag("fail") && !node.has_flag("fail?");
    topology.nodes.len() == count && topology.nodes.values().all(is_up)
}

/// Returns the nodes to send changes to.
fn targets(cluster: &Cluster, topology: &Topology, ids: &[String]) -> Vec<Target> {
    let node = |(number, id): (usize, &String)| Target {
        address: cluster.node(number).address(),
        id: id.clone(),
        is_primary: topology.nodes[id].has_flag("master"),
    };
    ids.iter().enumerate().map(node).collect()
}

/// Kills the victims under load, once `changes` changes are acknowledged. Returns the number acknowledged.
fn load(
    cluster: &mut Cluster,
    targets: &[Target],
    changers: &mut [Changer],
    changes: u64,
    victims: &[usize],
    rng: &mut Rng,
) -> Result<u64, String> {
    let (acknowledged, stop) = (AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        let threads: Vec<_> = changers
            .iter_mut()
            .map(|changer| {
                let thread_rng = Rng::new(rng.bits());
                let (acknowledged, stop) = (&acknowledged, &stop);
                scope.spawn(move || changer.run(targets, thread_rng, acknowledged, stop))
            })
            .collect();
        // On a slow disk, kill at the timeout instead.
        wait_until(LOAD_MAX, || {
            acknowledged.load(Ordering::Relaxed) >= changes
                || threads.iter().any(|t| t.is_finished())
        });
        for victim in victims {
            cluster.kill(*victim);
        }
        stop.store(1, Ordering::Relaxed);
        for thread in threads {
            thread.join().map_err(|_| "panicked".to_owned())??;
        }
        Ok::<(), String>(())
    })?;
    Ok(acknowledged.into_inner())
}

/// Checks the owner of every slot. Returns the number of unacknowledged changes that took effect.
fn compare(topology: &Topology, ids: &[String], changers: &mut [Changer]) -> Result<u64, String> {
    let mut owners: BTreeMap<usize, &String> = BTreeMap::new();
    for (id, node) in &topology.nodes {
        if !ids.contains(id) {
            return Err(format!("unknown node {id}: {topology:?}"));
        }
        for slot in node.slot_numbers() {
            if owners.insert(slot, id).is_some() {
                return Err(format!("slot {slot} has two owners: {topology:?}"));
            }
        }
    }
    if topology.slot_count() != SLOTS {
        return Err(format!("slots have no owner: {topology:?}"));
    }
    if topology.primaries().count() != PRIMARIES {
        return Err(format!("the number of shards changed: {topology:?}"));
    }
    let mut unacknowledged = 0;
    for changer in changers {
        unacknowledged += changer.compare(topology, &owners)?;
    }
    Ok(unacknowledged)
}

impl HighWaterMarks {
    /// Checks that a stopped node's metadata store opens and that its term and vote have not regressed.
    fn check_meta_store(&mut self, cluster: &Cluster, number: usize) -> Result<(), String> {
        let persisted = persisted::read(&cluster.dir(number).path("nodes.db"))
            .map_err(|error| format!("metadata store of node {number}: {error}"))?;
        if let Some(before) = self.persisted.insert(number, persisted.clone()) {
            persisted
                .check_monotonic(&before)
                .map_err(|error| format!("metadata store of node {number}: {error}"))?;
        }
        Ok(())
    }

    /// Checks that no node reports an epoch below one already acknowledged or reported.
    fn compare(&mut self, cluster: &Cluster, changers: &[Changer]) -> Result<(), String> {
        let acknowledged = changers.iter().map(Changer::epoch).max().unwrap_or(0);
        self.epoch = self.epoch.max(acknowledged);
        let mut highest = self.epoch;
        for number in cluster.running() {
            let info = cluster
                .try_call(number, "CLUSTER INFO")?
                .text()
                .unwrap_or_default();
            let epoch = info
                .lines()
                .find_map(|line| line.strip_prefix("cluster_current_epoch:"))
                .and_then(|epoch| epoch.trim_end().parse().ok())
                .ok_or_else(|| format!("node {number} shows no epoch: {info}"))?;
            if epoch < self.epoch {
                return Err(format!(
                    "node {number} regressed to epoch {epoch} from {}",
                    self.epoch
                ));
            }
            highest = highest.max(epoch);
        }
        self.epoch = highest;
        Ok(())
    }
}
