//! COMMAND reports the same arity, flags, key positions and ACL categories as Redis or Valkey.
//!
//! `UPDATE_EXPECT=1` with `ALMANDINE_PEER_REDIS810` and `ALMANDINE_PEER_VALKEY` regenerates `data/commands.jsonl`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use almandine_engine::commands::table;
use almandine_tests::facts::{self, CommandInfo};
use almandine_tests::process::{Server, ServerBuilder, TestNode};
use almandine_tests::resp::Protocol;

/// Intentional differences, with their reasons.
const DEVIATIONS: &[(&str, &str)] = &[
    ("exec", "takes conditions, as Valkey 9.2"),
    ("move", "takes REPLACE, as Valkey 9.2"),
    ("sismember", "takes XX, as Valkey 9.2"),
];

const GARNET: &str = "a command of Garnet";
const HEALTH: &str = "other servers neither rehearse failovers nor keep a history of them";
const DIAGNOSE: &str = "other servers leave the search for big keys and slow clients to tools";
const VALKEY_92: &str = "added in Valkey 9.2, and the recording is from 9.1";

/// Commands that are not in `data/commands.jsonl`, the recording of Redis and Valkey, with their reasons.
const EXTENSIONS: &[(&str, &str)] = &[
    ("cluster|endpoint", GARNET),
    ("cluster|myparentid", GARNET),
    ("commitaof", GARNET),
    ("hcollect", GARNET),
    ("secondaryof", GARNET),
    ("delifgreater", GARNET),
    ("getifnotmatch", GARNET),
    ("getwithetag", GARNET),
    ("setifgreater", GARNET),
    ("setifmatch", GARNET),
    ("setwithetag", GARNET),
    ("zcollect", GARNET),
    ("zexpire", GARNET),
    ("zexpireat", GARNET),
    ("zexpiretime", GARNET),
    ("zpersist", GARNET),
    ("zpexpire", GARNET),
    ("zpexpireat", GARNET),
    ("zpexpiretime", GARNET),
    ("zpttl", GARNET),
    ("zttl", GARNET),
    ("client|member", "members of other servers share no secret"),
    (
        "client|reserve",
        "other servers reserve no connections for their replicas",
    ),
    ("health", HEALTH),
    ("health|help", HEALTH),
    ("health|history", HEALTH),
    ("health|rehearse", HEALTH),
    ("health|report", HEALTH),
    ("health|resize", HEALTH),
    ("diagnose", DIAGNOSE),
    ("diagnose|bigkeys", DIAGNOSE),
    ("diagnose|clients", DIAGNOSE),
    ("diagnose|help", DIAGNOSE),
    ("diagnose|hotkeys", DIAGNOSE),
    ("acl|delrole", VALKEY_92),
    ("acl|digest", VALKEY_92),
    ("acl|getrole", VALKEY_92),
    ("acl|roles", VALKEY_92),
    ("acl|setrole", VALKEY_92),
    (
        "cluster|quarantine",
        "other servers discard the unreplicated writes of a demoted primary",
    ),
    ("cluster|database", "other servers have no whole databases"),
    ("cluster|layout", "other servers have no planner"),
    ("backup|lock", "other servers cannot restore one database"),
    (
        "backup|replay",
        "other servers cannot restore to a point in time",
    ),
    ("cluster|mtasks", "a command of Garnet"),
    ("cluster|slotstate", "a command of Garnet"),
    (
        "cluster|settings",
        "other servers have no cluster-wide settings",
    ),
    ("cluster|siteepoch", "other servers have no standby sites"),
    ("cluster|sitelink", "other servers have no standby sites"),
    ("cluster|standby", "other servers have no standby sites"),
    ("cluster|voters", "other servers have no Raft voters"),
];

/// Subcommands that we do not have, and why.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("cluster|syncslots", "slots move over the cluster bus"),
    ("module|load", "all modules are built in"),
    ("module|loadex", "all modules are built in"),
    ("module|unload", "all modules are built in"),
];

fn ours() -> Vec<CommandInfo> {
    let node = TestNode::start();
    let mut commands = facts::query(&mut node.client_with(Protocol::Resp3), "almandine");
    // The reference servers load no libraries.
    let libraries =
        table::all().filter(|it| it.module().is_some_and(|it| it.is_library_in_redis()));
    let unrecorded: BTreeSet<&str> = libraries.map(|command| command.name).collect();
    commands.retain(|entry| !unrecorded.contains(entry.command()));
    // Redis gives vector commands no ACL category, so a user without @write can write with them. Almandine derives
    // their categories from their flags, as for any other command.
    let module_commands = commands.iter_mut().filter(|entry| entry.group == "module");
    module_commands.for_each(|entry| entry.acl.clear());
    commands
}

