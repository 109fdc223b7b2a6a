//! Starts deployments and runs subcommands.

use std::fs;
use std::path::Path;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Directory, Output, TestNode, Tool, wait_with};
use almandine_tests::resp::Value;
use serde_json::Value as Json;

pub(crate) const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Runs `almandine` with the words of `line` against the node on `port`.
pub(crate) fn run(port: u16, line: &str) -> Output {
    Tool::almandine()
        .args(line.split_whitespace())
        .args(["--node", &port.to_string(), "--connect-timeout", "20"])
        .run(b"")
}

/// Asserts that the subcommand fails with a message that contains `reason`.
#[track_caller]
pub(crate) fn assert_refused(port: u16, line: &str, reason: &str) {
    let output = run(port, line);
    assert!(
        exit_code(&output) != Some(0) && output.err.contains(reason),
        "{line}: {output:?}"
    );
}

pub(crate) fn exit_code(output: &Output) -> Option<i32> {
    output.status?.code()
}

/// Waits until the output of `status --json` meets the condition, and returns it.
#[track_caller]
pub(crate) fn wait_for_status(port: u16, condition: impl Fn(&Json) -> bool) -> Json {
    let read =
        || serde_json::from_str::<Json>(&run(port, "status --json").out).expect("valid JSON");
    let diagnostics = || format!("{:#}", read());
    wait_with(
        "the status",
        || Some(read()).filter(&condition),
        diagnostics,
    )
}

#[track_caller]
pub(crate) fn wait_until_healthy(port: u16, nodes: usize) -> Json {
    wait_for_status(port, |status| {
        status["health"] == "healthy" && status["nodes"].as_array().map(Vec::len) == Some(nodes)
    })
}

/// Starts a node that joins through node `seed`.
pub(crate) fn join(nodes: &mut Cluster, seed: usize, args: &[&str]) -> usize {
    let seed = format!("{}@{}", nodes.host_port(seed), nodes.bus(seed).port());
    nodes.add(&[&["--cluster-seeds", &seed], args].concat())
}

fn start(plan: Plan, count: usize) -> Cluster {
    // A fixed timeout keeps a busy host from causing failovers. Killed nodes are still detected at once.
    let mut nodes = plan.args(&["--cluster-node-timeout", "2000"]).start(1);
    for _ in 1..count {
        join(&mut nodes, 0, &[]);
    }
    wait_until_healthy(nodes.port(0), count);
    nodes
}

/// Starts a healthy cluster.
pub(crate) fn start_cluster(shards: usize, replicas: usize, args: &[&str]) -> Cluster {
    let layout = [
        "--cluster-primaries",
        &shards.to_string(),
        "--cluster-replicas",
        &replicas.to_string(),
    ];
    start(
        Plan::new().args(&layout).args(args),
        shards * (replicas + 1),
    )
}

/// Starts a healthy replication group.
pub(crate) fn start_group(count: usize, args: &[&str]) -> Cluster {
    start(Plan::new().mode(ClusterMode::Group).args(args), count)
}

/// Returns the running nodes whose `role` in INFO is `master` or `slave`.
pub(crate) fn with_role(nodes: &Cluster, role: &str) -> Vec<usize> {
    nodes
        .running()
        .into_iter()
        .filter(|&node| nodes.group_field(node, "role") == role)
        .collect()
}

pub(crate) fn plan() -> Plan {
    Plan::new().args(&["--cluster-node-timeout", "5000"])
}

pub(crate) fn path(dir: &Directory, name: &str) -> String {
    dir.path(name).display().to_string()
}

pub(crate) fn port(node: &TestNode) -> u16 {
    node.address().port()
}

#[track_caller]
pub(crate) fn call(node: &TestNode, args: &[&str]) -> Value {
    let reply = node.client().call(args).expect("the node replies");
    assert!(!reply.is_error(), "{args:?}: {:?}", reply.text());
    reply
}

pub(crate) fn digest(node: &TestNode) -> Value {
    call(node, &["DEBUG", "DIGEST"])
}

pub(crate) fn start_node(args: &[&str]) -> TestNode {
    TestNode::start_with(&[&["--enable-debug-command", "yes"], args].concat())
}

pub(crate) fn total_keys(cluster: &Cluster) -> i64 {
    with_role(cluster, "master")
        .into_iter()
        .filter_map(|node| cluster.call_ok(node, "DBSIZE").integer())
        .sum()
}

pub(crate) fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("create the directory");
    for entry in fs::read_dir(from).expect("list the files").flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).expect("copy a file");
    }
}

#[track_caller]
pub(crate) fn wait_for_text(file: &Path, text: &str) {
    let read = || fs::read_to_string(file).unwrap_or_default();
    wait_with(text, || read().find(text), read);
}
