//! FLUSHALL and the snapshot file.

use std::fs;

use almandine_tests::process::{Server, ServerBuilder, ServerProcess, wait_for_field, wait_until};
use almandine_tests::resp::Value;

use crate::persistence::routine_operations::{TIMEOUT, error, field, keys, ok};

/// Starts a node with save points and a snapshot of 100 keys.
fn with_snapshot(args: &[&str]) -> ServerProcess {
    let start = ServerBuilder::new(Server::Almandine).args(["--save", "3600 1"]);
    let node = start.args(args).run().expect("the server starts");
    ok(&mut node.client(), "DEBUG POPULATE 100");
    ok(&mut node.client(), "SAVE");
    node
}

/// Waits until a snapshot of many keys is partly written. On a busy machine it can be complete by then.
fn wait_for_save_start(node: &ServerProcess) {
    let is_large = |file: fs::DirEntry| file.metadata().is_ok_and(|it| it.len() > 50_000);
    let files = || fs::read_dir(node.dir()).expect("a directory").flatten();
    assert!(wait_until(TIMEOUT, || files().any(is_large)));
}

#[test]
fn flushed_keys_do_not_return_after_a_kill() {
    let variants: [&[&[&str]]; 4] = [
        &[&["FLUSHALL", "SYNC"]],
        &[&["FLUSHALL", "ASYNC"]],
        &[&["MULTI"], &["FLUSHALL"], &["EXEC"]],
        &[&["EVAL", "return redis.call('FLUSHALL')", "0"]],
    ];
    for commands in variants {
        let mut node = with_snapshot(&[]);
        let mut client = node.client();
        for command in commands {
            assert!(!client.call(command).expect("a reply").is_error());
        }
        node.restart(&[]);
        assert_eq!(keys(&node), 0, "{commands:?}");
    }
}

#[test]
fn the_snapshot_of_a_flush_keeps_functions_and_counts_as_a_save() {
    const LIBRARY: &str = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    let mut node = with_snapshot(&[]);
    let mut client = node.client();
    client
        .call(&["FUNCTION", "LOAD", LIBRARY])
        .expect("a reply");
    ok(&mut client, "FLUSHALL");
    let changes = field(&mut client, "rdb_changes_since_last_save");
    assert_eq!(changes.as_deref(), Some("0"));
    node.restart(&[]);
    assert_eq!(ok(&mut node.client(), "FCALL f 0"), Value::Integer(7));
}

#[test]
fn a_background_save_from_before_a_flush_does_not_bring_keys_back() {
    let mut node = with_snapshot(&[]);
    let mut client = node.client();
    ok(&mut client, "DEBUG POPULATE 200000");
    ok(&mut client, "BGSAVE");
    wait_for_save_start(&node);
    ok(&mut client, "FLUSHALL ASYNC");
    wait_for_field(&mut client, "rdb_bgsave_in_progress", "0");
    wait_for_field(&mut client, "rdb_last_bgsave_status", "ok");
    node.restart(&[]);
    assert_eq!(keys(&node), 0);
}

#[test]
fn a_save_that_a_flush_interrupts_starts_over() {
    let mut node = with_snapshot(&[]);
    let (mut saver, mut client) = (node.client(), node.client());
    ok(&mut client, "DEBUG POPULATE 200000");
    saver
        .send(&["SAVE"])
        .expect("the write to the socket succeeds");
    wait_for_save_start(&node);
    ok(&mut client, "FLUSHALL ASYNC");
    assert_eq!(saver.receive().expect("a reply"), Value::ok());
    node.restart(&[]);
    assert_eq!(keys(&node), 0);
}

#[test]
fn a_replica_saves_when_its_primary_is_flushed() {
    let primary = with_snapshot(&[]);
    let mut replica = with_snapshot(&[]);
    let (mut client, port) = (replica.client(), primary.address().port());
    ok(&mut client, &format!("REPLICAOF 127.0.0.1 {port}"));
    wait_for_field(&mut client, "master_link_status", "up");
    ok(&mut primary.client(), "FLUSHALL");
    assert!(wait_until(TIMEOUT, || keys(&replica) == 0));
    wait_for_field(&mut client, "rdb_changes_since_last_save", "0");
    replica.restart(&[]);
    assert_eq!(keys(&replica), 0);
}

#[test]
fn writes_are_refused_if_the_snapshot_of_a_flush_fails() {
    let node = with_snapshot(&[]);
    let (mut client, file) = (node.client(), node.dir().join("dump.rdb"));
    // A file cannot be renamed over a directory.
    fs::remove_file(&file).expect("a snapshot");
    fs::create_dir(&file).expect("a directory");
    ok(&mut client, "FLUSHALL");
    assert!(error(&mut client, "SET a 1").starts_with("MISCONF"));
}

#[test]
fn other_flushes_leave_the_snapshot_alone() {
    let variants: [&[&str]; 2] = [&["FLUSHDB"], &["CONFIG SET save ", "FLUSHALL"]];
    for lines in variants {
        let mut node = with_snapshot(&[]);
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(node.client().call(&words).expect("a reply"), Value::ok());
        }
        node.restart(&[]);
        assert_eq!(keys(&node), 100, "{lines:?}");
    }
}

#[test]
fn a_flush_replayed_from_the_log_leaves_the_snapshot_alone() {
    let mut node = with_snapshot(&["--appendonly", "yes"]);
    for line in ["FLUSHALL", "SET a 1", "SAVE", "DEBUG LOADAOF"] {
        ok(&mut node.client(), line);
    }
    node.restart(&[]);
    node.restart(&["--appendonly", "no"]);
    assert_eq!(keys(&node), 1);
}
