//! Deterministic simulation of the cluster state machine. `almandine-tests simulate` runs more schedules.

use almandine_cluster::switches::{RULES, Rule};
use almandine_tests::simulation::{Many, idle, play, play_many};

/// Fixed for reproducibility; the `simulate` tool explores new seeds.
const SEEDS: std::ops::Range<u64> = 1000..3_000;

#[test]
fn every_schedule_keeps_the_rules_and_ends_in_agreement() {
    let Many { broken, .. } = play_many(SEEDS, None);
    if let Some((seed, reason)) = broken.first() {
        panic!(
            "{} schedules are broken, the first: {reason}\nto repeat: cargo run -p almandine-tests -- simulate --schedules 1 --seed {seed}",
            broken.len()
        );
    }
}

/// A disabled rule must cause a failure within this many schedules.
const NOTICED_WITHIN: u64 = 10_000;
const AT_ONCE: u64 = 50;
/// Seeds known to exercise rarely needed rules. They only save time: the regular search follows them.
const RARE: [u64; 11] = [
    1161, 1166, 1229, 1263, 1436, 1674, 1834, 2205, 3373, 3397, 5190,
];

/// Returns whether any schedule fails with `rule` disabled.
fn is_missed(rule: Rule) -> bool {
    let parts = (0..NOTICED_WITHIN / AT_ONCE).map(|part| SEEDS.start + part * AT_ONCE);
    let rare = RARE.into_iter().map(|seed| seed..seed + 1);
    rare.chain(parts.map(|start| start..start + AT_ONCE))
        .map(|seeds| play_many(seeds, Some(rule)))
        .any(|many| !many.broken.is_empty())
}

#[test]
fn every_rule_that_is_switched_off_is_missed() {
    let unnoticed: Vec<Rule> = RULES.into_iter().filter(|&rule| !is_missed(rule)).collect();
    assert!(unnoticed.is_empty(), "nobody misses {unnoticed:?}");
}

#[test]
fn the_same_seed_is_the_same_schedule() {
    let told = |seed| format!("{:?}", play(seed));
    for seed in 1..4 {
        assert_eq!(told(seed), told(seed));
    }
}

#[test]
fn a_large_cluster_says_little_while_nothing_happens() {
    let (few, many) = (
        idle(8, 1).expect("agreement"),
        idle(40, 1).expect("agreement"),
    );
    // The Raft leader talks to every node, and the other nodes only to the leader.
    assert!(many.frames <= few.frames * 1.5, "{few:?} {many:?}");
}
