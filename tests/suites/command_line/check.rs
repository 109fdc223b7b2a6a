//! End-to-end tests of `almandine check`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use almandine_tests::process::{Directory, TestNode, Tool, wait};
use almandine_tests::resp::Value;

use crate::command_line::dev::free_ports;
use crate::command_line::process::{self, Node, almandine_in};

const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
const LISTEN: &str = "port 0\nunixsocket node.sock\n";

/// Returns the size and modification time of `path` and everything below it.
fn tree(path: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let metadata = path.metadata().unwrap();
    let mut found = BTreeMap::from([(
        path.to_owned(),
        (metadata.len(), metadata.modified().unwrap()),
    )]);
    for entry in fs::read_dir(path).into_iter().flatten() {
        found.extend(tree(&entry.unwrap().path()));
    }
    found
}

#[track_caller]
fn assert_run(dir: &Directory, args: &str, code: i32, text: &str) {
    let run = almandine_in(dir, &args.split(' ').collect::<Vec<_>>());
    let output = run.out + &run.err;
    assert!(
        run.code == code && output.contains(text),
        "{args}: {}: {output}",
        run.code
    );
}

/// Also asserts that no file changes.
#[track_caller]
fn assert_check(dir: &Directory, args: &str, code: i32, text: &str) {
    let before = tree(&dir.path(""));
    assert_run(dir, &format!("check {args}"), code, text);
    assert_eq!(tree(&dir.path("")), before);
}

#[test]
fn rejects_a_configuration_for_the_same_reason_as_startup() {
    let dir = Directory::new();
    dir.write("users.acl", "user app on +gte\n");
    for (text, startup_code, reason) in [
        ("maxmemry 1gb", 1, "did you mean 'maxmemory'?"),
        ("tier-size 1gb", 1, "tier-size needs tier-dir"),
        ("user app on +gte", 1, "Error in user declaration"),
        ("aclfile users.acl", 1, "users.acl:1"),
        ("logfile missing/log", 1, "Can't open the log file"),
        ("logfile .", 1, "Can't open the log file"),
        (
            "tls-replication yes\ntls-cert-file missing",
            3,
            "Failed to configure TLS",
        ),
    ] {
        dir.write("a.conf", &format!("{LISTEN}{text}\n"));
        assert_check(&dir, "a.conf", 1, reason);
        assert_run(&dir, "a.conf", startup_code, reason);
    }
}

#[test]
fn checks_every_path_and_creates_nothing() {
    let dir = Directory::new();
    dir.write(
        "a.conf",
        "logfile log\npidfile pid\ndaemonize yes\nappendonly yes\nactive-defrag-cycle-min 5\n",
    );
    dir.write("b.conf", "rename-command get fetch\ncluster-enabled yes\n");
    dir.write("users", "# team\nuser app on nopass +get\n");
    assert_check(
        &dir,
        "a.conf b.conf --data",
        0,
        "'active-defrag-cycle-min' has no effect",
    );
    assert_check(&dir, "missing.rdb users", 1, "ok       users: ACL file");
    assert_check(&dir, "--type acl users a.conf", 1, "should start with user");
    assert_check(&dir, ".", 0, "no data files");
    assert_run(&dir, "--check-config a.conf", 0, "a.conf: configuration");
    assert_run(
        &dir,
        "a.conf --aclfile missing --check-config",
        1,
        "'missing'",
    );
    assert!(!dir.path("log").exists());
}

#[test]
fn judges_an_aof_like_startup_without_repairing_it() {
    let dir = Directory::new();
    dir.write("a.conf", &format!("{LISTEN}appendonly yes\n"));
    dir.write("appendonly.aof", &format!("{SET}*3\r\n$3"));
    for args in [".", "appendonly.aof", "a.conf --data"] {
        assert_check(&dir, args, 0, "incomplete command (6 bytes)");
    }
    dir.write("appendonly.aof", "*2\r\n$5\r\nDEBUG\r\n$6\r\nRELOAD\r\n");
    assert_check(&dir, "a.conf --data", 1, "may write files");
    for (damage, reason) in [
        ("garbage\r\n", "bad format at offset 27"),
        ("\0\0", "complete commands follow it"),
        ("*2\r\n$6\r\nNOSUCH\r\n$1\r\nk\r\n", "NOSUCH"),
        (
            "*3\r\n$6\r\nINCRBY\r\n$1\r\nn\r\n$1\r\nx\r\n",
            "not an integer",
        ),
    ] {
        dir.write("appendonly.aof", &format!("{SET}{damage}{SET}"));
        assert_check(&dir, "a.conf --data", 1, reason);
        // Startup moves the file into the AOF directory.
        assert_run(&dir, "a.conf", 1, reason);
        assert_check(&dir, ".", 1, reason);
        fs::remove_dir_all(dir.path("appendonlydir")).unwrap();
    }
    let conflict = "*2\r\n$4\r\nLPOP\r\n$1\r\nk\r\n";
    dir.write("appendonly.aof", &format!("{SET}{conflict}{SET}"));
    assert_check(
        &dir,
        "a.conf --data",
        0,
        "would skip a command for the key \"k\"",
    );
}

