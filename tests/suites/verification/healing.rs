//! A replica whose key counts differ quarantines its data and resyncs, and the alert remains.

use std::fs;
use std::time::{Duration, Instant};

use almandine_tests::cluster::Cluster;
use almandine_tests::golden::{read_tree, write_tree};
use almandine_tests::resp::Value;
use almandine_tests::sys::Tmpfs;

use crate::fixture::{run, start_group, wait_for_status, wait_until_healthy, with_role};
use crate::verification::verify::{quarantined_keys, wait_for_mismatch, write};

const MISMATCH_FILE: &str = "nodes.conf.mismatch";
const HEALED_FILE: &str = "nodes.conf.healed";

/// Starts a group with three keys, and returns it with its primary and its replicas.
fn group(count: usize, args: &str) -> (Cluster, usize, Vec<usize>) {
    let args = format!("--enable-debug-command yes {args}");
    let mut group = start_group(count, &Vec::from_iter(args.split_whitespace()));
    group.allow_warning("differs from its primary");
    let primary = with_role(&group, "master")[0];
    let replicas = with_role(&group, "slave");
    write(&group, primary, &["MSET a 1 b 2 c 3"]);
    (group, primary, replicas)
}

#[track_caller]
fn wait_for_keys(group: &Cluster, node: usize, count: i64) {
    group.wait("the keys", |group| {
        group.call(node, "DBSIZE") == Value::Integer(count)
    });
}

#[track_caller]
fn wait_for_removal(group: &Cluster, node: usize, file: &str) {
    group.wait(file, |group| !group.dir(node).path(file).exists());
}

/// Restarts a node of a pair with one of its directories on a volume of `bytes`.
fn move_to_volume(group: &mut Cluster, node: usize, dir: &str, bytes: u64) -> Tmpfs {
    let dir = group.dir(node).path(dir);
    group.kill(node);
    let original = read_tree(&dir);
    let volume = Tmpfs::mount(&dir, bytes);
    write_tree(&dir, &original);
    group.restart(node).expect("the node restarts");
    // The only problem may be that the volume is small.
    wait_for_status(group.port(node), |status| {
        let warnings = status["warnings"].as_array();
        warnings.is_some_and(|all| {
            all.iter().all(|it| {
                it["severity"] == "note" || it["message"].to_string().contains("free disk space")
            })
        })
    });
    volume
}

#[test]
fn both_replicas_heal_and_the_alert_lasts_until_it_is_dismissed() {
    let (mut group, primary, replicas) = group(3, "--ack-mode durable --appendonly yes");
    group.call_ok(primary, "DEBUG POPULATE 10");
    for &replica in &replicas {
        wait_for_mismatch(&group, replica, "healed");
        wait_for_removal(&group, replica, MISMATCH_FILE);
        assert_eq!(quarantined_keys(&group, replica), [3]);
    }
    group.call_ok(primary, "BGREWRITEAOF");
    group.kill(replicas[0]);
    group.restart(replicas[0]).expect("the node restarts");
    wait_for_status(group.port(primary), |status| {
        let nodes = status["nodes"].as_array();
        nodes.is_some_and(|nodes| nodes.iter().all(|node| node["state"] == "up"))
            && status["health"] == "degraded"
            && status["warnings"].to_string().contains("is equal again")
    });
    group.wait("a write", |group| {
        !group.call(primary, "SET d 4").is_error()
    });
    group.kill(primary);
    group.wait("a failover", |group| !with_role(group, "master").is_empty());
    for &node in &replicas {
        wait_for_keys(&group, node, 14);
        assert_eq!(group.group_field(node, "replica_mismatch"), "healed");
        assert!(
            group
                .group_field(node, "replica_mismatch_reason")
                .contains("3 keys here and 13")
        );
        let file = group.group_field(node, "replica_mismatch_file");
        assert!(group.dir(node).path("quarantine").join(file).is_file());
        group.call_ok(node, "REPLCONF VERIFY DISMISS");
        wait_for_removal(&group, node, HEALED_FILE);
    }
    group.restart(primary).expect("the node restarts");
    wait_until_healthy(group.port(primary), 3);
}

