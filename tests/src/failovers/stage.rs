//! The cluster for a failover scenario: setup, role queries and health checks.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_cluster::slot::{SLOTS, Slot};
use almandine_cluster::topology::AckMode;
use almandine_probe::{Deployment, Watch};
use almandine_storage::Rng;

use super::cast::Cast;
use crate::authority::Authority;
use crate::cluster::{Cluster, Formation, Plan as Nodes};
use crate::process::wait_until;
use crate::resp::Value;

/// Generous, because tests share the host.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Filler values per shard, each of `FILLER_WORDS` 8-byte words.
const FILLERS: usize = 8;
const FILLER_SEED: u64 = 1;
const FILLER_WORDS: usize = 128 << 10;
/// Maximum number of Raft voters.
const VOTERS_MAX: usize = 5;

/// A running cluster and its expected layout.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    /// The node indexes of each shard.
    shards: Vec<Vec<usize>>,
    voters: usize,
    ack_mode: AckMode,
    formation: Formation,
    /// Kept alive because restarted nodes read its certificates.
    _authority: Option<Authority>,
}

/// How many of `nodes` members are voters.
fn voters_among(nodes: usize) -> usize {
    match nodes {
        2 => 2,
        nodes => VOTERS_MAX.min(nodes - (nodes + 1) % 2),
    }
}

impl Deployment for Stage {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        self.cluster.try_call(node, command).ok()
    }
}

impl Stage {
    /// Starts the cluster described by `layout` and waits until it is healthy.
    pub(super) fn start(cast: &Cast) -> Result<Stage, String> {
        let count = cast.shards * (1 + cast.replicas);
        let args = ["--appendonly", "yes", "--ack-mode", cast.ack_mode.name()];
        let setup = Nodes::new().formation(cast.formation);
        let mut setup = setup.args(&args).args(cast.args);
        let authority = cast.has_tls.then(Authority::new);
        if let Some(authority) = &authority {
            let files = authority.args("server");
            let files: Vec<&str> = files.iter().map(String::as_str).collect();
            let speaks = ["--tls-cluster", "yes", "--tls-replication", "yes"];
            setup = setup.args(&files).args(&speaks).tls_ports();
        }
        if cast.breaks_links {
            setup = setup.links();
        }
        if cast.fills_disks {
            setup = setup.file_limits();
        }
        let mut cluster = setup.start(count);
        for text in cast.announced {
            cluster.announce(text);
        }
        for _ in 0..cast.witnesses {
            cluster.add(&["--witness", "yes"]);
        }
        let nodes = cluster.count();
        for number in 1..nodes {
            cluster.meet(number, 0);
        }
        let shards = (0..cast.shards)
            .map(|shard| (shard..count).step_by(cast.shards).collect())
            .collect();
        let stage = Stage {
            cluster,
            shards,
            voters: voters_among(nodes),
            ack_mode: cast.ack_mode,
            formation: cast.formation,
            _authority: authority,
        };
        if cast.formation == Formation::Cluster {
            stage.wait("all know each other", |stage| {
                // Witnesses do not count as known nodes.
                (0..count).all(|number| {
                    stage.cluster_info(number, "cluster_known_nodes") == Some(count as u64)
                })
            })?;
            stage.divide();
        }
        stage.wait_until_whole()?;
        if cast.takes_copies {
            stage.fill(&mut Rng::new(FILLER_SEED))?;
        }
        Ok(stage)
    }

