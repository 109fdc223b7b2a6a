//! Takes a dataset of several times `maxmemory` through every long operation, under load. A failure panics.

mod dataset;

use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use self::dataset::{Dataset, TIMEOUT};
use crate::cluster::{self, Cluster, ClusterMode};
use crate::process::{Directory, ServerProcess, Tool, wait_until};
use crate::resp::info_field;
use crate::scaling::Router;

/// Test settings.
#[derive(Debug)]
pub struct Plan {
    pub data_mib: usize,
    pub maxmemory_mib: usize,
    /// The limit on each node's peak resident memory.
    pub resident_mib: u64,
    pub seed: u64,
}

/// Returns a number from INFO, or 0 if the field is missing.
pub fn figure(node: &ServerProcess, name: &str) -> u64 {
    let info = node
        .client()
        .line("INFO")
        .ok()
        .and_then(|it| it.text())
        .unwrap_or_default();
    info_field(&info, name)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

/// Returns a number from a file in the process's `/proc` directory.
pub(crate) fn kernel_figure(node: &ServerProcess, file: &str, name: &str) -> u64 {
    let text =
        fs::read_to_string(format!("/proc/{}/{file}", node.pid())).expect("the process runs");
    info_field(&text, name)
        .and_then(|it| it.split_whitespace().next()?.parse().ok())
        .expect("the kernel reports it")
}

fn subcommand(nodes: &Cluster, args: &[&str]) {
    let tool = Tool::almandine().args(args).args([
        "--connect-timeout",
        "60",
        "--node",
        &nodes.host_port(0),
    ]);
    let output = tool.run_for(TIMEOUT);
    assert!(output.succeeded(), "{args:?}: {output:?}\n{}", nodes.logs());
}

fn wait_until_healthy(nodes: &Cluster) {
    subcommand(
        nodes,
        &[
            "status",
            "--wait",
            &(TIMEOUT - Duration::from_secs(10)).as_secs().to_string(),
        ],
    );
}

fn primary(nodes: &Cluster) -> usize {
    let is_primary = |number: &usize| figure(nodes.node(*number), "connected_slaves") > 0;
    nodes
        .running()
        .into_iter()
        .find(is_primary)
        .expect("a primary")
}

fn save(nodes: &Cluster, command: &str, status: &str) {
    let number = primary(nodes);
    let info = || {
        nodes
            .call_ok(number, "INFO persistence")
            .text()
            .unwrap_or_default()
    };
    let is_idle = || {
        !["in_progress:1", "scheduled:1"]
            .iter()
            .any(|it| info().contains(it))
    };
    assert!(
        wait_until(TIMEOUT, || is_idle()
            && !nodes.call(number, command).is_error())
            && wait_until(TIMEOUT, is_idle)
    );
    assert_eq!(info_field(&info(), status), Some("ok"));
}

struct Stage<'a> {
    plan: &'a Plan,
    progress: &'a dyn Fn(&str),
    nodes: Cluster,
    data: Dataset,
}

impl Plan {
    fn start(&self, mode: ClusterMode, args: &str) -> Cluster {
        let args = format!(
            "{args} --cluster-node-timeout 5000 --tier-dir tier --maxmemory {}mb --tier-size {}mb",
            self.maxmemory_mib,
            4 * self.data_mib
        );
        let mut nodes = cluster::Plan::new()
            .mode(mode)
            .args(&Vec::from_iter(args.split(' ')))
            .start(1);
        nodes.allow_any_line("WARN");
        let seeds = nodes.seeds();
        for _ in 0..2 {
            nodes.add(&["--cluster-seeds", &seeds]);
        }
        nodes.wait("all nodes to join", |it| it.members(0).len() == 3);
        wait_until_healthy(&nodes);
        let seeds = nodes.seeds();
        (0..3).for_each(|number| nodes.add_args(number, &["--cluster-seeds", &seeds]));
        nodes
    }
}

