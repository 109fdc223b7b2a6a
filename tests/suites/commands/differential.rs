//! Sends random commands to Almandine and to each reference server. Only the listed differences are allowed.
//!
//! A failure prints the seed and a minimal command sequence. Reproduce it with `cargo run -p almandine-tests --
//! differential --seed N --commands M [--peer PATH]`.

use almandine_tests::differential::{
    COMMANDS_PER_ROUND, Mode, Plan, access, forbidden, run, scenario,
};
use almandine_tests::process::Server;
use almandine_tests::seed;

const COMMANDS: usize = 200_000;
/// Number of ACL decisions to compare for random users.
const DECISIONS: usize = 50_000;
/// Number of requests sent by a user with restricted key access.
const RESTRICTED_REQUESTS: usize = 100_000;

/// Length of the random scenario.
const SCENARIO_STEPS: usize = 3_000;
/// Seeds that always run: regression seeds for rare differences, and a few low ones to keep runs comparable.
const FIXED_SEEDS: &[u64] = &[1, 2, 3, 1_798_201_516];

#[track_caller]
fn compare_with(peer: &Server) {
    compare(Mode::Standalone, seed(), COMMANDS, peer);
    for seed in FIXED_SEEDS {
        compare(Mode::Standalone, *seed, COMMANDS_PER_ROUND, peer);
    }
}

#[track_caller]
fn compare(mode: Mode, seed: u64, commands: usize, peer: &Server) {
    let plan = Plan {
        mode,
        seed,
        commands,
        findings_max: 5,
    };
    eprintln!("seed {seed}, {commands} commands");
    let report = run(&plan, peer.clone()).unwrap_or_else(|error| panic!("{error}"));
    assert!(report.findings.is_empty(), "seed {seed}:\n{report}");
    assert!(report.commands >= commands, "{report}");
    eprintln!("{report}");
}

/// Random ACL rules give the same decisions on both servers.
#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn acl_decisions_match_peers() {
    for peer in Server::peers() {
        let seed = seed();
        eprintln!("seed {seed}, {DECISIONS} decisions");
        let plan = Plan {
            mode: Mode::Standalone,
            seed,
            commands: DECISIONS,
            findings_max: 5,
        };
        let decisions = access::compare(&plan, peer);
        let decisions = decisions.unwrap_or_else(|error| panic!("{error}"));
        assert!(decisions.differences.is_empty(), "seed {seed}: {decisions}");
        // Both outcomes must be common for the comparison to be meaningful.
        let quarter = decisions.count / 4;
        assert!(
            (quarter..decisions.count - quarter).contains(&decisions.denied),
            "{decisions}"
        );
        eprintln!("{decisions}");
    }
}

/// No request may reveal or modify a key that its user has no permission for.
#[test]
fn forbidden_keys_are_neither_leaked_nor_changed() {
    for seed in [1, seed()] {
        let probe =
            forbidden::probe(seed, RESTRICTED_REQUESTS).unwrap_or_else(|error| panic!("{error}"));
        assert!(probe.violations.is_empty(), "seed {seed}: {probe}");
        assert!(probe.denied > RESTRICTED_REQUESTS / 10, "{probe}");
        eprintln!("seed {seed}: {probe}");
    }
}

#[test]
#[ignore = "needs Redis 7"]
fn replies_match_the_system_redis() {
    compare_with(&Server::redis());
}

/// Every command runs, and no difference is allowed.
#[test]
fn compressed_values_match_plain_ones() {
    let commands = COMMANDS_PER_ROUND / 2;
    compare(Mode::Compressed, seed(), commands, &Server::Almandine);
}

/// Every command runs, and no difference is allowed.
#[test]
fn group_primary_matches_standalone_server() {
    compare(Mode::Group, seed(), COMMANDS_PER_ROUND, &Server::Almandine);
}

#[test]
#[ignore = "needs Redis 7"]
fn group_primary_matches_standalone_redis() {
    compare(Mode::Group, seed(), COMMANDS_PER_ROUND, &Server::redis());
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn replies_match_newer_peers() {
    for peer in Server::newer_peers() {
        compare_with(&peer);
    }
}

fn compare_scenario(steps: &str) {
    let redis = Server::newest_redis();
    scenario::compare(steps, &redis).unwrap_or_else(|difference| panic!("{difference}"));
}

#[test]
#[ignore = "needs Redis 8"]
fn random_scenario_matches_redis() {
    let seed = seed();
    eprintln!("seed {seed}, {SCENARIO_STEPS} steps");
    compare_scenario(&scenario::generate(seed, SCENARIO_STEPS));
}

/// Defines a test for each named file in `data/scenarios`.
macro_rules! scenarios {
    ($($name:ident,)*) => {
        mod scenarios {$(
            #[test]
            #[ignore = "needs Redis 8"]
            fn $name() {
                super::compare_scenario(include_str!(concat!("../../data/scenarios/", stringify!($name), ".txt")));
            }
        )*}
    };
}

scenarios! {
    buffer_limits_apply_to_complete_requests_and_fast_readers,
    busy_script_on_a_replica_delays_the_stream,
    cluster_routes_scripts_by_their_flags,
    maxmemory_clients_counts_watches_subscriptions_and_prefixes,
    noloop_clients_are_notified_of_keys_that_leave_the_tracking_table,
    replica_counts_as_good_at_once_and_not_as_a_client,
    replica_reports_replicated_commands,
    script_errors_are_counted_once,
    stale_replica_refuses_queued_reads,
    time_is_frozen_until_a_script_is_busy,
    waitaof_fails_when_the_aof_is_disabled,
    watch_ignores_keys_that_had_already_expired,
    writable_replica_expires_only_its_own_keys,
    write_pause_follows_script_flags,
}
