//! Routine maintenance of a large replication group under continuous writes: restarts, a failover and a new replica.
//!
//! `suites/groups/resyncs.rs` runs it with 20,000 keys and without its limits on time and memory.

pub mod replacement;
mod writers;

use std::time::{Duration, Instant};

use self::writers::Writers;
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::wait_for;
use crate::resp::Value;

/// How long one step may take.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The longest time for which a writer may get no acknowledgement.
const GAP_MAX: Duration = Duration::from_secs(1);
/// Maximum growth of the primary's RSS during a step, in percent.
const GROWTH_MAX: f64 = 15.0;
/// Keys that are loaded with one pipeline.
const BATCH: usize = 5000;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Options {
    /// Keys with values of 100 bytes.
    pub keys: usize,
    /// `async`, or `durable` to acknowledge a write only once the in-sync replicas have it.
    pub ack_mode: String,
    /// Keys that each of the four writers overwrites with one request.
    pub keys_per_write: usize,
    /// Seeds the choice of those keys.
    pub seed: u64,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// Lost writes, diverged replicas and needless full resyncs.
    pub violations: Vec<String>,
    /// Time and memory limits that were exceeded. Meaningful only for an optimized build with many keys.
    pub overruns: Vec<String>,
}

struct Run {
    group: Cluster,
    is_durable: bool,
    writers: Writers,
    report: Report,
    log: fn(&str),
}

/// Runs all steps, and logs a line for each.
///
/// # Panics
/// If a node does not start, or the group does not recover from a step.
pub fn run(options: &Options, log: fn(&str)) -> Report {
    let args = [
        "--appendonly",
        "yes",
        "--save",
        "",
        "--ack-mode",
        &options.ack_mode,
    ];
    let mut group = Plan::new().mode(ClusterMode::Group).args(&args).start(3);
    group.allow_warning("The AOF ends with an incomplete command");
    group.meet(1, 0);
    group.meet(2, 0);
    let is_durable = options.ack_mode == "durable";
    fill(&group, wait_until_synced(&group, is_durable), options.keys);
    let writers = Writers::start(&group, options);
    let mut run = Run {
        group,
        is_durable,
        writers,
        report: Report::default(),
        log,
    };
    let primary = run.primary();
    run.step("restart a replica", 0, |group| {
        restart(group, (primary + 1) % 3)
    });
    run.step("kill the primary", 0, |group| group.kill(primary));
    run.step("restart the old primary", 0, |group| {
        group.restart(primary).expect("node restarts")
    });
    run.step("add a replica", 1, |group| {
        let added = group.add(&[]);
        group.meet(added, 0);
    });
    run.writers.set_nodes(&run.group);
    for node in 0..run.group.count() {
        let role = if node == run.primary() {
            "primary"
        } else {
            "replica"
        };
        run.step(&format!("restart node {node} ({role})"), 0, |group| {
            restart(group, node)
        });
    }
    run.finish()
}

fn restart(group: &mut Cluster, node: usize) {
    group.signal(node, libc::SIGTERM);
    assert_eq!(group.wait_for_exit(node), Some(0));
    group.restart(node).expect("node restarts");
}

fn key(number: u64) -> String {
    format!("key:{number:010}")
}

/// 100 bytes that do not compress well.
fn value(number: u64) -> String {
    let word = |n: u64| {
        format!(
            "{:020}",
            (number * 5 + n).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        )
    };
    (0..5).map(word).collect()
}

/// Loads the keys, and waits for the AOF rewrites that this causes.
fn fill(group: &Cluster, primary: usize, keys: usize) {
    let set_rewrites = |percent: u32| {
        for node in group.running() {
            group.call_ok(
                node,
                &format!("CONFIG SET auto-aof-rewrite-percentage {percent}"),
            );
        }
    };
    set_rewrites(0);
    let mut client = group.client(primary);
    for first in (0..keys).step_by(BATCH) {
        let numbers = first as u64..keys.min(first + BATCH) as u64;
        let pairs = numbers.flat_map(|number| [key(number), value(number)]);
        let request: Vec<String> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
        assert_eq!(
            client.call(&request).expect("primary replies to MSET"),
            Value::ok()
        );
    }
    for node in group.running() {
        group.call_ok(node, "BGREWRITEAOF");
    }
    for node in group.running() {
        let is_done = || (info_number(group, node, "aof_rewrites") > 0).then_some(());
        wait_for(TIMEOUT, is_done).expect("AOF rewrite completes");
    }
    set_rewrites(100);
}

