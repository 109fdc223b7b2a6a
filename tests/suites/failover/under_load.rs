//! Failovers under load, besides those of the quick tier. `cargo run -p almandine-tests -- failovers` runs any number.

use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::{ClusterMode, Report, Scenario, assert_passes, losses, soak};
use almandine_tests::seed;

#[track_caller]
fn run_async(scenario: Scenario, shards: usize, times: usize) -> Report {
    run_cluster(AckMode::Async, scenario, shards, times)
}

#[track_caller]
fn run_cluster(ack_mode: AckMode, scenario: Scenario, shards: usize, times: usize) -> Report {
    assert_passes(ClusterMode::Cluster, ack_mode, scenario, shards, times)
}

#[test]
fn a_killed_primary_of_three_shards_is_replaced() {
    run_async(Scenario::Automatic, 3, 3);
}

#[test]
fn two_nodes_with_a_witness_replace_each_other() {
    run_async(Scenario::Witness, 1, 3);
}

#[test]
fn a_planned_failover_loses_nothing() {
    run_async(Scenario::Planned, 1, 5);
}

#[test]
fn nothing_acknowledged_is_lost_when_a_durable_primary_is_killed() {
    run_cluster(AckMode::Durable, Scenario::Automatic, 1, 3);
    run_cluster(AckMode::Durable, Scenario::Witness, 1, 2);
}

#[test]
fn reverse_failover_of_an_async_cluster() {
    run_cluster(AckMode::Async, Scenario::ReverseFailover, 1, 4);
}

#[test]
fn frozen_durable_primary_loses_nothing() {
    run_cluster(AckMode::Durable, Scenario::Frozen, 1, 3);
}

#[test]
fn durable_failover_with_frozen_replica_loses_nothing() {
    run_cluster(AckMode::Durable, Scenario::FrozenReplica, 1, 3);
}

#[test]
fn a_planned_failover_of_durable_nodes_loses_nothing() {
    run_cluster(AckMode::Durable, Scenario::Planned, 1, 3);
}

/// Runs a scenario on a replication group.
#[track_caller]
fn run_group(ack_mode: AckMode, scenario: Scenario, times: usize) {
    assert_passes(ClusterMode::Group, ack_mode, scenario, 1, times);
}

#[test]
fn a_killed_primary_of_a_group_is_replaced() {
    run_group(AckMode::Async, Scenario::Automatic, 3);
    run_group(AckMode::Async, Scenario::Witness, 2);
}

#[test]
fn lease_bounds_loss_on_isolated_group_primary() {
    run_group(AckMode::Async, Scenario::Partition, 2);
    run_group(AckMode::Durable, Scenario::Partition, 2);
}

#[test]
fn frozen_group_primary_rejoins_as_replica() {
    run_group(AckMode::Durable, Scenario::Frozen, 2);
}

/// Runs a scenario in both ack modes. A fault aimed at a resync, snapshot or rewrite must hit it at least once.
#[track_caller]
fn run_both_modes(scenario: Scenario, times: usize) -> losses::Losses {
    let losses = losses::run_all(&[scenario], times, seed(), 4, |line| eprintln!("{line}"));
    eprintln!("{losses}");
    if let Some(violation) = losses.violation() {
        panic!("{violation}");
    }
    for row in &losses.rows {
        assert_eq!(row.report.rounds, times);
        assert!(row.report.replicated > 0, "{losses}");
        assert!(row.report.faults >= times, "{losses}");
        let interrupts_operation = matches!(
            scenario,
            Scenario::FullSync | Scenario::Snapshot | Scenario::Rewrite
        );
        assert_eq!(row.report.interrupted > 0, interrupts_operation, "{losses}");
    }
    losses
}

#[test]
fn lease_bounds_loss_on_isolated_primary() {
    run_both_modes(Scenario::Partition, 2);
}

#[test]
fn primary_restarting_empty_loses_nothing() {
    let losses = run_both_modes(Scenario::RestartEmpty, 4);
    for row in &losses.rows {
        assert_eq!(row.report.lost, 0, "{losses}");
    }
}

#[test]
fn primary_killed_during_full_resync_is_replaced() {
    run_both_modes(Scenario::FullSync, 3);
}

#[test]
fn a_primary_that_is_killed_while_it_saves_is_replaced() {
    run_both_modes(Scenario::Snapshot, 3);
    run_both_modes(Scenario::Rewrite, 3);
}

#[test]
fn two_primaries_that_die_one_after_the_other_return_together() {
    run_both_modes(Scenario::TwoPrimariesKilled, 2);
}

#[test]
fn survives_full_disk_on_any_node() {
    run_both_modes(Scenario::FullPrimary, 2);
    run_both_modes(Scenario::FullReplica, 2);
}

#[test]
#[ignore = "needs strace"]
fn survives_slow_disk_on_any_node() {
    run_both_modes(Scenario::SlowPrimary, 2);
    run_both_modes(Scenario::SlowReplica, 2);
}

#[test]
fn survives_short_soak() {
    let plan = soak::Plan {
        time: Duration::from_secs(15),
        pause: Duration::from_secs(1),
        faults: 3,
        seed: seed(),
        writers: 2,
    };
    eprintln!("{plan:?}");
    let report = soak::run_plan(&plan, |line| eprintln!("{line}"));
    eprintln!("{report}");
    if let Some(violation) = &report.violation {
        panic!("{violation}");
    }
    assert!(report.checks > 0, "{report}");
    assert!(
        report.acknowledged > 0 && report.mixed_commands > 0,
        "{report}"
    );
}
