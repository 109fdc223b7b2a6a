//! Files written by Redis and Valkey: either every value loads unchanged, or the node refuses to start, names the key
//! and changes no file. Also covers reloading files that were damaged at runtime.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use almandine_storage::formats::rdb::Verify;
use almandine_tests::contents::{
    differences, fill, fill_newer, read_contents, read_file, samples, unsupported_vector_set,
    vector_sets,
};
use almandine_tests::process::{
    Directory, Identity, Server, ServerBuilder, ServerProcess, StartError, TestNode, Tool,
    wait_until,
};
use almandine_tests::resp::{Client, info_field};

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// How the dataset is persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// `dump.rdb`
    Snapshot,
    /// An AOF that has not been rewritten.
    Commands,
    /// A rewritten AOF with an RDB base.
    Base,
    /// A rewritten AOF with a base of commands.
    BaseOfCommands,
}

const FORMATS: [Format; 4] = [
    Format::Snapshot,
    Format::Commands,
    Format::Base,
    Format::BaseOfCommands,
];

impl Format {
    fn args(self) -> [&'static str; 4] {
        let appendonly = if self == Format::Snapshot {
            "no"
        } else {
            "yes"
        };
        let preamble = if self == Format::Base { "yes" } else { "no" };
        [
            "--appendonly",
            appendonly,
            "--aof-use-rdb-preamble",
            preamble,
        ]
    }

    /// Makes the server persist its dataset in this format.
    #[track_caller]
    fn write(self, client: &mut Client) {
        match self {
            Format::Snapshot => call(client, "SAVE"),
            Format::Commands => {}
            Format::Base | Format::BaseOfCommands => {
                call(client, "BGREWRITEAOF");
                let is_done = || {
                    let info = client.line("INFO persistence").expect("a reply").text();
                    let info = info.expect("a string reply");
                    let is = |name, value| info_field(&info, name) == Some(value);
                    is("aof_rewrite_in_progress", "0") && is("aof_rewrite_scheduled", "0")
                };
                assert!(wait_until(TIMEOUT, is_done), "{self:?}");
            }
        }
    }
}

#[track_caller]
fn call(client: &mut Client, line: &str) {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {reply:?}");
}

