//! Tests of the replication stream and full resyncs on a replica.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use almandine_catalog::params::Params;
use almandine_protocol::{Batch, Limits, Parser};

use super::*;
use crate::commands::table;
use crate::node::Node;
use crate::node::role::RoleMessage;

struct Stage {
    shard: Shard,
    now_ms: i64,
}

impl Stage {
    fn new() -> Stage {
        let node = Arc::new(Node::new(Params::default(), table::index(), 1));
        node.replication.follow("127.0.0.1", 1, 0);
        node.journal.turn_on();
        Stage {
            shard: Shard::new(node, Rc::new(RefCell::default()), 1),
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
    fn follow(&mut self, text: &str) -> Result<Followed, Obstacle> {
        let (buffer, batch) = Stage::parse(text);
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let followed = self.shard.follow(Moment::of_day(self.now_ms), requests);
        self.shard.journal();
        followed
    }

    /// Runs a client command and returns its reply.
    fn ask(&mut self, line: &str) -> String {
        let (buffer, batch) = Stage::parse(&format!("{line};"));
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let (mut out, mut session) = (Vec::new(), Session::internal());
        self.shard.begin(Moment::of_day(self.now_ms));
        let at = std::time::Instant::now();
        self.shard.run(at, requests, 0, &mut session, &mut out);
        assert_eq!(self.shard.journal(), None, "a replica journals no effects");
        String::from_utf8(out).expect("text")
    }

    fn journal(&self) -> String {
        let (mut bytes, journal) = (Vec::new(), &self.shard.node.journal);
        assert!(journal.read(journal.backlog().0, usize::MAX, &mut bytes));
        String::from_utf8(bytes).expect("text").replace("\r\n", ";")
    }
}

#[test]
fn the_stream_is_carried_out_and_passed_on_as_it_stands() {
    let mut stage = Stage::new();
    let pieces = [
        "select 3;set a 1;",
        "ping;multi;incr a;",
        "incr a;",
        "exec;incr a;",
    ];
    stage.follow(pieces[0]).expect("sound");
    stage.follow(pieces[1]).expect("sound");
    assert_eq!(stage.journal(), "select 3;set a 1;ping;");
    assert_eq!(stage.ask("select 3"), "+OK\r\n");
    assert_eq!(stage.shard.stream_db(), 3);
    stage.follow(pieces[2]).expect("sound");
    assert_eq!(stage.journal(), "select 3;set a 1;ping;");
    stage.follow(pieces[3]).expect("sound");
    assert_eq!(stage.journal(), pieces.concat());
    assert_eq!(
        stage.shard.dbs[3].string(b"a").unwrap().unwrap().to_vec(),
        b"4"
    );
}

#[test]
fn what_only_newer_servers_say_is_understood() {
    let mut stage = Stage::new();
    stage
        .follow("hsetex h keepttl fields 2 f 1 g 2;")
        .expect("sound");
    assert_eq!(stage.ask("hmget h f g"), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    assert_eq!(stage.journal(), "hsetex h keepttl fields 2 f 1 g 2;");
}

#[test]
fn fields_whose_time_is_up_are_hidden_until_the_primary_takes_them_out() {
    let mut stage = Stage::new();
    let given = "hsetex h pxat 99 fields 2 f 1 g 2;hset h i 3;";
    stage.follow(given).expect("sound");
    assert_eq!(stage.ask("hmget h f i"), "*2\r\n$-1\r\n$1\r\n3\r\n");
    stage.shard.tick();
    assert_eq!(stage.ask("hlen h"), ":3\r\n");
    // The field had not expired on the primary yet.
    let later = "hincrby h f 5;hpexpireat h 9000000000000 xx fields 1 f;hdel h g;";
    stage.follow(later).expect("sound");
    assert_eq!(stage.ask("hgetall h").matches("$1\r\n6\r\n").count(), 1);
    assert_eq!(stage.ask("hlen h"), ":2\r\n");
    assert_eq!(stage.journal(), [given, later].concat());
}

#[test]
fn a_transaction_that_was_cut_off_is_forgotten() {
    let mut stage = Stage::new();
    stage.follow("multi;set a 1;").expect("sound");
    stage.shard.continue_stream(None, None);
    stage.follow("multi;set b 1;exec;").expect("sound");
    assert_eq!(stage.journal(), "multi;set b 1;exec;");
    assert!(!stage.shard.dbs[0].contains(b"a"));
}

/// Continuing would make the replica diverge from its primary.
#[test]
fn what_only_the_primary_could_do_stops_the_stream_before_it() {
    for (request, what) in [
        ("lpush a 2", "lpush \"a\" was refused: WRONGTYPE"),
        ("set a 2 next 9", "set \"a\" was refused: ERR syntax error"),
        (
            "hsetex a pxat 99 fields 1 f 1",
            "hsetex \"a\" was refused: WRONGTYPE",
        ),
        ("zunionstore z 1 y aggregate mean", "ERR syntax error"),
        ("nobody s a", "nobody \"s\" was refused: ERR unknown"),
        ("multi;set b 1;nobody s a;exec", "ERR unknown command"),
    ] {
        let mut stage = Stage::new();
        let refused = stage.follow(&format!("set a 1;{request};set b 1;"));
        let refused = refused.expect_err(request);
        assert!(refused.what.contains(what), "{refused}");
        assert_eq!(refused.place, "offset 9 of the stream");
        assert_eq!(stage.journal(), "set a 1;");
        assert!(!stage.shard.dbs[0].contains(b"b"), "{request}");
        let counters = &stage.shard.node.replication.counters;
        assert_eq!(counters.unexpected.load(Ordering::Relaxed), 1);
    }
}

#[test]
fn libraries_of_functions_are_followed() {
    let mut stage = Stage::new();
    let library = "#!lua name=l\nredis.register_function{function_name='f', callback=function() return 7 end, flags={'no-writes'}}";
    let request = OwnedRequest::new(["function", "load", library].map(str::as_bytes).into_iter());
    let mut session = Session::internal();
    let replayed = stage
        .shard
        .replay(request.args(), &mut session, &mut Vec::new());
    assert_eq!(replayed, Ok(()));
    assert_eq!(stage.ask("fcall f 0"), ":7\r\n");
}

#[test]
fn what_cannot_be_held_stops_the_stream_before_it() {
    let mut stage = Stage::new();
    let refused = stage.follow("set a 1;select 16;set b 1;");
    let expected = Obstacle {
        what: "select \"16\" was refused: ERR DB index is out of range".to_owned(),
        place: "offset 9 of the stream".to_owned(),
    };
    assert_eq!(refused, Err(expected));
    assert_eq!(stage.journal(), "set a 1;");
    let refused = stage.follow("nonsense;").expect_err("refused");
    assert!(refused.what.contains("unknown command"), "{refused}");
}

#[test]
fn keys_expire_when_the_primary_says_so_and_are_hidden_before() {
    let mut stage = Stage::new();
    stage.follow("set k v pxat 1000000000010;").expect("sound");
    assert_eq!(stage.ask("get k"), "$1\r\nv\r\n");
    stage.now_ms += 20;
    assert_eq!(stage.ask("get k"), "$-1\r\n");
    assert_eq!(stage.ask("dbsize"), ":1\r\n");
    stage.shard.begin(Moment::of_day(stage.now_ms));
    stage.shard.tick();
    assert_eq!(stage.ask("dbsize"), ":1\r\n");
    stage.follow("append k w;persist k;").expect("sound");
    assert_eq!(stage.ask("get k"), "$2\r\nvw\r\n");
}

#[test]
fn writes_of_clients_are_refused_unless_they_are_allowed_and_are_not_passed_on() {
    let mut stage = Stage::new();
    assert!(stage.ask("set k v").starts_with("-READONLY You can't"));
    let node = stage.shard.node.clone();
    node.publish(Params {
        replica_read_only: false,
        ..Params::default()
    });
    assert_eq!(stage.ask("set k v px 10"), "+OK\r\n");
    stage.now_ms += 20;
    assert_eq!(stage.ask("append k w"), ":1\r\n");
    node.publish(Params {
        replica_serve_stale_data: false,
        ..Params::default()
    });
    assert!(stage.ask("get k").starts_with("-MASTERDOWN "));
    assert_eq!(
        stage.ask("ping"),
        "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n"
    );
}

#[test]
fn a_copy_takes_the_place_of_everything() {
    let mut stage = Stage::new();
    stage.follow("set old v;").expect("sound");
    stage.shard.make_room_for_copy();
    assert!(stage.ask("get old").starts_with("-LOADING "));
    let mut dbs = stage.shard.node.empty_databases(5);
    dbs[2].set_string(b"new", b"w", almandine_storage::Ttl::Clear);
    let id = Id::new(9);
    stage.shard.adopt(Copy {
        functions: Vec::new(),
        dbs,
        history: History::new(id),
        offset: 1000,
        db: 2,
    });
    assert_eq!(stage.ask("get old"), "$-1\r\n");
    stage.follow("append new x;").expect("sound");
    let journal = &stage.shard.node.journal;
    assert_eq!(journal.history(), History::new(id));
    assert_eq!(journal.offset(), 1000 + 14);
    assert_eq!(stage.journal(), "append new x;");
}

/// Sub-replicas and files keep the old data until the node is promoted or resynced.
#[test]
fn a_copy_that_will_not_come_any_more_leaves_a_node_that_says_so_when_it_leads() {
    let mut stage = Stage::new();
    stage.follow("set old v;").expect("sound");
    let id = stage.shard.node.journal.history().id();
    stage.shard.make_room_for_copy();
    stage.shard.begin(Moment::of_day(stage.now_ms));
    stage.shard.change_role(&RoleMessage::FollowPrimary {
        host: "127.0.0.1".into(),
        port: 2,
    });
    assert_eq!(stage.ask("get old"), "$-1\r\n");
    assert_eq!(stage.journal(), "set old v;");
    assert!(!stage.shard.holds_data(), "nothing that may be saved");
    assert_ne!(stage.shard.node.journal.history().id(), id);
    stage.shard.begin(Moment::of_day(stage.now_ms));
    stage.shard.change_role(&RoleMessage::BecomePrimary);
    stage.shard.journal();
    assert!(
        stage.journal().ends_with(";FLUSHALL;"),
        "{}",
        stage.journal()
    );
    assert!(stage.shard.holds_data());
}
