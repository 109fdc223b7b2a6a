//! Runs every transcript (a file of requests and expected replies) in RESP2 and RESP3, against Almandine and the
//! reference servers.
//!
//! `TRANSCRIPTS=list/lpush` runs only files whose path contains that text. `UPDATE_EXPECT=1` first writes Almandine's
//! replies into the files.
//!
//! This is a separate program, so that checking an edit to a command does not compile the suites.
#![cfg(test)]

use almandine_catalog::Group;
use almandine_engine::commands::{Command, table};
use almandine_tests::process::{Directory, Server, ServerBuilder};
use almandine_tests::resp::Protocol;
use almandine_tests::transcript::{Report, Runner, directory, selected_files};

#[track_caller]
fn run_all(server: ServerBuilder, protocol: Protocol) {
    let mut runner = Runner::open(server).unwrap_or_else(|error| panic!("{error}"));
    let mut report = Report::default();
    for file in selected_files() {
        runner.run_file(&file, protocol, &mut report);
    }
    assert!(report.failures.is_empty(), "{report}");
    assert!(report.passed > 0, "everything was skipped");
    eprintln!("{report} ({}, {protocol:?})", runner.identity());
}

/// Runs the transcripts against Almandine, after rewriting them if `UPDATE_EXPECT` is set.
fn run_on_almandine(protocol: Protocol, args: &[&str]) {
    static REWRITTEN: std::sync::Once = std::sync::Once::new();
    REWRITTEN.call_once(|| {
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            let mut runner =
                Runner::open(ServerBuilder::new(Server::Almandine)).expect("the node starts");
            for file in selected_files() {
                runner
                    .rewrite_file(&file)
                    .unwrap_or_else(|error| panic!("{error}"));
            }
        }
    });
    run_all(ServerBuilder::new(Server::Almandine).args(args), protocol);
}

#[test]
fn almandine_matches_in_resp2() {
    run_on_almandine(Protocol::Resp2, &[]);
}

#[test]
fn almandine_matches_in_resp3() {
    run_on_almandine(Protocol::Resp3, &[]);
}

#[test]
fn almandine_matches_on_several_threads() {
    run_on_almandine(Protocol::Resp3, &["--shards", "3"]);
}

#[test]
fn almandine_matches_with_all_values_in_the_tier() {
    run_on_almandine(
        Protocol::Resp2,
        &["--tier-dir", "tier", "--tier-spill-all", "yes"],
    );
}

#[test]
fn almandine_matches_with_all_values_compressed() {
    run_on_almandine(Protocol::Resp3, &["--value-compression", "always"]);
}

/// Validates the transcripts themselves against Redis.
#[test]
#[ignore = "needs Redis 7"]
fn redis_matches() {
    let redis = Server::redis();
    for protocol in Protocol::BOTH {
        run_all(ServerBuilder::new(redis.clone()), protocol);
    }
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn newer_peers_match() {
    for server in Server::newer_peers() {
        for protocol in Protocol::BOTH {
            run_all(ServerBuilder::new(server.clone()), protocol);
        }
    }
}

#[test]
fn only_unconfirmed_sections_take_our_replies() {
    let mut runner = Runner::open(ServerBuilder::new(Server::Almandine)).expect("the node starts");
    let dir = Directory::new();
    let file = dir.path("ping.conv");
    for (mark, is_updated) in [("", true), ("# confirmed redis-7.4\n", false)] {
        std::fs::write(&file, format!("# resp2\n{mark}> PING\n< +OTHER\n")).unwrap();
        assert_eq!(runner.rewrite_file(&file).is_ok(), is_updated);
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.contains("+PONG"), is_updated, "{text}");
    }
}

/// The list of exceptions may only shrink.
#[test]
fn every_command_has_a_transcript() {
    let missing: Vec<String> = table::all()
        .flat_map(|command| match has_transcript(command, command.name) {
            true => Vec::new(),
            false if command.subcommands().is_empty() => vec![path(command, command.name)],
            false => missing_subcommands(command),
        })
        .collect();
    let listed = include_str!("missing.txt");
    assert_eq!(
        missing.join("\n"),
        listed.trim_end(),
        "missing.txt must list exactly the commands without a transcript"
    );
}

/// A container command such as CONFIG has one file for all its subcommands or one for each.
fn missing_subcommands(container: &Command) -> Vec<String> {
    let names = container
        .subcommands()
        .iter()
        .map(|sub| sub.name.replace('|', "-"));
    names
        .filter(|name| !has_transcript(container, name))
        .map(|name| path(container, &name))
        .collect()
}

fn has_transcript(command: &Command, name: &str) -> bool {
    directory().join(path(command, name)).is_file()
}

fn path(command: &Command, name: &str) -> String {
    let folder = match command.group {
        // Module commands other than those of vector sets have a prefix, as in `json.get`.
        Group::Module => name
            .trim_start_matches('_')
            .split_once('.')
            .map_or("vector", |(prefix, _)| prefix),
        group => group.name(),
    };
    format!("{folder}/{name}.conv")
}
