//! Upgrades a group or a cluster under load from any earlier release, rolls it back, and upgrades it again. While the
//! releases are mixed, primaries switch over and are killed.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Instant;

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::AckMode;
use almandine_cluster::version::{ClusterVersion, Feature};
use almandine_probe::Deployment;

use super::{Dataset, TIMEOUT, Writers};
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::Server;

/// Commands that a primary must refuse while a member lacks their feature, and its name in the error.
const NEW_COMMANDS: [(Feature, &str, &str); 2] = [
    (Feature::Search, "FT.CREATE new SCHEMA n NUMERIC", "search"),
    (
        Feature::SearchOptions,
        "FT.DICTADD new word",
        "this search feature",
    ),
];
const GREETING_LEN: usize = 57;

pub struct Options {
    /// An absolute path.
    pub old_binary: PathBuf,
    /// A group has three nodes, and a cluster three primaries with a replica each.
    pub mode: ClusterMode,
    pub ack_mode: AckMode,
    pub megabytes: usize,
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
    old_version: ClusterVersion,
    log: fn(&str),
}

/// Restarts every node three times, and then uses features that raise the cluster version.
///
/// # Panics
/// If a node exits or logs an unexpected warning, a write is lost, or a feature is accepted while a node lacks it.
pub fn run(options: &Options, log: fn(&str)) {
    let cluster = start(options);
    let old_version = announced_version(&cluster, 0);
    let (mode, ack_mode) = (options.mode, options.ack_mode.name());
    log(&format!(
        "{mode:?} of {} nodes in {ack_mode} mode, from cluster version {old_version} to {}",
        cluster.count(),
        ClusterVersion::SUPPORTED
    ));
    let dataset = Dataset::write(&cluster, "data", options.megabytes);
    let mut rollout = Rollout {
        options,
        writers: Writers::for_faults(&cluster, "restarts"),
        releases: vec![Release::Old; cluster.count()],
        cluster,
        old_version,
        log,
    };
    for (name, release) in [
        ("upgrade", Release::New),
        ("rollback", Release::Old),
        ("second upgrade", Release::New),
    ] {
        let started = Instant::now();
        let refusals = rollout.roll(release);
        dataset.verify(&rollout.cluster);
        log(&format!(
            "{name}: {:.1?}; {refusals} uses of new features were refused",
            started.elapsed()
        ));
    }
    let (cluster, writers) = (rollout.cluster, rollout.writers);
    let tally = writers.finish(&cluster);
    log(&format!("during the restarts: {tally}"));
    use_new_features(&cluster, mode, log);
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
        .mode(options.mode)
        .server(Server::AlmandineAt(options.old_binary.clone()))
        .args(&["--appendonly", "yes", "--ack-mode", options.ack_mode.name()]);
    let mut cluster = match options.mode {
        ClusterMode::Cluster => plan.assign_shards(3, 1),
        ClusterMode::Group => {
            let group = plan.start(3);
            (1..3).for_each(|number| group.meet(number, 0));
            group
        }
    };
    // An old release's wording of a warning about the host.
    cluster.allow_warning("this kernel wakes threads late");
    settled_shards(&cluster, options.mode);
    cluster
}

/// Reads the version from a node's greeting on the bus, because no command shows it.
fn announced_version(cluster: &Cluster, number: usize) -> ClusterVersion {
    let mut greeting = [0; GREETING_LEN];
    let received = TcpStream::connect(cluster.bus(number)).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.read_exact(&mut greeting)
    });
    received.expect("the node sends a greeting");
    let field = greeting.windows(6).find(|it| it.starts_with(b"vers:"));
    field.map_or(ClusterVersion::BASE, |it| ClusterVersion(it[5]))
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

