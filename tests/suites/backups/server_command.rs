//! BACKUP: any server started from the backup directory has the data as of BACKUP SEAL.
//!
//! BACKUP START writes a snapshot (state `snapshotting`) and then appends later writes (`incrementing`) until BACKUP
//! SEAL.

use std::fs;
use std::time::Duration;

use almandine_tests::process::{Directory, Server, ServerBuilder, TestNode, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

const TIMEOUT: Duration = Duration::from_secs(30);

#[track_caller]
fn ok(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

fn state(client: &mut Client) -> Option<String> {
    match ok(client, "BACKUP STATUS") {
        Value::Array(parts) => parts.get(1).and_then(Value::text),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn wait_for_state(client: &mut Client, expected: &str) {
    let reached = wait_until(TIMEOUT, || state(client).as_deref() == Some(expected));
    assert!(reached, "state is {:?}, expected {expected}", state(client));
}

/// Copies the backup into the `appendonlydir` of a new data directory.
fn restore_backup(node: &TestNode) -> Directory {
    let (from, copy) = (node.dir().join("backupdir"), Directory::new());
    let into = copy.path("appendonlydir");
    fs::create_dir(&into).expect("a directory");
    for file in fs::read_dir(from).expect("a backup") {
        let file = file.expect("a file");
        fs::copy(file.path(), into.join(file.file_name())).expect("a copy");
    }
    copy
}

fn check_sealed_backup(peers: &[Server]) {
    for appendonly in ["no", "yes"] {
        let node = TestNode::start_with(&["--appendonly", appendonly]);
        let mut client = node.client();
        ok(&mut client, "SET before 1");
        ok(&mut client, "BACKUP START");
        wait_for_state(&mut client, "incrementing");
        ok(&mut client, "SELECT 3");
        ok(&mut client, "SET meanwhile 2");
        assert_eq!(
            ok(&mut client, "BGREWRITEAOF").text().as_deref(),
            Some("Background append only file rewriting scheduled")
        );
        ok(&mut client, "CONFIG SET maxmemory-samples 6");
        ok(&mut client, "BACKUP SEAL");
        ok(&mut client, "SET late 3");
        assert_eq!(state(&mut client).as_deref(), Some("sealed"));
        let Value::Array(files) = ok(&mut client, "BACKUP LIST") else {
            panic!("BACKUP LIST did not return an array");
        };
        assert!(files.len() >= 3, "{files:?}");
        let args = ["--appendonly", "yes"];
        for peer in peers {
            let copy = restore_backup(&node);
            let other = ServerBuilder::new(peer.clone()).dir(&copy).args(args).run();
            assert_has_sealed_data(&mut other.expect("it starts from the backup").client());
        }
        let copy = restore_backup(&node);
        assert_has_sealed_data(&mut TestNode::start_in(&copy, &args).client());
        ok(&mut client, "BACKUP CLEANUP");
        assert_eq!(state(&mut client).as_deref(), Some("idle"));
        let left = fs::read_dir(node.dir().join("backupdir")).expect("a directory");
        assert_eq!(left.count(), 0);
        assert_eq!(ok(&mut client, "GET late").text().as_deref(), Some("3"));
    }
}

#[test]
fn backup_contains_data_as_of_seal() {
    check_sealed_backup(&[]);
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn peers_start_from_a_sealed_backup() {
    check_sealed_backup(&Server::peers());
}

#[track_caller]
fn assert_has_sealed_data(client: &mut Client) {
    let is_loaded = wait_until(TIMEOUT, || {
        let info = ok(client, "INFO persistence").text().unwrap_or_default();
        info_field(&info, "loading") == Some("0")
    });
    assert!(is_loaded);
    assert_eq!(ok(client, "GET before").text().as_deref(), Some("1"));
    assert_eq!(ok(client, "DBSIZE"), Value::Integer(1));
    ok(client, "SELECT 3");
    assert_eq!(ok(client, "GET meanwhile").text().as_deref(), Some("2"));
    assert_eq!(ok(client, "DBSIZE"), Value::Integer(1));
}

#[test]
fn backup_aof_is_not_loaded_at_startup() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &["--appendonly", "no", "--save", ""]);
    let mut client = node.client();
    ok(&mut client, "SET kept 1");
    ok(&mut client, "SAVE");
    ok(&mut client, "SET later 2");
    ok(&mut client, "BACKUP START");
    wait_for_state(&mut client, "incrementing");
    node.kill();
    drop(node);
    let mut node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    node.allow_warning("appendonly was enabled during the backup");
    let mut client = node.client();
    assert_eq!(
        ok(&mut client, "DBSIZE"),
        Value::Integer(1),
        "as in dump.rdb"
    );
    // Enabling the AOF during a backup must not reuse the backup's files either.
    ok(&mut client, "BACKUP CLEANUP");
    ok(&mut client, "CONFIG SET appendonly no");
    ok(&mut client, "BACKUP START");
    wait_for_state(&mut client, "incrementing");
    ok(&mut client, "CONFIG SET appendonly yes");
    wait_for_state(&mut client, "failed");
    let is_written = wait_until(TIMEOUT, || {
        let info = ok(&mut client, "INFO persistence")
            .text()
            .unwrap_or_default();
        info_field(&info, "aof_rewrite_in_progress") == Some("0") && info.contains("aof_base_size")
    });
    assert!(is_written);
    let files = fs::read_dir(node.dir().join("appendonlydir")).expect("a directory");
    let names = files.map(|file| file.expect("a file").file_name());
    let names: Vec<_> = names.collect();
    let is_backup_file = |name: &std::ffi::OsString| name.to_string_lossy().starts_with("backup");
    assert!(!names.iter().any(is_backup_file), "{names:?}");
}

#[test]
fn aborted_backup_leaves_no_files() {
    let node = TestNode::start_with(&["--appendonly", "no"]);
    let mut client = node.client();
    ok(&mut client, "DEBUG POPULATE 50000");
    for stage in ["snapshotting", "incrementing"] {
        ok(&mut client, "BACKUP START");
        if stage == "incrementing" {
            wait_for_state(&mut client, stage);
        }
        ok(&mut client, "BACKUP ABORT");
        assert_eq!(state(&mut client).as_deref(), Some("failed"));
    }
    ok(&mut client, "BACKUP START");
    wait_for_state(&mut client, "incrementing");
    ok(&mut client, "CONFIG SET backup-sealed-ttl 1");
    ok(&mut client, "BACKUP SEAL");
    wait_for_state(&mut client, "idle");
    let manifest = node.dir().join("appendonlydir/appendonly.aof.manifest");
    assert!(
        !manifest.exists(),
        "a leftover manifest would be loaded at startup"
    );
}

/// Sends all commands in one write, so that later ones execute while the background work of earlier ones is still
/// running.
#[track_caller]
fn pipeline(client: &mut Client, lines: &[&str]) {
    let requests: Vec<Vec<_>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    let replies = client.pipeline(&requests).expect("a reply");
    for (line, reply) in lines.iter().zip(replies) {
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
}

#[test]
fn backup_survives_disabling_appendonly() {
    let (off, start) = ("CONFIG SET appendonly no", "BACKUP START");
    for lines in [[off, start], [start, off]].repeat(3) {
        let node = TestNode::start_with(&["--appendonly", "yes"]);
        let mut client = node.client();
        ok(&mut client, "SET before 1");
        pipeline(&mut client, &lines);
        wait_for_state(&mut client, "incrementing");
        pipeline(&mut client, &["SELECT 3", "SET meanwhile 2", "BACKUP SEAL"]);
        let copy = restore_backup(&node);
        assert_has_sealed_data(&mut TestNode::start_in(&copy, &["--appendonly", "yes"]).client());
    }
}

#[test]
fn a_backup_can_be_aborted_at_any_moment() {
    let node = TestNode::start_with(&["--appendonly", "no"]);
    let mut client = node.client();
    for delay in 0..200 {
        ok(&mut client, "BACKUP START");
        for _ in 0..delay % 50 {
            ok(&mut client, "INCR counter");
        }
        ok(&mut client, "BACKUP ABORT");
    }
    let files = || fs::read_dir(node.dir().join("appendonlydir")).map_or(0, Iterator::count);
    assert!(wait_until(TIMEOUT, || files() == 0), "{} remain", files());
}

#[test]
fn scheduled_rewrite_runs_after_backup_abort() {
    let node = TestNode::start_with(&["--appendonly", "no"]);
    let mut client = node.client();
    ok(&mut client, "BACKUP START");
    wait_for_state(&mut client, "incrementing");
    pipeline(&mut client, &["BGREWRITEAOF", "BACKUP ABORT"]);
    let base = node.dir().join("appendonlydir/appendonly.aof.1.base.rdb");
    assert!(wait_until(TIMEOUT, || base.exists()));
}
