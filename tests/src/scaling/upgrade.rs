//! Upgrades a group or a cluster under load.
//!
//! From the previous release, it restarts one node at a time, rolls back, and upgrades again. While the releases are
//! mixed, primaries switch over and are killed. From an older release, it stops all nodes.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Instant;

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::AckMode;
use almandine_probe::Deployment;

use super::{Dataset, TIMEOUT, Writers};
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::golden::{GREETING_LEN, is_accepted_peer};
use crate::process::Server;

/// Part of the warning with which a node refuses a peer.
const REFUSAL: &str = "older than 0.10.0";

pub struct Options {
    /// An absolute path.
    pub old_binary: PathBuf,
    /// A group has three nodes, and a cluster three primaries with a replica each.
    pub mode: ClusterMode,
    /// The nodes get this mode and an AOF. With `None` they have no settings, so each release uses its own defaults.
    pub ack_mode: Option<AckMode>,
    pub megabytes: usize,
    pub method: Method,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// One node at a time, which needs the previous release.
    Rolling,
    /// All nodes at once, from a release that this one refuses as a peer.
    StopAll,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    Old,
    New,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Failover {
    Planned,
    Kill,
}

/// A deployment under load, and the release of each of its nodes.
struct Rollout<'a> {
    options: &'a Options,
    cluster: Cluster,
    writers: Writers,
    releases: Vec<Release>,
    log: fn(&str),
}

/// Upgrades a deployment of the old binary, and then migrates slots if it is a cluster.
///
/// # Panics
/// If the method does not fit the old binary, a node exits or logs an unexpected warning, or a write is lost.
pub fn run(options: &Options, log: fn(&str)) {
    let cluster = start(options);
    let (mode, method) = (options.mode, options.method);
    assert_eq!(
        is_accepted_peer(&greeting(&cluster, 0)),
        method == Method::Rolling,
        "the previous release upgrades one node at a time, and an older one with --stop-all"
    );
    log(&format!(
        "{method:?} upgrade: {mode:?} of {} nodes with {}",
        cluster.count(),
        (options.ack_mode).map_or("no settings".to_owned(), |it| format!(
            "ack-mode {}",
            it.name()
        ))
    ));
    let dataset = Dataset::write(&cluster, "data", options.megabytes);
    let mut rollout = Rollout {
        options,
        writers: Writers::for_faults(&cluster, "restarts"),
        releases: vec![Release::Old; cluster.count()],
        cluster,
        log,
    };
    match method {
        Method::Rolling => {
            for (name, release) in [
                ("upgrade", Release::New),
                ("rollback", Release::Old),
                ("second upgrade", Release::New),
            ] {
                let started = Instant::now();
                rollout.roll(release);
                dataset.verify(&rollout.cluster);
                log(&format!("{name}: {:.1?}", started.elapsed()));
            }
        }
        Method::StopAll => {
            let shards = rollout.settle();
            rollout.upgrade_alone(shards[0][1]);
            dataset.verify(&rollout.cluster);
            rollout.upgrade_at_once(&shards);
        }
    }
    let (cluster, writers) = (rollout.cluster, rollout.writers);
    expect_settings(&cluster, options.ack_mode.unwrap_or(AckMode::Durable));
    let tally = writers.finish(&cluster);
    log(&format!("during the restarts: {tally}"));
    if mode == ClusterMode::Cluster {
        migrate_slots(&cluster, log);
    }
    dataset.verify(&cluster);
    let shards = settled_shards(&cluster, mode);
    cluster.wait("the copies to match", |cluster| {
        let mut shards = shards.iter();
        shards.all(|nodes| cluster.have_same_data(nodes.iter().copied()))
    });
    log("all data is intact on every node");
}

fn start(options: &Options) -> Cluster {
    let plan = Plan::new()
        .own_defaults()
        .mode(options.mode)
        .server(Server::AlmandineAt(options.old_binary.clone()));
    let plan = match options.ack_mode {
        Some(mode) => plan.args(&["--appendonly", "yes", "--ack-mode", mode.name()]),
        None => plan,
    };
    let cluster = match options.mode {
        ClusterMode::Cluster => plan.assign_shards(3, 1),
        ClusterMode::Group => {
            let group = plan.start(3);
            (1..3).for_each(|number| group.meet(number, 0));
            group
        }
    };
    settled_shards(&cluster, options.mode);
    cluster
}

