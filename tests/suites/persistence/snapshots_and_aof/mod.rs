//! RDB and AOF persistence, including file compatibility with Redis and Valkey in both directions.
//!
//! A peer here is an installed Redis or Valkey server.

mod aof_loading;

use std::fs;
use std::io::{Read, Write};
use std::time::Duration;

use almandine_tests::contents::{Contents, differences, fill, read_contents, samples};
use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, StartError, TestNode, wait_for_field,
    wait_until,
};
use almandine_tests::resp::{Client, Value, encode_request, info_field};

const TIMEOUT: Duration = Duration::from_secs(30);

#[track_caller]
fn ok(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

/// A field of INFO persistence.
fn field(client: &mut Client, name: &str) -> String {
    let info = ok(client, "INFO persistence")
        .text()
        .expect("a string reply");
    info_field(&info, name).expect(name).to_owned()
}

/// Returns a client once the server has finished loading.
fn connect_when_loaded(server: &ServerProcess) -> Client {
    let mut client = server.client();
    wait_for_field(&mut client, "loading", "0");
    client
}

#[track_caller]
fn assert_holds(client: &mut Client, expected: &Contents, label: &str) {
    let differences = differences(expected, &read_contents(client));
    assert!(
        differences.is_empty(),
        "{label}\n{}",
        differences.join("\n")
    );
}

/// Sends a SHUTDOWN command and waits for the process to exit.
fn shut_down(server: &mut ServerProcess, command: &str) {
    let mut client = server.client();
    let words: Vec<&str> = command.split(' ').collect();
    client.send(&words).expect("a connection");
    assert!(server.wait_for_exit().is_some(), "{command}");
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn rdb_round_trips_through_peers() {
    let expected = samples();
    for peer in Server::peers() {
        let dir = Directory::new();
        let mut node = TestNode::start_in(&dir, &[]);
        let mut client = node.client();
        fill(&mut client, &expected);
        ok(&mut client, "SAVE");
        assert_eq!(field(&mut client, "rdb_changes_since_last_save"), "0");
        shut_down(&mut node, "SHUTDOWN NOSAVE");
        drop(node);

        let start = ServerBuilder::new(peer.clone()).dir(&dir);
        let mut other = start.run().expect("it starts from our file");
        let label = other.identity().to_string();
        assert_holds(
            &mut connect_when_loaded(&other),
            &expected,
            &format!("{label} from ours"),
        );
        fs::remove_file(dir.path("dump.rdb")).expect("a file");
        shut_down(&mut other, "SHUTDOWN SAVE");
        drop(other);

        let node = TestNode::start_in(&dir, &[]);
        assert_holds(
            &mut connect_when_loaded(&node),
            &expected,
            &format!("ours from {label}"),
        );
    }
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn aof_round_trips_through_peers() {
    for (peer, preamble) in Server::peers()
        .into_iter()
        .flat_map(|peer| [(peer.clone(), "yes"), (peer, "no")])
    {
        let dir = Directory::new();
        let args = ["--appendonly", "yes", "--aof-use-rdb-preamble", preamble];
        let mut node = TestNode::start_in(&dir, &args);
        let mut client = node.client();
        fill(&mut client, &samples());
        ok(&mut client, "SELECT 3");
        ok(&mut client, "SET counter 1");
        ok(&mut client, "BGREWRITEAOF");
        ok(&mut client, "INCR counter");
        wait_for_field(&mut client, "aof_rewrite_in_progress", "0");
        ok(&mut client, "INCR counter");
        let expected = read_contents(&mut client);
        shut_down(&mut node, "SHUTDOWN");
        drop(node);

        let start = ServerBuilder::new(peer).dir(&dir).args(args);
        let mut other = start.run().expect("it starts from our directory");
        let label = other.identity().to_string();
        let mut client = connect_when_loaded(&other);
        assert_holds(
            &mut client,
            &expected,
            &format!("{label} from ours, {preamble}"),
        );
        ok(&mut client, "BGREWRITEAOF");
        wait_for_field(&mut client, "aof_rewrite_in_progress", "0");
        ok(&mut client, "SELECT 3");
        ok(&mut client, "INCR counter");
        let expected = read_contents(&mut client);
        shut_down(&mut other, "SHUTDOWN");
        drop(other);

        let node = TestNode::start_in(&dir, &args);
        assert_holds(
            &mut connect_when_loaded(&node),
            &expected,
            &format!("ours from {label}, {preamble}"),
        );
    }
}

#[test]
fn snapshot_under_load_is_point_in_time() {
    const KEYS: usize = 5_000;
    let dir = Directory::new();
    let node = TestNode::start_in(&dir, &[]);
    let mut client = node.client();
    let write = |client: &mut Client, round: usize, key: usize| {
        let key = format!("key:{key}");
        ok(client, &format!("SET {key} {round}"));
    };
    (0..KEYS).for_each(|key| write(&mut client, 0, key));
    let mut other = node.client();
    let (mut round, mut saves) = (0, 0);
    while saves < 3 {
        round += 1;
        for key in 0..KEYS {
            write(&mut client, round, key);
            if key == KEYS / 3 {
                ok(&mut other, "BGSAVE");
            }
        }
        saves += 1;
        wait_for_field(&mut other, "rdb_bgsave_in_progress", "0");
        assert_eq!(field(&mut other, "rdb_last_bgsave_status"), "ok");
        let copy = TestNode::start_in(&copy_of(&dir), &[]);
        let values = values(&mut connect_when_loaded(&copy), KEYS);
        let changed = values.iter().take_while(|value| **value == round).count();
        let rest = &values[changed..];
        assert!(
            changed > 0 && rest.iter().all(|value| *value == round - 1),
            "{changed} changed"
        );
    }
}

/// Copies the snapshot in `dir` to a new directory.
fn copy_of(dir: &Directory) -> Directory {
    let copy = Directory::new();
    fs::copy(dir.path("dump.rdb"), copy.path("dump.rdb")).expect("a snapshot");
    copy
}

fn values(client: &mut Client, count: usize) -> Vec<usize> {
    let value = |key: usize| {
        let reply = client.line(&format!("GET key:{key}")).expect("a reply");
        reply
            .text()
            .and_then(|text| text.parse().ok())
            .expect("a number")
    };
    (0..count).map(value).collect()
}

#[test]
fn acknowledged_writes_survive_kill_during_rewrite() {
    let dir = Directory::new();
    let mut acknowledged = 0;
    for round in 0..6 {
        let args = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
        let mut node = TestNode::start_in(&dir, &args);
        let mut client = connect_when_loaded(&node);
        let found = ok(&mut client, "LLEN list");
        assert!(
            found >= Value::Integer(acknowledged),
            "round {round}: {found:?} of {acknowledged}"
        );
        ok(&mut client, "DEBUG POPULATE 20000");
        for n in 0..400 + 157 * round {
            if n % 100 == 50 {
                // Fails if the previous rewrite is still running.
                client.line("BGREWRITEAOF").expect("a reply");
            }
            let Value::Integer(length) = ok(&mut client, "RPUSH list x") else {
                panic!("RPUSH did not return an integer");
            };
            acknowledged = length;
        }
        node.kill();
        node.allow_torn_aof();
    }
}

#[test]
fn aof_can_be_toggled_at_runtime() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &[]);
    let mut client = node.client();
    ok(&mut client, "SET before 1");
    ok(&mut client, "CONFIG SET appendonly yes");
    wait_for_field(&mut client, "aof_enabled", "1");
    ok(&mut client, "SET after 2");
    node.kill();
    drop(node);
    let node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    let mut client = connect_when_loaded(&node);
    let both = [b"1", b"2"].map(|text| Value::Bulk(text.to_vec()));
    assert_eq!(
        ok(&mut client, "MGET before after"),
        Value::Array(both.to_vec())
    );
    assert_eq!(ok(&mut client, "DBSIZE"), Value::Integer(2));
    ok(&mut client, "CONFIG SET appendonly no");
    wait_for_field(&mut client, "aof_enabled", "0");
    ok(&mut client, "SET late 3");
    drop(node);
    let node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    assert_eq!(
        ok(&mut connect_when_loaded(&node), "DBSIZE"),
        Value::Integer(2)
    );
}

#[test]
fn aof_is_rewritten_automatically() {
    let args = [
        "--appendonly",
        "yes",
        "--auto-aof-rewrite-min-size",
        "10000",
    ];
    let node = TestNode::start_with(&args);
    let mut client = node.client();
    for n in 0..1000 {
        ok(&mut client, &format!("SET key {n}"));
    }
    let has_shrunk = || {
        field(&mut client, "aof_current_size")
            .parse()
            .is_ok_and(|size: u64| size < 10_000)
    };
    assert!(wait_until(TIMEOUT, has_shrunk));
}

#[test]
fn saves_at_save_points_and_shutdown() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &["--save", "1 2"]);
    let mut client = node.client();
    ok(&mut client, "SET a 1");
    ok(&mut client, "SET b 1");
    wait_for_field(&mut client, "rdb_saves", "1");
    wait_for_field(&mut client, "rdb_changes_since_last_save", "0");
    ok(&mut client, "SET c 1");
    shut_down(&mut node, "SHUTDOWN");
    drop(node);
    let mut node = TestNode::start_in(&dir, &["--save", "900 1"]);
    let mut client = connect_when_loaded(&node);
    assert_eq!(ok(&mut client, "DBSIZE"), Value::Integer(3));
    assert_eq!(field(&mut client, "rdb_last_load_keys_loaded"), "3");
    ok(&mut client, "SET d 1");
    shut_down(&mut node, "SHUTDOWN NOSAVE");
    drop(node);
    let node = TestNode::start_in(&dir, &[]);
    assert_eq!(
        ok(&mut connect_when_loaded(&node), "DBSIZE"),
        Value::Integer(3)
    );
}