#[test]
fn a_recurring_mismatch_is_paced_and_keeps_the_first_and_the_last_file() {
    // Without pings, every mismatch is at the same offset.
    let (mut group, _, replicas) =
        group(2, "--quarantine-max-bytes 1 --repl-ping-replica-period 600");
    group.allow_warning("is only 1 byte");
    group.allow_warning("Removed a quarantine file");
    let replica = replicas[0];
    let started = Instant::now();
    for line in ["SET x 1", "MSET x 1 y 1"] {
        group.write_on_replica(replica, &[line]);
        wait_for_keys(&group, replica, 3);
    }
    assert!(started.elapsed() > Duration::from_secs(6));
    group.write_on_replica(replica, &["MSET x 1 y 1 z 1"]);
    wait_for_mismatch(&group, replica, "key-counts");
    group.call_ok(replica, "REPLCONF VERIFY RESYNC");
    wait_for_mismatch(&group, replica, "healed");
    let mut counts = quarantined_keys(&group, replica);
    counts.sort_unstable();
    assert_eq!(counts, [4, 6]);
}

#[test]
fn without_a_limit_no_quarantine_file_is_removed() {
    let (group, _, replicas) = group(2, "");
    let replica = replicas[0];
    let (node, replid) = ("a".repeat(40), "b".repeat(40));
    let dir = group.dir(replica).path("quarantine");
    fs::create_dir(&dir).expect("a directory");
    // Two sparse files, because even a limit spares the largest snapshot.
    let earlier = [1, 2].map(|time| dir.join(format!("{node}-{replid}-0-9-{time}.rdb")));
    for path in &earlier {
        let file = fs::File::create(path).expect("a file");
        file.set_len(2 << 30).expect("a sparse file");
    }
    group.write_on_replica(replica, &["SET x 1"]);
    wait_for_mismatch(&group, replica, "healed");
    assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 3);
}

#[test]
fn a_replica_that_cannot_quarantine_keeps_its_data_and_replicates() {
    let (mut group, primary, replicas) = group(2, "");
    group.allow_warning("Cannot quarantine");
    let replica = replicas[0];
    let obstacle = group.dir(replica).path("quarantine");
    fs::write(&obstacle, "").expect("a file");
    group.write_on_replica(replica, &["SET only-here v"]);
    group.wait("an attempt", |group| {
        group.node(replica).log().contains("Cannot quarantine")
    });
    write(&group, primary, &["SET d 4"]);
    wait_for_keys(&group, replica, 5);
    fs::remove_file(obstacle).expect("a file");
    wait_for_mismatch(&group, replica, "healed");
    assert_eq!(quarantined_keys(&group, replica), [5]);
}

#[test]
#[ignore = "needs root"]
fn a_replica_whose_resync_does_not_fit_keeps_its_data_and_replicates() {
    let (mut group, primary, replicas) = group(2, "--appendonly yes --rdbcompression no");
    group.allow_warning("Cannot heal");
    let replica = replicas[0];
    write(&group, primary, &["SETRANGE large 4000000 x"]);
    // The AOF is small, and the snapshot that is to become its base is not.
    let _volume = move_to_volume(&mut group, replica, "appendonlydir", 3_000_000);
    group.write_on_replica(replica, &["SET only-here v"]);
    group.wait("an attempt", |group| {
        group.node(replica).log().contains("Cannot heal")
    });
    write(&group, primary, &["DEL large", "MSET d 4 e 5"]);
    wait_for_mismatch(&group, replica, "healed");
    assert_eq!(quarantined_keys(&group, replica), [6]);
}

#[test]
#[ignore = "needs root"]
fn healing_fills_a_volume_only_once_and_resumes_when_there_is_space() {
    let (mut group, primary, replicas) = group(2, "--rdbcompression no");
    group.allow_warning("Cannot heal");
    group.allow_warning("Cannot quarantine");
    let replica = replicas[0];
    let _volume = move_to_volume(&mut group, replica, "", 50_000_000);
    write(&group, primary, &["SETRANGE large 30000000 x"]);
    group.write_on_replica(replica, &["SET only-here v"]);
    group.wait("the second attempt", |group| {
        group.node(replica).log().contains("no more free space")
    });
    assert_eq!(group.node(replica).log().matches("Cannot heal").count(), 1);
    write(&group, primary, &["DEL large"]);
    wait_for_mismatch(&group, replica, "healed");
}

