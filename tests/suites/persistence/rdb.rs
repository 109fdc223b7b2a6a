//! RDB files and DUMP payloads are compatible with Redis and Valkey in both directions.
//!
//! `UPDATE_EXPECT=1` stores the files written by the installed servers as golden files.

use std::fs;
use std::path::{Path, PathBuf};

use almandine_storage::Usage;
use almandine_storage::formats::rdb::Verify;
use almandine_tests::contents::{
    Contents, LIBRARY, arrays, differences, encodings, fill, fill_newer, newer_samples,
    path_hashes, read_contents, read_file, samples, vector_sets, write_file,
};
use almandine_tests::process::{Identity, Server, ServerBuilder, ServerProcess, TestNode};
use almandine_tests::resp::{Client, Value};

fn golden_dir() -> PathBuf {
    Path::new(almandine_tests::DIR).join("data/golden/rdb")
}

#[track_caller]
fn assert_same(expected: &Contents, found: &Contents, label: &str) {
    let differences = differences(expected, found);
    assert!(
        differences.is_empty(),
        "{label}\n{}",
        differences.join("\n")
    );
}

/// Returns the eviction policy used for a server's golden file, which determines whether it has LRU or LFU data.
fn policy(identity: &Identity) -> &'static str {
    match (identity.family.as_str(), identity.version) {
        ("valkey", _) => "allkeys-lfu",
        (_, (7, _)) => "noeviction",
        _ => "allkeys-lru",
    }
}

/// Parses the server and version from a file name such as `redis-8.10.rdb`.
fn writer(name: &str) -> Identity {
    let name = name.strip_suffix(".rdb").unwrap_or(name);
    let (family, version) = name.split_once('-').unwrap_or((name, "0"));
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    Identity {
        family: family.to_owned(),
        version: (next(), next()),
        modules: Vec::new(),
    }
}

/// Asserts that an RDB file holds `samples()` plus the newer samples that its writer supports.
#[track_caller]
fn check_file(name: &str, bytes: &[u8]) {
    let file = read_file(bytes, Verify::Yes).unwrap_or_else(|error| panic!("{name}: {error}"));
    let mut expected = samples();
    expected.extend(newer_samples(&writer(name)));
    assert_same(&expected, &file.contents, name);
    assert_eq!(file.functions, [LIBRARY.as_bytes()], "{name}");
    let version = file.aux.iter().find(|(name, _)| name.ends_with(b"-ver"));
    assert!(version.is_some(), "{name}: {:?}", file.aux);
    let usage_fits = |usage: &Usage| match name.split('-').next() {
        Some("valkey") => matches!(usage, Usage::Frequency(_)),
        Some("redis") if !name.contains("-7.0") => matches!(usage, Usage::Idle(_)),
        _ => *usage == Usage::Unknown,
    };
    assert!(file.usage.values().all(usage_fits), "{name}");
}

#[test]
fn golden_files_are_read() {
    for name in [
        "redis-7.0.rdb",
        "redis-8.2.rdb",
        "redis-8.10.rdb",
        "valkey-9.1.rdb",
        "almandine-10.rdb",
    ] {
        let bytes = fs::read(golden_dir().join(name)).expect(name);
        check_file(name, &bytes);
    }
}

/// A moment in the year 2096.
const AT_MS: i64 = 4_000_000_000_000;

/// Covers hashes with field TTLs, both as listpacks and as hash tables.
#[test]
fn loads_golden_field_ttls() {
    check_field_ttls("almandine-12.rdb", "redis");
    check_field_ttls("almandine-80.rdb", "valkey");
}

fn check_field_ttls(file: &str, family: &str) {
    let golden = golden_dir().join(file);
    let node = TestNode::start_with(&["--rdb-family", family]);
    let mut client = node.client();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        for (key, count) in [("packed", 3), ("table", 600)] {
            for n in 0..count {
                let (field, value) = (format!("field{n}"), n.to_string());
                ok(&mut client, &["HSET", key, &field, &value]);
                let at = (AT_MS + n).to_string();
                if n % 2 == 0 {
                    ok(
                        &mut client,
                        &["HPEXPIREAT", key, &at, "FIELDS", "1", &field],
                    );
                }
            }
        }
        ok(&mut client, &["SAVE"]);
        fs::copy(node.dir().join("dump.rdb"), &golden).expect("a golden file");
    }
    fs::copy(&golden, node.dir().join("dump.rdb")).expect("a file in the node's directory");
    ok(&mut client, &["DEBUG", "RELOAD", "NOSAVE"]);
    for (key, count) in [("packed", 3), ("table", 600)] {
        assert_eq!(ok(&mut client, &["HLEN", key]), Value::Integer(count));
        for n in 0..count {
            let field = format!("field{n}");
            let value = ok(&mut client, &["HGET", key, &field]);
            assert_eq!(value, Value::bulk(n.to_string()), "{key} {field}");
            let time = ok(&mut client, &["HPEXPIRETIME", key, "FIELDS", "1", &field]);
            let expected = if n % 2 == 0 { AT_MS + n } else { -1 };
            assert_eq!(
                time,
                Value::Array(vec![Value::Integer(expected)]),
                "{key} {field}"
            );
        }
    }
}