#[test]
fn writes_are_refused_while_snapshots_fail() {
    const REFUSED: &str = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. \
         Commands that may modify the data set are disabled, because this instance is configured to report errors during \
         writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about \
         the RDB error.";
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &["--save", "900 1"]);
    node.allow_warning("Error trying to save the DB");
    let mut client = node.client();
    ok(&mut client, "SET a 1");
    // A file cannot be renamed over a directory.
    fs::create_dir(dir.path("dump.rdb")).expect("a directory");
    let refusal = |client: &mut Client, line: &str| match client.line(line) {
        Ok(Value::Error(text)) => String::from_utf8_lossy(&text).into_owned(),
        other => panic!("{line}: {other:?}"),
    };
    assert_eq!(refusal(&mut client, "SAVE"), "ERR");
    assert_eq!(refusal(&mut client, "SET a 2"), REFUSED);
    assert_eq!(refusal(&mut client, "PING"), REFUSED);
    assert_eq!(ok(&mut client, "GET a"), Value::Bulk(b"1".to_vec()));
    ok(&mut client, "CONFIG SET stop-writes-on-bgsave-error no");
    assert!(wait_until(TIMEOUT, || client
        .line("PING")
        .is_ok_and(|pong| pong == Value::Simple(b"PONG".to_vec()))));
    ok(&mut client, "SET a 2");
    ok(&mut client, "CONFIG SET stop-writes-on-bgsave-error yes");
    assert_eq!(
        refusal(&mut client, "SHUTDOWN"),
        "ERR Errors trying to SHUTDOWN. Check logs."
    );
    fs::remove_dir(dir.path("dump.rdb")).expect("a directory");
    ok(&mut client, "BGSAVE");
    wait_for_field(&mut client, "rdb_last_bgsave_status", "ok");
    ok(&mut client, "SET a 3");
    let left: Vec<_> = fs::read_dir(dir.path(""))
        .expect("a directory")
        .flatten()
        .collect();
    let left = left
        .iter()
        .filter(|file| file.file_name().to_string_lossy().starts_with("temp-"));
    assert_eq!(left.count(), 0, "temporary files remain");
}

