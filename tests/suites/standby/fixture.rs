//! Sites, and a writer that uses whichever node accepts its writes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_cluster::slot::SLOTS;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Server, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a plan for nodes with an AOF, on which a busy host causes no failover.
pub(crate) fn plan() -> Plan {
    Plan::new().args(&["--appendonly", "yes", "--cluster-node-timeout", "5000"])
}

pub(crate) fn foreign_plan(server: Server) -> Plan {
    Plan::new()
        .server(server)
        .args(&["--repl-diskless-sync-delay", "0"])
}

/// A group or cluster. In a cluster, node `n` starts in shard `n % shards`, and the first `shards` nodes as primaries.
pub(crate) struct Site(Cluster);

impl Site {
    pub(crate) fn group(plan: Plan, nodes: usize) -> Site {
        let site = Site::start(plan.mode(ClusterMode::Group), nodes);
        site.wait_for_replicas(nodes - 1);
        site
    }

    pub(crate) fn cluster(plan: Plan, shards: usize, replicas: usize, spares: usize) -> Site {
        let used = shards * (1 + replicas);
        let site = Site::start(plan.mode(ClusterMode::Cluster), used + spares);
        for shard in 0..shards {
            let [first, end] = [shard, shard + 1].map(|shard| shard * SLOTS / shards);
            site.order(shard, &format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1));
        }
        for replica in shards..used {
            site.order(
                replica,
                &format!("CLUSTER REPLICATE {}", site.id(replica % shards)),
            );
        }
        site.wait_until_ok();
        site.wait_for_replicas(used - shards);
        site
    }

    fn start(plan: Plan, count: usize) -> Site {
        let mut nodes = plan.start(count);
        nodes.allow_warning("Cannot reach the other site");
        nodes.allow_warning("The switch of sites was aborted");
        nodes.allow_warning("The AOF ends with an incomplete command");
        (1..count).for_each(|node| nodes.meet(node, 0));
        let site = Site(nodes);
        site.wait_on_all("the members", |node| {
            let nodes = site.call(node, "CLUSTER NODES").text().unwrap_or_default();
            site.field(node, "group_nodes") == count.to_string()
                || (nodes.matches(" connected").count() == count && !nodes.contains("handshake"))
        });
        site
    }

    fn wait_for_replicas(&self, count: usize) {
        self.wait("the replicas", |_| {
            self.having("master_link_status", "up").len() == count
        });
    }

    /// Returns a field of INFO, or nothing if the node lacks it or does not answer.
    pub(crate) fn field(&self, node: usize, name: &str) -> String {
        let info = self.try_call(node, "INFO replication stats").ok();
        let info = info.and_then(|info| info.text()).unwrap_or_default();
        info_field(&info, name).unwrap_or_default().to_owned()
    }

    /// Returns the running nodes on which a field has this value.
    pub(crate) fn having(&self, name: &str, value: &str) -> Vec<usize> {
        let mut nodes = self.running();
        nodes.retain(|&node| self.field(node, name) == value);
        nodes
    }

    #[track_caller]
    pub(crate) fn wait_for_role(&self, role: &str) {
        self.wait_on_all(role, |node| self.field(node, "site_role") == role);
    }

    /// Repeats a request until `node` accepts it.
    #[track_caller]
    pub(crate) fn order(&self, node: usize, line: &str) {
        self.wait(line, |_| {
            self.try_call(node, line)
                .is_ok_and(|reply| !reply.is_error())
        });
    }

    /// Repeats a request until any node accepts it, and returns that node.
    #[track_caller]
    pub(crate) fn write(&self, line: &str) -> usize {
        let accepts = |&node: &usize| {
            self.try_call(node, line)
                .is_ok_and(|reply| !reply.is_error())
        };
        let mut found = None;
        self.wait(line, |_| {
            found = self.running().into_iter().find(accepts);
            found.is_some()
        });
        found.expect("a node")
    }

    /// Makes this site a standby, and waits for the sync. `source` has the arguments of CLUSTER STANDBY FOLLOW.
    #[track_caller]
    pub(crate) fn follow(&self, source: &str) {
        self.order(0, &format!("CLUSTER STANDBY FOLLOW {source}"));
        self.wait_for_sync();
    }

    #[track_caller]
    pub(crate) fn wait_for_sync(&self) {
        self.wait_on_all("the sync", |node| {
            self.field(node, "site_synced_slots") == SLOTS.to_string()
                && ["", "up"].contains(&self.field(node, "site_link").as_str())
                && self.field(node, "master_link_status") != "down"
        });
    }

    /// Switches the roles, again if a busy host makes the sites abort.
    #[track_caller]
    pub(crate) fn switch(&self) {
        let node = self.running()[0];
        let state = || {
            let info = self.call(node, "INFO replication").text().expect("text");
            ["site_epoch", "site_switch"]
                .map(|name| info_field(&info, name).unwrap_or_default().to_owned())
        };
        let [before, _] = state();
        self.wait("the switch", |_| {
            let [epoch, stage] = state();
            if epoch == before && ["idle", "aborted"].contains(&stage.as_str()) {
                eprintln!("{:?}", self.call(node, "CLUSTER STANDBY SWITCH").text());
            }
            epoch != before
        });
    }

    pub(crate) fn kill_all(&mut self) {
        self.running().into_iter().for_each(|node| self.kill(node));
    }

    pub(crate) fn restart_all(&mut self) {
        (0..self.count()).for_each(|node| self.restart(node).expect("the node restarts"));
    }

    pub(crate) fn full_resyncs(&self) -> Vec<String> {
        Vec::from_iter(
            self.running()
                .into_iter()
                .map(|node| self.field(node, "sync_full")),
        )
    }

    /// Returns the contents of all quarantine files.
    pub(crate) fn quarantined(&self) -> String {
        (0..self.count())
            .map(|node| self.files_in(node, "quarantine"))
            .collect()
    }

    pub(crate) fn files_in(&self, node: usize, dir: &str) -> String {
        let files = std::fs::read_dir(self.dir(node).path(dir))
            .into_iter()
            .flatten()
            .flatten()
            .flat_map(|file| std::fs::read(file.path()));
        String::from_utf8_lossy(&Vec::from_iter(files.flatten())).into_owned()
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        Vec::from_iter((0..self.count()).map(|node| self.address(node)))
    }

    /// Waits until the site serves the first `count` keys of a [`Writer`].
    #[track_caller]
    pub(crate) fn wait_for_keys(&self, count: usize) {
        let mut finder = Finder::new(self.addresses());
        for number in 0..count {
            let read = format!("GET key{number}");
            self.wait(&read, |_| {
                finder.gets(&read, &Value::bulk(number.to_string()))
            });
        }
    }
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.logs());
            for node in self.running() {
                let info = self
                    .try_call(node, "INFO replication")
                    .ok()
                    .and_then(|info| info.text())
                    .unwrap_or_default();
                eprintln!(
                    "node {node}: {:?}",
                    Vec::from_iter(info.lines().filter(|line| line.starts_with("site_")))
                );
            }
        }
    }
}