/// Waits until every node has an AOF, and every primary is in this mode.
fn expect_settings(cluster: &Cluster, mode: AckMode) {
    let goal = format!("an AOF and ack-mode {}", mode.name());
    let mode = format!("ack_mode:{}", mode.name());
    cluster.wait_on_all(&goal, |number| {
        let reply = cluster.call_ok(number, "INFO persistence replication");
        let info = reply.text().unwrap_or_default();
        info.contains("aof_enabled:1") && (info.contains(&mode) || info.contains("role:slave"))
    });
}

/// Returns a node's greeting on the bus, because no command shows the cluster version that it supports.
fn greeting(cluster: &Cluster, number: usize) -> [u8; GREETING_LEN] {
    let mut greeting = [0; GREETING_LEN];
    let received = TcpStream::connect(cluster.bus(number)).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.read_exact(&mut greeting)
    });
    received.expect("the node sends a greeting");
    greeting
}

/// Waits until any one node may fail, and returns the nodes of each shard, the primary first. Unlike
/// [`Cluster::wait_until_healthy`], it does not compare the nodes' replies, which gain fields between releases.
#[track_caller]
fn settled_shards(cluster: &Cluster, mode: ClusterMode) -> Vec<Vec<usize>> {
    let count = match mode {
        ClusterMode::Cluster => 3,
        ClusterMode::Group => 1,
    };
    let check_shard = |shard: usize| {
        let mut nodes = Vec::from_iter((shard..cluster.count()).step_by(count));
        let primary = cluster.primary_among(nodes.iter().copied())?;
        nodes.sort_by_key(|&number| number != primary);
        cluster.check_replicas(primary, &nodes[1..])?;
        match nodes.iter().find(|&&it| !has_quorum(cluster, mode, it)) {
            Some(number) => Err(format!("node {number} does not report a healthy quorum")),
            None => Ok(nodes),
        }
    };
    cluster.retry(|| (0..count).map(check_shard).collect())
}

/// Whether a node serves, and knows a Raft leader and at least three voters.
fn has_quorum(cluster: &Cluster, mode: ClusterMode, number: usize) -> bool {
    match mode {
        ClusterMode::Cluster => {
            let raft = cluster.raft_status(number);
            raft.is_some_and(|it| it.leader.is_some() && it.voters >= 3)
                && cluster.cluster_info(number, "cluster_slots_ok") == Some(SLOTS as u64)
        }
        ClusterMode::Group => {
            let field = |name| cluster.group_field(number, name);
            !field("group_leader").is_empty() && field("group_voters") == "3"
        }
    }
}

/// Returns the nodes of all shards, with the primaries last.
fn replicas_first(shards: &[Vec<usize>]) -> Vec<usize> {
    let ranks = (0..shards[0].len()).rev();
    // The first shard, which has the failovers, comes last: by then, other voters have the release too.
    let order = ranks.flat_map(|rank| shards.iter().rev().map(move |nodes| nodes[rank]));
    order.collect()
}

