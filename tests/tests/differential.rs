//! Sends random commands to Almandine and to each available reference server. Only the listed differences are allowed.
//!
//! A failure prints the seed and a minimal command sequence. Reproduce it with `cargo run -p almandine-tests --
//! differential --seed N --commands M [--peer PATH]`.

use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::differential::{CHAPTER, Place, Plan, access, forbidden, run};
use almandine_tests::process::Server;

const COMMANDS: usize = 200_000;
/// Number of ACL decisions to compare for random users.
const DECISIONS: usize = 50_000;
/// Number of requests sent by a user with restricted key access.
const FORBIDDEN: usize = 100_000;

/// Seeds that always run: regression seeds for rare differences, and a few low ones to keep runs comparable.
const FIXED: &[u64] = &[1, 2, 3, 1_798_201_516];

/// A fresh seed each time, or the one that `DIFFERENTIAL_SEED` names.
fn fresh_seed() -> u64 {
    match std::env::var("DIFFERENTIAL_SEED") {
        Ok(seed) => seed.parse().expect("DIFFERENTIAL_SEED is a number"),
        Err(_) => SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("the clock stands behind 1970")
            .as_secs(),
    }
}

#[track_caller]
fn compare_with(peer: &Server) {
    compare(Place::Alone, fresh_seed(), COMMANDS, peer);
    for seed in FIXED {
        compare(Place::Alone, *seed, CHAPTER, peer);
    }
}

#[track_caller]
fn compare(place: Place, seed: u64, commands: usize, peer: &Server) {
    let plan = Plan {
        place,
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
fn our_node_allows_what_peers_allow() {
    for peer in Server::peers() {
        let seed = fresh_seed();
        eprintln!("seed {seed}, {DECISIONS} decisions");
        let plan = Plan {
            place: Place::Alone,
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
            (quarter..decisions.count - quarter).contains(&decisions.refused),
            "{decisions}"
        );
        eprintln!("{decisions}");
    }
}

/// No request may reveal or modify a key that its user has no permission for.
#[test]
fn forbidden_keys_are_neither_told_nor_changed() {
    for seed in [1, fresh_seed()] {
        let probe = forbidden::probe(seed, FORBIDDEN).unwrap_or_else(|error| panic!("{error}"));
        assert!(probe.faults.is_empty(), "seed {seed}: {probe}");
        assert!(probe.refused > FORBIDDEN / 10, "{probe}");
        eprintln!("seed {seed}: {probe}");
    }
}

#[test]
fn our_node_answers_as_redis_server_does() {
    if let Some(redis) = Server::redis_if_installed() {
        compare_with(&redis);
    }
}

/// Compares a group primary with standalone Redis, and with standalone Almandine, where every command runs and no
/// difference is allowed.
#[test]
fn the_primary_of_a_group_answers_as_a_server_that_stands_alone() {
    let redis = Server::redis_if_installed();
    for peer in redis.into_iter().chain([Server::Almandine]) {
        compare(Place::Group, fresh_seed(), CHAPTER, &peer);
    }
}

/// Runs against the newer Redis and Valkey binaries that are available.
#[test]
fn our_node_answers_as_newer_peers_do() {
    for peer in Server::newer_peers() {
        compare_with(&peer);
    }
}
