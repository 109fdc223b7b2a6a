//! Short linearizability checks. `cargo run -p almandine-tests -- history` runs longer ones.

use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::ClusterMode;
use almandine_tests::failovers::history::{self, Action, Checker, Plan, Report};

/// Records and checks a history.
fn run(mode: ClusterMode, ack_mode: AckMode, actions: Vec<Action>) -> Report {
    let checker = Checker::find();
    let plan = Plan {
        mode,
        shards: match mode {
            ClusterMode::Group => 1,
            ClusterMode::Cluster => 3,
        },
        ack_mode,
        time: Duration::from_secs(20),
        seed: almandine_tests::seed(),
        actions,
    };
    eprintln!("{plan:?}");
    let report = history::run(&plan, &checker, |line| eprintln!("{line}"));
    eprintln!("{report}");
    report
}

fn assert_linearizable(mode: ClusterMode) {
    let report = run(mode, AckMode::Durable, Action::all());
    assert!(report.is_linearizable(), "{report}");
    assert!(report.acknowledged_writes > 0, "{report}");
}

#[test]
#[ignore = "needs the history checker"]
fn a_durable_group_is_linearizable() {
    assert_linearizable(ClusterMode::Group);
}

#[test]
#[ignore = "needs the history checker"]
fn a_durable_cluster_is_linearizable() {
    assert_linearizable(ClusterMode::Cluster);
}

/// A partitioned async primary acknowledges writes until its lease expires, about twenty in every round.
#[test]
#[ignore = "needs the history checker"]
fn the_checker_finds_the_writes_that_async_mode_loses() {
    let report = run(ClusterMode::Group, AckMode::Async, vec![Action::Partition]);
    assert_eq!(report.failure, None, "{report}");
    assert!(report.anomalies > 0 && report.lost_writes > 0, "{report}");
    let evidence = report.evidence.expect("evidence of an anomaly");
    for name in ["events.txt", "histories.json", "node-0/log"] {
        assert!(evidence.join(name).is_file(), "{name} is missing");
    }
    std::fs::remove_dir_all(evidence).expect("the evidence can be removed");
}
