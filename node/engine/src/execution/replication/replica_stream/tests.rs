//! Tests of the replication stream and full resyncs on a replica.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use almandine_catalog::params::Params;
use almandine_journal::replication::LinkState;
use almandine_protocol::{Batch, Limits, Parser};

use super::*;
use crate::commands::table;
use crate::node::Node;
use crate::node::role::RoleMessage;

struct Fixture {
    engine: Engine,
    now_ms: i64,
}

impl Fixture {
    fn new() -> Fixture {
        let node = Arc::new(Node::new(Params::default(), table::index(), 1));
        node.replication.become_replica("127.0.0.1", 1, 0);
        // It has synced once, and lost its link.
        for state in [LinkState::Connected, LinkState::Connect] {
            let role_epoch = node.replication.role_epoch();
            node.replication.set_link_state(role_epoch, state, 0);
        }
        node.journal.enable();
        Fixture {
            engine: Engine::new(node, Rc::new(RefCell::default()), 1),
            now_ms: 1_000_000_000_000,
        }
    }

    fn parse(text: &str) -> (Vec<u8>, Batch) {
        let buffer = text.replace(';', "\r\n").into_bytes();
        let mut batch = Batch::default();
        let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
        parsed.expect("inline requests");
        (buffer, batch)
    }

    /// Applies inline commands, each terminated by `;`, as the replication stream.
    fn apply(&mut self, text: &str) -> Result<StreamOutcome, Incompatibility> {
        let (buffer, batch) = Fixture::parse(text);
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let outcome = self
            .engine
            .apply_stream(Moment::with_unix_ms(self.now_ms), requests);
        self.engine.flush_journal();
        outcome
    }

    /// Runs a client command and returns its reply.
    fn run(&mut self, line: &str) -> String {
        let (buffer, batch) = Fixture::parse(&format!("{line};"));
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let (mut out, mut session) = (Vec::new(), Session::internal());
        self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
        let at = std::time::Instant::now();
        self.engine.run(at, requests, 0, &mut session, &mut out);
        assert_eq!(
            self.engine.flush_journal(),
            None,
            "a replica does not journal its own writes"
        );
        String::from_utf8(out).expect("reply is UTF-8")
    }

    fn journal(&self) -> String {
        let (mut bytes, journal) = (Vec::new(), &self.engine.core.node.journal);
        assert!(journal.read(journal.backlog().0, usize::MAX, &mut bytes));
        String::from_utf8(bytes)
            .expect("journal is UTF-8")
            .replace("\r\n", ";")
    }
}

#[test]
fn a_turn_ends_after_a_slow_command_but_not_inside_a_transaction() {
    let mut fixture = Fixture::new();
    fixture.engine.limit_turns(std::time::Duration::ZERO);
    let parts = ["incr a;del a;", "multi;del a;incr a;exec;", "incr a;"];
    for (turn, done) in [2, 4, 1].into_iter().enumerate() {
        let outcome = fixture.apply(&parts[turn..].concat()).unwrap();
        assert_eq!((outcome.done, outcome.is_turn_over), (done, true));
        assert_eq!(fixture.journal(), parts[..=turn].concat());
    }
    assert_eq!(fixture.run("get a"), "$1\r\n2\r\n");
}

#[test]
fn quick_commands_end_a_turn_of_the_stream() {
    let mut fixture = Fixture::new();
    fixture.engine.limit_turns(std::time::Duration::ZERO);
    assert_eq!(fixture.apply(&"incr a;".repeat(200)).unwrap().done, 64);
    assert_eq!(fixture.journal(), "incr a;".repeat(64));
}

#[test]
fn applies_and_journals_stream_unchanged() {
    let mut fixture = Fixture::new();
    let chunks = [
        "select 3;set a 1;",
        "ping;multi;incr a;",
        "incr a;",
        "exec;incr a;",
    ];
    fixture.apply(chunks[0]).expect("apply replication stream");
    fixture.apply(chunks[1]).expect("apply replication stream");
    assert_eq!(fixture.journal(), "select 3;set a 1;ping;");
    assert_eq!(fixture.run("select 3"), "+OK\r\n");
    assert_eq!(fixture.engine.stream_db(), 3);
    fixture.apply(chunks[2]).expect("apply replication stream");
    assert_eq!(fixture.journal(), "select 3;set a 1;ping;");
    fixture.apply(chunks[3]).expect("apply replication stream");
    assert_eq!(fixture.journal(), chunks.concat());
    assert_eq!(
        fixture.engine.core.keyspace.dbs[3]
            .string(b"a")
            .unwrap()
            .unwrap()
            .to_vec(),
        b"4"
    );
}

