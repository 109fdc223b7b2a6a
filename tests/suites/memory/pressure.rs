//! A short run of the `pressure` tool, which repeatedly fills the disk, changes `maxmemory` and kills the node under
//! load.

use std::time::Duration;

use almandine_tests::pressure::{DiskKind, Plan, run_plan};

fn check(disk_kind: DiskKind) {
    let plan = Plan {
        disk_kind,
        time: Duration::from_secs(14),
        // The intervals at which the disk is filled and `maxmemory` is changed.
        disk: Duration::from_secs(4),
        limit: Duration::from_secs(4),
        // The speed of eviction and of replies depends on the host, so only the tool limits them tightly.
        eviction_grace: Duration::from_secs(15),
        max_latency: Duration::from_secs(15),
        // How long the node runs before it is killed.
        lifetime: Duration::from_secs(7),
        seed: almandine_tests::seed(),
        writers: 2,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    let report = report.unwrap_or_else(|error| panic!("seed {}: {error}", plan.seed));
    assert!(
        report.tally.acknowledged > 1000 && report.disk_fills >= 3,
        "{report}"
    );
    assert!(
        // The peak excess over `maxmemory`, as a fraction of it: usage must have passed 80%.
        report.memory.used > -0.2,
        "memory was never short: {report}"
    );
}

#[test]
fn a_file_size_limit_and_memory_pressure_lose_no_acknowledged_write() {
    check(DiskKind::FileLimit);
}

#[test]
#[ignore = "needs root"]
fn a_full_file_system_and_memory_pressure_lose_no_acknowledged_write() {
    check(DiskKind::Tmpfs);
}
