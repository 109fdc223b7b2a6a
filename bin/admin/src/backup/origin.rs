//! What a manifest records about the deployment, so that the backups of a series can be compared.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::client::{Connector, Fields, in_parallel};
use crate::deployment::{Deployment, Node, optional};
use crate::time::Time;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Missing for standalone nodes.
    pub(super) cluster_id: Option<String>,
    /// By the clock of a node, which is the one that expires keys.
    pub(super) time: Time,
    /// The reachable nodes, starting with a primary.
    pub(super) processes: Vec<Process>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) address: String,
    pub(super) run_id: String,
    home: Option<Home>,
    pub(super) uptime_seconds: u64,
    /// A primary with neither an AOF nor replicas drops its replication history after `repl-backlog-ttl`.
    pub(super) drops_history: bool,
    /// The calls of FLUSHALL and FLUSHDB.
    pub(super) flushes: u64,
    /// The calls of RESTORE.
    pub(super) restores: u64,
    /// The bytes received through replication.
    pub(super) replicated_bytes: u64,
}

/// Where a node keeps its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Home {
    /// Only a copy of the whole volume has the same one.
    directory: String,
    host: String,
}

impl Home {
    fn parse(reply: &str) -> Option<Home> {
        let (directory, host) = reply.split_once(' ')?;
        Some(Home {
            directory: directory.to_owned(),
            host: host.to_owned(),
        })
    }
}

impl Process {
    /// Whether `other` is this process, or a restart of it. Several nodes can share a directory, but not an address.
    fn is_same_node(&self, other: &Process) -> bool {
        self.run_id == other.run_id
            || (self.home.is_some() && self.home == other.home && self.address == other.address)
    }

    fn shares_files(&self, other: &Process) -> bool {
        let homes = self.home.as_ref().zip(other.home.as_ref());
        self.is_same_node(other)
            || homes.is_some_and(|(own, theirs)| own.directory == theirs.directory)
    }
}

/// What the IDs in two origins prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kinship {
    Same,
    /// One may have replaced the other, or be a clone of it.
    Related,
    Foreign,
    Unknown,
}

impl Origin {
    /// Fails only if no node replies, because a backup continues through failovers.
    pub(crate) fn read(connector: &Connector, deployment: &Deployment) -> Result<Origin> {
        let nodes = deployment.nodes.iter();
        let reachable = nodes.filter(|node| node.info.is_ok() && node.is_in_shard());
        let parts = in_parallel(reachable, |node| Origin::of_node(connector, node));
        let merged = parts.into_iter().reduce(|all, part| match (all, part) {
            (Ok(mut all), Ok(part)) => {
                all.cluster_id = all.cluster_id.or(part.cluster_id);
                all.processes.extend(part.processes);
                Ok(all)
            }
            (all, part) => all.or(part),
        });
        merged.context("no node with data is reachable")?
    }

    fn of_node(connector: &Connector, node: &Node) -> Result<Origin> {
        let mut connection = connector.connect(&node.address)?;
        let info = connection.fields(&["INFO", "all"])?;
        let number = |name| info.number(name).unwrap_or(0);
        let calls = |name| {
            let counters = Fields::parse_list(info.get(name).unwrap_or_default());
            counters.number("calls").unwrap_or(0)
        };
        let home = optional(connection.text(&["REPLCONF", "home", "*"]))?;
        let process = Process {
            address: node.address.to_string(),
            home: home.as_deref().and_then(Home::parse),
            run_id: info.get("run_id").context("INFO has no run_id")?.to_owned(),
            uptime_seconds: number("uptime_in_seconds"),
            drops_history: info.get("role") == Some("master")
                && number("aof_enabled") == 0
                && number("connected_slaves") == 0,
            flushes: calls("cmdstat_flushall").saturating_add(calls("cmdstat_flushdb")),
            restores: calls("cmdstat_restore"),
            replicated_bytes: number("total_net_repl_input_bytes"),
        };
        Ok(Origin {
            cluster_id: optional(connection.text(&["REPLCONF", "cluster-id", "*"]))?,
            time: Time((number("server_time_usec") / 1000) as i64),
            processes: vec![process],
        })
    }

    /// Whether any node is recorded.
    pub(super) fn is_known(&self) -> bool {
        !self.processes.is_empty()
    }

    pub(super) fn process(&self, run_id: &str) -> Option<&Process> {
        self.processes
            .iter()
            .find(|process| process.run_id == run_id)
    }

    pub(super) fn kinship(&self, other: &Origin) -> Kinship {
        let any_pair = |test: fn(&Process, &Process) -> bool| {
            let has_match = |own| other.processes.iter().any(|theirs| test(own, theirs));
            self.processes.iter().any(has_match)
        };
        let primaries = self.processes.first().zip(other.processes.first());
        match (&self.cluster_id, &other.cluster_id) {
            (Some(own), Some(theirs)) if own != theirs => Kinship::Foreign,
            (Some(_), Some(_)) if any_pair(Process::is_same_node) => Kinship::Same,
            (Some(_), Some(_)) => Kinship::Related,
            // Only the primary counts, because REPLICAOF NO ONE makes a separate deployment of a replica.
            _ if primaries.is_some_and(|(own, theirs)| own.is_same_node(theirs)) => Kinship::Same,
            _ if any_pair(Process::shares_files) => Kinship::Related,
            _ => Kinship::Unknown,
        }
    }

    /// Whether a restart of the primary would be recognised by its directory.
    pub(super) fn has_home(&self) -> bool {
        let primary = self.processes.first();
        primary.is_some_and(|primary| primary.home.is_some())
    }

    pub(super) fn drops_history(&self) -> bool {
        self.processes.iter().any(|process| process.drops_history)
    }

    /// Whether the first primary may have started after `earlier`. Its uptime is rounded to seconds.
    pub(super) fn has_started_since(&self, earlier: &Origin) -> bool {
        let elapsed = self.time.since(earlier.time).as_secs();
        let primary = self.processes.first();
        primary.is_some_and(|primary| primary.uptime_seconds <= elapsed + 1)
    }

    /// Whether a counter has increased on any node since `earlier`.
    pub(super) fn has_counted(&self, earlier: &Origin, counter: fn(&Process) -> u64) -> bool {
        let before = |process: &Process| earlier.process(&process.run_id).map_or(0, counter);
        self.processes
            .iter()
            .any(|process| counter(process) > before(process))
    }
}