impl Rollout<'_> {
    /// Waits for health and for further acknowledged writes. Returns the shards.
    #[track_caller]
    fn settle(&self) -> Vec<Vec<usize>> {
        settled_shards(&self.cluster, self.options.mode);
        self.writers.wait_for_progress(&self.cluster);
        settled_shards(&self.cluster, self.options.mode)
    }

    fn restart_as(&mut self, number: usize, release: Release) {
        let server = match release {
            Release::Old => Server::AlmandineAt(self.options.old_binary.clone()),
            Release::New => Server::Almandine,
        };
        let restarted = self.cluster.restart_as(number, server);
        restarted.expect("the node restarts");
        self.releases[number] = release;
    }

    /// Upgrades one replica among nodes that it must refuse. It keeps its keys, and they keep serving.
    fn upgrade_alone(&mut self, replica: usize) {
        let count_keys = |cluster: &Cluster| cluster.call_ok(replica, "DBSIZE").integer();
        let keys_before = count_keys(&self.cluster);
        self.cluster.allow_warning(REFUSAL);
        self.cluster.stop(replica);
        self.restart_as(replica, Release::New);
        let cluster = &self.cluster;
        cluster.node(replica).wait_for_log(REFUSAL);
        self.writers.wait_for_progress(cluster);
        assert!(
            !has_quorum(cluster, self.options.mode, replica),
            "node {replica} has joined the old nodes\n{}",
            cluster.logs()
        );
        // The writers delete no key.
        let keys = count_keys(cluster);
        assert!(
            keys >= keys_before,
            "node {replica} has {keys:?} of {keys_before:?} keys\n{}",
            cluster.logs()
        );
        (self.log)(&format!(
            "node {replica} refuses the old nodes and keeps its keys; they still accept writes"
        ));
    }

    /// Stops all nodes, and then starts them with the new binary.
    fn upgrade_at_once(&mut self, shards: &[Vec<usize>]) {
        let started = Instant::now();
        // The replicas stop first, so that every primary keeps its role. They also start first, and must then wait for
        // the primaries, which may have later writes.
        let order = replicas_first(shards);
        // The last primaries still try to switch over, without a quorum.
        self.cluster
            .allow_warning("Switchover failed; the shard is left without a primary");
        for &number in &order {
            self.cluster.stop(number);
        }
        for &number in &order {
            self.restart_as(number, Release::New);
        }
        self.settle();
        (self.log)(&format!("upgrade: {:.1?}", started.elapsed()));
    }

    /// Restarts each node as `release`.
    fn roll(&mut self, release: Release) {
        let shards = self.settle();
        let mut failovers = BTreeSet::new();
        for number in replicas_first(&shards) {
            self.cluster.stop(number);
            self.restart_as(number, release);
            self.settle();
            if shards[0].contains(&number) {
                self.fail_over_between_releases(&shards[0], &mut failovers);
            }
        }
        let expected = if self.allows_kills() { 4 } else { 2 };
        assert_eq!(failovers.len(), expected, "only {failovers:?} have run");
    }

    /// In async mode, a kill may lose acknowledged writes in any release. That mode is also the default of the old one.
    fn allows_kills(&self) -> bool {
        self.options.ack_mode == Some(AckMode::Durable)
    }

    /// Promotes and then kills each node of `shard` that is alone on its release, so that any successor has the other.
    /// Records each failover with the release of the new primary.
    fn fail_over_between_releases(
        &mut self,
        shard: &[usize],
        failovers: &mut BTreeSet<(Failover, Release)>,
    ) {
        for &lone in shard {
            let differs = |number: &usize| self.releases[*number] != self.releases[lone];
            let others = Vec::from_iter(shard.iter().copied().filter(differs));
            if others.len() + 1 < shard.len() {
                continue;
            }
            if self.cluster.is_primary(lone) {
                failovers.insert(self.switch_over(others[0]));
            }
            failovers.insert(self.switch_over(lone));
            if self.allows_kills() {
                failovers.insert(self.kill(lone, &others));
            }
        }
    }

    fn switch_over(&self, target: usize) -> (Failover, Release) {
        let (cluster, primary) = (&self.cluster, self.settle()[0][0]);
        let (number, line) = match self.options.mode {
            ClusterMode::Cluster => (target, "CLUSTER FAILOVER".to_owned()),
            ClusterMode::Group => {
                let port = cluster.port(target);
                (primary, format!("FAILOVER TO 127.0.0.1 {port}"))
            }
        };
        let started = Instant::now();
        cluster.call_ok(number, &line);
        cluster.wait("the switchover", |it| it.is_primary(target));
        self.await_writes(Failover::Planned, [primary, target], started)
    }

    fn kill(&mut self, primary: usize, replicas: &[usize]) -> (Failover, Release) {
        let started = Instant::now();
        self.cluster.kill(primary);
        let cluster = &self.cluster;
        let successor = cluster.retry(|| cluster.primary_among(replicas.iter().copied()));
        let failover = self.await_writes(Failover::Kill, [primary, successor], started);
        self.cluster.restart(primary).expect("the node restarts");
        self.settle();
        failover
    }

    /// Waits until the new primary acknowledges a write, and logs the failover.
    fn await_writes(
        &self,
        kind: Failover,
        [from, to]: [usize; 2],
        started: Instant,
    ) -> (Failover, Release) {
        // This key is in slot 3300, and so in the first shard.
        self.cluster.wait("a write on the new primary", |cluster| {
            let reply = cluster.try_call(to, "INCR b");
            reply.is_ok_and(|it| !it.is_error())
        });
        let [before, after] = [from, to].map(|number| self.releases[number]);
        (self.log)(&format!(
            "  {kind:?}: node {from} ({before:?}) to node {to} ({after:?}), writable after {:.1?}",
            started.elapsed()
        ));
        self.writers.wait_for_progress(&self.cluster);
        (kind, after)
    }
}

/// Migrates slots under load, with log entries that the deployment has not used before.
fn migrate_slots(cluster: &Cluster, log: fn(&str)) {
    // With one release on all nodes, their replies must agree again.
    cluster.wait_until_healthy();
    let writers = Writers::start(cluster, "migrations");
    cluster.migrate(cluster.owner_of(SLOTS - 1), 0..=2047);
    cluster.layout("SET SHARDS 3 REPLICAS 1");
    cluster.wait_for_shape(3, 1);
    let tally = writers.finish_without_errors(cluster);
    log(&format!("during the migrations: {tally}"));
}