#[test]
fn loads_golden_etags_and_sorted_set_ttls() {
    let golden = golden_dir().join("almandine-garnet.rdb");
    let node = TestNode::start();
    let mut client = node.client();
    let mut run = |line: &str| ok(&mut client, &line.split(' ').collect::<Vec<_>>());
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        run("SETIFGREATER tagged value 5000000000");
        run("ZADD scores 1.5 a -inf 7");
        run(&format!("ZPEXPIREAT scores {AT_MS} MEMBERS 1 a"));
        run("SAVE");
        fs::copy(node.dir().join("dump.rdb"), &golden).expect("a golden file");
    }
    fs::copy(&golden, node.dir().join("dump.rdb")).expect("a file in the node's directory");
    run("DEBUG RELOAD NOSAVE");
    for (line, expected) in [
        (
            "GETWITHETAG tagged",
            [Value::Integer(5_000_000_000), Value::bulk("value")],
        ),
        ("ZMSCORE scores a 7", ["1.5", "-inf"].map(Value::bulk)),
        (
            "ZPEXPIRETIME scores MEMBERS 2 a 7",
            [AT_MS, -1].map(Value::Integer),
        ),
    ] {
        assert_eq!(run(line), Value::Array(expected.into()));
    }
}

/// Covers an array, sets with member TTLs, and a key that is exempt from eviction.
#[test]
fn loads_golden_redis_8_types() {
    let golden = golden_dir().join("almandine-17.rdb");
    let node = TestNode::start();
    let mut client = node.client();
    let mut run = |line: &str| ok(&mut client, &line.split(' ').collect::<Vec<_>>());
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        run("ARMSET array 3 x 100000 7 18446744073709551614 0.5");
        run("ARSEEK array 9");
        run("SADDEX packed PXAT 4000000000000 MEMBERS 2 a b");
        run("SADD packed c");
        for n in 0..600 {
            run(&format!("SADDEX table PXAT {} MEMBERS 1 m{n}", AT_MS + n));
        }
        run("BLESS SET packed NO-EVICT");
        run("SAVE");
        fs::copy(node.dir().join("dump.rdb"), &golden).expect("a golden file");
    }
    fs::copy(&golden, node.dir().join("dump.rdb")).expect("a file in the node's directory");
    run("DEBUG RELOAD NOSAVE");
    let integers = |numbers: &[i64]| {
        let numbers = numbers.iter().map(|n| Value::Integer(*n));
        Value::Array(numbers.collect())
    };
    for (index, value) in [("3", "x"), ("100000", "7"), ("18446744073709551614", "0.5")] {
        assert_eq!(run(&format!("ARGET array {index}")), Value::bulk(value));
    }
    assert_eq!(run("ARCOUNT array"), Value::Integer(3));
    assert_eq!(run("ARNEXT array"), Value::Integer(9));
    let times = run("SPEXPIRETIME packed MEMBERS 3 a b c");
    assert_eq!(times, integers(&[AT_MS, AT_MS, -1]));
    assert_eq!(run("SCARD table"), Value::Integer(600));
    for n in 0..600 {
        let time = run(&format!("SPEXPIRETIME table MEMBERS 1 m{n}"));
        assert_eq!(time, integers(&[AT_MS + n]), "{n}");
    }
    let kept = Value::Array(vec![Value::bulk("packed")]);
    let page = run("BLESS SCAN 0 NO-EVICT");
    assert_eq!(page, Value::Array(vec![Value::bulk("0"), kept]));
}

/// A path hash is Valkey 9.2's type that maps paths to sets of fields and values.
#[test]
fn loads_golden_path_hashes() {
    let golden = golden_dir().join("almandine-81.rdb");
    let node = TestNode::start();
    let mut client = node.client();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fill(&mut client, &path_hashes());
        ok(&mut client, &["SAVE"]);
        fs::copy(node.dir().join("dump.rdb"), &golden).expect("a golden file");
    }
    let bytes = fs::read(&golden).expect("a golden file");
    assert!(bytes.starts_with(b"REDIS0081"));
    let file = read_file(&bytes, Verify::Yes).expect("a good file");
    assert_same(&path_hashes(), &file.contents, "the golden file");
    fs::write(node.dir().join("dump.rdb"), bytes).expect("a file in the node's directory");
    ok(&mut client, &["DEBUG", "RELOAD", "NOSAVE"]);
    assert_same(&path_hashes(), &read_contents(&mut client), "our node");
}

