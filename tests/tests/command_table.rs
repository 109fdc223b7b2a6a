//! COMMAND reports the same arity, flags, key positions and ACL categories as Redis or Valkey.
//!
//! `UPDATE_EXPECT=1` with `ALMANDINE_PEER_REDIS810` and `ALMANDINE_PEER_VALKEY` regenerates `data/commands.jsonl`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use almandine_engine::commands::table;
use almandine_tests::facts::{self, Fact};
use almandine_tests::process::{Server, Start, TestNode};
use almandine_tests::resp::Protocol;

/// Intentional differences, with their reasons.
const DEVIATIONS: &[(&str, &str)] = &[
    ("exec", "takes conditions, as Valkey 9.2"),
    ("move", "takes REPLACE, as Valkey 9.2"),
    ("sismember", "takes XX, as Valkey 9.2"),
];

const VALKEY_92: &str = "Valkey has it from 9.2 on, and the facts are those of 9.1";

/// Commands that are not in the recording, with their reasons.
const OUR_OWN: &[(&str, &str)] = &[
    ("acl|delrole", VALKEY_92),
    ("acl|digest", VALKEY_92),
    ("acl|getrole", VALKEY_92),
    ("acl|roles", VALKEY_92),
    ("acl|setrole", VALKEY_92),
    (
        "cluster|quarantine",
        "elsewhere what only a deposed primary has is gone",
    ),
    (
        "cluster|voters",
        "elsewhere nobody votes on the changes of a cluster",
    ),
];

/// Subcommands that we do not have, and why.
const LACKING: &[(&str, &str)] = &[
    ("cluster|flushslot", "slots move key by key"),
    ("cluster|migrateslots", "slots move key by key"),
    ("cluster|migration", "slots move key by key"),
    ("cluster|getslotmigrations", "slots move key by key"),
    ("cluster|cancelslotmigrations", "slots move key by key"),
    ("cluster|syncslots", "slots move key by key"),
];

fn ours() -> Vec<Fact> {
    let node = TestNode::start();
    let mut facts = facts::ask(&mut node.client_with(Protocol::Resp3), "almandine");
    // Redis gives module commands no ACL category, so a user without @write can write with them. Almandine derives
    // their categories from their flags, as for any other command.
    let of_modules = facts.iter_mut().filter(|fact| fact.group == "module");
    of_modules.for_each(|fact| fact.acl.clear());
    facts
}

#[test]
fn commands_are_described_as_by_redis_or_valkey() {
    let theirs = [facts::read(), facts::announced()].concat();
    let mut wrong = Vec::new();
    let mut deviating = BTreeSet::new();
    for ours in ours() {
        let said: Vec<&Fact> = theirs
            .iter()
            .filter(|fact| fact.name == ours.name)
            .collect();
        if OUR_OWN.iter().any(|(name, _)| *name == ours.name) {
            assert!(said.is_empty(), "{} is not ours alone", ours.name);
        } else if said.is_empty() {
            wrong.push(format!("{}: neither Redis nor Valkey has it", ours.name));
        } else if !said.iter().any(|fact| ours.agrees(fact)) {
            deviating.insert(ours.name.clone());
            if !DEVIATIONS.iter().any(|(name, _)| *name == ours.name) {
                let differences = said
                    .iter()
                    .map(|fact| format!("{:?}: {}", fact.of, ours.differences(fact).join(", ")));
                wrong.push(format!(
                    "{}: {}",
                    ours.name,
                    differences.collect::<Vec<_>>().join("; ")
                ));
            }
        }
    }
    for (name, reason) in DEVIATIONS {
        if !deviating.contains(*name) {
            wrong.push(format!("{name} does not deviate any more ({reason})"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn commands_have_the_subcommands_of_redis_or_valkey() {
    let ours: BTreeSet<String> = ours().into_iter().map(|fact| fact.name).collect();
    let theirs = facts::read();
    let missing: BTreeSet<&str> = theirs
        .iter()
        .filter(|fact| ours.contains(fact.command()) && !ours.contains(&fact.name))
        .map(|fact| fact.name.as_str())
        .collect();
    let lacking: BTreeSet<&str> = LACKING.iter().map(|(name, _)| *name).collect();
    assert_eq!(missing, lacking);
}

/// COMMAND INFO for a single command or subcommand matches its entry in COMMAND.
#[test]
fn info_tells_the_same_of_each_command_alone() {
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

fn facts_of(server: Server) -> (String, Vec<Fact>) {
    let server = Start::new(server)
        .run()
        .unwrap_or_else(|error| panic!("{error}"));
    let name = server.identity().to_string();
    let facts = facts::ask(&mut server.client_with(Protocol::Resp3), &name);
    (name, facts)
}

/// A server that the file was recorded from agrees with its lines. Any other version has no command that the file lacks.
#[test]
fn the_facts_are_those_of_the_peers() {
    if let (Some(redis), Some(valkey)) = (Server::redis810(), Server::valkey()) {
        return compare_with_recording([redis, valkey]);
    }
    let known = facts::read();
    let servers = [
        Server::newest_redis_if_installed(),
        Server::valkey_if_installed(),
    ];
    for (server, said) in servers.into_iter().flatten().map(facts_of) {
        let recorded = known.iter().filter(|fact| fact.of.contains(&server));
        let recorded: Vec<&Fact> = recorded.collect();
        let is_exempt = |fact: &Fact| {
            server == "valkey-9.1" && DIFFERENT_IN_VALKEY_9_1_0.contains(&fact.name.as_str())
        };
        let is_known = |fact: &Fact| match recorded.is_empty() || is_exempt(fact) {
            true => known.iter().any(|line| line.name == fact.name),
            false => recorded
                .iter()
                .any(|line| line.name == fact.name && line.agrees(fact)),
        };
        let stale = said.iter().filter(|fact| !is_known(fact));
        let stale: Vec<&String> = stale.map(|fact| &fact.name).collect();
        assert!(
            stale.is_empty(),
            "data/commands.jsonl is stale for {server}: {stale:?}"
        );
        assert!(recorded.len() <= said.len(), "{server} has lost commands");
    }
}

/// Records the file again from the servers that it comes from, and compares it or, with `UPDATE_EXPECT`, replaces it.
fn compare_with_recording(servers: [Server; 2]) {
    let said = facts::unite(servers.map(|server| facts_of(server).1));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(facts::path(), facts::lines_of(&said)).expect("data/commands.jsonl is writable");
        return;
    }
    let (known, said) = (by_name(&facts::read()), by_name(&said));
    let stale: Vec<&String> = known
        .keys()
        .chain(said.keys())
        .filter(|name| known.get(*name) != said.get(*name))
        .collect();
    assert!(
        stale.is_empty(),
        "data/commands.jsonl is stale; run this test with UPDATE_EXPECT=1: {stale:?}"
    );
}

fn by_name(facts: &[Fact]) -> BTreeMap<String, Vec<Fact>> {
    let mut by_name: BTreeMap<String, Vec<Fact>> = BTreeMap::new();
    for fact in facts {
        by_name
            .entry(fact.name.clone())
            .or_default()
            .push(fact.clone());
    }
    by_name
}
