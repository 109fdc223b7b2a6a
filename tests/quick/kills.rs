//! A few kills under load. `cargo run --release -p almandine-tests -- kills` runs hundreds.

use almandine_tests::kills::{Plan, run};

/// Enough kills to cover both `appendfsync always` and `everysec`.
const TIMES: usize = 12;

#[test]
fn acknowledged_writes_survive_kills() {
    let plan = Plan {
        times: TIMES,
        seed: almandine_tests::seed(),
        writers: 4,
        writes_max: 4_000,
    };
    eprintln!("seed {}", plan.seed);
    let report = run(&plan, |line| eprintln!("{line}")).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.kills, TIMES);
    assert!(report.acknowledged > TIMES as u64, "{report}");
}