/// Sends a request to one node after another.
struct Finder(BTreeMap<SocketAddr, Option<Client>>);

impl Finder {
    fn new(addresses: Vec<SocketAddr>) -> Finder {
        Finder(
            addresses
                .into_iter()
                .map(|address| (address, None))
                .collect(),
        )
    }

    fn gets(&mut self, line: &str, expected: &Value) -> bool {
        self.0.iter_mut().any(|(&address, kept)| {
            let Some(mut client) = kept.take().or_else(|| Client::connect(address).ok()) else {
                return false;
            };
            let reply = client.line(line);
            *kept = reply.is_ok().then_some(client);
            reply.is_ok_and(|reply| reply == *expected)
        })
    }
}

/// Sets `key0`, `key1` and so on, each until a node acknowledges it.
pub(crate) struct Writer {
    written: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(crate) fn start(addresses: &[Vec<SocketAddr>]) -> Writer {
        let mut finder = Finder::new(addresses.concat());
        let mut writer = Writer {
            written: Arc::default(),
            is_stopped: Arc::default(),
            thread: None,
        };
        let (written, is_stopped) = (writer.written.clone(), writer.is_stopped.clone());
        writer.thread = Some(thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                let number = written.load(Ordering::Relaxed);
                let is_acknowledged =
                    finder.gets(&format!("SET key{number} {number}"), &Value::ok());
                written.fetch_add(is_acknowledged.into(), Ordering::Relaxed);
                thread::park_timeout(Duration::from_millis(2));
            }
        }));
        writer.wait_for_progress();
        writer
    }

    #[track_caller]
    pub(crate) fn wait_for_progress(&self) {
        let wanted = self.written.load(Ordering::Relaxed) + 50;
        assert!(
            wait_until(TIMEOUT, || self.written.load(Ordering::Relaxed) >= wanted),
            "no node accepts writes"
        );
    }

    /// Returns the number of acknowledged keys.
    #[track_caller]
    pub(crate) fn stop(self) -> usize {
        self.wait_for_progress();
        let written = self.written.clone();
        drop(self);
        written.load(Ordering::Relaxed)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}