impl Rollout<'_> {
    /// Waits for health and for further acknowledged writes. Returns the shards.
    #[track_caller]
    fn settle(&self) -> Vec<Vec<usize>> {
        settled_shards(&self.cluster, self.options.mode);
        self.writers.wait_for_progress(&self.cluster);
        settled_shards(&self.cluster, self.options.mode)
    }

    /// Restarts each node as `release`, replicas first. Returns how many new commands were refused meanwhile.
    fn roll(&mut self, release: Release) -> usize {
        let shards = self.settle();
        let ranks = (0..shards[0].len()).rev();
        // The first shard, which has the failovers, comes last: by then, other voters have the release too.
        let order = ranks.flat_map(|rank| shards.iter().rev().map(move |nodes| nodes[rank]));
        let server = match release {
            Release::Old => Server::AlmandineAt(self.options.old_binary.clone()),
            Release::New => Server::Almandine,
        };
        let (mut refusals, mut failovers) = (0, BTreeSet::new());
        for number in order {
            self.cluster.stop(number);
            let restarted = self.cluster.restart_as(number, server.clone());
            restarted.expect("the node restarts");
            self.releases[number] = release;
            self.settle();
            refusals += self.try_new_features();
            if shards[0].contains(&number) {
                refusals += self.fail_over_between_releases(&shards[0], &mut failovers);
            }
        }
        let expected = if self.allows_kills() { 4 } else { 2 };
        assert_eq!(failovers.len(), expected, "only {failovers:?} have run");
        refusals
    }

    /// In async mode, a kill may lose acknowledged writes in any release.
    fn allows_kills(&self) -> bool {
        self.options.ack_mode == AckMode::Durable
    }

    /// Promotes and then kills each node of `shard` that is alone on its release, so that any successor has the other.
    /// Records each failover with the release of the new primary, and returns the number of refused commands.
    fn fail_over_between_releases(
        &mut self,
        shard: &[usize],
        failovers: &mut BTreeSet<(Failover, Release)>,
    ) -> usize {
        let mut refusals = 0;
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
            refusals += self.try_new_features();
            if self.allows_kills() {
                failovers.insert(self.kill(lone, &others));
            }
        }
        refusals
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

    /// Checks that upgraded nodes refuse what the old release lacks, if a node runs that. Returns how many commands.
    fn try_new_features(&self) -> usize {
        if !self.releases.contains(&Release::Old) {
            return 0;
        }
        self.settle();
        let upgraded = (0..self.cluster.count()).filter(|&it| self.releases[it] == Release::New);
        let mut refusals = 0;
        for number in upgraded {
            for (line, reason) in self.new_commands(number) {
                let reply = self.cluster.call(number, &line);
                let text = reply.text().unwrap_or_default();
                assert!(
                    reply.is_error() && text.contains(&format!("a release without {reason}")),
                    "node {number}: {line}: {reply:?}
{}",
                    self.cluster.logs()
                );
                refusals += 1;
            }
        }
        refusals
    }

    /// Returns the commands that an upgraded node must refuse, each with the name of its feature in the error.
    fn new_commands(&self, number: usize) -> Vec<(String, &'static str)> {
        let (is_primary, mut commands) = (self.cluster.is_primary(number), Vec::new());
        for (feature, line, reason) in NEW_COMMANDS {
            if is_primary && !self.old_version.supports(feature) {
                commands.push((line.to_owned(), reason));
            }
        }
        if self.options.mode == ClusterMode::Cluster && !self.old_version.supports(Feature::Managed)
        {
            commands.push((
                "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 2".to_owned(),
                "this feature",
            ));
            if is_primary {
                // The first shard, which has slot 0, consists of the nodes 0 and 3.
                let slot = if number.is_multiple_of(3) {
                    SLOTS - 1
                } else {
                    0
                };
                commands.push((
                    format!("CLUSTER MIGRATION IMPORT {slot} {slot}"),
                    "this feature",
                ));
            }
        }
        commands
    }
}

/// Checks that nothing is refused any longer, and migrates slots under load.
fn use_new_features(cluster: &Cluster, mode: ClusterMode, log: fn(&str)) {
    let primary = settled_shards(cluster, mode)[0][0];
    if mode == ClusterMode::Cluster {
        // With one release on all nodes, their replies must agree again.
        cluster.wait_until_healthy();
        let version = || {
            cluster
                .cluster_info(0, "cluster_version")
                .expect("CLUSTER INFO has the version")
        };
        let (before, writers) = (version(), Writers::start(cluster, "migrations"));
        cluster.migrate(cluster.owner_of(SLOTS - 1), 0..=2047);
        cluster.layout("SET SHARDS 3 REPLICAS 1");
        cluster.wait_for_shape(3, 1);
        assert!(version() > before, "the cluster version is still {before}");
        let tally = writers.finish_without_errors(cluster);
        log(&format!("during the migrations: {tally}"));
    }
    for (_, line, _) in NEW_COMMANDS {
        cluster.call_ok(primary, line);
    }
}