fn start(peer: &Server, dir: &Directory, format: Format) -> ServerProcess {
    let start = ServerBuilder::new(peer.clone())
        .dir(dir)
        .args(format.args());
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

/// Shuts down cleanly, flushing the AOF but saving no snapshot.
fn shut_down(mut server: ServerProcess) {
    let sent = server.client().send(&["SHUTDOWN", "NOSAVE"]);
    sent.expect("a connection");
    assert!(server.wait_for_exit().is_some());
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn supported_values_load_unchanged() {
    for peer in Server::peers() {
        for format in FORMATS {
            let dir = Directory::new();
            let server = start(&peer, &dir, format);
            let (identity, mut client) = (server.identity(), server.client());
            fill(&mut client, &samples());
            fill_newer(&mut client, &identity);
            if format == Format::BaseOfCommands {
                // Redis cannot rewrite vector sets as commands.
                let names = vector_sets(&identity).into_keys();
                names.for_each(|(_, name)| {
                    call(&mut client, &format!("DEL {}", name.escape_ascii()))
                });
            }
            format.write(&mut client);
            let expected = read_contents(&mut client);
            shut_down(server);
            let node = TestNode::start_in(&dir, &format.args());
            let differences = differences(&expected, &read_contents(&mut node.client()));
            assert!(
                differences.is_empty(),
                "{identity}, {format:?}\n{}",
                differences.join("\n")
            );
        }
    }
}

/// Names and sizes of two hashes with field TTLs: one listpack, one hash table.
const TTL_HASHES: [(&str, usize); 2] = [("small", 5), ("large", 600)];

fn fill_ttl_hashes(client: &mut Client) {
    for (key, count) in TTL_HASHES {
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
fn read_ttl_hashes(client: &mut Client) -> Vec<(String, String, i64)> {
    let mut all = Vec::new();
    for (key, count) in TTL_HASHES {
        for n in 0..count {
            let value = client.line(&format!("HGET {key} field{n}"));
            let value = value.expect("a reply").text().unwrap_or_default();
            let line = format!("HPEXPIRETIME {key} FIELDS 1 field{n}");
            let time = client.line(&line).expect("a reply").elements();
            let time = time.and_then(|times| times.first()?.integer());
            all.push((format!("{key} {n}"), value, time.unwrap_or_default()));
        }
    }
    all
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn field_ttls_round_trip_through_peers() {
    for (peer, format) in Server::newer_peers()
        .into_iter()
        .flat_map(|peer| FORMATS.map(|format| (peer.clone(), format)))
    {
        let dir = Directory::new();
        let server = start(&peer, &dir, format);
        let case = format!("{}, {format:?}", server.identity());
        let family = server.identity().family;
        let mut client = server.client();
        fill_ttl_hashes(&mut client);
        let expected = read_ttl_hashes(&mut client);
        format.write(&mut client);
        shut_down(server);
        let node = TestNode::start_in(&dir, &format.args());
        let mut client = node.client();
        assert_eq!(read_ttl_hashes(&mut client), expected, "{case}");
        let info = client.line("INFO keyspace").expect("a reply").text();
        assert!(
            info.is_some_and(|info| info.contains("subexpiry=2")),
            "{case}"
        );
        call(&mut client, "DEBUG RELOAD");
        assert_eq!(read_ttl_hashes(&mut client), expected, "{case}, reloaded");
        call(&mut client, &format!("CONFIG SET rdb-family {family}"));
        format.write(&mut client);
        let sent = client.send(&["SHUTDOWN", "NOSAVE"]);
        sent.expect("a connection");
        drop(node);
        let server = start(&peer, &dir, format);
        assert_eq!(
            read_ttl_hashes(&mut server.client()),
            expected,
            "{case}, back"
        );
    }
}

/// Returns a command that stores a value Almandine does not support under the key `foreign`, if the server has one.
fn unsupported_command(identity: &Identity) -> Option<String> {
    let has_vector_sets = identity.family == "redis" && identity.version >= (8, 0);
    has_vector_sets.then(|| unsupported_vector_set("foreign"))
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn unsupported_value_stops_start_and_preserves_files() {
    for peer in Server::peers() {
        let identity = ServerBuilder::new(peer.clone())
            .run()
            .expect("the server starts")
            .identity();
        let Some(command) = unsupported_command(&identity) else {
            continue;
        };
        for format in FORMATS {
            if format == Format::BaseOfCommands {
                // Redis cannot rewrite vector sets as commands.
                continue;
            }
            let (dir, case) = (Directory::new(), format!("{identity}, {format:?}"));
            let server = start(&peer, &dir, format);
            let mut client = server.client();
            call(&mut client, "SET before v");
            call(&mut client, &command);
            call(&mut client, "SET after v");
            format.write(&mut client);
            shut_down(server);
            let before = files(&dir.path(""));
            let started = ServerBuilder::new(Server::Almandine)
                .dir(&dir)
                .args(format.args())
                .run();
            let Err(StartError::Exited { log, .. }) = started else {
                panic!("{case}: the node must not start");
            };
            let refusal = log
                .lines()
                .find(|line| line.contains("Cannot load the data from disk"));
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
fn failed_reload_keeps_dataset() {
    let mut node = TestNode::start_with(&Format::Base.args());
    node.allow_warning("DEBUG RELOAD failed to load");
    node.allow_warning("DEBUG LOADAOF cannot load");
    let mut client = node.client();
    fill(&mut client, &samples());
    Format::Base.write(&mut client);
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
        let reply = client.line(line).expect("a reply");
        assert!(reply.is_error(), "{line}: {reply:?}");
        let differences = differences(&samples(), &read_contents(&mut client));
        assert!(differences.is_empty(), "{line}\n{}", differences.join("\n"));
    }
}

fn redis_stack_file(name: &str) -> Vec<u8> {
    let dir = Path::new(almandine_tests::DIR).join("data/golden/redis-stack-7.4");
    fs::read(dir.join(name)).expect(name)
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_stack_snapshots_load_with_the_recorded_replies() {
    let cli = Tool::named("redis-cli");
    let recorded = String::from_utf8(redis_stack_file("expected.txt")).expect("UTF-8");
    for (file, session) in [
        ("one-string.rdb", "\n> GET greeting\n\"hello\""),
        ("json-and-filters.rdb", &recorded),
    ] {
        let dir = Directory::new();
        fs::write(dir.path("dump.rdb"), redis_stack_file(file)).expect("a writable directory");
        let node = TestNode::start_in(&dir, &[]);
        let port = node.address().port().to_string();
        for exchange in session.split("\n> ").skip(1) {
            let (request, reply) = exchange.split_once('\n').expect("a request and its reply");
            let args = ["--no-raw", "-p", &port]
                .into_iter()
                .chain(request.split(' '));
            assert_eq!(
                cli.clone().args(args).run(b"").out.trim(),
                reply.trim(),
                "{request}"
            );
        }
    }
}

#[test]
fn a_search_dictionary_in_an_unknown_encoding_is_refused_by_name() {
    let mut bytes = redis_stack_file("one-string.rdb");
    // The encoding version and the count in the file's empty block.
    bytes[0x89] = 2;
    bytes[0x8d] = 1;
    let error = read_file(&bytes, Verify::No)
        .map(drop)
        .expect_err("the file is refused");
    assert!(error.to_string().contains("a search dictionary"), "{error}");
}
