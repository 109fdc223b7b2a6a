//! MIGRATE between servers: all types are transferred, and a failed transfer loses no keys.

use std::thread;
use std::time::Duration;

use almandine_tests::contents::{Contents, differences, fill, read_contents, samples};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

const TIMEOUT: Duration = Duration::from_secs(20);
/// Allowed drift of an expiry time, because MIGRATE sends a relative TTL.
const TTL_DRIFT_MS: i64 = 10_000;

fn call<A: AsRef<[u8]>>(client: &mut Client, args: &[A]) -> Value {
    client.call(args).expect("a reply")
}

fn error(text: &str) -> Value {
    Value::Error(text.as_bytes().to_vec())
}

fn start(server: Server) -> ServerProcess {
    ServerBuilder::new(server).run().expect("the server starts")
}

/// Sends MIGRATE for `target`. `rest` holds the arguments after the port.
fn migrate(client: &mut Client, target: &ServerProcess, rest: &[&str]) -> Value {
    let port = target.address().port().to_string();
    let args = [&["MIGRATE", "127.0.0.1", &port], rest].concat();
    call(client, &args)
}

/// Asserts that the contents are equal, with expiry times within `TTL_DRIFT_MS`.
fn assert_moved(sent: &Contents, arrived: &Contents) {
    let mut arrived = arrived.clone();
    for (name, entry) in &mut arrived {
        let expected = sent.get(name).and_then(|entry| entry.expire_at);
        if let (Some(at), Some(expected)) = (entry.expire_at, expected) {
            assert!(
                (at - expected).abs() < TTL_DRIFT_MS,
                "{name:?}: {at}, {expected}"
            );
            entry.expire_at = Some(expected);
        }
    }
    assert_eq!(differences(sent, &arrived), Vec::<String>::new());
}

fn all_types_move(from: &ServerProcess, to: &ServerProcess) {
    let contents = samples();
    let mut source = from.client();
    source.timeout(TIMEOUT);
    fill(&mut source, &contents);
    let sent = read_contents(&mut source);
    for db in 0..16 {
        let keys = sent.keys().filter(|(key_db, _)| *key_db == db);
        let keys: Vec<&[u8]> = keys.map(|(_, key)| key.as_slice()).collect();
        if keys.is_empty() {
            continue;
        }
        let (port, db) = (to.address().port().to_string(), db.to_string());
        let head: [&[u8]; 7] = [
            b"MIGRATE",
            b"127.0.0.1",
            port.as_bytes(),
            b"",
            db.as_bytes(),
            b"5000",
            b"KEYS",
        ];
        call(&mut source, &["SELECT", &db]);
        assert_eq!(
            call(&mut source, &[head.as_slice(), &keys].concat()),
            Value::ok()
        );
    }
    assert_eq!(read_contents(&mut source), Contents::new());
    assert_moved(&sent, &read_contents(&mut to.client()));
}

#[test]
fn all_types_move_between_nodes() {
    all_types_move(&TestNode::start(), &TestNode::start());
}

#[test]
#[ignore = "needs Redis 7"]
fn all_types_move_to_redis_server_and_back() {
    let redis = Server::redis();
    all_types_move(&TestNode::start(), &start(redis.clone()));
    all_types_move(&start(redis), &TestNode::start());
}

#[test]
fn rejected_keys_stay_on_source() {
    let (node, other) = (
        TestNode::start(),
        TestNode::start_with(&["--requirepass", "secret"]),
    );
    let mut client = node.client();
    for key in ["a", "b", "c"] {
        call(&mut client, &["SET", key, "ours"]);
    }
    let refused = error("ERR Target instance replied with error: NOAUTH Authentication required.");
    assert_eq!(migrate(&mut client, &other, &["a", "0", "1000"]), refused);
    let refused = migrate(&mut client, &other, &["a", "0", "1000", "AUTH", "wrong"]);
    assert!(
        refused
            .text()
            .is_some_and(|text| text.contains("WRONGPASS")),
        "{refused:?}"
    );
    assert_eq!(
        migrate(&mut client, &other, &["nosuch", "0", "1000"]),
        Value::Simple(b"NOKEY".to_vec())
    );
    let mut target = other.client();
    call(&mut target, &["AUTH", "secret"]);
    call(&mut target, &["SET", "b", "theirs"]);
    // Accepted keys are deleted from the source; the rejected key stays.
    let busy =
        error("ERR Target instance replied with error: BUSYKEY Target key name already exists.");
    let rest = [
        "", "0", "1000", "AUTH2", "default", "secret", "KEYS", "a", "b", "c",
    ];
    assert_eq!(migrate(&mut client, &other, &rest), busy);
    assert_eq!(
        call(&mut client, &["KEYS", "*"]),
        Value::Array(vec![Value::bulk("b")])
    );
    let rest = ["b", "0", "1000", "COPY", "REPLACE", "AUTH", "secret"];
    assert_eq!(migrate(&mut client, &other, &rest), Value::ok());
    assert_eq!(call(&mut client, &["GET", "b"]), Value::bulk("ours"));
    for key in ["a", "b", "c"] {
        assert_eq!(call(&mut target, &["GET", key]), Value::bulk("ours"));
    }
    let rest = ["b", "16", "1000", "REPLACE", "AUTH", "secret"];
    let refused = error("ERR Target instance replied with error: ERR DB index is out of range");
    assert_eq!(migrate(&mut client, &other, &rest), refused);
    assert_eq!(call(&mut client, &["EXISTS", "b"]), Value::Integer(1));
    drop(other);
    // Migrating a key to the same node blocks until the timeout.
    let waited = migrate(&mut client, &node, &["b", "0", "100"]);
    assert_eq!(
        waited,
        error("IOERR error or timeout reading to target instance")
    );
    let unreachable = call(
        &mut client,
        &["MIGRATE", "127.0.0.1", "1", "b", "0", "1000"],
    );
    assert_eq!(
        unreachable,
        error("IOERR error or timeout writing to target instance")
    );
}