#[test]
fn applies_commands_of_newer_servers() {
    let mut fixture = Fixture::new();
    fixture
        .apply("hsetex h keepttl fields 2 f 1 g 2;")
        .expect("apply replication stream");
    assert_eq!(fixture.run("hmget h f g"), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    assert_eq!(fixture.journal(), "hsetex h keepttl fields 2 f 1 g 2;");
}

#[test]
fn hides_expired_fields_until_primary_deletes_them() {
    let mut fixture = Fixture::new();
    let initial = "hsetex h pxat 99 fields 2 f 1 g 2;hset h i 3;";
    fixture.apply(initial).expect("apply replication stream");
    assert_eq!(fixture.run("hmget h f i"), "*2\r\n$-1\r\n$1\r\n3\r\n");
    fixture.engine.tick();
    assert_eq!(fixture.run("hlen h"), ":3\r\n");
    // The field had not expired on the primary yet.
    let later = "hincrby h f 5;hpexpireat h 9000000000000 xx fields 1 f;hdel h g;";
    fixture.apply(later).expect("apply replication stream");
    assert_eq!(fixture.run("hgetall h").matches("$1\r\n6\r\n").count(), 1);
    assert_eq!(fixture.run("hlen h"), ":2\r\n");
    assert_eq!(fixture.journal(), [initial, later].concat());
}

#[test]
fn discards_incomplete_transaction_on_reconnect() {
    let mut fixture = Fixture::new();
    fixture
        .apply("multi;set a 1;")
        .expect("apply replication stream");
    fixture.engine.continue_stream(None, None);
    fixture
        .apply("multi;set b 1;exec;")
        .expect("apply replication stream");
    assert_eq!(fixture.journal(), "multi;set b 1;exec;");
    assert!(!fixture.engine.core.keyspace.dbs[0].contains(b"a"));
}

/// Continuing would make the replica diverge from its primary.
#[test]
fn stops_before_failing_command() {
    for (request, expected) in [
        ("lpush a 2", "lpush \"a\" was refused: WRONGTYPE"),
        ("set a 2 next 9", "set \"a\" was refused: ERR syntax error"),
        (
            "hsetex a pxat 99 fields 1 f 1",
            "hsetex \"a\" was refused: WRONGTYPE",
        ),
        ("zunionstore z 1 y aggregate mean", "ERR syntax error"),
        ("nosuch s a", "nosuch \"s\" was refused: ERR unknown"),
        ("multi;set b 1;nosuch s a;exec", "ERR unknown command"),
    ] {
        let mut fixture = Fixture::new();
        let refused = fixture.apply(&format!("set a 1;{request};set b 1;"));
        let refused = refused.expect_err(request);
        assert!(refused.reason.contains(expected), "{refused}");
        assert_eq!(refused.location, "offset 9 of the stream");
        assert_eq!(fixture.journal(), "set a 1;");
        assert!(
            !fixture.engine.core.keyspace.dbs[0].contains(b"b"),
            "{request}"
        );
        let counters = &fixture.engine.core.node.replication.counters;
        assert_eq!(counters.unexpected_errors.load(Ordering::Relaxed), 1);
    }
}

#[test]
fn replicates_function_libraries() {
    let mut fixture = Fixture::new();
    let library = "#!lua name=l\nredis.register_function{function_name='f', callback=function() return 7 end, flags={'no-writes'}}";
    let request = OwnedRequest::new(["function", "load", library].map(str::as_bytes).into_iter());
    let mut session = Session::internal();
    let replayed = fixture
        .engine
        .compounds()
        .replay(request.args(), &mut session, &mut Vec::new());
    assert_eq!(replayed, Ok(()));
    assert_eq!(fixture.run("fcall f 0"), ":7\r\n");
}

#[test]
fn stops_before_unknown_database_or_command() {
    let mut fixture = Fixture::new();
    let refused = fixture.apply("set a 1;select 16;set b 1;");
    let expected = Incompatibility {
        reason: "select \"16\" was refused: ERR DB index is out of range".to_owned(),
        location: "offset 9 of the stream".to_owned(),
    };
    assert_eq!(refused, Err(expected));
    assert_eq!(fixture.journal(), "set a 1;");
    let refused = fixture.apply("nonsense;").expect_err("refused");
    assert!(refused.reason.contains("unknown command"), "{refused}");
}

#[test]
fn hides_expired_keys_until_primary_deletes_them() {
    let mut fixture = Fixture::new();
    fixture
        .apply("set k v pxat 1000000000010;")
        .expect("apply replication stream");
    assert_eq!(fixture.run("get k"), "$1\r\nv\r\n");
    fixture.now_ms += 20;
    assert_eq!(fixture.run("get k"), "$-1\r\n");
    assert_eq!(fixture.run("dbsize"), ":1\r\n");
    fixture
        .engine
        .start_batch(Moment::with_unix_ms(fixture.now_ms));
    fixture.engine.tick();
    assert_eq!(fixture.run("dbsize"), ":1\r\n");
    fixture
        .apply("append k w;persist k;")
        .expect("apply replication stream");
    assert_eq!(fixture.run("get k"), "$2\r\nvw\r\n");
}

#[test]
fn client_writes_need_writable_replica_and_stay_local() {
    let mut fixture = Fixture::new();
    assert!(fixture.run("set k v").starts_with("-READONLY You can't"));
    let node = fixture.engine.core.node.clone();
    node.publish(Params {
        replica_read_only: false,
        ..Params::default()
    });
    assert_eq!(fixture.run("set k v px 10"), "+OK\r\n");
    fixture.now_ms += 20;
    assert_eq!(fixture.run("append k w"), ":1\r\n");
    node.publish(Params {
        replica_serve_stale_data: false,
        ..Params::default()
    });
    assert!(fixture.run("get k").starts_with("-MASTERDOWN "));
    assert_eq!(
        fixture.run("ping"),
        "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n"
    );
}

#[test]
fn full_resync_replaces_dataset() {
    let mut fixture = Fixture::new();
    fixture
        .apply("set old v;")
        .expect("apply replication stream");
    fixture
        .engine
        .clear_for_full_resync(super::Refill::FromPrimary);
    assert!(fixture.run("get old").starts_with("-LOADING "));
    let mut dbs = fixture.engine.core.node.empty_databases(5);
    dbs[2].set_string(b"new", b"w", almandine_storage::Ttl::Clear);
    let id = Id::new(9);
    fixture.engine.install_full_resync(FullResync {
        indexes: Vec::new(),
        functions: Vec::new(),
        scripts: Vec::new(),
        dbs,
        history: History::new(id),
        offset: 1000,
        db: 2,
    });
    assert_eq!(fixture.run("get old"), "$-1\r\n");
    fixture
        .apply("append new x;")
        .expect("apply replication stream");
    let journal = &fixture.engine.core.node.journal;
    assert_eq!(journal.history(), History::new(id));
    assert_eq!(journal.offset(), 1000 + 14);
    assert_eq!(fixture.journal(), "append new x;");
}

/// Sub-replicas and files keep the old data until the node is promoted or resynced.
#[test]
fn promotion_after_aborted_full_resync_journals_flushall() {
    let mut fixture = Fixture::new();
    fixture
        .apply("set old v;")
        .expect("apply replication stream");
    let id = fixture.engine.core.node.journal.history().id();
    fixture
        .engine
        .clear_for_full_resync(super::Refill::FromPrimary);
    fixture
        .engine
        .start_batch(Moment::with_unix_ms(fixture.now_ms));
    fixture.engine.change_role(&RoleMessage::FollowPrimary {
        host: "127.0.0.1".into(),
        port: 2,
    });
    assert!(fixture.run("get old").starts_with("-MASTERDOWN "));
    assert_eq!(fixture.journal(), "set old v;");
    assert!(
        !fixture.engine.core.has_valid_dataset(),
        "the emptied dataset must not be saved"
    );
    assert_ne!(fixture.engine.core.node.journal.history().id(), id);
    fixture
        .engine
        .start_batch(Moment::with_unix_ms(fixture.now_ms));
    fixture.engine.change_role(&RoleMessage::BecomePrimary);
    fixture.engine.flush_journal();
    assert!(
        fixture.journal().ends_with(";FLUSHALL;"),
        "{}",
        fixture.journal()
    );
    assert!(fixture.engine.core.has_valid_dataset());
}
