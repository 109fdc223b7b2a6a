//! After a restart, primaries and replicas resume replication from their persisted offset.

use std::time::{Duration, Instant};

use almandine_tests::contents::{fill, samples};
use almandine_tests::load::Load;
use almandine_tests::process::{Running, TestNode, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys;

use crate::stage::{
    PATIENCE, assert_same, field, follow, follow_through_proxy, syncs, wait_for_link,
    wait_for_offset,
};

const WITH_FILE: [&str; 2] = ["--appendonly", "yes"];
/// Large enough for all writes made while a replica restarts on a busy host.
const LARGE_BACKLOG: [&str; 2] = ["--repl-backlog-size", "256mb"];

/// Starts a node with an AOF that is allowed to have a torn tail.
fn with_file() -> TestNode {
    let mut node = TestNode::start_with(&WITH_FILE);
    node.announce_torn_end();
    node
}

#[test]
fn a_replica_that_was_killed_goes_on_where_its_file_ends() {
    let mut primary = TestNode::start_with(&LARGE_BACKLOG);
    let mut replica = with_file();
    primary.announce_lost_links();
    replica.announce_lost_links();
    fill(&mut primary.client(), &samples());
    follow(&replica, primary.address());
    wait_for_link(&replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    for life in 1..=3 {
        let load = Load::begin(primary.address(), life, &primary.identity());
        wait_for_link(&replica);
        replica.restart(&["--replicaof", &replicaof]);
        wait_for_link(&replica);
        assert!(load.end() > 0);
        assert_same(&primary, &replica);
        assert_eq!(
            syncs(&primary),
            (1, life as i64),
            "only what was missed is sent"
        );
    }
}

#[test]
fn a_primary_that_was_killed_is_followed_on_by_who_has_no_more_than_its_file() {
    let mut primary = with_file();
    let mut replica = TestNode::start();
    primary.announce_lost_links();
    replica.announce_lost_links();
    fill(&mut primary.client(), &samples());
    follow(&replica, primary.address());
    wait_for_link(&replica);
    for life in 1..=3 {
        let load = Load::begin(primary.address(), life, &primary.identity());
        wait_for_link(&replica);
        assert!(load.end() > 0);
        wait_for_offset(&primary, &replica);
        // The reply proves that the write is in the AOF.
        primary.client().call(&["SET", "last", "1"]).expect("OK");
        wait_for_offset(&primary, &replica);
        primary.restart(&[]);
        wait_for_link(&replica);
        primary.client().call(&["SET", "next", "1"]).expect("OK");
        assert_same(&primary, &replica);
        assert_eq!(
            syncs(&primary),
            (0, 1),
            "life {life}: nothing is copied again"
        );
    }
}

#[test]
fn a_replica_that_was_away_when_the_primary_was_killed_gets_what_it_missed_from_the_file() {
    let mut primary = with_file();
    let mut replica = TestNode::start();
    let proxy = follow_through_proxy(&mut primary, &mut replica);
    wait_for_link(&replica);
    fill(&mut primary.client(), &samples());
    wait_for_offset(&primary, &replica);
    proxy.close();
    primary.client().call(&["SET", "missed", "1"]).expect("OK");
    primary.restart(&[]);
    primary.client().call(&["SET", "next", "1"]).expect("OK");
    proxy.open();
    assert_same(&primary, &replica);
    assert_eq!(syncs(&primary), (0, 1));
}

/// Returns the time from now until replication has resumed.
fn resumption(primary: &Running, replica: &Running, syncs_before: i64) -> Duration {
    let began = Instant::now();
    let (mut above, mut below) = (primary.client(), replica.client());
    let flows = wait_until(PATIENCE, || {
        field(&mut below, "master_link_status") == "up"
            && field(&mut above, "slave0").contains("state=online")
            && syncs(primary).1 > syncs_before
    });
    assert!(flows, "the replica says:\n{}", replica.log());
    began.elapsed()
}

/// Takes at most a second on an idle host. `--nocapture` shows the times.
#[test]
fn the_stream_flows_again_soon_whoever_was_killed() {
    let mut primary = with_file();
    let mut replica = with_file();
    primary.announce_lost_links();
    replica.announce_lost_links();
    fill(&mut primary.client(), &samples());
    follow(&replica, primary.address());
    wait_for_link(&replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    for life in 0..5 {
        wait_for_offset(&primary, &replica);
        let (full, partial) = syncs(&primary);
        assert_eq!(full, i64::from(life == 0), "nothing is copied again");
        replica.restart(&["--replicaof", &replicaof]);
        let of_replica = resumption(&primary, &replica, partial);
        assert_eq!(syncs(&primary), (full, partial + 1));
        wait_for_offset(&primary, &replica);
        primary.restart(&[]);
        let of_primary = resumption(&primary, &replica, 0);
        assert_eq!(syncs(&primary), (0, 1));
        eprintln!("killed: the replica {of_replica:?}, the primary {of_primary:?}");
        for took in [of_replica, of_primary] {
            assert!(took < Duration::from_secs(15), "{took:?}");
        }
    }
    assert_same(&primary, &replica);
}

/// The manifest of an AOF enabled at runtime also records the replication ID.
#[test]
fn a_file_that_was_begun_late_is_known_to_replicas_too() {
    let mut primary = TestNode::start();
    let mut replica = TestNode::start();
    primary.announce_lost_links();
    replica.announce_lost_links();
    follow(&replica, primary.address());
    wait_for_link(&replica);
    let mut client = primary.client();
    client.line("CONFIG SET appendonly yes").expect("OK");
    let has_begun = wait_until(PATIENCE, || {
        field(&mut client, "aof_enabled") == "1"
            && field(&mut client, "aof_rewrite_in_progress") == "0"
            && field(&mut client, "aof_rewrite_scheduled") == "0"
    });
    assert!(has_begun);
    client.line("SET k v").expect("OK");
    wait_for_offset(&primary, &replica);
    primary.restart(&WITH_FILE);
    assert_same(&primary, &replica);
    assert_eq!(syncs(&primary), (0, 1));
}

/// Sends SIGTERM to a primary whose replica is frozen and lagging.
fn end_with_a_frozen_replica(timeout: &str) -> (TestNode, TestNode) {
    let mut primary = TestNode::start_with(&["--shutdown-timeout", timeout]);
    let mut replica = TestNode::start();
    primary.announce("Lagging replica");
    replica.announce_lost_links();
    follow(&replica, primary.address());
    wait_for_link(&replica);
    replica.freeze();
    primary.client().call(&["SET", "last", "1"]).expect("OK");
    sys::signal(primary.pid(), libc::SIGTERM).expect("it runs");
    let is_waiting = || {
        let log = primary.log();
        log.contains("Waiting for replicas before shutting down.")
    };
    assert!(wait_until(PATIENCE, is_waiting), "{}", primary.log());
    (primary, replica)
}

#[test]
fn a_primary_that_ends_waits_for_its_replicas() {
    let (mut primary, replica) = end_with_a_frozen_replica("600");
    assert!(primary.has_ended().is_none());
    replica.thaw();
    let status = primary.wait_for_end().expect("it ends");
    assert_eq!(status.code(), Some(0));
    let log = primary.log();
    let text = "1 of 1 replicas are in sync when shutting down.";
    assert!(log.contains(text), "{log}");
    let last = replica.client().call(&["GET", "last"]);
    assert_eq!(last.ok(), Some(Value::bulk("1")));
}

#[test]
fn a_primary_that_ends_does_not_wait_for_ever() {
    let (mut primary, replica) = end_with_a_frozen_replica("1");
    let status = primary.wait_for_end().expect("it ends");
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
    let proxy = follow_through_proxy(&mut primary, &mut replica);
    wait_for_link(&replica);
    let mut client = primary.client();
    for line in ["DEBUG SET-ACTIVE-EXPIRE 0", "SET expired v PX 1"] {
        assert!(!client.line(line).expect("a reply").is_error());
    }
    assert!(wait_until(PATIENCE, || field(&mut replica.client(), "db0")
        .contains("keys=1")));
    proxy.close();
    client.line("SET missed v").expect("OK");
    client.send(&["SHUTDOWN", "NOW"]).expect("sent");
    assert!(primary.wait_for_end().is_some());
    primary.restart(&[]);
    proxy.open();
    // The key that expired is deleted through the stream.
    assert!(wait_until(PATIENCE, || {
        let keys = field(&mut replica.client(), "db0");
        keys.starts_with("keys=1,expires=0")
    }));
    assert_same(&primary, &replica);
    assert_eq!(syncs(&primary), (0, 1));
}
