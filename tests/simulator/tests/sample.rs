//! The simulator's part of the quick tier: a small sample of each kind of run, and the seeds that have once failed.

mod program;

use program::{pass, simulate, simulations};

/// What `.ci/explore` or a user has found. A change to the server can give a seed another course, so a fault of the server
/// also has a test that does not depend on one.
const ONCE_FAILED: &[&str] = &[
    // The source lost writes from before the standby's first sync, and the trial did not expect the refusal.
    "crash-points --seed 1799092734 --only site-follow-alone/group/async --points incr.aof",
    // The trial allowed no MISCONF between the repair of a disk and the next attempt to save.
    "schedules --seed 770246",
    // Nor did it wait for the next attempt to append to the AOF of a backup.
    "schedules --seed 4015945548",
    // The rolling upgrade went on after the crash, and stopped the last nodes that had the data.
    "crash-points --seed 2395960682 --only rolling-group/none/async --points #40",
    // A durable shard without an AOF lost its only in-sync copy, and the trial did not act as the operator.
    "schedules --tier --seed 1736300511",
    // A node that stood for an earlier release read the record of a clean stop.
    "crash-points --seed 1075066535 --only rolling-group/snapshots/durable --every 47",
    // The restarted primary of a new pair had forgotten its replica, and refused FORCE.
    "crash-points --seed 3881428311 --only pair-loss/cluster/async/consistent/forth --points Switchover",
    // The first claim of a restarted primary ended the wait for it, while the other voters still took it for failed.
    "contract --count 1 --seed 3832814696 --only planned/cluster/aof/async",
    // The trial waited for the link of a replica that a late switchover had promoted.
    "contract --count 1 --seed 113954939 --only planned/cluster/aof/async",
];

simulations! {
    fn a_few_crash_points_keep_the_promised_keys() {
        pass("crash-points --only rewrite-aof/aof/standalone,promotion/aof/durable,full-resync/snapshots/async");
    }

    fn a_few_schedules_of_each_kind_keep_their_promises() {
        pass("schedules --count 10");
        pass("schedules --endpoint --count 2");
        pass("schedules --sites --count 1");
        pass("schedules --promotions --count 1");
    }

    fn a_group_with_a_witness_keeps_the_promises_of_async_mode() {
        pass("contract --only planned/witness/snapshots/async,stale/witness/snapshots/async");
    }

    fn seeds_that_once_failed_pass() {
        for line in ONCE_FAILED {
            let (has_passed, output) = simulate(line);
            assert!(has_passed, "{output}");
        }
    }

    fn a_seed_reproduces_a_run_exactly() {
        let (_, batch) = simulate("schedules --seed 10 --count 20 -v");
        let trials = Vec::from_iter(batch.lines().filter_map(|line| line.strip_prefix("ok ")));
        assert_eq!(trials.len(), 20, "{batch}");
        for trial in trials.into_iter().step_by(3) {
            let (arguments, _trace) = trial.split_once(':').expect("a trace");
            let (_, alone) = simulate(&format!("{arguments} -vv"));
            assert!(alone.contains(trial), "expected {trial} in\n{alone}");
        }
    }
}