#[test]
fn forced_shutdown_ignores_failed_save() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &[]);
    node.allow_warning("rror trying to save the DB");
    fs::create_dir(dir.path("dump.rdb")).expect("a directory");
    shut_down(&mut node, "SHUTDOWN SAVE FORCE");
}

#[test]
fn load_skips_expired_keys_and_rejects_bad_checksum() {
    let dir = Directory::new();
    let mut node = TestNode::start_in(&dir, &[]);
    let mut client = node.client();
    ok(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0");
    ok(&mut client, "SET gone x PX 1");
    ok(&mut client, "SET stays x PX 100000000");
    ok(&mut client, "SAVE");
    shut_down(&mut node, "SHUTDOWN NOSAVE");
    drop(node);
    let mut node = TestNode::start_in(&dir, &[]);
    let mut client = connect_when_loaded(&node);
    assert_eq!(
        ok(&mut client, "KEYS *"),
        Value::Array(vec![Value::Bulk(b"stays".to_vec())])
    );
    assert_eq!(field(&mut client, "rdb_last_load_keys_expired"), "1");
    shut_down(&mut node, "SHUTDOWN NOSAVE");
    drop(node);
    let mut bytes = fs::read(dir.path("dump.rdb")).expect("a file");
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(dir.path("dump.rdb"), bytes).expect("a file");
    let Err(StartError::Exited { log, .. }) = ServerBuilder::new(Server::Almandine).dir(&dir).run()
    else {
        panic!("the node started from a damaged file");
    };
    assert!(
        log.contains("dump.rdb") && log.contains("checksum"),
        "{log}"
    );
}

#[test]
fn debug_reload_preserves_dataset() {
    let node = TestNode::start();
    let mut client = node.client();
    fill(&mut client, &samples());
    for line in [
        "DEBUG RELOAD",
        "DEBUG RELOAD NOSAVE",
        "DEBUG RELOAD MERGE NOFLUSH NOSAVE",
    ] {
        ok(&mut client, line);
        assert_holds(&mut client, &samples(), line);
    }
    ok(&mut client, "FLUSHALL");
    ok(&mut client, "DEBUG RELOAD NOSAVE NOFLUSH");
    assert_holds(&mut client, &samples(), "the earlier snapshot");
}

/// The keys are freed in the background, so other clients are served meanwhile.
#[test]
fn sync_flush_replies_in_order_after_freeing() {
    const KEYS: u64 = 200_000;
    let dir = Directory::new();
    let start = || {
        let args = ["--appendonly", "yes", "--appendfsync", "always"];
        let start = ServerBuilder::new(Server::Almandine).dir(&dir).args(args);
        start.run().expect("the server starts")
    };
    let mut node = start();
    let mut client = connect_when_loaded(&node);
    ok(&mut client, &format!("DEBUG POPULATE {KEYS}"));
    let requests = ["FLUSHALL SYNC", "SET a 1", "DBSIZE", "INFO memory"];
    let requests = requests.map(|line| line.split(' ').collect::<Vec<&str>>());
    let replies = client.pipeline(&requests).expect("replies");
    assert_eq!(replies[..3], [Value::ok(), Value::ok(), Value::Integer(1)]);
    let info = replies[3].text().expect("a string reply");
    let number = |name| info_field(&info, name).and_then(|value| value.parse::<u64>().ok());
    assert_eq!(number("lazyfree_pending_objects"), Some(0));
    assert_eq!(number("lazyfreed_objects"), Some(KEYS));
    // Inside a transaction the flush does not block.
    for line in ["MULTI", "FLUSHALL SYNC", "SET b 1"] {
        ok(&mut client, line);
    }
    let both = Value::Array(vec![Value::ok(), Value::ok()]);
    assert_eq!(ok(&mut client, "EXEC"), both);
    assert_eq!(ok(&mut client, "FLUSHDB SYNC"), Value::ok());
    assert_eq!(ok(&mut client, "SET c 1"), Value::ok());
    node.kill();
    let node = start();
    let mut client = connect_when_loaded(&node);
    assert_eq!(
        ok(&mut client, "KEYS *"),
        Value::Array(vec![Value::bulk("c")])
    );
}

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
