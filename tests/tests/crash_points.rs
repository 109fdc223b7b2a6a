//! A sample of the crash points of every long operation. `.ci/nightly` runs all of them.

use almandine_tests::crash_points::{self, Plan, Sample};
use almandine_tests::process::report_if_missing;

fn check(only: &[&str], points: &str, sample: Sample) {
    let support = crash_points::is_supported().then_some(());
    if report_if_missing(support, "seccomp user notifications").is_none() {
        return;
    }
    let seed = almandine_tests::seed();
    let plan = Plan {
        only: only.iter().map(|it| (*it).to_owned()).collect(),
        points: points.to_owned(),
        sample,
        seed,
        jobs: 3,
    };
    let report = crash_points::run(&plan, |line| eprintln!("{line}"));
    assert!(report.failures.is_empty(), "{report}");
    assert!(
        report.operations.iter().any(|it| it.points > it.missed),
        "{report}"
    );
}

#[test]
fn every_operation_survives_a_sample_of_crashes() {
    check(&[], "", Sample::PerOperation(2));
}

#[test]
fn crash_while_enabling_the_aof_keeps_the_saved_keys() {
    check(
        &[
            "enable-aof/snapshots/standalone",
            "enable-aof/aof/standalone",
        ],
        "",
        Sample::All,
    );
    check(
        &["enable-aof/snapshots/durable"],
        "fsync appendonlydir/temp-rewriteaof",
        Sample::All,
    );
}

#[test]
fn acknowledged_flushall_outranks_the_older_snapshots_of_replicas() {
    check(&["flushall/snapshots/durable"], "power loss", Sample::All);
}

#[test]
fn quarantined_writes_replay_into_their_database() {
    check(
        &["quarantine/none/async", "quarantine/aof/durable"],
        "kill after the last step",
        Sample::All,
    );
}

#[test]
fn power_loss_during_a_migration_keeps_the_saved_keys() {
    check(
        &["migration/snapshots/async"],
        "power loss before 'small primary: fsync temp-",
        Sample::All,
    );
}
