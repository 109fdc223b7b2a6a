use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use almandine_acl::Login;
use almandine_protocol::{Batch, Limits, Parser};
use almandine_resources::moment::Moment;
use almandine_storage::formats::rdb::{Item, Reader, Verify};
use almandine_storage::{Rng, Thresholds};

use super::*;
use crate::clients::session::Session;
use crate::clients::{Client, Identity};
use crate::commands::table;
use crate::commands::testing::test_slot;
use crate::execution::{Requests, Stop};
use crate::node::Node;
use crate::registries::pubsub::Subscriptions;

/// The DEBUG DIGEST of a dataset, and the database, name and expiry time of each key.
type DatasetDigest = (String, Vec<(usize, Vec<u8>, Option<i64>)>);

/// An `Engine`, the keyspace of one command thread, with two clients.
struct Fixture {
    engine: Engine,
    sessions: Vec<Session>,
    now_ms: i64,
}

/// A single table as in standalone mode, or one table per slot.
#[derive(Debug, Clone, Copy)]
enum TableLayout {
    Single,
    BySlot,
}

impl Fixture {
    fn new(layout: TableLayout, seed: u64) -> Self {
        let params = Params {
            enable_debug_command: almandine_catalog::params::Permission::Yes,
            ..Params::default()
        };
        let node = match layout {
            TableLayout::Single => Node::new(params, table::index(), seed),
            TableLayout::BySlot => Node::new(params, table::index(), seed).by_slot(test_slot),
        };
        let node = Arc::new(node);
        let pubsub = Rc::new(RefCell::new(Subscriptions::default()));
        let session = |id| {
            let identity = Identity {
                id,
                peer: "127.0.0.1:50000".into(),
                local: "127.0.0.1:6379".into(),
                fd: 7,
                worker: 0,
            };
            Session::new(Arc::new(Client::new(identity, None)), Login::internal())
        };
        Fixture {
            engine: Engine::new(node, pubsub, seed),
            sessions: vec![session(1), session(2)],
            now_ms: 1_000_000_000_000,
        }
    }

    /// Runs a command for `client` and returns the reply, or `None` if it must wait for the snapshot.
    fn try_run(&mut self, client: usize, line: &str) -> Option<String> {
        let mut bytes = Vec::new();
        let words: Vec<&str> = line.split(' ').collect();
        bytes.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
        let mut batch = Batch::default();
        let parsed = Parser::default().parse(&bytes, &Limits::default(), &mut batch);
        parsed.expect("a request");
        let requests = Requests {
            buffer: &bytes,
            batch: &batch,
        };
        let mut out = Vec::new();
        self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
        let session = &mut self.sessions[client];
        let progress = self
            .engine
            .run(Instant::now(), requests, 0, session, &mut out);
        let reply = String::from_utf8_lossy(&out).into_owned();
        (progress.stop != Stop::Paused).then_some(reply)
    }

    fn run(&mut self, line: &str) -> String {
        self.try_run(0, line).expect("the command is not delayed")
    }

    fn digest(&mut self) -> DatasetDigest {
        let digest = self.run("DEBUG DIGEST");
        let mut keys = Vec::new();
        for (number, db) in self.engine.core.keyspace.dbs.iter_mut().enumerate() {
            db.visible()
                .for_each(|key, _, expire_at| keys.push((number, key.to_vec(), expire_at)));
        }
        keys.sort();
        (digest, keys)
    }

    fn start_snapshot(&mut self) {
        self.engine.start_snapshot(Purpose::File, self.now_ms);
    }

    /// Runs one slice of the snapshot. Returns false when it has finished.
    fn walk(&mut self, file: &mut Vec<u8>) -> bool {
        self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
        match self.engine.walk_snapshot(Duration::ZERO) {
            Some(Slice::Part(part)) => file.extend(part),
            Some(Slice::Last(part)) => {
                file.extend(part);
                return false;
            }
            Some(Slice::Discarded) | None => return false,
        }
        true
    }
}

/// Loads an RDB file into a new keyspace.
fn load(file: &[u8], now_ms: i64) -> Fixture {
    let mut fixture = Fixture::new(TableLayout::Single, 77);
    fixture.now_ms = now_ms;
    fixture.engine.start_batch(Moment::with_unix_ms(now_ms));
    let thresholds = Thresholds::default();
    let reader = Reader::new(file, &thresholds, &mut Rng::new(1), Verify::Yes);
    let mut reader = reader.expect("a valid RDB header");
    let mut names = Vec::new();
    while let Some(item) = reader.next_item().expect("a valid RDB file") {
        match item {
            Item::Aux { name, .. } => names.push(String::from_utf8_lossy(name).into_owned()),
            Item::Entry(entry) => {
                let db = &mut fixture.engine.core.keyspace.dbs[entry.db as usize];
                let is_new = db.load(entry.key, entry.value, entry.expire_at, entry.usage);
                assert!(is_new, "duplicate key {}", entry.key.escape_ascii());
            }
            _ => {}
        }
    }
    assert_eq!(
        names,
        ["redis-ver", "redis-bits", "ctime", "used-mem", "aof-base"]
    );
    fixture
}