#[test]
fn a_corrupt_aof_tail_within_the_limit_is_moved_aside() {
    let transaction = format!("*1\r\n$5\r\nMULTI\r\n{SET}garbage\r\n");
    for damage in ["garbage\r\n", "\0\0", &transaction] {
        let (dir, tail) = (Directory::new(), format!("{damage}{SET}"));
        fs::write(dir.path("appendonly.aof"), format!("{SET}{tail}")).unwrap();
        let flags =
            |limit: usize| format!("--appendonly yes --aof-load-corrupt-tail-max-size {limit}");
        let check = |limit| {
            fs::write(
                dir.path("a.conf"),
                format!(
                    "dir {:?}\n{}",
                    dir.path(""),
                    flags(limit).replace("--", "\n")
                ),
            )
            .unwrap();
            Tool::almandine()
                .args(["check", "--data"])
                .args([dir.path("a.conf")])
                .run(b"")
        };
        assert!(!check(tail.len() - 1).succeeded());
        let run = check(tail.len());
        assert!(run.succeeded() && (run.out + &run.err).contains("corrupt tail"));
        let mut node = TestNode::start_in(&dir, &Vec::from_iter(flags(tail.len()).split(' ')));
        node.allow_warning("The AOF has a corrupt tail");
        assert_eq!(node.client().line("APPEND k w").unwrap(), Value::Integer(2));
        let mut paths = tree(&dir.path("")).into_keys();
        let saved = paths.find(|it| it.extension().is_some_and(|it| it == "tail"));
        assert_eq!(fs::read_to_string(saved.unwrap()).unwrap(), tail);
        node.restart(&["--aof-load-corrupt-tail-max-size", "0"]);
        assert_eq!(node.client().line("GET k").unwrap(), Value::bulk("vw"));
    }
}

#[test]
fn reads_the_files_of_a_running_node() {
    let mut node = Node::start("appendonly yes\n", &[], &[], "");
    assert_eq!(node.call("MSET a 1 b 2"), "+OK\r\n");
    assert_eq!(node.call("SAVE"), "+OK\r\n");
    assert_eq!(node.call("SET c 3"), "+OK\r\n");
    assert!(node.call("BGREWRITEAOF").starts_with('+'));
    assert_run(&node.dir, "check appendonlydir", 0, "AOF with 3 keys");
    assert_run(&node.dir, "check .", 0, "snapshot with 2 keys");
    let (dir, mut bytes) = (
        Directory::new(),
        fs::read(node.dir.path("dump.rdb")).unwrap(),
    );
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(dir.path("copy"), bytes).unwrap();
    assert_check(&dir, "copy", 1, "checksum");
}

#[test]
fn checks_cluster_state_against_the_configuration() {
    let dir = Directory::new();
    let common = format!(
        "bind 127.0.0.1\nport {}\nlogfile log\ndir {:?}\n",
        free_ports(1),
        dir.path("")
    );
    let config = dir.write("group.conf", &format!("{common}replication-group shop\n"));
    dir.write("cluster.conf", &format!("{common}cluster-enabled yes\n"));
    let mut node = process::run(&[], &[&config]);
    wait("the node has stored its state", || {
        dir.path("nodes.conf").exists()
            && almandine_in(&dir, &["check", "."])
                .out
                .contains("state of node")
    });
    node.kill().unwrap();
    node.wait().unwrap();
    assert_check(&dir, "group.conf", 0, "cluster state");
    assert_check(&dir, "cluster.conf", 1, "replication group 'shop'");
    assert_run(&dir, "cluster.conf", 3, "replication group 'shop'");
    dir.write("nodes.db/db", "garbage");
    assert_check(&dir, ".", 1, "nodes.db");
    assert_run(&dir, "group.conf", 3, "nodes.db");
}

#[test]
fn a_node_with_only_a_tls_port_needs_a_ca_if_it_has_peers() {
    let dir = Directory::new();
    let node =
        "--no-files --port 0 --tls-port 1 --tls-cert-file a --tls-key-file b --tls-auth-clients no";
    for (flags, code, text) in [
        ("--save 60 1", 0, "files not checked"),
        ("--cluster-enabled yes", 1, "'tls-cluster no'"),
        ("--cluster-enabled yes --tls-cluster no", 0, "not checked"),
        ("--replicaof localhost 2", 1, "'tls-replication no'"),
    ] {
        assert_check(&dir, &format!("{node} {flags}"), code, text);
    }
}

#[test]
fn checks_the_flags_of_a_node() {
    let dir = Directory::new();
    dir.write("node.conf", "maxmemory 1gb\n");
    assert_check(
        &dir,
        "--maxmemory 1gb --save 60 1",
        0,
        "flags and environment",
    );
    assert_check(&dir, "node.conf --maxmemory-policy lru", 1, "allkeys-lru");
    assert_check(&dir, "--maxmemry 1gb", 1, "maxmemory");
    assert_check(&dir, "--port 7000 --data", 0, "dataset with");
    assert_check(&dir, "--no-files --tls-replication yes", 1, "must be set");
    let tls = "--no-files --tls-port 1 --tls-cert-file a --tls-key-file b --tls-ca-cert-file c";
    assert_check(&dir, tls, 0, "files not checked");
    assert_check(&dir, &format!("{tls} --tls-groups foo"), 1, "tls-groups");
    assert_check(&dir, "--aclfile missing", 1, "missing");
    assert_check(&dir, "--no-files --aclfile missing", 0, "files not checked");
    assert_check(&dir, "--no-files --tier-size 1gb", 1, "needs tier-dir");
    assert_check(&dir, "--no-files --ack-mode durable", 0, "not checked");
}
