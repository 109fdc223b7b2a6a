//! The long runs of the control plane's simulator, for `.ci/long-tests`. `almandine-control-plane` runs more schedules.
//!
//! A schedule is one simulated run, determined by its seed. A rule is a safety check of the server that the simulator
//! can disable.

mod meta_store;

use almandine_cluster::planted::Bug;
use almandine_control_plane::{
    Summary, failover_after_faults, form_group, grow_and_lose_zone, idle, lose_every_set_of_nodes,
    run_many,
};

/// Fixed for reproducibility; `.ci/explore` tries new seeds.
const SEEDS: std::ops::Range<u64> = 1000..3_000;

#[test]
fn every_schedule_is_safe_and_converges() {
    let Summary { failures, stats } = run_many(SEEDS, None);
    assert!(stats.failovers > 1000, "{stats:?}");
    assert!(stats.planned > 20 && stats.freezes > 500, "{stats:?}");
    if let Some((seed, reason)) = failures.first() {
        panic!(
            "{} schedules failed, the first: {reason}\nto reproduce: cargo run -p almandine-control-plane -- --schedules 1 --seed {seed}",
            failures.len()
        );
    }
}

#[test]
fn every_layout_survives_every_loss_that_status_has_not_called_fatal() {
    let seed = almandine_tests::seed();
    let report =
        lose_every_set_of_nodes(7, seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    eprintln!("{report}");
    assert_eq!(report.layouts, 73);
    assert!(
        report.served > report.announced && report.announced > 0,
        "{report}"
    );
}

/// More than three nodes may first form several groups, and then have to unite them.
#[test]
fn seven_seeds_form_one_group_promptly() {
    for seed in 0..1000 {
        let outcome = form_group(seed, 7);
        assert!(matches!(outcome, Ok(..20_000)), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn earlier_faults_do_not_slow_a_failover() {
    let mut proposals = Vec::new();
    for seed in 0..150 {
        eprintln!("seed {seed}");
        if let Some((proposed, serving)) = failover_after_faults(seed).expect("the schedule passes")
        {
            assert!(
                proposed < 800 && serving <= 2000,
                "{proposed}, {serving} ms"
            );
            proposals.push(proposed);
        }
    }
    proposals.sort_unstable();
    assert!(proposals[proposals.len() / 2] < 600, "{proposals:?}");
}

/// A planted bug must cause a failure within this many schedules.
const MAX_SCHEDULES: u64 = 10_000;
const BATCH_SIZE: u64 = 50;
/// For each of [`Bug::CONTROL_PLANE`], a seed that fails with it. The regular search follows them, but may not find a rare failure. If a
/// change outdates one, search further with `almandine-control-plane --plant BUG --schedules 50000`.
const KNOWN_SEEDS: [u64; Bug::CONTROL_PLANE.len()] = [
    1108, 5331, 1262, 1674, 1001, 1036, 1017, 1161, 1263, 1674, 1436, 1120, 1161, 1010, 1229, 1002,
    1022, 1834, 1054, 1649, 5190, 3397, 1173, 1042, 1004, 1069, 1042, 1069, 1029, 3373, 3373, 1229,
    1085, 1037, 1292, 1207, 1003, 1071, 1012, 1587, 1305, 2262,
];

/// Returns whether any schedule fails with `bug` planted.
fn is_detected(bug: Bug) -> bool {
    let batches = (0..MAX_SCHEDULES / BATCH_SIZE).map(|batch| SEEDS.start + batch * BATCH_SIZE);
    let known = Bug::CONTROL_PLANE
        .iter()
        .zip(KNOWN_SEEDS)
        .filter(|it| *it.0 == bug);
    known
        .map(|(_, seed)| seed..seed + 1)
        .chain(batches.map(|start| start..start + BATCH_SIZE))
        .map(|seeds| run_many(seeds, Some(bug)))
        .any(|summary| !summary.failures.is_empty())
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "needs a debug build")]
fn each_planted_bug_is_found() {
    let undetected: Vec<&Bug> = Bug::CONTROL_PLANE
        .iter()
        .filter(|bug| !is_detected(**bug))
        .collect();
    assert!(
        undetected.is_empty(),
        "no schedule fails with {undetected:?}"
    );
}

#[test]
fn idle_traffic_per_node_stays_flat() {
    let (few, many) = (
        idle(8, 1).expect("the cluster converges"),
        idle(40, 1).expect("the cluster converges"),
    );
    // The Raft leader talks to every node, and the other nodes only to the leader.
    assert!(many.frames <= few.frames * 1.5, "{few:?} {many:?}");
}

/// Uses 105 nodes: above 100, the failover checks of all shards run once per tick instead of after each message.
#[test]
fn grown_cluster_survives_the_loss_of_a_zone() {
    let report = grow_and_lose_zone(105, 1).expect("the scenario passes with seed 1");
    let [.., primary, replica] = report.at_rest;
    assert!(primary.frames < 100 && replica.frames < 50, "{report}");
    assert!(
        report.failovers <= 13 && report.recovery_ms < 3_000,
        "{report}"
    );
}
