//! After a restart, primaries and replicas resume replication from their persisted offset.

use almandine_tests::contents::{fill, samples};
use almandine_tests::load::Load;
use almandine_tests::process::{Directory, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys;

use crate::replication::fixture::{
    TIMEOUT, assert_same, field, full_and_partial_syncs, replicate_from, replicate_through_proxy,
    wait_for_link, wait_for_offset,
};

const WITH_AOF: [&str; 2] = ["--appendonly", "yes"];
/// Large enough for all writes made while a replica restarts on a busy host.
const LARGE_BACKLOG: [&str; 2] = ["--repl-backlog-size", "256mb"];

/// Starts a node with an AOF that is allowed to have a torn tail.
fn start_with_aof() -> TestNode {
    let mut node = TestNode::start_with(&WITH_AOF);
    node.allow_torn_aof();
    node
}

#[test]
fn killed_replica_resumes_from_its_aof() {
    let mut primary = TestNode::start_with(&LARGE_BACKLOG);
    let mut replica = start_with_aof();
    primary.allow_lost_links();
    replica.allow_lost_links();
    fill(&mut primary.client(), &samples());
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    for round in 1..=3 {
        let load = Load::start(primary.address(), round, &primary.identity());
        wait_for_link(&replica);
        replica.restart(&["--replicaof", &replicaof]);
        wait_for_link(&replica);
        assert!(load.stop() > 0);
        assert_same(&primary, &replica);
        assert_eq!(
            full_and_partial_syncs(&primary),
            (1, round as i64),
            "expected a partial resync"
        );
    }
}

#[test]
fn killed_primary_accepts_partial_resync() {
    let mut primary = start_with_aof();
    let mut replica = TestNode::start();
    primary.allow_lost_links();
    replica.allow_lost_links();
    fill(&mut primary.client(), &samples());
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    for round in 1..=3 {
        let load = Load::start(primary.address(), round, &primary.identity());
        wait_for_link(&replica);
        assert!(load.stop() > 0);
        wait_for_offset(&primary, &replica);
        // The reply proves that the write is in the AOF.
        primary.client().call(&["SET", "last", "1"]).expect("OK");
        wait_for_offset(&primary, &replica);
        primary.restart(&[]);
        wait_for_link(&replica);
        primary.client().call(&["SET", "next", "1"]).expect("OK");
        assert_same(&primary, &replica);
        assert_eq!(
            full_and_partial_syncs(&primary),
            (0, 1),
            "round {round}: unexpected full resync"
        );
    }
}

#[test]
fn lagging_replica_catches_up_after_primary_is_killed() {
    let mut primary = start_with_aof();
    let mut replica = TestNode::start();
    let proxy = replicate_through_proxy(&mut primary, &mut replica);
    wait_for_link(&replica);
    fill(&mut primary.client(), &samples());
    wait_for_offset(&primary, &replica);
    proxy.close();
    primary.client().call(&["SET", "missed", "1"]).expect("OK");
    primary.restart(&[]);
    primary.client().call(&["SET", "next", "1"]).expect("OK");
    proxy.open();
    assert_same(&primary, &replica);
    assert_eq!(full_and_partial_syncs(&primary), (0, 1));
}

/// Returns the time from now until replication has resumed.
fn wait_until_resumed(primary: &ServerProcess, replica: &ServerProcess, syncs_before: i64) {
    let (mut primary_client, mut replica_client) = (primary.client(), replica.client());
    replica.wait("a partial resync", |_| {
        field(&mut replica_client, "master_link_status") == "up"
            && field(&mut primary_client, "slave0").contains("state=online")
            && full_and_partial_syncs(primary).1 > syncs_before
    });
}

#[test]
fn replication_resumes_with_one_partial_resync_after_kill() {
    let mut primary = start_with_aof();
    let mut replica = start_with_aof();
    primary.allow_lost_links();
    replica.allow_lost_links();
    fill(&mut primary.client(), &samples());
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    for round in 0..5 {
        wait_for_offset(&primary, &replica);
        let (full, partial) = full_and_partial_syncs(&primary);
        assert_eq!(full, i64::from(round == 0), "unexpected full resync");
        replica.restart(&["--replicaof", &replicaof]);
        wait_until_resumed(&primary, &replica, partial);
        assert_eq!(full_and_partial_syncs(&primary), (full, partial + 1));
        wait_for_offset(&primary, &replica);
        primary.restart(&[]);
        wait_until_resumed(&primary, &replica, 0);
        assert_eq!(full_and_partial_syncs(&primary), (0, 1));
    }
    assert_same(&primary, &replica);
}

/// The manifest of an AOF enabled at runtime also records the replication ID.
#[test]
fn aof_enabled_at_runtime_allows_partial_resync() {
    let mut primary = TestNode::start();
    let mut replica = TestNode::start();
    primary.allow_lost_links();
    replica.allow_lost_links();
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    let mut client = primary.client();
    client.line("CONFIG SET appendonly yes").expect("OK");
    let is_enabled = wait_until(TIMEOUT, || {
        field(&mut client, "aof_enabled") == "1"
            && field(&mut client, "aof_rewrite_in_progress") == "0"
            && field(&mut client, "aof_rewrite_scheduled") == "0"
    });
    assert!(is_enabled);
    client.line("SET k v").expect("OK");
    wait_for_offset(&primary, &replica);
    primary.restart(&WITH_AOF);
    assert_same(&primary, &replica);
    assert_eq!(full_and_partial_syncs(&primary), (0, 1));
}

/// Sends SIGTERM to a primary whose replica is frozen and lagging.
fn shut_down_with_frozen_replica(timeout: &str) -> (TestNode, TestNode) {
    let mut primary = TestNode::start_with(&["--shutdown-timeout", timeout]);
    let mut replica = TestNode::start();
    primary.allow_warning("Lagging replica");
    replica.allow_lost_links();
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    replica.freeze();
    primary.client().call(&["SET", "last", "1"]).expect("OK");
    sys::signal(primary.pid(), libc::SIGTERM).expect("the node is running");
    let is_waiting = || {
        let log = primary.log();
        log.contains("Waiting for replicas before shutting down.")
    };
    assert!(wait_until(TIMEOUT, is_waiting), "{}", primary.log());
    (primary, replica)
}

#[test]
fn shutdown_waits_for_replicas() {
    let (mut primary, replica) = shut_down_with_frozen_replica("600");
    assert!(primary.exit_status().is_none());
    replica.thaw();
    let status = primary.wait_for_exit().expect("a clean exit");
    assert_eq!(status.code(), Some(0));
    let log = primary.log();
    let text = "1 of 1 replicas are in sync when shutting down.";
    assert!(log.contains(text), "{log}");
    let last = replica.client().call(&["GET", "last"]);
    assert_eq!(last.ok(), Some(Value::bulk("1")));
}

#[test]
fn shutdown_wait_times_out() {
    let (mut primary, replica) = shut_down_with_frozen_replica("1");
    let status = primary.wait_for_exit().expect("a clean exit");
    assert_eq!(status.code(), Some(0));
    let log = primary.log();
    let text = "0 of 1 replicas are in sync when shutting down.";
    assert!(
        log.contains(text) && log.contains("Lagging replica"),
        "{log}"
    );
    replica.thaw();
}

#[test]
fn a_primary_with_only_snapshots_lets_a_lagging_replica_resume_after_a_clean_restart() {
    let mut primary = TestNode::start_with(&["--save", "3600 1"]);
    let mut replica = TestNode::start();
    let proxy = replicate_through_proxy(&mut primary, &mut replica);
    wait_for_link(&replica);
    let mut client = primary.client();
    for line in ["DEBUG SET-ACTIVE-EXPIRE 0", "SET expired v PX 1"] {
        assert!(!client.line(line).expect("a reply").is_error());
    }
    assert!(wait_until(TIMEOUT, || field(&mut replica.client(), "db0")
        .contains("keys=1")));
    proxy.close();
    client.line("SET missed v").expect("OK");
    client
        .send(&["SHUTDOWN", "NOW"])
        .expect("the write to the socket succeeds");
    assert!(primary.wait_for_exit().is_some());
    primary.restart(&[]);
    proxy.open();
    // The key that expired is deleted through the stream.
    assert!(wait_until(TIMEOUT, || {
        let keys = field(&mut replica.client(), "db0");
        keys.starts_with("keys=1,expires=0")
    }));
    assert_same(&primary, &replica);
    assert_eq!(full_and_partial_syncs(&primary), (0, 1));
}

#[test]
fn replica_follows_a_primary_that_lost_data_and_quarantines_that_data() {
    let mut primary = TestNode::start();
    let mut replica = TestNode::start();
    primary.allow_lost_links();
    replica.allow_lost_links();
    replica.allow_warning("Quarantined");
    let quarantine = replica.dir().join("quarantine");
    let quarantined = |extension: &str| {
        let mut paths = std::fs::read_dir(&quarantine)
            .expect("a quarantine")
            .map(|entry| entry.expect("an entry").path());
        paths
            .find(|path| path.extension() == Some(extension.as_ref()))
            .expect("a file")
    };
    replica.client().line("SET own 1").expect("a reply");
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    assert!(!quarantine.exists(), "REPLICAOF requests the replacement");
    for line in ["SET saved 1", "SAVE", "SET unsaved 1"] {
        primary.client().line(line).expect("a reply");
    }
    assert_same(&primary, &replica);

    primary.restart(&[]);
    assert_same(&primary, &replica);
    let commands = std::fs::read_to_string(quarantined("resp")).expect("commands");
    assert!(commands.contains("unsaved"), "{commands}");

    primary.restart(&["--dbfilename", "absent.rdb"]);
    assert_same(&primary, &replica);
    let dir = Directory::new();
    std::fs::copy(quarantined("rdb"), dir.path("dump.rdb")).expect("a copy");
    let restored = TestNode::start_in(&dir, &[]);
    assert_eq!(
        restored.client().line("GET saved").expect("a reply"),
        Value::bulk("1")
    );
}

#[test]
fn only_a_replica_without_persistence_follows_if_it_cannot_quarantine() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let replicas = ["", "3600 1"].map(|save| {
        let mut replica = TestNode::start_with(&["--save", save]);
        replica.allow_lost_links();
        replica.allow_warning("quarantine");
        std::fs::write(replica.dir().join("quarantine"), "").expect("an obstacle");
        replicate_from(&replica, primary.address());
        replica
    });
    primary.client().line("SET only-copy 1").expect("a reply");
    replicas.iter().for_each(|it| assert_same(&primary, it));
    primary.restart(&["--dbfilename", "absent.rdb"]);
    let [cache, store] = &replicas;
    assert_same(&primary, cache);
    assert!(cache.log().contains("this node persists nothing"));
    let mut client = store.client();
    assert!(wait_until(TIMEOUT, || store
        .log()
        .contains("cannot quarantine")));
    assert_eq!(client.line("DBSIZE").expect("a reply"), Value::Integer(1));
    client
        .line("CONFIG SET quarantine-max-bytes 0")
        .expect("a reply");
    assert_same(&primary, store);
}

#[test]
fn a_primary_that_skips_a_command_of_its_aof_gives_up_its_history() {
    let mut primary = TestNode::start_with(&WITH_AOF);
    primary.allow_warning("kipped");
    for (line, is_continued) in [("SET a 1", true), ("DEBUG REPLICATE RENAME b c", false)] {
        let before = field(&mut primary.client(), "master_replid");
        for line in [line, "SET last 1"] {
            assert!(!primary.client().line(line).expect("a reply").is_error());
        }
        primary.restart(&[]);
        let mut client = primary.client();
        assert_eq!(client.line("GET last").expect("a reply"), Value::bulk("1"));
        assert_eq!(field(&mut client, "master_replid2") == before, is_continued);
    }
}
