//! `almandine failover`, `scale`, `rebalance`, `drain` and `remove`.

use almandine_tests::process::TestNode;
use almandine_tests::resp::Value;

use crate::fixture::{
    assert_refused, join, run, start_cluster, start_group, wait_for_status, wait_until_healthy,
    with_role,
};

#[test]
fn standalone_failover_repoints_all_replicas() {
    let primary = TestNode::start();
    let port = primary.address().port();
    assert_refused(port, "failover", "no replica that can take over");
    let replica = || TestNode::start_with(&["--replicaof", "127.0.0.1", &port.to_string()]);
    let mut nodes = [replica(), replica(), primary];
    nodes.iter_mut().for_each(TestNode::allow_lost_links);
    wait_until_healthy(port, 3);
    let chosen = nodes[1].address().to_string();
    run(
        nodes[0].address().port(),
        &format!("failover --to {chosen}"),
    )
    .success();
    let status = wait_until_healthy(port, 3);
    assert!(
        (1..3).all(|row| status["nodes"][row]["primary"] == *chosen),
        "{status:#}"
    );
    run(port, &format!("remove {chosen}")).success();
    assert!(nodes[1].wait_for_exit().is_some());
    wait_until_healthy(port, 2);
}

#[test]
fn group_shrinks_to_one_node_and_keeps_its_data() {
    let mut group = start_group(3, &["--ack-mode", "durable", "--min-insync", "2"]);
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let (port, last) = (group.port(primary), group.port(replicas[0]));
    group.call_ok(primary, "SET k v");
    assert_refused(
        port,
        &format!("remove --keep {last} --yes"),
        "writes need 1 replica",
    );
    assert_refused(port, &format!("remove {port}"), "pass --yes");
    run(port, &format!("drain {port} --dry-run")).success();
    assert_eq!(with_role(&group, "master"), [primary]);
    for node in 0..3 {
        group.call_ok(node, "CONFIG SET min-insync 1");
    }
    run(port, &format!("remove --keep {last} --yes")).success();
    for node in [primary, replicas[1]] {
        assert_eq!(group.wait_for_exit(node), Some(0));
    }
    wait_until_healthy(last, 1);
    assert_eq!(group.call_ok(replicas[0], "GETSET k w"), Value::bulk("v"));
}

#[test]
fn cluster_changes_only_when_the_plan_can_be_completed() {
    let mut cluster = start_cluster(3, 0, &[]);
    let (port, leaving) = (cluster.port(0), cluster.port(1));
    cluster.wait_until_ok();
    cluster.fill("key", 0..300);
    assert_refused(
        port,
        &format!("remove {leaving}"),
        "start 1 more node first",
    );
    assert_refused(port, "drain 1", "not a member");
    assert!(
        run(port, "scale --shards 4 --dry-run")
            .success()
            .contains("Move 4,096 slots")
    );
    assert_eq!(
        cluster.call_ok(0, "CLUSTER LAYOUT SHOW"),
        Value::bulk("state:none\r\n")
    );

    join(&mut cluster, 0, &[]);
    wait_until_healthy(port, 4);
    run(leaving, &format!("drain {leaving}")).success();
    wait_for_status(port, |status| {
        status["nodes"][3]["draining"] == true && status["nodes"][3]["vote"] == "learner"
    });
    run(port, &format!("drain --undo {leaving}")).success();
    wait_for_status(port, |status| status["nodes"][3]["draining"] == false);
    cluster.assert_filled("key", 0..300);
}

#[test]
fn spare_takes_the_place_of_a_removed_dead_replica() {
    let mut cluster = start_cluster(1, 2, &[]);
    let (port, dead) = (
        cluster.port(with_role(&cluster, "master")[0]),
        with_role(&cluster, "slave")[0],
    );
    let id = cluster.id(dead);
    let spare = join(&mut cluster, 0, &["--cluster-primaries", "0"]);
    wait_until_healthy(port, 4);
    cluster.kill(dead);
    wait_for_status(port, |status| {
        status["summary"].to_string().contains("is down")
    });
    run(port, &format!("remove 1 {id:.8}")).success();
    wait_until_healthy(port, 3);
    assert!(with_role(&cluster, "slave").contains(&spare));
}

#[test]
fn scale_in_counts_on_eviction_only_for_keys_that_the_policy_can_evict() {
    let cluster = start_cluster(
        2,
        0,
        &["--maxmemory", "64mb", "--maxmemory-policy", "volatile-lru"],
    );
    cluster.wait_until_ok();
    let keys = [
        ("b", cluster.owner_of(3300)),
        ("a", cluster.owner_of(15495)),
    ];
    for (key, node) in keys {
        cluster.call_ok(node, &format!("SETRANGE {key} 34000000 x"));
    }
    assert_refused(cluster.port(0), "scale --shards 1", "cannot be evicted");
    assert!(cluster.layout("SHOW").contains("state:none"));
    for (key, node) in keys {
        cluster.call_ok(node, &format!("EXPIRE {key} 3600"));
    }
    assert!(
        run(cluster.port(0), "scale --shards 1 --dry-run")
            .success()
            .contains("Evict keys")
    );
}

/// `group_shrinks_to_one_node_and_keeps_its_data` checks that a removed node exits with 0.
#[test]
fn systemd_restarts_a_crashed_node_but_not_a_removed_one() {
    let unit = include_str!("../../../deploy/almandine.service").lines();
    let rules = unit.filter(|it| it.starts_with("Restart=") || it.contains("ExitStatus="));
    assert_eq!(Vec::from_iter(rules), ["Restart=on-failure"]);
}