    /// Gives each shard its slots and its replicas.
    fn divide(&self) {
        for (shard, members) in self.shards.iter().enumerate() {
            let (first, end) = (self.first_slot(shard), self.first_slot(shard + 1));
            let line = format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1);
            self.cluster.order(members[0], &line);
            let primary = self.cluster.id(members[0]);
            for replica in &members[1..] {
                let line = format!("CLUSTER REPLICATE {primary}");
                self.cluster.order(*replica, &line);
            }
        }
    }

    /// Returns the commands for a switchover and for a forced failover.
    pub(super) fn succession_commands(&self) -> [&'static str; 2] {
        match self.formation {
            Formation::Cluster => ["CLUSTER FAILOVER", "CLUSTER FAILOVER FORCE"],
            Formation::Group => ["REPLICAOF NO ONE"; 2],
        }
    }

    fn first_slot(&self, shard: usize) -> usize {
        shard * SLOTS / self.shards.len()
    }

    /// Returns a hash tag that maps to `shard`, distinct for each `number`.
    pub(super) fn tag(&self, shard: usize, number: usize) -> String {
        let slots = self.first_slot(shard)..self.first_slot(shard + 1);
        let words = (0..).map(|n| format!("{number}-{n}"));
        let is_here = |word: &String| slots.contains(&Slot::of(word.as_bytes()).index());
        words.filter(is_here).take(1).collect()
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
                    "a value is taken",
                    |_| matches!(client.call(&request), Ok(answer) if answer == Value::ok()),
                )?;
            }
        }
        self.wait("replicas hold the same", Stage::is_same_everywhere)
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
            if self.formation == Formation::Group {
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
            .ok_or_else(|| "nobody tells the epoch".to_owned())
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
    pub(super) fn compare_turns(&self, watch: &Watch, epoch: u64) -> Result<(), String> {
        let decided = self.epoch()?.saturating_sub(epoch);
        for shard in 0..self.shards.len() {
            let turns = watch.changes(shard);
            if turns > decided {
                return Err(format!(
                    "{turns} times another node began to answer for shard {shard}, which was decided {decided} times"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn wait_until_whole(&self) -> Result<(), String> {
        let is_whole = wait_until(PATIENCE, || self.missing().is_none());
        match self.missing() {
            Some(missing) if !is_whole => Err(missing),
            _ => Ok(()),
        }
    }

    /// Returns why the cluster is unhealthy, or `None` if it is healthy.
    pub(super) fn missing(&self) -> Option<String> {
        for (shard, members) in self.shards.iter().enumerate() {
            let Ok(primary) = self.primary(shard) else {
                return Some(format!("shard {shard} has no primary, or two"));
            };
            let mut others = members.iter().filter(|member| **member != primary);
            if let Some(other) = others.find(|member| !self.is_replicating(**member)) {
                return Some(format!("node {other} does not follow {primary}"));
            }
            let in_sync = self.in_sync(primary);
            let due = (self.ack_mode == AckMode::Durable).then_some(members.len() - 1);
            if due.is_some() && in_sync != due {
                return Some(format!("{in_sync:?} are in sync with {primary}"));
            }
        }
        let mut leader = None;
        for number in self.shards.iter().flatten() {
            let Some((led_by, voters)) = self.voters(*number) else {
                return Some(format!("node {number} does not tell who votes"));
            };
            if voters != self.voters {
                return Some(format!("node {number} sees {voters} voters"));
            }
            if led_by.is_none() || leader.is_some() && leader != led_by {
                return Some(format!("node {number} sees {led_by:?} lead the log"));
            }
            leader = led_by;
        }
        None
    }

    /// Returns whether the primary may be killed next: a replica is in sync, the mode is async, or all replicas are
    /// `dead`.
    pub(super) fn is_safe_without_primary(&self, shard: usize, dead: &[usize]) -> bool {
        let left = self.shards[shard].len() - dead.len();
        let in_sync = self
            .primary(shard)
            .ok()
            .and_then(|primary| self.in_sync(primary));
        left < 2 || self.ack_mode == AckMode::Async || in_sync.is_some_and(|count| count > 0)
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
    pub(super) fn known_ends(&self) -> usize {
        let logs = self.cluster.logs();
        logs.matches("The process of a node has ended").count()
    }

    /// Waits until a member of `shard` other than `number` reports the primary role.
    pub(super) fn wait_until_led_without(&self, shard: usize, number: usize) -> Result<(), String> {
        self.wait("another one leads", |stage| {
            stage.primary_other_than(shard, number).is_some()
        })
    }

    /// A member of `shard` other than `number` that reports the primary role.
    pub(super) fn primary_other_than(&self, shard: usize, number: usize) -> Option<usize> {
        let members = self.shards[shard].iter().copied();
        let mut others = members.filter(|member| *member != number);
        others.find(|member| self.is_primary(*member))
    }

    /// Returns the member of `shard` that reports the primary role. Fails unless there is exactly one.
    pub(super) fn primary(&self, shard: usize) -> Result<usize, String> {
        self.primary_among(self.shards[shard].iter().copied())
    }

    /// Returns the Raft leader and the voter count that a node reports.
    fn voters(&self, number: usize) -> Option<(Option<String>, usize)> {
        if self.formation == Formation::Group {
            let field = |name: &str| self.cluster.group_field(number, name);
            let leader = Some(field("group_leader")).filter(|leader| !leader.is_empty());
            return Some((leader, field("group_voters").parse().ok()?));
        }
        self.raft_status(number)
            .map(|raft| (raft.leader, raft.voters))
    }

    pub(super) fn leads_log(&self, number: usize) -> bool {
        let leader = self.voters(number).and_then(|(leader, _)| leader);
        leader == Some(self.cluster.id(number))
    }

    /// Returns whether the nodes of each shard have the same DEBUG DIGEST.
    pub(super) fn is_same_everywhere(&self) -> bool {
        self.shards
            .iter()
            .all(|members| self.have_same_data(members.iter().copied()))
    }
}
