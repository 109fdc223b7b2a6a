//! fsync and manifest write errors, injected with strace. After a failed AOF fsync the disk contents are unknown, so
//! the node exits before it acknowledges another write. Acknowledged writes survive the restart.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use almandine_tests::process::{
    Directory, FaultInjector, Server, ServerBuilder, TestNode, wait_until,
};
use almandine_tests::resp::{Client, Value};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Logged before the node exits.
const EXIT_MESSAGE: &str = "Unrecoverable AOF error; exiting";

fn start(dir: &Directory, policy: &str) -> TestNode {
    let args = ["--appendonly", "yes", "--appendfsync", policy];
    let mut node = TestNode::start_in(dir, &args);
    // The log file also holds the lines of earlier nodes in this directory.
    for text in [
        EXIT_MESSAGE,
        "Cannot start the AOF rewrite",
        "rewrite terminated with",
    ] {
        node.allow_warning(text);
    }
    node
}

fn push(client: &mut Client, number: i64) -> bool {
    match client.call(&["RPUSH", "list", &number.to_string()]) {
        Ok(reply) => {
            assert_eq!(reply, Value::Integer(number + 1));
            true
        }
        Err(_) => false,
    }
}

/// Restarts the node and asserts that the list has every acknowledged element and at most one more.
fn assert_recovers(dir: &Directory, policy: &str, acknowledged: i64) {
    let node = start(dir, policy);
    let found = node.client().call(&["LRANGE", "list", "0", "-1"]);
    let Ok(Value::Array(found)) = found else {
        panic!("{found:?}")
    };
    let more = found.len() as i64 - acknowledged;
    assert!((0..=1).contains(&more), "{more} more than {acknowledged}");
    for (number, element) in found.iter().enumerate() {
        assert_eq!(*element, Value::bulk(number.to_string()));
    }
}

fn assert_exits(node: &mut TestNode) {
    let status = node.wait_for_exit().expect("the node stops");
    assert_eq!((status.code(), status.signal()), (Some(1), None));
    let log = node.log();
    let line = log.lines().find(|line| line.contains(EXIT_MESSAGE));
    let line = line.unwrap_or_else(|| panic!("the failure was not logged: {log}"));
    assert!(line.contains("ERROR"), "{line}");
    assert!(line.contains("cannot sync appendonlydir"), "{line}");
    assert!(line.contains("Input/output error"), "{line}");
}

#[test]
#[ignore = "needs strace"]
fn a_write_whose_sync_fails_is_not_acknowledged_and_the_node_stops() {
    let dir = Directory::new();
    let mut node = start(&dir, "always");
    let mut client = node.client();
    assert!(push(&mut client, 0));
    let fault = "inject=fdatasync:error=EIO:when=4+";
    let _injection = FaultInjector::attach(&node, &["-e", fault]);
    let acknowledged = 1
        + (1..)
            .take_while(|number| push(&mut client, *number))
            .count() as i64;
    assert_eq!(acknowledged, 4, "the fourth sync has failed");
    assert_exits(&mut node);
    assert_recovers(&dir, "always", acknowledged);
}

#[test]
#[ignore = "needs strace"]
fn failed_everysec_fsync_stops_node() {
    let dir = Directory::new();
    let mut node = start(&dir, "everysec");
    let mut client = node.client();
    let fault = "inject=fdatasync:error=EIO:when=2+";
    let _injection = FaultInjector::attach(&node, &["-e", fault]);
    let acknowledged = (0..)
        .take_while(|number| push(&mut client, *number))
        .count() as i64;
    assert!(acknowledged > 1, "the first sync has not failed");
    assert_exits(&mut node);
    assert_recovers(&dir, "everysec", acknowledged);
}

#[test]
#[ignore = "needs strace"]
fn failed_fsync_at_rewrite_start_stops_node() {
    let dir = Directory::new();
    let mut node = start(&dir, "no");
    let mut client = node.client();
    assert!(push(&mut client, 0));
    // Fail the fsync of the directory.
    let fault = "inject=fsync:error=EIO";
    let _injection = FaultInjector::attach(&node, &["-e", fault]);
    // The node may exit before it replies.
    let _ = client.call(&["BGREWRITEAOF"]);
    assert_exits(&mut node);
    assert_recovers(&dir, "no", 1);
}

#[test]
#[ignore = "needs strace"]
fn failed_snapshot_fsync_keeps_previous_file() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &[]);
    node.allow_warning("Error trying to save the DB");
    let mut client = node.client();
    let mut call = |request: &[&str]| client.call(request).expect("a reply");
    assert_eq!(call(&["SET", "k", "old"]), Value::ok());
    assert_eq!(call(&["SAVE"]), Value::ok());
    let fault = "inject=fdatasync:error=EIO";
    let _injection = FaultInjector::attach(&node, &["-e", fault]);
    assert_eq!(call(&["SET", "k", "new"]), Value::ok());
    assert_eq!(call(&["SAVE"]), Value::Error(b"ERR".to_vec()));
    assert_eq!(call(&["SET", "k", "newer"]), Value::ok());
    node.restart(&[]);
    let found = node.client().call(&["GET", "k"]);
    assert_eq!(found.expect("a reply"), Value::bulk("old"));
}

#[test]
#[ignore = "needs strace"]
fn failed_manifest_write_fails_only_the_rewrite() {
    let dir = Directory::new();
    let start = ServerBuilder::new(Server::Almandine).dir(&dir);
    let start = start.args(["--appendonly", "yes"]);
    let run = || {
        start
            .clone()
            .run()
            .unwrap_or_else(|error| panic!("{error}"))
    };
    let mut node = run();
    let mut client = node.client();
    assert!(push(&mut client, 0));
    // The first rewrite fails at the manifest that adds the incremental file, the second at the one that adds the base.
    // The third succeeds.
    let manifest = "appendonlydir/temp-appendonly.aof.manifest";
    let fault = "inject=openat:error=ENOSPC:when=1..3+2";
    let _injection = FaultInjector::attach(&node, &["-P", manifest, "-e", fault]);
    let rewrite = |client: &mut Client, text: &str| {
        client.call(&["BGREWRITEAOF"]).expect("a reply");
        let is_done = wait_until(TIMEOUT, || {
            let info = client.call(&["INFO", "persistence"]).ok();
            let info = info.and_then(|info| info.text()).unwrap_or_default();
            info.contains("aof_rewrite_in_progress:0")
                && info.contains("aof_rewrite_scheduled:0")
                && info.contains(&format!("aof_last_bgrewrite_status:{text}"))
        });
        assert!(is_done, "{}", node.log());
    };
    rewrite(&mut client, "err");
    assert!(push(&mut client, 1));
    rewrite(&mut client, "err");
    assert!(push(&mut client, 2));
    rewrite(&mut client, "ok");
    assert!(push(&mut client, 3));
    let log = node.log();
    assert!(log.contains("Cannot start the AOF rewrite"), "{log}");
    let reason = "cannot write appendonlydir/temp-appendonly.aof.manifest: No space left";
    assert!(log.contains(reason), "{log}");
    node.kill();
    assert_recovers(&dir, "everysec", 4);
}