#[test]
fn a_crash_at_the_end_of_healing_keeps_the_first_file() {
    let (mut group, _, replicas) = group(2, "--quarantine-max-bytes 1 --appendonly yes");
    group.allow_warning("is only 1 byte");
    let replica = replicas[0];
    let mismatch = group.dir(replica).path(MISMATCH_FILE);
    let saved = group.dir(replica).path("saved");
    group.call_ok(replica, "CONFIG SET replica-auto-heal no");
    group.write_on_replica(replica, &["SET precious 1"]);
    group.wait("the file", |_| fs::hard_link(&mismatch, &saved).is_ok());
    group.call_ok(replica, "CONFIG SET replica-auto-heal yes");
    wait_for_mismatch(&group, replica, "healed");
    wait_for_removal(&group, replica, MISMATCH_FILE);
    let first = group.group_field(replica, "replica_mismatch_file");
    group.kill(replica);
    // As if the node had died just after it replaced its AOF.
    fs::rename(saved, mismatch).expect("a file");
    fs::remove_file(group.dir(replica).path(HEALED_FILE)).expect("a file");
    group.restart(replica).expect("the node restarts");
    wait_for_mismatch(&group, replica, "healed");
    assert_eq!(group.group_field(replica, "replica_mismatch_file"), first);
    group.write_on_replica(replica, &["MSET x 1 y 1"]);
    wait_for_keys(&group, replica, 3);
    let mut counts = quarantined_keys(&group, replica);
    counts.sort_unstable();
    assert_eq!(counts, [4, 5]);
}

#[test]
fn a_restart_with_a_mismatch_file_ends_in_an_alert() {
    let (mut group, _, replicas) = group(2, "--appendonly no");
    let replica = replicas[0];
    // The node died after its resync, before it with equal counts, and before it with other counts.
    for (files, line) in ["SET a 1", "SET a other", "SET x 1"]
        .into_iter()
        .enumerate()
    {
        for line in ["CONFIG SET replica-read-only no", line] {
            group.call_ok(replica, line);
        }
        group.wait("a save", |group| !group.call(replica, "SAVE").is_error());
        group.kill(replica);
        // Release 0.4.0 wrote the same.
        let text = "key-counts: database 0 has 4 keys here and 3 on the primary, at offset 7\n";
        fs::write(group.dir(replica).path(MISMATCH_FILE), text).expect("a file");
        group.restart(replica).expect("the node restarts");
        wait_for_mismatch(&group, replica, "healed");
        wait_for_removal(&group, replica, MISMATCH_FILE);
        assert_eq!(group.call(replica, "GET a"), Value::bulk("1"));
        assert_eq!(quarantined_keys(&group, replica).len(), files);
        group.call_ok(replica, "REPLCONF VERIFY DISMISS");
        wait_for_removal(&group, replica, HEALED_FILE);
    }
}

#[test]
fn a_group_recovers_if_its_primary_dies_while_both_replicas_differ() {
    for returns in [true, false] {
        let (mut group, primary, replicas) = group(
            3,
            "--ack-mode durable --appendonly yes --replica-auto-heal no",
        );
        group.call_ok(primary, "DEBUG REPLICATE SET d 4");
        for &replica in &replicas {
            wait_for_mismatch(&group, replica, "key-counts");
        }
        group.kill(primary);
        for &replica in &replicas {
            group.call_ok(replica, "CONFIG SET replica-auto-heal yes");
        }
        if returns {
            group.restart(primary).expect("the node restarts");
        } else {
            let port = group.port(replicas[0]);
            wait_for_status(port, |status| {
                status["warnings"].to_string().contains("is down")
            });
            let output = run(port, "recover --yes");
            assert!(output.succeeded(), "{output:?}");
            assert!(output.err.contains("is known to differ from its primary"));
        }
        group.wait("a write", |group| {
            let mut primaries = with_role(group, "master").into_iter();
            primaries.any(|node| group.call(node, "GETSET a 1") == Value::bulk("1"))
        });
    }
}
