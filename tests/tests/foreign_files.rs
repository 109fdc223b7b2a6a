//! Files written by Redis and Valkey: either every value loads unchanged, or the node refuses to start, names the key
//! and changes no file. Also covers reloading files that were damaged at runtime.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use almandine_tests::contents::{
    differences, fill, fill_newer, foreign_vector_set, held_by, samples, vector_sets,
};
use almandine_tests::process::{
    Directory, Identity, Running, Server, Start, StartError, TestNode, wait_until,
};
use almandine_tests::resp::{Client, info_field};

const PATIENCE: std::time::Duration = std::time::Duration::from_secs(30);

/// How the dataset is persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `dump.rdb`
    Snapshot,
    /// An AOF that has not been rewritten.
    Commands,
    /// A rewritten AOF with an RDB base.
    Base,
    /// A rewritten AOF with a base of commands.
    BaseOfCommands,
}

const FORMS: [Form; 4] = [
    Form::Snapshot,
    Form::Commands,
    Form::Base,
    Form::BaseOfCommands,
];

impl Form {
    fn args(self) -> [&'static str; 4] {
        let has_log = if self == Form::Snapshot { "no" } else { "yes" };
        let preamble = if self == Form::Base { "yes" } else { "no" };
        ["--appendonly", has_log, "--aof-use-rdb-preamble", preamble]
    }

    /// Makes the server persist its dataset in this format.
    #[track_caller]
    fn write(self, client: &mut Client) {
        match self {
            Form::Snapshot => call(client, "SAVE"),
            Form::Commands => {}
            Form::Base | Form::BaseOfCommands => {
                call(client, "BGREWRITEAOF");
                let is_done = || {
                    let info = client.line("INFO persistence").expect("an answer").text();
                    let info = info.expect("a text");
                    let is = |name, value| info_field(&info, name) == Some(value);
                    is("aof_rewrite_in_progress", "0") && is("aof_rewrite_scheduled", "0")
                };
                assert!(wait_until(PATIENCE, is_done), "{self:?}");
            }
        }
    }
}

#[track_caller]
fn call(client: &mut Client, line: &str) {
    let reply = client.line(line).expect("an answer");
    assert!(!reply.is_error(), "{line}: {reply:?}");
}

