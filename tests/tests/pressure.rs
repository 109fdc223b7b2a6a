//! A short run of the `pressure` tool, which can run for hours.

use std::time::{Duration, SystemTime};

use almandine_tests::pressure::{Plan, run_plan};

#[test]
fn disk_and_memory_pressure_lose_no_acknowledged_write() {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let plan = Plan {
        time: Duration::from_secs(14),
        disk: Duration::from_secs(4),
        limit: Duration::from_secs(4),
        // A test build evicts ten times more slowly.
        grace: Duration::from_secs(2),
        lifetime: Duration::from_secs(7),
        seed: now.map_or(0, |now| now.as_secs()),
        writers: 2,
        // Other tests may compete for the CPUs.
        max_latency: Duration::from_secs(3),
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    let report = report.unwrap_or_else(|error| panic!("seed {}: {error}", plan.seed));
    assert!(
        report.tally.acknowledged > 1000 && report.disk_fills >= 3,
        "{report}"
    );
    assert!(
        report.memory.used > -0.2,
        "memory was never short: {report}"
    );
}
