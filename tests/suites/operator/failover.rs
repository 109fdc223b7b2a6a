//! `almandine failover` when the primary is down or cannot serve.

use almandine_tests::resp::Value;

use crate::fixture::{
    assert_refused, run, start_cluster, start_group, wait_for_status, wait_until_healthy, with_role,
};

#[test]
fn a_durable_pair_fails_over_in_both_directions_and_loses_nothing() {
    let durable = [
        "--ack-mode",
        "durable",
        "--min-insync",
        "1",
        "--appendonly",
        "yes",
    ];
    let mut pair = start_group(2, &durable);
    let mut primary = with_role(&pair, "master")[0];
    for (round, victim) in ["primary", "primary", "replica"].into_iter().enumerate() {
        pair.call_ok(primary, "INCR count");
        let victim = if victim == "primary" {
            primary
        } else {
            1 - primary
        };
        pair.kill(victim);
        primary = 1 - victim;
        // The survivor cannot know that the other node is down, and has not served alone.
        assert_refused(pair.port(primary), "failover", "pass --yes");
        run(pair.port(primary), "failover --yes").success();
        let count = pair.call_ok(primary, "INCRBY count 0");
        assert_eq!(count, Value::Integer(round as i64 + 1));
        pair.restart(victim).expect("the node starts");
        wait_until_healthy(pair.port(primary), 2);
    }
}

#[test]
fn an_async_pair_names_the_loss_and_asks() {
    let mut pair = start_group(2, &[]);
    let (primary, replica) = (with_role(&pair, "master")[0], with_role(&pair, "slave")[0]);
    pair.call_ok(primary, "SET k v");
    pair.call_ok(primary, "WAIT 1 0");
    pair.kill(primary);
    let port = pair.port(replica);
    assert!(
        run(port, "failover --dry-run")
            .success()
            .contains(" s of writes")
    );
    assert_refused(port, "failover", "pass --yes");
    assert!(with_role(&pair, "master").is_empty());
    run(port, "failover --yes").success();
    assert_eq!(pair.call_ok(replica, "GETSET k w"), Value::bulk("v"));
    assert_refused(port, "failover", "has no replica that can take over");
}

#[test]
fn a_restarted_replica_gives_the_age_of_its_files_and_not_its_uptime() {
    let mut pair = start_group(2, &["--appendonly", "yes", "--appendfsync", "always"]);
    let (primary, replica) = (with_role(&pair, "master")[0], with_role(&pair, "slave")[0]);
    pair.call_ok(primary, "SET k v");
    pair.call_ok(primary, "WAITAOF 0 1 0");
    pair.kill(replica);
    pair.kill(primary);
    let an_hour_ago = std::time::SystemTime::now() - std::time::Duration::from_secs(3600);
    let files = std::fs::read_dir(pair.dir(replica).path("appendonlydir")).expect("an AOF");
    for file in files.flatten() {
        let aged = std::fs::File::open(file.path()).and_then(|it| it.set_modified(an_hour_ago));
        aged.expect("a file of this user");
    }
    pair.restart(replica).expect("the node starts");
    let plan = run(pair.port(replica), "failover --dry-run").success();
    assert!(plan.contains("since it wrote its files 36"), "{plan}");
}

#[test]
fn only_the_shard_that_is_down_gets_a_new_primary() {
    let mut cluster = start_cluster(2, 1, &[]);
    for replica in with_role(&cluster, "slave") {
        cluster.call_ok(replica, "CONFIG SET cluster-replica-no-failover yes");
    }
    wait_for_status(cluster.port(0), |it| it["health"] == "degraded");
    let primaries = with_role(&cluster, "master");
    cluster.kill(primaries[0]);
    let port = cluster.port(primaries[1]);
    wait_for_status(port, |it| it["summary"].to_string().contains("is down"));
    let output = run(port, "failover --yes");
    assert!(output.succeeded(), "{output:?}");
    assert!(output.err.contains("is not meant to be promoted"));
    let after = with_role(&cluster, "master");
    assert!(
        after.len() == 2 && after.contains(&primaries[1]),
        "{after:?}"
    );
    wait_for_status(port, |it| it["health"] == "degraded");
}

#[test]
fn a_group_reports_a_removed_member_until_an_operator_accepts_its_size() {
    let mut group = start_group(4, &["--cluster-dead-member-timeout", "1000"]);
    group.wait("the size to be recorded", |it| {
        it.group_field(0, "group_recorded_size") == "4"
    });
    let port = group.port(with_role(&group, "master")[0]);
    group.kill(with_role(&group, "slave")[0]);
    wait_for_status(port, |it| it["summary"].to_string().contains("3 of its 4"));
    assert!(run(port, "history").success().contains("stayed down"));
    run(port, "remove --missing").success();
    wait_until_healthy(port, 3);
}

#[test]
fn a_node_that_an_operator_removes_while_another_is_down_is_not_missing() {
    let mut group = start_group(5, &[]);
    let primary = with_role(&group, "master")[0];
    group.wait("the size to be recorded", |it| {
        it.group_field(primary, "group_recorded_size") == "5"
    });
    let (port, replicas) = (group.port(primary), with_role(&group, "slave"));
    group.kill(replicas[0]);
    run(port, &format!("remove {}", group.host_port(replicas[1]))).success();
    assert_eq!(group.wait_for_exit(replicas[1]), Some(0));
    for node in group.running() {
        group.call_ok(node, "CONFIG SET cluster-dead-member-timeout 1000");
    }
    wait_for_status(port, |it| it["summary"].to_string().contains("3 of its 4"));
}