fn start(peer: &Server, dir: &Directory, form: Form) -> Running {
    let start = Start::new(peer.clone()).dir(dir).args(form.args());
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

/// Shuts down cleanly, flushing the AOF but saving no snapshot.
fn end(mut running: Running) {
    let sent = running.client().send(&["SHUTDOWN", "NOSAVE"]);
    sent.expect("a connection");
    assert!(running.wait_for_end().is_some());
}

#[test]
fn what_we_have_a_place_for_is_loaded_value_by_value() {
    for peer in Server::peers() {
        for form in FORMS {
            let dir = Directory::new();
            let server = start(&peer, &dir, form);
            let (identity, mut client) = (server.identity(), server.client());
            fill(&mut client, &samples());
            fill_newer(&mut client, &identity);
            if form == Form::BaseOfCommands {
                // Redis cannot rewrite vector sets as commands.
                let names = vector_sets(&identity).into_keys();
                names.for_each(|(_, name)| {
                    call(&mut client, &format!("DEL {}", name.escape_ascii()))
                });
            }
            form.write(&mut client);
            let expected = held_by(&mut client);
            end(server);
            let node = TestNode::start_in(&dir, &form.args());
            let differences = differences(&expected, &held_by(&mut node.client()));
            assert!(
                differences.is_empty(),
                "{identity}, {form:?}\n{}",
                differences.join("\n")
            );
        }
    }
}

/// Names and sizes of two hashes with field TTLs: one packed, one large.
const TIMED: [(&str, usize); 2] = [("small", 5), ("large", 600)];

fn fill_timed(client: &mut Client) {
    for (key, count) in TIMED {
        for n in 0..count {
            call(client, &format!("HSET {key} field{n} {n}"));
        }
        for n in (0..count).step_by(2) {
            let time = 4_000_000_000_000 + n;
            let line = format!("HPEXPIREAT {key} {time} FIELDS 1 field{n}");
            call(client, &line);
        }
    }
}

/// Returns each field of those hashes with its value and expiry time.
fn held_timed(client: &mut Client) -> Vec<(String, String, i64)> {
    let mut all = Vec::new();
    for (key, count) in TIMED {
        for n in 0..count {
            let value = client.line(&format!("HGET {key} field{n}"));
            let value = value.expect("an answer").text().unwrap_or_default();
            let line = format!("HPEXPIRETIME {key} FIELDS 1 field{n}");
            let time = client.line(&line).expect("an answer").elements();
            let time = time.and_then(|times| times.first()?.integer());
            all.push((format!("{key} {n}"), value, time.unwrap_or_default()));
        }
    }
    all
}

#[test]
fn times_of_fields_come_from_others_and_go_back() {
    for (peer, form) in Server::newer_peers()
        .into_iter()
        .flat_map(|peer| FORMS.map(|form| (peer.clone(), form)))
    {
        let dir = Directory::new();
        let server = start(&peer, &dir, form);
        let case = format!("{}, {form:?}", server.identity());
        let family = server.identity().family;
        let mut client = server.client();
        fill_timed(&mut client);
        let expected = held_timed(&mut client);
        form.write(&mut client);
        end(server);
        let node = TestNode::start_in(&dir, &form.args());
        let mut client = node.client();
        assert_eq!(held_timed(&mut client), expected, "{case}");
        let info = client.line("INFO keyspace").expect("an answer").text();
        assert!(
            info.is_some_and(|info| info.contains("subexpiry=2")),
            "{case}"
        );
        call(&mut client, "DEBUG RELOAD");
        assert_eq!(held_timed(&mut client), expected, "{case}, reloaded");
        call(&mut client, &format!("CONFIG SET rdb-family {family}"));
        form.write(&mut client);
        let sent = client.send(&["SHUTDOWN", "NOSAVE"]);
        sent.expect("a connection");
        drop(node);
        let server = start(&peer, &dir, form);
        assert_eq!(held_timed(&mut server.client()), expected, "{case}, back");
    }
}

/// Returns a command that stores a value Almandine does not support under the key `foreign`, if the server has one.
fn foreign(identity: &Identity) -> Option<String> {
    let has_vector_sets = identity.family == "redis" && identity.version >= (8, 0);
    has_vector_sets.then(|| foreign_vector_set("foreign"))
}

#[test]
fn what_we_have_no_place_for_is_named_and_every_file_stays_as_it_was() {
    for peer in Server::peers() {
        let identity = Start::new(peer.clone())
            .run()
            .expect("it starts")
            .identity();
        let Some(command) = foreign(&identity) else {
            continue;
        };
        for form in FORMS {
            if form == Form::BaseOfCommands {
                // Redis cannot rewrite vector sets as commands.
                continue;
            }
            let (dir, case) = (Directory::new(), format!("{identity}, {form:?}"));
            let server = start(&peer, &dir, form);
            let mut client = server.client();
            call(&mut client, "SET before v");
            call(&mut client, &command);
            call(&mut client, "SET after v");
            form.write(&mut client);
            end(server);
            let before = files(&dir.path(""));
            let started = Start::new(Server::Almandine)
                .dir(&dir)
                .args(form.args())
                .run();
            let Err(StartError::Ended { log, .. }) = started else {
                panic!("{case}: it starts");
            };
            let refusal = log.lines().find(|line| line.contains("cannot be loaded"));
            let refusal = refusal.unwrap_or_else(|| panic!("{case}: {log}"));
            assert!(refusal.contains("foreign"), "{case}: {refusal}");
            assert!(before == files(&dir.path("")), "{case}: files have changed");
        }
    }
}

/// All files below a directory, except the log and lock files.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        match path.is_dir() {
            true => all.extend(files(&path)),
            false if path.ends_with("log") || path.extension() == Some("lock".as_ref()) => {}
            false => drop(all.insert(path.clone(), fs::read(&path).expect("a file"))),
        }
    }
    all
}

#[test]
fn files_that_cannot_be_read_again_cost_nothing() {
    let mut node = TestNode::start_with(&Form::Base.args());
    node.announce("DEBUG RELOAD cannot load");
    node.announce("DEBUG LOADAOF cannot load");
    let mut client = node.client();
    fill(&mut client, &samples());
    Form::Base.write(&mut client);
    call(&mut client, "SAVE");
    let written = files(node.dir()).into_keys();
    let bases = written.filter(|path| path.to_string_lossy().ends_with(".base.rdb"));
    let base = bases.max().expect("a base");
    for (path, line) in [
        (node.dir().join("dump.rdb"), "DEBUG RELOAD NOSAVE"),
        (base, "DEBUG LOADAOF"),
    ] {
        let mut bytes = fs::read(&path).expect("a file");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).expect("a file");
        let reply = client.line(line).expect("an answer");
        assert!(reply.is_error(), "{line}: {reply:?}");
        let differences = differences(&samples(), &held_by(&mut client));
        assert!(differences.is_empty(), "{line}\n{}", differences.join("\n"));
    }
}