#[test]
fn commands_are_described_as_by_redis_or_valkey() {
    let theirs = [facts::read(), facts::read_documented()].concat();
    let mut failures = Vec::new();
    let mut deviating = BTreeSet::new();
    for ours in ours() {
        let reported: Vec<&CommandInfo> = theirs
            .iter()
            .filter(|entry| entry.name == ours.name)
            .collect();
        if EXTENSIONS.iter().any(|(name, _)| *name == ours.name) {
            assert!(
                reported.is_empty(),
                "{} is listed as an extension, but Redis or Valkey has it",
                ours.name
            );
        } else if reported.is_empty() {
            failures.push(format!("{}: neither Redis nor Valkey has it", ours.name));
        } else if !reported.iter().any(|entry| ours.agrees(entry)) {
            deviating.insert(ours.name.clone());
            if !DEVIATIONS.iter().any(|(name, _)| *name == ours.name) {
                let differences = reported.iter().map(|entry| {
                    format!(
                        "{:?}: {}",
                        entry.servers,
                        ours.differences(entry).join(", ")
                    )
                });
                failures.push(format!(
                    "{}: {}",
                    ours.name,
                    differences.collect::<Vec<_>>().join("; ")
                ));
            }
        }
    }
    for (name, reason) in DEVIATIONS {
        if !deviating.contains(*name) {
            failures.push(format!("{name} does not deviate any more ({reason})"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn commands_have_the_subcommands_of_redis_or_valkey() {
    let ours: BTreeSet<String> = ours().into_iter().map(|entry| entry.name).collect();
    let theirs = facts::read();
    let missing: BTreeSet<&str> = theirs
        .iter()
        .filter(|entry| ours.contains(entry.command()) && !ours.contains(&entry.name))
        .map(|entry| entry.name.as_str())
        .collect();
    let unsupported: BTreeSet<&str> = UNSUPPORTED.iter().map(|(name, _)| *name).collect();
    assert_eq!(missing, unsupported);
}

/// COMMAND INFO for a single command or subcommand matches its entry in COMMAND.
#[test]
fn command_info_matches_command() {
    let node = TestNode::start();
    let mut client = node.client_with(Protocol::Resp3);
    let all = client
        .call(&["COMMAND"])
        .expect("COMMAND")
        .elements()
        .expect("an array");
    let mut count = 0;
    let mut entries = all;
    while let Some(entry) = entries.pop() {
        let fields = entry.clone().elements().expect("an entry");
        let name = fields[0].text().expect("a name");
        let alone = client
            .call(&["COMMAND", "INFO", &name.to_uppercase()])
            .expect("COMMAND INFO");
        assert_eq!(alone.elements().as_deref(), Some(&[entry][..]), "{name}");
        entries.extend(
            fields
                .into_iter()
                .next_back()
                .and_then(|subcommands| subcommands.elements())
                .expect("subcommands"),
        );
        count += 1;
    }
    assert_eq!(count, table::index().count());
}

/// Commands whose entries in Valkey 9.1.0 differ from the recorded ones.
const DIFFERENT_IN_VALKEY_9_1_0: [&str; 3] = ["georadius", "georadiusbymember", "hgetex"];

fn query_commands(server: Server) -> (String, Vec<CommandInfo>) {
    let server = ServerBuilder::new(server)
        .run()
        .unwrap_or_else(|error| panic!("{error}"));
    let name = server.identity().to_string();
    let commands = facts::query(&mut server.client_with(Protocol::Resp3), &name);
    (name, commands)
}

/// A server that the file was recorded from agrees with its lines. Any other version has no command that the file lacks.
#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn recording_matches_peers() {
    if let Some(redis) = Server::redis810() {
        return compare_with_recording([redis, Server::valkey()]);
    }
    let known = facts::read();
    let servers = [Server::newest_redis(), Server::valkey()];
    for (server, reported) in servers.map(query_commands) {
        let recorded = known.iter().filter(|entry| entry.servers.contains(&server));
        let recorded: Vec<&CommandInfo> = recorded.collect();
        let is_exempt = |entry: &CommandInfo| {
            server == "valkey-9.1" && DIFFERENT_IN_VALKEY_9_1_0.contains(&entry.name.as_str())
        };
        let is_known = |entry: &CommandInfo| match recorded.is_empty() || is_exempt(entry) {
            true => known.iter().any(|line| line.name == entry.name),
            false => recorded
                .iter()
                .any(|line| line.name == entry.name && line.agrees(entry)),
        };
        let stale = reported.iter().filter(|entry| !is_known(entry));
        let stale: Vec<&String> = stale.map(|entry| &entry.name).collect();
        assert!(
            stale.is_empty(),
            "data/commands.jsonl is stale for {server}: {stale:?}"
        );
        assert!(
            recorded.len() <= reported.len(),
            "{server} has lost commands"
        );
    }
}

/// Records the file again from the servers that it comes from, and compares it or, with `UPDATE_EXPECT`, replaces it.
fn compare_with_recording(servers: [Server; 2]) {
    let reported = facts::merge(servers.map(|server| query_commands(server).1));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(facts::path(), facts::to_jsonl(&reported))
            .expect("data/commands.jsonl is writable");
        return;
    }
    let (known, reported) = (by_name(&facts::read()), by_name(&reported));
    let stale: Vec<&String> = known
        .keys()
        .chain(reported.keys())
        .filter(|name| known.get(*name) != reported.get(*name))
        .collect();
    assert!(
        stale.is_empty(),
        "data/commands.jsonl is stale; run this test with UPDATE_EXPECT=1: {stale:?}"
    );
}

fn by_name(commands: &[CommandInfo]) -> BTreeMap<String, Vec<CommandInfo>> {
    let mut by_name: BTreeMap<String, Vec<CommandInfo>> = BTreeMap::new();
    for entry in commands {
        by_name
            .entry(entry.name.clone())
            .or_default()
            .push(entry.clone());
    }
    by_name
}
