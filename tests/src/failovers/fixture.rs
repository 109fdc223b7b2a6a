//! The cluster for a failover scenario: setup, role queries and health checks.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_cluster::slot::{SLOTS, Slot};
use almandine_cluster::topology::AckMode;
use almandine_probe::{Deployment, WriteProgress};
use almandine_storage::Rng;

use super::scenario::Layout;
use crate::authority::CertificateAuthority;
use crate::cluster::{Cluster, ClusterMode, Plan as Nodes};
use crate::process::wait_until;
use crate::resp::Value;

/// Generous, because tests share the host.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// Filler values per shard, each of `FILLER_WORDS` 8-byte words.
const FILLERS: usize = 8;
const FILLER_SEED: u64 = 1;
const FILLER_WORDS: usize = 128 << 10;
/// Maximum number of Raft voters.
const VOTERS_MAX: usize = 5;

/// A running cluster and its expected layout.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    /// The node indexes of each shard.
    shards: Vec<Vec<usize>>,
    voters: usize,
    ack_mode: AckMode,
    mode: ClusterMode,
    /// Kept alive because restarted nodes read its certificates.
    _authority: Option<CertificateAuthority>,
}

/// How many of `nodes` members are voters.
fn voters_among(nodes: usize) -> usize {
    match nodes {
        2 => 2,
        nodes => VOTERS_MAX.min(nodes - (nodes + 1) % 2),
    }
}

impl Deployment for Fixture {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        self.cluster.try_call(node, command).ok()
    }
}

impl Fixture {
    /// Starts the cluster described by `layout` and waits until it is healthy.
    pub(super) fn start(layout: &Layout) -> Result<Fixture, String> {
        let count = layout.shards * (1 + layout.replicas);
        let args = ["--appendonly", "yes", "--ack-mode", layout.ack_mode.name()];
        let setup = Nodes::new().mode(layout.mode);
        let setup = match layout.has_own_defaults {
            true => setup.own_defaults(),
            false => setup.args(&args),
        };
        let mut setup = setup.args(layout.args);
        let authority = layout.has_tls.then(CertificateAuthority::new);
        if let Some(authority) = &authority {
            let files = authority.args("server");
            let files: Vec<&str> = files.iter().map(String::as_str).collect();
            let tls_args = ["--tls-cluster", "yes", "--tls-replication", "yes"];
            setup = setup.args(&files).args(&tls_args).tls_ports();
        }
        if layout.has_endpoints {
            setup = setup.endpoints();
        }
        if layout.breaks_links {
            setup = setup.proxies();
        }
        if layout.fills_disks {
            setup = setup.file_limits();
        }
        let mut cluster = setup.start(count);
        for text in layout.allowed_warnings {
            cluster.allow_any_line(text);
        }
        for _ in 0..layout.witnesses {
            cluster.add(&["--witness", "yes"]);
        }
        let nodes = cluster.count();
        for number in 1..nodes {
            cluster.meet(number, 0);
        }
        let shards = (0..layout.shards)
            .map(|shard| (shard..count).step_by(layout.shards).collect())
            .collect();
        let fixture = Fixture {
            cluster,
            shards,
            voters: voters_among(nodes),
            ack_mode: layout.ack_mode,
            mode: layout.mode,
            _authority: authority,
        };
        if layout.mode == ClusterMode::Cluster {
            fixture.wait("all nodes have joined", |fixture| {
                // Witnesses (Raft voters without data) do not count as known nodes.
                (0..count).all(|number| {
                    fixture.cluster_info(number, "cluster_known_nodes") == Some(count as u64)
                })
            })?;
            fixture.assign_shards();
        }
        fixture.wait_until_healthy()?;
        if layout.has_large_dataset {
            fixture.fill(&mut Rng::new(FILLER_SEED))?;
        }
        Ok(fixture)
    }

