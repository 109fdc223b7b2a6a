//! A node loads an AOF only as the history that its files can prove.

use std::fs::{self, File};

use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, StartError, wait_for_field, wait_until,
};
use almandine_tests::resp::Value;

use crate::persistence::routine_operations::{TIMEOUT, keys, ok, wait_for_aof};

const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const STREAM: &str = "# stream 7c0f423d68d632cbeeac716e1eccd5119cd04c11\n";
/// 27 bytes.
const SET_A: &str = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";
const SET_B: &str = "*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n1\r\n";

fn start(dir: &Directory, appendonly: &str) -> Result<ServerProcess, StartError> {
    let start = ServerBuilder::new(Server::Almandine).dir(dir);
    start.args(["--appendonly", appendonly]).run()
}

/// Writes the incremental files, numbered from 1, and then the manifest.
fn write_aof(dir: &Directory, increments: &[&str], manifest: &str) {
    fs::create_dir_all(dir.path("appendonlydir")).expect("a directory");
    for (contents, seq) in increments.iter().zip(1..) {
        let path = dir.path(&format!("appendonlydir/appendonly.aof.{seq}.incr.aof"));
        fs::write(path, contents).expect("a file");
    }
    fs::write(dir.path(MANIFEST), manifest).expect("a manifest");
}

fn increment(seq: u64, kind: char, start: u64) -> String {
    format!("file appendonly.aof.{seq}.incr.aof seq {seq} type {kind} startoffset {start}\n")
}

fn with_snapshot() -> Directory {
    let dir = Directory::new();
    let node = start(&dir, "no").expect("the node starts");
    ok(&mut node.client(), "DEBUG POPULATE 100");
    ok(&mut node.client(), "SAVE");
    dir
}

#[test]
fn gap_between_files_is_refused_until_the_operator_accepts_it() {
    let dir = Directory::new();
    let files = increment(1, 'i', 0) + &increment(2, 'i', 54);
    write_aof(&dir, &[SET_A, SET_B], &(files.clone() + STREAM));
    let Err(StartError::Exited { log, .. }) = start(&dir, "yes") else {
        panic!("the node has started");
    };
    assert!(
        log.contains("lacks the writes from replication offset 27 to 54"),
        "{log}"
    );
    fs::write(dir.path(MANIFEST), files).expect("a manifest");
    let mut node = start(&dir, "yes").expect("the node starts");
    assert_eq!(keys(&node), 2);
    node.restart(&[]);
    assert_eq!(keys(&node), 2);
}

#[test]
fn base_that_ends_before_the_first_increment_is_refused() {
    let dir = Directory::new();
    let mut node = start(&dir, "yes").expect("the node starts");
    ok(&mut node.client(), "SET a 1");
    ok(&mut node.client(), "BGREWRITEAOF");
    wait_for_field(&mut node.client(), "aof_rewrites", "1");
    node.kill();
    let manifest = fs::read_to_string(dir.path(MANIFEST)).expect("a manifest");
    fs::write(
        dir.path(MANIFEST),
        manifest.replace("startoffset ", "startoffset 9"),
    )
    .expect("a manifest");
    let Err(StartError::Exited { log, .. }) = start(&dir, "yes") else {
        panic!("the node has started");
    };
    assert!(log.contains("lacks the writes"), "{log}");
}

#[test]
fn unfinished_aof_of_an_earlier_release_yields_to_the_snapshot() {
    for offset in [0, 5000] {
        let dir = with_snapshot();
        write_aof(&dir, &[SET_A], &(increment(1, 'i', offset) + STREAM));
        let temporary = dir.path("appendonlydir/temp-rewriteaof-bg-7-appendonly.aof");
        File::create(&temporary).expect("a file");
        let mut node = start(&dir, "yes").expect("the node starts");
        assert_eq!(keys(&node), 100, "offset {offset}");
        node.restart(&[]);
        assert_eq!(keys(&node), 100, "offset {offset}");
        let unused = fs::read_to_string(dir.path("appendonlydir/appendonly.aof.1.incr.aof"));
        assert_eq!(unused.expect("the increment is kept"), SET_A);
        assert!(!temporary.exists());
    }
}