/// Generates a random command, occasionally one that affects entire databases.
fn random_command(rng: &mut Rng) -> String {
    let (key, other) = (rng.below(30), rng.below(30));
    let number = rng.below(1000);
    let many = |name: &str, each: &dyn Fn(usize) -> String| {
        let elements: Vec<String> = (0..2000).map(each).collect();
        format!("{name} key:{key} {}", elements.join(" "))
    };
    match rng.below(40) {
        0 => "FLUSHDB".into(),
        1 if number < 100 => "FLUSHALL ASYNC".into(),
        2 => format!("SWAPDB {} {}", rng.below(3), rng.below(3)),
        3..=6 => format!("SELECT {}", rng.below(3)),
        7 => many("RPUSH", &|n| format!("a-long-enough-element-of-a-list-{n}")),
        8 => many("SADD", &|n| format!("a-long-enough-member-of-a-set-{n}")),
        9 => many("ZADD", &|n| format!("{n} a-long-enough-member-{n}")),
        10 => many("HSET", &|n| format!("a-field-{n} a-long-enough-value-{n}")),
        11 => format!("RENAME key:{key} key:{other}"),
        12 => format!("MOVE key:{key} {}", rng.below(3)),
        13 => format!("COPY key:{key} key:{other} DB {} REPLACE", rng.below(3)),
        14..=15 => format!("DEL key:{key} key:{other}"),
        16..=17 => format!("PEXPIRE key:{key} {}", 1 + number),
        18 => "MULTI".into(),
        19..=22 => "EXEC".into(),
        23 => format!("LMOVE key:{key} key:{other} LEFT RIGHT"),
        24 => format!("SET key:{key} {}", "x".repeat(300_000)),
        25 => format!("APPEND key:{key} y"),
        26 => format!("SUNIONSTORE key:{key} key:{other}"),
        27 => format!("HINCRBY key:{key} field 1"),
        28 => format!("SPOP key:{key}"),
        29 => format!("ZINCRBY key:{key} 1 member"),
        30 => format!("RPUSH key:{key} {number}"),
        _ => format!("SET key:{key} {number}"),
    }
}

#[test]
fn snapshot_is_point_in_time_under_writes() {
    let (mut delayed, mut slices) = (0, 0);
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let mut fixture = Fixture::new(
            [TableLayout::Single, TableLayout::BySlot][rng.below(2)],
            seed,
        );
        for _ in 0..200 {
            let line = random_command(&mut rng);
            fixture.run(&line);
        }
        for round in 0..3 {
            fixture.try_run(0, "DISCARD");
            let (started_ms, expected) = (fixture.now_ms, fixture.digest());
            fixture.start_snapshot();
            let mut file = Vec::new();
            while fixture.walk(&mut file) {
                slices += 1;
                for _ in 0..rng.below(6) {
                    let line = random_command(&mut rng);
                    delayed += usize::from(fixture.try_run(0, &line).is_none());
                    fixture.now_ms += rng.below(20) as i64;
                }
                if rng.below(4) == 0 {
                    fixture
                        .engine
                        .start_batch(Moment::with_unix_ms(fixture.now_ms));
                    fixture.engine.tick();
                }
            }
            let mut copy = load(&file, started_ms);
            assert!(copy.digest() == expected, "seed {seed}, round {round}");
        }
    }
    assert!(
        delayed > 10 && slices > 1000,
        "{delayed} delayed writes, {slices} slices"
    );
}

#[test]
fn a_waiter_whose_destination_is_being_saved_is_served_afterwards() {
    let mut fixture = Fixture::new(TableLayout::Single, 1);
    for n in 0..200 {
        let elements = format!(" element-{n}").repeat(1000);
        fixture.run(&format!("RPUSH long{elements}"));
    }
    let expected = fixture.digest();
    assert_eq!(
        fixture.try_run(1, "BLMOVE source long LEFT RIGHT 0"),
        Some(String::new())
    );
    fixture.start_snapshot();
    let mut file = Vec::new();
    assert!(fixture.walk(&mut file));
    assert_eq!(fixture.run("RPUSH source new"), ":1\r\n");
    assert_eq!(fixture.run("LLEN long"), ":200000\r\n");
    assert_eq!(fixture.try_run(0, "RPUSH long another"), None);
    while fixture.walk(&mut file) {}
    assert_eq!(fixture.run("LLEN long"), ":200001\r\n");
    assert_eq!(fixture.run("EXISTS source"), ":0\r\n");
    let mut copy = load(&file, fixture.now_ms);
    assert!(copy.digest() == expected);
}

#[test]
fn discarded_snapshot_does_not_affect_the_next() {
    for layout in [TableLayout::Single, TableLayout::BySlot] {
        check_discarded_snapshot(layout);
    }
}

fn check_discarded_snapshot(layout: TableLayout) {
    let mut fixture = Fixture::new(layout, 1);
    for n in 0..20_000 {
        fixture.run(&format!("SET key:{n} {n}"));
    }
    fixture.start_snapshot();
    assert!(fixture.walk(&mut Vec::new()));
    fixture.run("SET key:7 changed");
    fixture.engine.core.discard_snapshot();
    while fixture.walk(&mut Vec::new()) {
        fixture.run("SET key:8 changed");
    }
    assert!(!fixture.engine.core.is_saving());
    let expected = fixture.digest();
    fixture.start_snapshot();
    let mut file = Vec::new();
    while fixture.walk(&mut file) {}
    let mut copy = load(&file, fixture.now_ms);
    assert!(copy.digest() == expected);
}