    /// Gives each shard its slots and its replicas.
    fn assign_shards(&self) {
        for (shard, members) in self.shards.iter().enumerate() {
            let (first, end) = (self.first_slot(shard), self.first_slot(shard + 1));
            let line = format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1);
            self.cluster.call_ok(members[0], &line);
            let primary = self.cluster.id(members[0]);
            for replica in &members[1..] {
                let line = format!("CLUSTER REPLICATE {primary}");
                self.cluster.call_ok(*replica, &line);
            }
        }
    }

    /// Returns the commands for a planned and for a forced failover.
    pub(super) fn promotion_commands(&self) -> [&'static str; 2] {
        match self.mode {
            ClusterMode::Cluster => ["CLUSTER FAILOVER", "CLUSTER FAILOVER FORCE"],
            ClusterMode::Group => ["REPLICAOF NO ONE"; 2],
        }
    }

    pub(super) fn first_slot(&self, shard: usize) -> usize {
        shard * SLOTS / self.shards.len()
    }

    /// Returns a hash tag that maps to `shard`, distinct for each `number`.
    pub(super) fn tag(&self, shard: usize, number: usize) -> String {
        let slots = self.first_slot(shard)..self.first_slot(shard + 1);
        let words = (0..).map(|n| format!("{number}-{n}"));
        let is_in_shard = |word: &String| slots.contains(&Slot::of(word.as_bytes()).index());
        words.filter(is_in_shard).take(1).collect()
    }

    /// Loads enough data into every shard for a snapshot to take a while.
    fn fill(&self, rng: &mut Rng) -> Result<(), String> {
        for shard in 0..self.shards.len() {
            let mut client = self.cluster.client(self.primary(shard)?);
            let tag = self.tag(shard, 0);
            for number in 0..FILLERS {
                let key = format!("filler:{{{tag}}}:{number}").into_bytes();
                let words = std::iter::repeat_with(|| rng.bits().to_le_bytes());
                let value: Vec<u8> = words.take(FILLER_WORDS).flatten().collect();
                let request = [b"SET".to_vec(), key, value];
                self.wait(
                    "the primary accepts a filler value",
                    |_| matches!(client.call(&request), Ok(reply) if reply == Value::ok()),
                )?;
            }
        }
        self.wait("replicas match their primaries", Fixture::digests_match)
    }

    /// Returns a node's client address.
    pub(super) fn address(&self, number: usize) -> SocketAddr {
        self.cluster.address(number)
    }

    /// Returns the shard and address of every data node.
    pub(super) fn all_members(&self) -> Vec<(usize, SocketAddr)> {
        let numbered = self.shards.iter().enumerate();
        let members =
            numbered.flat_map(|(shard, members)| members.iter().map(move |it| (shard, *it)));
        members
            .map(|(shard, member)| (shard, self.address(member)))
            .collect()
    }

    /// Returns the highest epoch that any node reports. Every change of primary raises it.
    pub(super) fn epoch(&self) -> Result<u64, String> {
        let epochs = self.shards.iter().flatten().filter_map(|number| {
            if self.mode == ClusterMode::Group {
                return self
                    .cluster
                    .group_field(*number, "group_epoch")
                    .parse()
                    .ok();
            }
            self.cluster_info(*number, "cluster_current_epoch")
        });
        epochs
            .max()
            .ok_or_else(|| "no node reports an epoch".to_owned())
    }

    pub(super) fn members(&self, shard: usize) -> &[usize] {
        &self.shards[shard]
    }

    /// Expects the node that was just added to become a replica in `shard`.
    pub(super) fn add_member(&mut self, shard: usize, number: usize) {
        self.shards[shard].push(number);
        self.voters = voters_among(self.cluster.count());
    }

    /// Checks for split brain: the node serving a shard must not have changed more often than the epoch has risen since
    /// `epoch`.
    pub(super) fn check_primary_changes(
        &self,
        progress: &WriteProgress,
        epoch: u64,
    ) -> Result<(), String> {
        let committed = self.epoch()?.saturating_sub(epoch);
        for shard in 0..self.shards.len() {
            let changes = progress.changes(shard);
            if changes > committed {
                return Err(format!(
                    "the node serving shard {shard} changed {changes} times, but only {committed} changes were committed"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn wait_until_healthy(&self) -> Result<(), String> {
        let is_healthy = wait_until(TIMEOUT, || self.health_problem().is_none());
        match self.health_problem() {
            Some(problem) if !is_healthy => Err(problem),
            _ => Ok(()),
        }
    }

    /// Returns why the cluster is unhealthy, or `None` if it is healthy.
    pub(super) fn health_problem(&self) -> Option<String> {
        for (shard, members) in self.shards.iter().enumerate() {
            let Ok(primary) = self.primary(shard) else {
                return Some(format!("shard {shard} has no primary, or two"));
            };
            let mut peers = members.iter().filter(|member| **member != primary);
            if let Some(other) = peers.find(|member| !self.is_replicating(**member)) {
                return Some(format!(
                    "node {other} is not replicating from node {primary}"
                ));
            }
            let in_sync = self.in_sync(primary);
            let expected = (self.ack_mode == AckMode::Durable).then_some(members.len() - 1);
            if expected.is_some() && in_sync != expected {
                return Some(format!("node {primary} has {in_sync:?} in-sync replicas"));
            }
        }
        let mut leader = None;
        for number in self.shards.iter().flatten() {
            let Some((reported_leader, voters)) = self.voters(*number) else {
                return Some(format!("node {number} does not report its voters"));
            };
            if voters != self.voters {
                return Some(format!("node {number} sees {voters} voters"));
            }
            if reported_leader.is_none() || leader.is_some() && leader != reported_leader {
                return Some(format!(
                    "node {number} reports Raft leader {reported_leader:?}"
                ));
            }
            leader = reported_leader;
        }
        None
    }

    /// Returns whether the primary may be killed next: a replica is eligible for promotion, or all replicas are `dead`.
    pub(super) fn is_safe_without_primary(&self, shard: usize, dead: &[usize]) -> bool {
        let mut live = self.shards[shard]
            .iter()
            .filter(|node| !dead.contains(node));
        live.clone().count() < 2
            || self
                .primary(shard)
                .is_ok_and(|primary| match self.ack_mode {
                    AckMode::Async => live.any(|&replica| self.has_synced(replica, primary)),
                    AckMode::Durable => self.in_sync(primary).is_some_and(|count| count > 0),
                })
    }

    /// Returns whether `replica` has completed a sync with `primary`, and its failure detector has recorded that.
    fn has_synced(&self, replica: usize, primary: usize) -> bool {
        let call = |line| self.cluster.try_call(replica, line).ok();
        let info = call("INFO replication")
            .and_then(|reply| reply.text())
            .unwrap_or_default();
        let has = |field: &str| info.lines().any(|line| line == field);
        // CLUSTER FAILOVER ABORT serves only as a barrier: the replica's failure detector handles it after any earlier
        // notification of the sync, so any reply shows that the sync has been recorded.
        has("master_link_status:up")
            && has(&format!("master_port:{}", self.address(primary).port()))
            && call("CLUSTER FAILOVER ABORT").is_some()
    }

    /// Returns a primary's number of in-sync replicas, or `None` outside durable mode.
    fn in_sync(&self, number: usize) -> Option<usize> {
        let info = self
            .cluster
            .try_call(number, "INFO replication")
            .ok()?
            .text()?;
        let after = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        after("ack_mode:").filter(|mode| *mode == AckMode::Durable.name())?;
        after("insync_replicas:")?.parse().ok()
    }

    /// Counts the log lines in which a node detected that a peer's process had exited.
    pub(super) fn detected_exits(&self) -> usize {
        let logs = self.cluster.logs();
        logs.matches("Peer process exited").count()
    }

    /// Waits until a member of `shard` other than `number` reports the primary role.
    pub(super) fn wait_for_new_primary(&self, shard: usize, number: usize) -> Result<(), String> {
        self.wait("another node is primary", |fixture| {
            fixture.primary_other_than(shard, number).is_some()
        })
    }

    /// A member of `shard` other than `number` that reports the primary role.
    pub(super) fn primary_other_than(&self, shard: usize, number: usize) -> Option<usize> {
        let members = self.shards[shard].iter().copied();
        let mut peers = members.filter(|member| *member != number);
        peers.find(|member| self.is_primary(*member))
    }

    /// Returns the member of `shard` that reports the primary role. Fails unless there is exactly one.
    pub(super) fn primary(&self, shard: usize) -> Result<usize, String> {
        self.primary_among(self.shards[shard].iter().copied())
    }

    /// Returns the Raft leader and the voter count that a node reports.
    fn voters(&self, number: usize) -> Option<(Option<String>, usize)> {
        if self.mode == ClusterMode::Group {
            let field = |name: &str| self.cluster.group_field(number, name);
            let leader = Some(field("group_leader")).filter(|leader| !leader.is_empty());
            return Some((leader, field("group_voters").parse().ok()?));
        }
        self.raft_status(number)
            .map(|raft| (raft.leader, raft.voters))
    }

    pub(super) fn is_raft_leader(&self, number: usize) -> bool {
        let leader = self.voters(number).and_then(|(leader, _)| leader);
        leader == Some(self.cluster.id(number))
    }

    /// Returns whether the nodes of each shard have the same DEBUG DIGEST.
    pub(super) fn digests_match(&self) -> bool {
        self.shards
            .iter()
            .all(|members| self.have_same_data(members.iter().copied()))
    }
}
