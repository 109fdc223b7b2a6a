//! Dead members, the placement of voters, readiness and merges.

use std::time::Duration;

use almandine_tests::cluster::{ClusterMode, Plan};
use almandine_tests::maintenance::replacement;
use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

use crate::availability::{assert_serves, count_members, group, group_plan};

#[test]
fn a_group_survives_the_replacement_of_every_node() {
    replacement::run(ClusterMode::Group, 2, 1, |line| eprintln!("{line}"));
}

#[test]
fn a_cluster_survives_the_replacement_of_every_node() {
    replacement::run(ClusterMode::Cluster, 1, 2, |line| eprintln!("{line}"));
}

#[test]
fn a_group_that_shrinks_from_five_to_three_survives_another_failure() {
    let (mut group, primary) = group(group_plan(&[]), 5);
    group.wait("five voters", |it| {
        count_members(it, primary, " voter ") == 5
    });
    group.kill((primary + 1) % 5);
    group.kill((primary + 2) % 5);
    group.wait("the demotion of the dead voters", |it| {
        it.running()
            .iter()
            .all(|&number| count_members(it, number, "learner failed") == 2)
    });
    group.kill(primary);
    assert_serves(&group, group.wait_for_primary_except(None));
}

#[test]
fn a_restarted_node_is_not_ready_while_the_quorum_needs_every_running_node() {
    let (mut group, primary) = group(group_plan(&[]), 3);
    let (dead, restarted) = ((primary + 1) % 3, (primary + 2) % 3);
    group.kill(dead);
    group.start_with_seeds(restarted);
    group.wait("the sync", |it| {
        it.passes_probe(restarted, "/replica") && it.passes_probe(primary, "/readyz")
    });
    assert!(!wait_until(Duration::from_secs(1), || group
        .passes_probe(restarted, "/readyz")));
    // This field counts the voters that can still fail without a loss of quorum.
    assert_eq!(group.group_field(restarted, "group_spare_voters"), "0");
    group.start_with_seeds(dead);
    group.wait_until_ready();
}

#[test]
fn a_removed_primary_returns_as_a_replica() {
    let (mut group, former) = group(group_plan(&[]), 4);
    let id = group.id(former);
    group.kill(former);
    let primary = group.wait_for_primary_except(None);
    group.wait_for_reply(primary, &format!("CLUSTER FORGET {id}"), &Value::ok());
    assert_eq!(group.members(primary).len(), 3);
    group.start_with_seeds(former);
    group.wait("the former primary to rejoin", |it| {
        it.members(primary).len() == 4 && it.passes_probe(former, "/replica")
    });
    assert_serves(&group, group.wait_for_primary_except(None));
}

#[test]
fn voters_span_zones_and_every_node_lists_every_replica() {
    // Without pings, the replication offset of an empty cluster stays 0.
    let args = [
        "--cluster-primaries",
        "3",
        "--cluster-replicas",
        "2",
        "--repl-ping-replica-period",
        "3600",
    ];
    let cluster = Plan::new().args(&args).start_seeded(9);
    cluster.wait("CLUSTER SLOTS to agree", |it| {
        (1..9).all(|number| it.call(number, "CLUSTER SLOTS") == it.call(0, "CLUSTER SLOTS"))
    });
    let votes = |number| {
        cluster
            .members(number)
            .iter()
            .any(|line| line.contains(&cluster.id(number)) && line.contains(" voter "))
    };
    let mut numbers: Vec<usize> = (0..9).collect();
    numbers.sort_by_cached_key(|&number| !votes(number));
    for (rank, &number) in numbers.iter().enumerate() {
        cluster.call_ok(
            number,
            &format!("CONFIG SET availability-zone z{}", rank / 3),
        );
    }
    cluster.wait("voters in all zones", |it| {
        let mut counts =
            [0, 1, 2].map(|zone| count_members(it, 0, &format!("voter up zone=z{zone}")));
        counts.sort_unstable();
        counts == [1, 2, 2]
    });
}

#[test]
fn clusters_that_were_built_shard_by_shard_merge_with_their_data() {
    let mut cluster = Plan::new().start(6);
    cluster.allow_warning("the server at the primary's address");
    let shards = [
        (0, "0 5460", "b"),
        (2, "5461 10922", "c"),
        (4, "10923 16383", "a"),
    ];
    for (primary, slots, key) in shards {
        cluster.call_ok(primary, &format!("CLUSTER ADDSLOTSRANGE {slots}"));
        cluster.meet(primary + 1, primary);
        cluster.call_ok(
            primary + 1,
            &format!("CLUSTER REPLICATE {}", cluster.id(primary)),
        );
        cluster.wait_for_reply(primary, &format!("SET {key} 1"), &Value::ok());
    }
    cluster.meet(2, 0);
    cluster.meet(4, 0);
    cluster.wait_for_topology("one cluster", |it| {
        it.slot_count() == 16384 && it.replicas().count() == 3
    });
    for (primary, _, key) in shards {
        cluster.wait_for_reply(
            primary,
            &format!("COPY {key} {{{key}}}2 REPLACE"),
            &Value::Integer(1),
        );
        cluster.wait_for_reply(primary + 1, "DBSIZE", &Value::Integer(2));
    }
}

#[test]
fn a_forgotten_voter_that_returns_votes_again() {
    let (mut group, primary) = group(group_plan(&[]), 3);
    let replica = (primary + 1) % 3;
    let forget = format!("CLUSTER FORGET {}", group.id(replica));
    group.kill(replica);
    group.wait("the replica to be marked as failed", |it| {
        count_members(it, primary, " failed") == 1
    });
    group.wait_for_reply(primary, &forget, &Value::ok());
    group.start_with_seeds(replica);
    group.wait("three voters", |it| {
        count_members(it, primary, " voter up") == 3
    });
}

#[test]
fn a_seed_that_has_lost_its_disk_and_knows_no_other_node_rejoins() {
    let mut cluster = Plan::new()
        .args(&["--cluster-primaries", "1", "--cluster-replicas", "2"])
        .start_seeded(3);
    let seed = (cluster.wait_for_primary_except(None) + 1) % 3;
    let seeds = cluster.seeds();
    let itself = seeds.split(',').nth(seed).expect("every node is a seed");
    cluster.kill(seed);
    cluster.erase(seed).expect("the files can be removed");
    cluster
        .restart_with(seed, &["--cluster-seeds", itself])
        .expect("the node starts");
    cluster.wait("two replicas", |it| {
        count_members(it, seed, "replica voter up") == 2
    });
}
