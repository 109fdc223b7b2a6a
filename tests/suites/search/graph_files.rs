//! The files that cache HNSW graphs across restarts.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::Value;

use super::{ask, gauge, to, to_owners};
use crate::fixture::{TIMEOUT, plan, start_node, wait_until_healthy};

const CREATE: &str = "FT.CREATE i SCHEMA v VECTOR HNSW 10 TYPE UINT8 DIM 4 DISTANCE_METRIC L2 EF_CONSTRUCTION 200 EF_RUNTIME 16";
const COUNT: usize = 2000;
const SNAPSHOT_GRAPHS: &str = "dump.rdb.graphs";
const AOF_GRAPHS: &str = "appendonlydir.appendonly.aof.graphs";
const RESTORED: &str = "Restored a vector graph";

fn writes(numbers: Range<usize>) -> Vec<Vec<String>> {
    let write = |number| {
        format!("HSET {number} v {number:04}")
            .split(' ')
            .map(str::to_owned)
            .collect()
    };
    numbers.map(write).collect()
}

fn wait_for_graph(node: &ServerProcess) {
    node.wait("the graph", |it| {
        gauge(it, "indexes_building") + gauge(it, "unlinked_vectors") == 0
    });
}

fn build(node: &ServerProcess, numbers: Range<usize>) {
    assert_eq!(ask(node, CREATE), "OK");
    assert!(!to(node)(&writes(numbers)).iter().any(Value::is_error));
    wait_for_graph(node);
}

fn wait_for_file(node: &ServerProcess, dir: &str) -> PathBuf {
    let find = || {
        let mut paths = fs::read_dir(node.dir().join(dir))
            .ok()?
            .flatten()
            .map(|entry| entry.path());
        paths.find(|path| path.extension() == Some("hnsw".as_ref()))
    };
    assert!(wait_until(TIMEOUT, || find().is_some()), "{}", node.log());
    find().expect("the file stays")
}

fn shut_down(node: &mut ServerProcess) {
    assert!(node.client().line("SHUTDOWN").is_err());
    assert!(node.wait_for_exit().is_some_and(|status| status.success()));
}

#[track_caller]
fn assert_finds(node: &ServerProcess, numbers: Range<usize>) {
    for number in numbers.step_by(97) {
        let query =
            format!("FT.SEARCH i '*=>[KNN 1 @v $q]' PARAMS 2 q {number:04} NOCONTENT DIALECT 2");
        assert_eq!(ask(node, &query), format!("1 {number}"));
    }
}

#[test]
fn a_graph_survives_a_shutdown_and_a_damaged_or_stale_file_is_rebuilt() {
    let mut node = start_node(&["--save", "3600 1"]);
    build(&node, 0..COUNT);
    shut_down(&mut node);
    let file = wait_for_file(&node, SNAPSHOT_GRAPHS);
    let intact = fs::read(&file).expect("a readable file");
    node.restart(&[]);
    node.wait_for_log("adopted=2000 missing=0 unlinked=0");
    assert_finds(&node, 0..COUNT);

    assert_eq!(ask(&node, "FLUSHALL"), "OK");
    assert!(wait_until(TIMEOUT, || !node
        .dir()
        .join(SNAPSHOT_GRAPHS)
        .exists()));
    build(&node, COUNT..2 * COUNT);
    shut_down(&mut node);
    let mut damaged = fs::read(&file).expect("a readable file");
    *damaged.last_mut().expect("a checksum") ^= 1;
    for (bytes, reason) in [(damaged, "file is damaged"), (intact, "file is stale")] {
        node.allow_warning(reason);
        fs::write(&file, &bytes).expect("a writable file");
        node.restart(&[]);
        node.wait_for_log(reason);
        assert_finds(&node, COUNT..2 * COUNT);
        wait_for_graph(&node);
        assert_finds(&node, COUNT..2 * COUNT);
        shut_down(&mut node);
        assert!(fs::read(&file).expect("a readable file") != bytes);
    }
}