fn info_number(group: &Cluster, node: usize, field: &str) -> u64 {
    let info = group
        .try_call(node, "INFO")
        .ok()
        .and_then(|info| info.text());
    let text = info
        .as_deref()
        .and_then(|info| crate::resp::info_field(info, field));
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Waits until every running node has caught up with one primary, and returns that primary.
fn wait_until_synced(group: &Cluster, is_durable: bool) -> usize {
    let synced = wait_for(TIMEOUT, || {
        let running = group.running();
        let field = |node, name| group.group_field(node, name);
        let primary = running
            .iter()
            .copied()
            .find(|&it| field(it, "role") == "master")?;
        let (port, offset) = (
            group.port(primary).to_string(),
            info_number(group, primary, "master_repl_offset"),
        );
        let is_synced = |&node: &usize| {
            node == primary
                || (field(node, "master_port") == port
                    && field(node, "master_link_status") == "up"
                    && info_number(group, node, "slave_repl_offset") >= offset)
        };
        let in_sync = info_number(group, primary, "insync_replicas") as usize + 1;
        let has_voters = info_number(group, primary, "group_voters") >= 3;
        (has_voters && running.iter().all(is_synced) && (!is_durable || in_sync == running.len()))
            .then_some(primary)
    });
    synced.unwrap_or_else(|| panic!("the group does not recover\n{}", group.logs()))
}

impl Run {
    fn primary(&self) -> usize {
        wait_until_synced(&self.group, self.is_durable)
    }

    /// The full resyncs that each running process has served.
    fn full_resyncs(&self) -> Vec<(u32, u64)> {
        let of = |node| {
            (
                self.group.node(node).pid(),
                info_number(&self.group, node, "sync_full"),
            )
        };
        self.group.running().into_iter().map(of).collect()
    }

    fn step(&mut self, name: &str, expected_resyncs: u64, action: impl FnOnce(&mut Cluster)) {
        let pid = self.group.node(self.primary()).pid();
        let (before, started) = (self.full_resyncs(), Instant::now());
        self.writers.begin_step(pid);
        action(&mut self.group);
        self.primary();
        let seconds = started.elapsed().as_secs_f64();
        let (gap, growth, writes) = self.writers.end_step();
        let served = self
            .full_resyncs()
            .into_iter()
            .map(|(pid, count)| count - before.iter().find(|it| it.0 == pid).map_or(0, |it| it.1));
        let resyncs: u64 = served.sum();
        let line = format!(
            "{name:<26} in sync after {seconds:5.1} s, longest gap {:4} ms, {resyncs} full resyncs, primary RSS {growth:+.1} %, {writes} writes",
            gap.as_millis()
        );
        if resyncs != expected_resyncs {
            self.report
                .violations
                .push(format!("{line}\n{}", self.group.logs()));
        }
        if gap > GAP_MAX || growth >= GROWTH_MAX {
            self.report.overruns.push(line.clone());
        }
        (self.log)(&line);
    }

    fn finish(mut self) -> Report {
        let acknowledged = self.writers.stop();
        let primary = self.primary();
        let mut client = self.group.client(primary);
        let mut lost = 0;
        for (writer, bits) in acknowledged.iter().enumerate() {
            let stored = client
                .call(&["GET", &writers::bitmap(writer)])
                .expect("primary replies to GET");
            let stored = stored.bytes().unwrap_or_default();
            let is_set = |bit: u64| {
                stored
                    .get(bit as usize / 8)
                    .is_some_and(|it| it & (0x80 >> (bit % 8)) != 0)
            };
            lost += bits.iter().filter(|&&bit| !is_set(bit)).count();
        }
        let total: usize = acknowledged.iter().map(Vec::len).sum();
        let line = format!("{lost} of {total} acknowledged writes are lost");
        if self.is_durable && lost > 0 {
            self.report.violations.push(line.clone());
        }
        let summary = |node| {
            let bitmaps = (0..acknowledged.len()).map(writers::bitmap);
            let reads = bitmaps
                .map(|key| format!("GET {key}"))
                .chain(["DBSIZE".to_owned()]);
            reads
                .map(|line| self.group.call(node, &line))
                .collect::<Vec<_>>()
        };
        for node in self.group.running() {
            if summary(node) != summary(primary) {
                self.report
                    .violations
                    .push(format!("node {node} differs from its primary"));
            }
        }
        (self.log)(&line);
        self.report
    }
}