#[test]
fn a_node_without_save_points_removes_only_its_own_temporary_snapshots() {
    let dir = with_snapshot();
    let [own, foreign] = ["temp-7-dump.rdb", "temp-7-other.rdb"].map(|name| dir.path(name));
    let mut node = start(&dir, "no").expect("the node starts");
    for path in [&own, &foreign] {
        File::create(path).expect("a file");
    }
    node.restart(&["--save", ""]);
    assert_eq!(keys(&node), 100);
    assert!(!own.exists() && foreign.exists());
}

#[test]
fn unfinished_aof_of_an_earlier_release_yields_to_the_previous_aof() {
    let dir = Directory::new();
    let manifest = increment(1, 'h', 0) + &increment(2, 'i', 27) + STREAM;
    write_aof(&dir, &[SET_A, ""], &manifest);
    let mut node = start(&dir, "yes").expect("the node starts");
    node.restart(&[]);
    assert_eq!(ok(&mut node.client(), "GET a"), Value::bulk("1"));
}

#[test]
fn aof_that_started_empty_survives_an_interrupted_rewrite() {
    let dir = Directory::new();
    let mut node = start(&dir, "yes").expect("the node starts");
    let mut client = node.client();
    for line in ["SAVE", "SET a 1", "CONFIG SET appendonly no"] {
        ok(&mut client, line);
    }
    let is_closed =
        || fs::read_to_string(dir.path(MANIFEST)).is_ok_and(|it| it.contains("# behind"));
    assert!(wait_until(TIMEOUT, is_closed));
    node.kill();
    File::create(dir.path("appendonlydir/temp-rewriteaof-bg-7-appendonly.aof")).expect("a file");
    node.restart(&[]);
    assert_eq!(keys(&node), 1);
}

#[test]
fn aof_that_an_earlier_release_served_without_its_base_still_opens() {
    let dir = with_snapshot();
    let earlier = "# stream 34641108a72292cd168d8f3c02acad36bd271426 until 5027\n";
    write_aof(
        &dir,
        &[SET_A],
        &(increment(1, 'i', 5000) + earlier + STREAM),
    );
    let node = start(&dir, "yes").expect("the node starts");
    assert_eq!(ok(&mut node.client(), "GET a"), Value::bulk("1"));
    assert!(
        node.log().contains("The AOF lacks the writes"),
        "{}",
        node.log()
    );
}

#[test]
fn snapshot_replaces_an_aof_that_was_turned_off() {
    let dir = Directory::new();
    let mut node = start(&dir, "yes").expect("the node starts");
    ok(&mut node.client(), "SET a 1");
    // A start without the AOF loads it all the same.
    node.restart(&["--appendonly", "no"]);
    ok(&mut node.client(), "SAVE");
    node.restart(&["--appendonly", "yes"]);
    assert_eq!(keys(&node), 1);
    let mut client = node.client();
    ok(&mut client, "CONFIG SET appendonly no");
    ok(&mut client, "SET b 1");
    ok(&mut client, "SAVE");
    for _ in 0..2 {
        node.restart(&[]);
        assert_eq!(keys(&node), 2);
    }
}

#[test]
fn waitaof_counts_a_new_aof_only_once_it_has_its_base() {
    let dir = Directory::new();
    let mut node = start(&dir, "no").expect("the node starts");
    let mut client = node.client();
    ok(&mut client, "DEBUG POPULATE 500000");
    ok(&mut client, "CONFIG SET appendfsync always appendonly yes");
    ok(&mut client, "SET a 1");
    let synced = Value::Array(vec![Value::Integer(1), Value::Integer(0)]);
    assert_eq!(ok(&mut client, "WAITAOF 1 0 0"), synced);
    node.restart(&["--appendonly", "yes"]);
    wait_for_aof(&mut node.client());
    assert_eq!(keys(&node), 500_001);
}
