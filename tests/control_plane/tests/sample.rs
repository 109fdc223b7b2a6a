//! The part of the quick tier that simulates the control plane: a small sample, and the seeds that have once failed.

use almandine_control_plane::{Layout, Zones, run_many, run_seed};

#[test]
fn a_few_schedules_are_safe_and_converge() {
    // `.ci/long-tests` continues with the next seeds.
    let summary = run_many(900..1000, None);
    assert_eq!(summary.failures, []);
    assert!(summary.stats.failovers > 0, "{:?}", summary.stats);
}

#[test]
fn layouts_that_once_failed_survive_every_loss_that_status_has_not_called_fatal() {
    // From `TEST_SEED=1799094521`: the Raft leader promoted a replica that had died together with its primary.
    let layout = Layout {
        shards: vec![3, 2, 2],
        witnesses: 0,
        zones: Zones::Rooms,
        seed: 12_063_916_992_713_651_867,
    };
    let outcomes = layout
        .lose_every_set()
        .unwrap_or_else(|why| panic!("{why}"));
    assert!(outcomes.iter().any(|it| it.serves));
}

#[test]
fn schedules_that_once_failed_pass() {
    // Twice each: a forgotten node took all slots, and a restored cluster lacked a replica after an early failover.
    // After two takeovers with the same epoch, the loser passed for a synced replica. Last: a restarted primary
    // served while the promotion that it had proposed was still pending.
    for seed in [
        1_798_724_591,
        1_798_735_562,
        1_798_734_066,
        1_798_734_180,
        479_060_143,
        3_066_376_808,
    ] {
        run_seed(seed).unwrap_or_else(|reason| panic!("seed {seed}: {reason}"));
    }
}

#[test]
fn simulation_is_deterministic() {
    let trace = |seed| format!("{:?}", run_seed(seed));
    for seed in 1..4 {
        assert_eq!(trace(seed), trace(seed));
    }
}
