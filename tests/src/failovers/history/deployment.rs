//! The nodes of a linearizability test, and waiting for their recovery.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::clients::{Ports, pause};
use super::{Action, Plan};
use crate::cluster::{Cluster, ClusterMode};
use crate::failovers::fixture::{Fixture, TIMEOUT};
use crate::failovers::scenario::Layout;

/// Every poll opens connections to several nodes, so polling faster would cost more CPU than the clients do.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of replicas added to a deployment.
const ADDED_MAX: usize = 2;
const ARGS: &[&str] = &[
    // In durable mode, a write needs two copies and waits at most a second for them.
    "--min-insync",
    "2",
    "--ack-timeout",
    "1000",
    // The harness relies on each node staying in its shard.
    "--cluster-allow-replica-migration",
    "no",
    "--shards",
    "3",
];

/// A group or a cluster that lives for a number of rounds.
pub(super) struct Deployment {
    pub(super) fixture: Fixture,
    pub(super) mode: ClusterMode,
    pub(super) shards: usize,
    /// The value of `cluster-seeds` (the addresses to contact when joining) on every node.
    pub(super) seeds: String,
    /// Replicas that were added after the start.
    pub(super) joined: usize,
    /// A log of the actions applied, with timestamps comparable to those in the node logs.
    events: Vec<String>,
}

/// Polls `condition` until it holds; false if it did not within `timeout`.
pub(super) fn poll(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if condition() {
            return true;
        }
        pause(POLL_INTERVAL);
    }
    condition()
}

/// Repeats `attempt` until it succeeds; returns its last error if it does not in time.
pub(super) fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let mut outcome = Err(String::new());
    poll(TIMEOUT, || {
        outcome = attempt();
        outcome.is_ok()
    });
    outcome.map_err(|error| format!("after {TIMEOUT:?}: {error}"))
}

impl Deployment {
    pub(super) fn start(plan: &Plan) -> Result<Deployment, String> {
        let replicas = match (plan.mode, plan.shards) {
            (_, 1) => 2,
            (ClusterMode::Cluster, 2..=8) => 1,
            _ => return Err("a group has one shard, a cluster 1 to 8".to_owned()),
        };
        let mut fixture = Fixture::start(&Layout {
            mode: plan.mode,
            shards: plan.shards,
            replicas,
            ack_mode: plan.ack_mode,
            breaks_links: true,
            has_endpoints: true,
            args: ARGS,
            // Warnings are expected here. A crash is still caught, because recovery fails.
            allowed_warnings: &["WARN", "ERROR"],
            ..Layout::default()
        })?;
        let seeds = fixture.cluster.seeds();
        for number in 0..fixture.cluster.count() {
            let line = format!("CONFIG SET cluster-seeds {seeds}");
            fixture.cluster.call_ok(number, &line);
            fixture
                .cluster
                .add_args(number, &["--cluster-seeds", &seeds]);
            // After a restart, every other node executes commands on one thread.
            if number % 2 == 1 {
                fixture.cluster.add_args(number, &["--shards", "1"]);
            }
        }
        let create = "FT._CREATEIFNX history PREFIX 1 history: SCHEMA copy TAG SORTABLE UNF";
        retry(
            || match fixture.cluster.try_call(fixture.primary(0)?, create)? {
                reply if reply.is_error() => Err(format!("{reply:?}")),
                _ => Ok(()),
            },
        )?;
        Ok(Deployment {
            fixture,
            mode: plan.mode,
            shards: plan.shards,
            seeds,
            joined: 0,
            events: Vec::new(),
        })
    }

    pub(super) fn nodes(&mut self) -> &mut Cluster {
        &mut self.fixture.cluster
    }

    /// Returns whether `action` applies to this deployment.
    pub(super) fn allows(&self, action: Action) -> bool {
        match action {
            Action::AddReplica => self.joined < ADDED_MAX,
            Action::Migrate => self.shards > 1,
            // CLUSTER LAYOUT SET asks for one replica per shard, so it would move added replicas out of their shards.
            Action::Layout => self.shards > 1 && self.joined == 0,
            _ => true,
        }
    }

    /// Where clients reach a node. They bypass the proxies, which only partition nodes from each other.
    pub(super) fn ports(&self, number: usize) -> Ports {
        let cluster = &self.fixture.cluster;
        Ports {
            node: number,
            own: SocketAddr::from((Ipv4Addr::LOCALHOST, cluster.port(number))),
            endpoint: cluster.endpoint(number),
        }
    }

    pub(super) fn note(&mut self, event: String) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let ms = now.unwrap_or_default().as_millis();
        let (hours, minutes, seconds) = (ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1000 % 60);
        let time = format!("{hours:02}:{minutes:02}:{seconds:02}.{:03}Z", ms % 1000);
        self.events.push(format!("{time} {event}\n"));
    }

    /// Waits until every shard has one primary with all its replicas linked and, in durable mode, in sync.
    pub(super) fn wait_until_recovered(&self) -> Result<(), String> {
        retry(|| match self.fixture.health_problem() {
            Some(problem) => Err(format!("no recovery: {problem}")),
            None => Ok(()),
        })
    }

    pub(super) fn wait_until_replicas_agree(&self) -> Result<(), String> {
        retry(|| match self.fixture.digests_match() {
            true => Ok(()),
            false => Err("a replica's data differs from its primary's".to_owned()),
        })
    }

    /// Kills the nodes, and saves their directories and the events in `dir`.
    pub(super) fn preserve(&mut self, dir: &Path) -> io::Result<()> {
        self.fixture.cluster.preserve(dir)?;
        fs::write(dir.join("events.txt"), self.events.concat())
    }
}