#[test]
fn a_deleted_file_returns_and_serves_after_a_kill_with_only_an_aof() {
    let mut node = start_node(&["--save", "", "--appendonly", "yes"]);
    build(&node, 0..COUNT);
    fs::remove_file(wait_for_file(&node, AOF_GRAPHS)).expect("a removable file");
    let file = wait_for_file(&node, AOF_GRAPHS);
    assert_eq!(ask(&node, "DEL 0 1 2; HSET 9000 v 9000"), "1");
    node.kill();
    fs::write(file.with_file_name("temp-graph"), "torn").expect("a writable directory");
    node.restart(&[]);
    node.wait_for_log(RESTORED);
    assert_finds(&node, 3..COUNT);
    assert_finds(&node, 9000..9001);
    assert_eq!(ask(&node, "FT.DROPINDEX i"), "OK");
    assert!(wait_until(TIMEOUT, || !node
        .dir()
        .join(AOF_GRAPHS)
        .exists()));
}

#[test]
fn a_replica_uses_its_file_after_a_full_resync() {
    let mut primary = start_node(&[]);
    primary.allow_lost_links();
    build(&primary, 0..COUNT);
    let mut replica = start_node(&["--save", "3600 1"]);
    build(&replica, 0..COUNT);
    wait_for_file(&replica, SNAPSHOT_GRAPHS);
    assert_eq!(
        ask(
            &replica,
            &format!("REPLICAOF 127.0.0.1 {}", primary.address().port())
        ),
        "OK"
    );
    replica.wait_for_log(RESTORED);
    assert_finds(&replica, 0..COUNT);
    shut_down(&mut replica);
}

#[test]
fn the_primaries_and_replicas_of_a_cluster_restore_their_graphs() {
    let mut nodes = plan().args(&["--appendonly", "yes"]).start_shards(2, 1);
    nodes.call_ok(0, CREATE);
    assert!(
        !to_owners(&nodes)(&writes(0..COUNT))
            .iter()
            .any(Value::is_error)
    );
    for number in [3, 0] {
        wait_for_file(nodes.node(number), AOF_GRAPHS);
        nodes.kill(number);
        nodes.restart(number).expect("a restart");
        nodes.node(number).wait_for_log(RESTORED);
        wait_until_healthy(nodes.port(1), 4);
    }
    assert_finds(nodes.node(0), 0..COUNT);
}

#[test]
fn a_node_without_persistence_neither_writes_nor_removes_files() {
    let dir = Directory::new();
    let foreign = dir.path(SNAPSHOT_GRAPHS).join("0123456789abcdef.hnsw");
    fs::create_dir(dir.path(SNAPSHOT_GRAPHS)).expect("a new directory");
    fs::write(&foreign, "of another node").expect("a writable directory");
    let builder = ServerBuilder::new(Server::Almandine).dir(&dir);
    let mut node = builder.args(["--save", ""]).run().expect("a node");
    build(&node, 0..300);
    shut_down(&mut node);
    let entries = fs::read_dir(dir.path(SNAPSHOT_GRAPHS)).expect("the directory stays");
    assert_eq!(
        Vec::from_iter(entries.flatten().map(|entry| entry.path())),
        [foreign]
    );
}

#[test]
fn a_failure_to_write_graph_files_affects_neither_saves_nor_writes() {
    let mut node = start_node(&["--save", "3600 1"]);
    node.allow_warning("Cannot update the graph files");
    node.allow_warning("Cannot use a graph file");
    let obstacle = node.dir().join(SNAPSHOT_GRAPHS);
    fs::write(&obstacle, "").expect("a writable directory");
    build(&node, 0..300);
    node.wait_for_log("Cannot update the graph files");
    assert_eq!([ask(&node, "SET a 1"), ask(&node, "SAVE")], ["OK"; 2]);
    fs::remove_file(obstacle).expect("a removable file");
    shut_down(&mut node);
    wait_for_file(&node, SNAPSHOT_GRAPHS);
}
