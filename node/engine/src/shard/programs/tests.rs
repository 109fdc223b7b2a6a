//! Tests of transaction and script execution.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use almandine_catalog::OwnedRequest;
use almandine_catalog::params::Params;
use almandine_protocol::{Batch, Limits, Parser};

use super::*;
use crate::acl::Login;
use crate::clients::testing::client;
use crate::commands::table;
use crate::node::Node;
use crate::process::moment::Moment;
use crate::shard::{Requests, Stop};

struct Stage {
    shard: Shard,
    now_ms: i64,
}

impl Stage {
    fn new() -> Stage {
        let params = Params {
            busy_reply_threshold: 5,
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        node.journal.turn_on();
        Stage {
            shard: Shard::new(node, Rc::new(RefCell::default()), 1),
            now_ms: 1_000_000_000_000,
        }
    }

    /// Runs a client's requests and returns the replies and why the batch stopped.
    fn run_as(&mut self, session: &mut Session, requests: &[&[&str]]) -> (String, Stop) {
        let mut buffer = Vec::new();
        for words in requests {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            almandine_protocol::write_request(words.into_iter(), &mut buffer);
        }
        let mut batch = Batch::default();
        let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
        parsed.expect("sound requests");
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let mut out = Vec::new();
        self.shard.begin(Moment::of_day(self.now_ms));
        let progress = self
            .shard
            .run(Instant::now(), requests, 0, session, &mut out);
        let text = String::from_utf8_lossy(&out).replace("\r\n", " ");
        (text.trim_end().to_owned(), progress.stop)
    }

    fn run(&mut self, requests: &[&[&str]]) -> String {
        self.run_as(&mut Session::new(client(1), Login::internal()), requests)
            .0
    }

    /// Flushes pending writes and returns the journal's contents, or an empty string if there were none.
    fn journal(&mut self) -> String {
        let journalled = self.shard.journal();
        let journal = &self.shard.node.journal;
        let mut bytes = Vec::new();
        if journalled.is_some() {
            assert!(journal.read(journal.backlog().0, usize::MAX, &mut bytes));
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let words = text.lines().filter(|line| !line.starts_with(['*', '$']));
        words.collect::<Vec<_>>().join(" ")
    }
}

/// Otherwise a replica would remove what the transaction has just written.
#[test]
fn a_key_that_a_transaction_finds_expired_is_removed_before_it_is_written() {
    let mut stage = Stage::new();
    stage.run(&[&["SET", "gone", "v", "PX", "10"]]);
    stage.shard.journal();
    stage.now_ms += 10;
    let exec: &[&[&str]] = &[
        &["MULTI"],
        &["SET", "first", "v"],
        &["SET", "gone", "w"],
        &["EXEC"],
    ];
    assert_eq!(stage.run(exec), "+OK +QUEUED +QUEUED *2 +OK +OK");
    let journal = stage.journal();
    assert!(
        journal.ends_with("MULTI SET first v DEL gone SET gone w EXEC"),
        "{journal}"
    );
}

#[test]
fn what_a_script_writes_is_one_transaction() {
    let mut stage = Stage::new();
    let script = "redis.call('set', KEYS[1], ARGV[1]) return redis.call('incr', 'n')";
    assert_eq!(stage.run(&[&["EVAL", script, "1", "k", "v"]]), ":1");
    assert_eq!(stage.journal(), "SELECT 0 MULTI set k v incr n EXEC");
    assert_eq!(
        stage.run(&[&["EVAL", "return redis.call('get', 'k')", "0"]]),
        "$1 v"
    );
    assert_eq!(stage.shard.journal(), None, "it has written nothing");
}

#[test]
fn scripts_run_between_the_commands_of_a_transaction() {
    let mut stage = Stage::new();
    let script = "return redis.call('incr', 'n')";
    let exec: &[&[&str]] = &[
        &["MULTI"],
        &["INCR", "n"],
        &["EVAL", script, "0"],
        &["INCR", "n"],
        &["EXEC"],
    ];
    assert_eq!(stage.run(exec), "+OK +QUEUED +QUEUED +QUEUED *3 :1 :2 :3");
    assert_eq!(stage.journal(), "SELECT 0 MULTI INCR n incr n INCR n EXEC");
}

#[test]
fn a_script_leaves_the_client_its_database_and_version() {
    let mut stage = Stage::new();
    let script = "redis.setresp(3) redis.call('select', 3) redis.call('set', 'k', 'v') return 1";
    let seen = stage.run(&[&["EVAL", script, "0"], &["EXISTS", "k"], &["GET", "k"]]);
    assert_eq!(seen, ":1 :0 $-1");
}

#[test]
fn others_are_answered_busy_while_a_script_takes_long() {
    let mut stage = Stage::new();
    let mut caller = Session::new(client(7), Login::internal());
    let endless = "while true do end";
    let (said, stop) = stage.run_as(&mut caller, &[&["EVAL", endless, "0"]]);
    assert_eq!((said.as_str(), stop), ("", Stop::Blocked));
    assert!(stage.shard.is_busy());
    assert!(stage.run(&[&["GET", "k"]]).starts_with("-BUSY "));
    assert!(stage.run(&[&["FUNCTION", "KILL"]]).starts_with("-BUSY "));
    stage.shard.tick();
    assert_eq!(stage.run(&[&["SCRIPT", "KILL"]]), "+OK");
    stage.shard.tick();
    assert!(!stage.shard.is_busy());
    assert_eq!(stage.run(&[&["GET", "k"]]), "$-1");
    let parcels = stage.shard.take_parcels();
    let told = parcels
        .iter()
        .find(|parcel| parcel.client.id == 7)
        .expect("an answer");
    assert!(
        told.bytes.starts_with(b"-ERR Script killed by user"),
        "{told:?}"
    );
}

#[test]
fn what_a_long_script_has_written_is_journalled_when_it_has_ended() {
    let mut stage = Stage::new();
    let mut caller = Session::new(client(7), Login::internal());
    let long = "redis.call('set', 'k', 'v') for i = 1, 3e7 do end redis.call('incr', 'n')";
    stage.run_as(&mut caller, &[&["EVAL", long, "0"]]);
    assert!(stage.shard.is_busy());
    assert_eq!(stage.shard.journal(), None);
    assert!(
        stage
            .run(&[&["SCRIPT", "KILL"]])
            .starts_with("-UNKILLABLE ")
    );
    while stage.shard.is_busy() {
        stage.shard.go_on_with_program(Duration::from_millis(8));
    }
    assert_eq!(stage.journal(), "SELECT 0 MULTI set k v incr n EXEC");
}

#[test]
fn a_new_role_ends_a_script() {
    let mut stage = Stage::new();
    stage.run_as(
        &mut Session::new(client(7), Login::internal()),
        &[&["EVAL", "while true do end", "0"]],
    );
    stage.shard.end_program();
    assert!(!stage.shard.is_busy());
    let request = OwnedRequest::new([b"DBSIZE".as_slice()].into_iter());
    let replayed = stage
        .shard
        .replay(request.args(), &mut Session::internal(), &mut Vec::new());
    assert!(replayed.is_ok());
}

#[test]
fn replicas_are_detached_before_an_interrupted_script_is_journaled() {
    let mut stage = Stage::new();
    let replica = std::sync::Arc::new(crate::replication::Replica::new(1, "::1".into(), 1, None));
    stage.shard.node.replication.add(replica.clone());
    stage.run_as(
        &mut Session::new(client(7), Login::internal()),
        &[&["EVAL", "redis.call('set', 'k', 1) while true do end", "0"]],
    );
    assert!(!replica.is_detached());
    stage.shard.end_program();
    assert!(replica.is_detached());
}
