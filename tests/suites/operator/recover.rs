//! `almandine recover`.

use almandine_tests::resp::Value;

use crate::fixture::{
    assert_refused, join, run, start_cluster, start_group, wait_for_status, wait_until_healthy,
    with_role,
};

#[test]
fn last_replica_of_a_group_takes_over_only_after_confirmation() {
    let mut group = start_group(3, &["--ack-mode", "durable", "--min-insync", "1"]);
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let port = group.port(replicas[0]);
    group.call_ok(primary, "SET k v");
    assert!(run(port, "recover").success().starts_with("Nothing to do"));
    group.kill(replicas[1]);
    group.kill(primary);
    wait_for_status(port, |status| {
        status["summary"].to_string().contains("quorum is lost")
    });
    assert_refused(port, "failover", "pass --yes");
    assert_refused(port, "recover", "pass --yes");
    assert!(with_role(&group, "master").is_empty());
    assert!(
        run(port, "recover --yes")
            .success()
            .contains("nothing, unless")
    );
    assert_eq!(group.call_ok(replicas[0], "GETSET k w"), Value::bulk("v"));
}

#[test]
fn keys_of_a_lost_shard_are_abandoned_only_on_request() {
    let mut cluster = start_cluster(3, 0, &[]);
    let (port, lost) = (cluster.port(0), cluster.port(2));
    join(&mut cluster, 0, &[]);
    wait_until_healthy(port, 4);
    cluster.kill(2);
    wait_for_status(port, |status| {
        status["summary"].to_string().contains("is down")
    });
    assert_refused(port, &format!("remove {lost}"), "almandine failover");
    assert_refused(port, "recover --yes", "--abandon-lost-shards");
    assert!(
        run(port, "recover --yes --abandon-lost-shards")
            .success()
            .contains("ALL KEYS")
    );
    run(port, &format!("remove {lost}")).success();
    wait_until_healthy(port, 3);
}

#[test]
fn a_survivor_without_the_replicas_that_it_requires_is_not_called_recovered() {
    let mut group = start_group(3, &["--ack-mode", "durable", "--min-insync", "2"]);
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    group.kill(replicas[1]);
    group.kill(primary);
    let port = group.port(replicas[0]);
    wait_for_status(port, |status| {
        status["summary"].to_string().contains("quorum is lost")
    });
    let output = run(port, "recover --yes").success();
    assert!(
        output.contains("`CONFIG SET min-insync 1`") && !output.contains("Recovered"),
        "{output}"
    );
}
