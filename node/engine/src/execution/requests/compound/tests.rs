//! Tests of transaction and script execution.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use almandine_acl::Login;
use almandine_catalog::OwnedRequest;
use almandine_catalog::params::Params;
use almandine_protocol::{Batch, Limits, Parser};
use almandine_resources::moment::Moment;

use super::*;
use crate::clients::testing::client;
use crate::commands::table;
use crate::execution::{Requests, Stop};
use crate::node::Node;

struct Fixture {
    engine: Engine,
    now_ms: i64,
}

impl Fixture {
    fn new() -> Fixture {
        let params = Params {
            busy_reply_threshold: 5,
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        node.journal.enable();
        Fixture {
            engine: Engine::new(node, Rc::new(RefCell::default()), 1),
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
        parsed.expect("valid requests");
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let mut out = Vec::new();
        self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
        let progress = self
            .engine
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
        let journalled = self.engine.flush_journal();
        let journal = &self.engine.core.node.journal;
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
fn transaction_journals_expiry_before_write() {
    let mut fixture = Fixture::new();
    fixture.run(&[&["SET", "gone", "v", "PX", "10"]]);
    fixture.engine.flush_journal();
    fixture.now_ms += 10;
    let exec: &[&[&str]] = &[
        &["MULTI"],
        &["SET", "first", "v"],
        &["SET", "gone", "w"],
        &["EXEC"],
    ];
    assert_eq!(fixture.run(exec), "+OK +QUEUED +QUEUED *2 +OK +OK");
    let journal = fixture.journal();
    assert!(
        journal.ends_with("MULTI SET first v DEL gone SET gone w EXEC"),
        "{journal}"
    );
}

#[test]
fn script_writes_form_one_transaction() {
    let mut fixture = Fixture::new();
    let script = "redis.call('set', KEYS[1], ARGV[1]) return redis.call('incr', 'n')";
    assert_eq!(fixture.run(&[&["EVAL", script, "1", "k", "v"]]), ":1");
    assert_eq!(fixture.journal(), "SELECT 0 MULTI set k v incr n EXEC");
    assert_eq!(
        fixture.run(&[&["EVAL", "return redis.call('get', 'k')", "0"]]),
        "$1 v"
    );
    assert_eq!(
        fixture.engine.flush_journal(),
        None,
        "a read-only script journals nothing"
    );
}

#[test]
fn scripts_run_between_the_commands_of_a_transaction() {
    let mut fixture = Fixture::new();
    let script = "return redis.call('incr', 'n')";
    let exec: &[&[&str]] = &[
        &["MULTI"],
        &["INCR", "n"],
        &["EVAL", script, "0"],
        &["INCR", "n"],
        &["EXEC"],
    ];
    assert_eq!(fixture.run(exec), "+OK +QUEUED +QUEUED +QUEUED *3 :1 :2 :3");
    assert_eq!(
        fixture.journal(),
        "SELECT 0 MULTI INCR n incr n INCR n EXEC"
    );
}

#[test]
fn script_restores_database_and_resp_version() {
    let mut fixture = Fixture::new();
    let script = "redis.setresp(3) redis.call('select', 3) redis.call('set', 'k', 'v') return 1";
    let replies = fixture.run(&[&["EVAL", script, "0"], &["EXISTS", "k"], &["GET", "k"]]);
    assert_eq!(replies, ":1 :0 $-1");
}

#[test]
fn slow_script_causes_busy_errors() {
    let mut fixture = Fixture::new();
    let mut caller = Session::new(client(7), Login::internal());
    let endless = "while true do end";
    let (reply, stop) = fixture.run_as(&mut caller, &[&["EVAL", endless, "0"]]);
    assert_eq!((reply.as_str(), stop), ("", Stop::Blocked));
    assert!(fixture.engine.core.has_suspended_script());
    assert!(fixture.run(&[&["GET", "k"]]).starts_with("-BUSY "));
    assert!(fixture.run(&[&["FUNCTION", "KILL"]]).starts_with("-BUSY "));
    fixture.engine.tick();
    assert_eq!(fixture.run(&[&["SCRIPT", "KILL"]]), "+OK");
    fixture.engine.tick();
    assert!(!fixture.engine.core.has_suspended_script());
    assert_eq!(fixture.run(&[&["GET", "k"]]), "$-1");
    let deliveries = fixture.engine.core.take_deliveries();
    let delivery = deliveries
        .iter()
        .find(|delivery| delivery.client.id == 7)
        .expect("a reply");
    assert!(
        delivery.bytes.starts_with(b"-ERR Script killed by user"),
        "{delivery:?}"
    );
}

#[test]
fn slow_script_is_journalled_on_completion() {
    let mut fixture = Fixture::new();
    let mut caller = Session::new(client(7), Login::internal());
    let long = "redis.call('set', 'k', 'v') for i = 1, 3e7 do end redis.call('incr', 'n')";
    fixture.run_as(&mut caller, &[&["EVAL", long, "0"]]);
    assert!(fixture.engine.core.has_suspended_script());
    assert_eq!(fixture.engine.flush_journal(), None);
    assert!(
        fixture
            .run(&[&["SCRIPT", "KILL"]])
            .starts_with("-UNKILLABLE ")
    );
    while fixture.engine.core.has_suspended_script() {
        fixture
            .engine
            .compounds()
            .resume_script(Duration::from_millis(8));
    }
    assert_eq!(fixture.journal(), "SELECT 0 MULTI set k v incr n EXEC");
}

#[test]
fn role_change_aborts_script() {
    let mut fixture = Fixture::new();
    fixture.run_as(
        &mut Session::new(client(7), Login::internal()),
        &[&["EVAL", "while true do end", "0"]],
    );
    fixture.engine.abort_script();
    assert!(!fixture.engine.core.has_suspended_script());
    let request = OwnedRequest::new([b"DBSIZE".as_slice()].into_iter());
    let replayed = fixture.engine.compounds().replay(
        request.args(),
        &mut Session::internal(),
        &mut Vec::new(),
    );
    assert!(replayed.is_ok());
}

#[test]
fn replicas_are_detached_before_an_interrupted_script_is_journaled() {
    let mut fixture = Fixture::new();
    let replica = std::sync::Arc::new(almandine_journal::replication::Replica::new(
        1,
        "::1".into(),
        1,
        None,
    ));
    fixture.engine.core.node.replication.add(replica.clone());
    fixture.run_as(
        &mut Session::new(client(7), Login::internal()),
        &[&["EVAL", "redis.call('set', 'k', 1) while true do end", "0"]],
    );
    assert!(!replica.is_detached());
    fixture.engine.abort_script();
    assert!(replica.is_detached());
}