impl Stage<'_> {
    /// Runs an operation, and checks every node's memory.
    fn step(&mut self, name: &str, operate: impl FnOnce(&mut Cluster, &mut Dataset, &mut Router)) {
        let (started, mut router) = (Instant::now(), Router::new(&self.nodes));
        operate(&mut self.nodes, &mut self.data, &mut router);
        wait_until_healthy(&self.nodes);
        let nodes = [0, 1, 2].map(|number| self.nodes.node(number));
        let peaks = nodes.map(|it| kernel_figure(it, "status", "VmHWM") >> 10);
        let blocking = nodes.map(|it| figure(it, "tier_blocking_reads"));
        (self.progress)(&format!(
            "{name}: {:.1?}, peak resident MiB {peaks:?}, blocking reads {blocking:?}",
            started.elapsed()
        ));
        assert!(
            peaks.iter().all(|it| *it < self.plan.resident_mib),
            "{}",
            self.nodes.logs()
        );
    }

    fn under_load(&mut self, name: &str, operate: impl FnOnce(&mut Cluster)) {
        let progress = self.progress;
        self.step(name, |nodes, data, router| {
            thread::scope(|scope| {
                let (running, is_running) = mpsc::channel::<()>();
                let load = scope.spawn(move || {
                    let turns =
                        (0..).take_while(|_| is_running.try_recv() == Err(TryRecvError::Empty));
                    turns.inspect(|_| data.change_one(router)).count()
                });
                operate(nodes);
                wait_until_healthy(nodes);
                drop(running);
                progress(&format!(
                    "{name}: {} keys changed meanwhile",
                    load.join().expect("the values are intact")
                ));
            })
        });
    }

    fn read_all(&mut self) {
        self.step("read all", |_, data, router| {
            data.read_all(router, &data.clone())
        });
    }

    fn operate_group(&mut self) {
        self.step("fill", |_, data, router| data.write_all(router));
        self.under_load("snapshot", |nodes| {
            save(nodes, "BGSAVE", "rdb_last_bgsave_status")
        });
        self.under_load("AOF rewrite", |nodes| {
            save(nodes, "BGREWRITEAOF", "aof_last_bgrewrite_status")
        });
        self.under_load("full resync", |nodes| {
            let replica = (primary(nodes) + 1) % 3;
            nodes.kill(replica);
            nodes
                .delete_dataset(replica)
                .and_then(|()| nodes.restart(replica))
                .expect("the replica restarts");
        });
        self.under_load("failover and startup", |nodes| {
            let old = primary(nodes);
            nodes.kill(old);
            nodes.wait("a promotion", |it| {
                it.running()
                    .into_iter()
                    .any(|number| it.group_field(number, "role") == "master")
            });
            nodes.restart(old).expect("the old primary restarts");
        });
        self.under_load("verify", |nodes| subcommand(nodes, &["verify"]));
    }

    fn overwrite_five_times(&mut self) {
        self.step("overwrite five times", |_, data, router| {
            (0..5).for_each(|_| data.write_all(router))
        });
        for node in [0, 1, 2].map(|number| self.nodes.node(number)) {
            let file =
                fs::metadata(node.dir().join("tier/almandine.tier")).expect("the tier's file");
            let (taken, live) = (file.blocks() * 512, figure(node, "tier_used_bytes"));
            (self.progress)(&format!(
                "the tier takes {} MiB for {} MiB",
                taken >> 20,
                live >> 20
            ));
            assert!(taken <= 2 * live);
        }
    }
}

/// Runs the plan. A group has no slots to migrate, so its backup is restored into a cluster.
pub fn run(plan: &Plan, progress: &dyn Fn(&str)) {
    let nodes = plan.start(ClusterMode::Group, "--appendonly yes --ack-mode durable");
    let mut stage = Stage {
        plan,
        progress,
        nodes,
        data: Dataset::new(plan.data_mib << 20, plan.seed),
    };
    stage.operate_group();
    let (dir, before_backup) = (Directory::new(), stage.data.clone());
    let backup = dir.path("backup").display().to_string();
    stage.under_load("backup", |nodes| subcommand(nodes, &["backup", &backup]));
    stage.read_all();

    stage.nodes = plan.start(
        ClusterMode::Cluster,
        "--cluster-primaries 1 --cluster-replicas 0",
    );
    stage.step("restore", |nodes, _, _| {
        subcommand(nodes, &["restore", &backup])
    });
    stage.step("read all", |_, data, router| {
        data.read_all(router, &before_backup)
    });
    stage.overwrite_five_times();
    stage.under_load("slot migration", |nodes| {
        subcommand(nodes, &["scale", "--shards", "2", "--yes"])
    });
    stage.read_all();
}
