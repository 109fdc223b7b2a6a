//! Deployments in which every node has an HTTP port, and the steps that bring them into a situation.

use std::any::Any;

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, info_field};

use crate::fixture::{TIMEOUT, run, wait_until_healthy, with_role};

/// The warnings that the situations are meant to cause.
const WARNINGS: [&str; 5] = [
    "Cannot load the data from disk",
    "Cannot reach the other site",
    "differs from its primary",
    "Search indexes cannot be built",
    "Values in the tier are unreadable",
];

pub(super) struct Stage {
    pub(super) nodes: Cluster,
    pub(super) http_ports: Vec<u16>,
    /// What must live as long as the nodes.
    kept: Vec<Box<dyn Any>>,
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub(super) fn group(count: usize, args: &str) -> Stage {
    Stage::start(Plan::new().mode(ClusterMode::Group), count, args)
}

pub(super) fn behind_proxies(count: usize) -> Stage {
    Stage::start(Plan::new().mode(ClusterMode::Group).proxies(), count, "")
}

pub(super) fn cluster(shards: usize, replicas: usize) -> Stage {
    let args = format!("--cluster-primaries {shards} --cluster-replicas {replicas}");
    Stage::start(Plan::new(), shards * (replicas + 1), &args)
}

pub(super) fn standalone(args: &str) -> Stage {
    Stage::start(Plan::new(), 1, &format!("--cluster-enabled no {args}"))
}

pub(super) fn with_file_limits() -> Stage {
    let args = "--cluster-enabled no --appendonly yes";
    Stage::start(Plan::new().file_limits(), 1, args)
}

/// Starts one of the two seeds of a new group.
pub(super) fn forming() -> Stage {
    let [port, bus] = [(); 2].map(|()| free_port().expect("a free port"));
    let mut stage = Stage::new(Plan::new().mode(ClusterMode::Group), "");
    stage.add(&format!("--cluster-seeds 127.0.0.1:{port}@{bus}"));
    stage
}

impl Stage {
    fn new(plan: Plan, args: &str) -> Stage {
        let plan = plan.args(&["--cluster-node-timeout", "2000"]);
        let mut nodes = plan.args(&words(args)).start(0);
        for text in WARNINGS {
            nodes.allow_warning(text);
        }
        Stage {
            nodes,
            http_ports: Vec::new(),
            kept: Vec::new(),
        }
    }

    fn start(plan: Plan, count: usize, args: &str) -> Stage {
        let mut stage = Stage::new(plan, args);
        (0..count).for_each(|_| stage.add(""));
        wait_until_healthy(stage.port(), count);
        stage
    }

    fn add(&mut self, args: &str) {
        let port = free_port().expect("a free port");
        let mut args = format!("--http-port {port} {args}");
        // A seed's announced address leads through its proxy, if it has one.
        if let Some(seed) = self.nodes.seeds().split(',').find(|it| !it.is_empty()) {
            args += &format!(" --cluster-seeds {seed}");
        }
        self.nodes.add(&words(&args));
        self.http_ports.push(port);
    }

    pub(super) fn primary(&self) -> usize {
        with_role(&self.nodes, "master")[0]
    }

    pub(super) fn replica(&self) -> usize {
        with_role(&self.nodes, "slave")[0]
    }

    /// Returns the node that an operator would ask: a primary if one is running.
    pub(super) fn viewer(&self) -> usize {
        let primaries = with_role(&self.nodes, "master").into_iter();
        let viewer = primaries.chain(self.nodes.running()).next();
        viewer.expect("a running node")
    }

    pub(super) fn port(&self) -> u16 {
        self.nodes.port(self.viewer())
    }

    pub(super) fn keeping(mut self, value: impl Any) -> Stage {
        self.kept.push(Box::new(value));
        self
    }

    pub(super) fn with_node(mut self, args: &str) -> Stage {
        self.add(args);
        self
    }

    pub(super) fn with_clients(self, count: usize) -> Stage {
        let clients: Vec<Client> = (0..count).map(|_| self.nodes.client(0)).collect();
        self.keeping(clients)
    }

    pub(super) fn without(mut self, node: usize) -> Stage {
        self.nodes.kill(node);
        self
    }

    pub(super) fn without_replica(self) -> Stage {
        let replica = self.replica();
        self.without(replica)
    }

    pub(super) fn with_restart(mut self, node: usize) -> Stage {
        self.nodes.restart(node).expect("the node starts");
        self
    }

    pub(super) fn on_primary(self, line: &str) -> Stage {
        self.nodes.call_ok(self.primary(), line);
        self
    }

    /// Runs a subcommand, which must succeed.
    pub(super) fn after(self, line: &str) -> Stage {
        run(self.port(), line).success();
        self
    }

    /// Waits until `status` prints `text`.
    pub(super) fn awaiting(self, text: &str) -> Stage {
        let mut status = String::new();
        let is_printed = wait_until(TIMEOUT, || {
            status = run(self.port(), "status").out;
            status.contains(text)
        });
        assert!(is_printed, "status never prints {text:?}:\n{status}");
        self
    }

    /// Waits until the Raft leader has recorded the size of the group.
    pub(super) fn sized(self) -> Stage {
        self.nodes.wait("the size to be recorded", |it| {
            it.group_field(0, "group_recorded_size") == it.count().to_string()
        });
        self
    }

    /// Writes until the primary evicts keys.
    pub(super) fn filled(self) -> Stage {
        let (primary, value) = (self.primary(), "v".repeat(50_000));
        for key in 0..400 {
            self.nodes.call_ok(primary, &format!("SET {key} {value}"));
        }
        assert!(self.number("evicted_keys") > 0);
        self
    }

    /// Sets `maxmemory` to this share of the memory in use.
    pub(super) fn limited_to_percent(self, percent: u64) -> Stage {
        let limit = self.number("used_memory") * percent / 100;
        self.on_primary(&format!("CONFIG SET maxmemory {limit}"))
    }

    fn number(&self, field: &str) -> u64 {
        let info = self.nodes.call_ok(self.primary(), "INFO").text();
        let value = info_field(info.as_deref().expect("text"), field);
        value.and_then(|it| it.parse().ok()).expect("a number")
    }
}