#[test]
fn loads_golden_vector_sets() {
    let golden = golden_dir().join("almandine-10-vectors.rdb");
    let node = TestNode::start();
    let mut client = node.client();
    let expected = vector_sets(&writer("redis-8.10.rdb"));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fill(&mut client, &expected);
        ok(&mut client, &["SAVE"]);
        fs::copy(node.dir().join("dump.rdb"), &golden).expect("a golden file");
    }
    fs::copy(&golden, node.dir().join("dump.rdb")).expect("a file in the node's directory");
    ok(&mut client, &["DEBUG", "RELOAD", "NOSAVE"]);
    assert_same(&expected, &read_contents(&mut client), "the golden file");
    // The search graph is loaded too.
    ok(&mut client, &["SELECT", "0"]);
    let wanted = ["VSIM", "vectors:Q8", "ELE", "element 7", "COUNT", "1"];
    let found = ok(&mut client, &wanted).elements();
    assert_eq!(found, Some(vec![Value::bulk("element 7")]));
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn files_of_other_servers_are_read() {
    for peer in Server::peers() {
        let server = ServerBuilder::new(peer).run().expect("the server starts");
        let identity = server.identity();
        let name = format!("{identity}.rdb");
        let mut client = server.client();
        ok(
            &mut client,
            &["CONFIG", "SET", "maxmemory-policy", policy(&identity)],
        );
        ok(&mut client, &["FUNCTION", "LOAD", LIBRARY]);
        fill(&mut client, &samples());
        fill_newer(&mut client, &identity);
        ok(&mut client, &["SAVE"]);
        let bytes = fs::read(server.dir().join("dump.rdb")).expect("the file of SAVE");
        check_file(&name, &bytes);
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(golden_dir().join(name), bytes).expect("a golden file");
        }
    }
}

#[track_caller]
fn ok<A: AsRef<[u8]>>(client: &mut Client, command: &[A]) -> Value {
    let reply = client.call(command).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
    reply
}

#[test]
fn our_file_has_the_samples() {
    let bytes = write_file(&samples(), &[LIBRARY]);
    check_file("almandine", &bytes);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(golden_dir().join("almandine-10.rdb"), &bytes).expect("a golden file");
    }
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn other_servers_load_our_file() {
    let bytes = write_file(&samples(), &[LIBRARY]);
    let node = TestNode::start();
    let path = node.dir().join("ours.rdb");
    fs::write(&path, &bytes).expect("a file in the node's directory");
    for peer in Server::peers() {
        let dir = node.dir().to_owned().into_os_string();
        let start = ServerBuilder::new(peer).args(["--dbfilename", "ours.rdb"]);
        let server = start
            .args(["--dir".into(), dir])
            .run()
            .expect("it loads our file");
        let mut client = server.client();
        let label = server.identity().to_string();
        assert_same(&samples(), &read_contents(&mut client), &label);
        let Value::Array(libraries) = ok(&mut client, &["FUNCTION", "LIST"]) else {
            panic!("libraries")
        };
        assert_eq!(libraries.len(), 1, "{label}");
        if label != "redis-7.0" {
            check_encodings(&mut client, &label);
        }
    }
}

/// Asserts that the server chose the same encoding as Almandine for each collection. Requires version 7.2 or later.
#[track_caller]
fn check_encodings(client: &mut Client, label: &str) {
    for ((db, name), expected) in encodings(&samples()) {
        ok(client, &["SELECT", &db.to_string()]);
        let encoding = ok(client, &[&b"OBJECT"[..], b"ENCODING", &name]).text();
        let name = name.escape_ascii();
        assert_eq!(encoding.as_deref(), Some(expected), "{label}: {name}");
    }
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn dump_payloads_round_trip_through_peers() {
    let node = TestNode::start();
    let mut ours = node.client();
    for peer in Server::peers() {
        let server = ServerBuilder::new(peer).run().expect("the server starts");
        let mut expected = samples();
        expected.extend(arrays(&server.identity()));
        expected.extend(vector_sets(&server.identity()));
        ok(&mut ours, &["FLUSHALL"]);
        fill(&mut ours, &expected);
        assert_same(&expected, &read_contents(&mut ours), "our node");
        let theirs = dump_and_restore(&expected, &mut ours, &server);
        assert_same(
            &expected,
            &theirs,
            &format!("restored by {}", server.identity()),
        );
        ok(&mut ours, &["FLUSHALL"]);
        let back = dump_and_restore(&expected, &mut server.client(), &node);
        assert_same(
            &expected,
            &back,
            &format!("dumped by {}", server.identity()),
        );
    }
}

/// Copies all keys with DUMP and RESTORE, and returns the contents of the target.
fn dump_and_restore(all: &Contents, from: &mut Client, to: &ServerProcess) -> Contents {
    let mut target = to.client();
    for ((db, name), entry) in all {
        let db = db.to_string();
        ok(from, &["SELECT", &db]);
        ok(&mut target, &["SELECT", &db]);
        let Value::Bulk(payload) = ok(from, &[b"DUMP", name.as_slice()]) else {
            panic!("no payload of {}", name.escape_ascii())
        };
        let ttl = entry.expire_at.unwrap_or(0).to_string();
        let key = name.as_slice();
        ok(
            &mut target,
            &[b"RESTORE", key, ttl.as_bytes(), &payload, b"ABSTTL"],
        );
    }
    read_contents(&mut target)
}