#[test]
fn keys_in_transit_are_read_only() {
    let (node, other) = (TestNode::start(), TestNode::start());
    let mut client = node.client();
    call(&mut client, &["RPUSH", "list", "a"]);
    other.freeze();
    let port = other.address().port().to_string();
    thread::scope(|scope| {
        let mut mover = node.client();
        mover.timeout(TIMEOUT);
        let moves = scope.spawn(move || {
            call(
                &mut mover,
                &["MIGRATE", "127.0.0.1", &port, "list", "0", "15000"],
            )
        });
        let info = |client: &mut Client, field: &str| {
            let info = call(client, &["INFO", "clients"])
                .text()
                .expect("INFO is text");
            info.contains(field)
        };
        assert!(wait_until(TIMEOUT, || info(
            &mut client,
            "\r\nblocked_clients:1\r\n"
        )));
        assert_eq!(call(&mut client, &["LLEN", "list"]), Value::Integer(1));
        assert_eq!(call(&mut client, &["SET", "other", "1"]), Value::ok());
        let mut writer = node.client();
        writer.timeout(TIMEOUT);
        let writes = scope.spawn(move || call(&mut writer, &["RPUSH", "list", "b"]));
        assert!(wait_until(TIMEOUT, || info(
            &mut client,
            "\r\nblocked_clients:2\r\n"
        )));
        other.thaw();
        assert_eq!(
            moves.join().expect("the thread does not panic"),
            Value::ok()
        );
        // The list has been migrated by the time the blocked write runs.
        assert_eq!(
            writes.join().expect("the thread does not panic"),
            Value::Integer(1)
        );
    });
    assert_eq!(
        call(&mut client, &["LRANGE", "list", "0", "-1"]),
        Value::Array(vec![Value::bulk("b")])
    );
    let moved = call(&mut other.client(), &["LRANGE", "list", "0", "-1"]);
    assert_eq!(moved, Value::Array(vec![Value::bulk("a")]));
    // After a timeout the keys stay and are writable again.
    other.freeze();
    let failed = migrate(&mut client, &other, &["list", "0", "200", "REPLACE"]);
    let text = failed.text().expect("an error");
    assert!(text.starts_with("IOERR error or timeout"), "{text}");
    assert_eq!(
        call(&mut client, &["RPUSH", "list", "c"]),
        Value::Integer(2)
    );
    other.thaw();
}

/// Redis blocks inside EXEC until the target replies. Almandine returns an error and moves nothing.
#[test]
fn migrate_is_refused_in_transaction() {
    let (from, to) = (TestNode::start(), TestNode::start());
    let mut client = from.client();
    assert_eq!(call(&mut client, &["MULTI"]), Value::ok());
    call(&mut client, &["SET", "k", "v"]);
    migrate(&mut client, &to, &["k", "0", "5000"]);
    migrate(&mut client, &to, &["missing", "0", "5000"]);
    call(&mut client, &["APPEND", "k", "w"]);
    let replies = call(&mut client, &["EXEC"]).elements();
    let expected = [
        Value::ok(),
        error("ERR MIGRATE is not possible inside a transaction"),
        Value::Simple(b"NOKEY".to_vec()),
        Value::Integer(2),
    ];
    assert_eq!(replies.as_deref(), Some(expected.as_slice()));
    assert_eq!(call(&mut client, &["GET", "k"]), Value::bulk("vw"));
    assert_eq!(call(&mut to.client(), &["EXISTS", "k"]), Value::Integer(0));
}
