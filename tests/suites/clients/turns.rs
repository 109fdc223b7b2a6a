//! A pipeline is interrupted between its commands, so that it holds up no other client.

use almandine_tests::process::{TestNode, wait_for_field};
use almandine_tests::resp::{Value, encode_request};

use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::{Deployment, durable};

/// Checks that `other` runs while the searches of `searcher` do, which all fit into one read.
fn check_that_a_pipeline_is_interrupted(mut searcher: Connection, mut other: Connection) {
    const SEARCHES: usize = 1000;
    let push = format!("RPUSH queue{}", " job".repeat(10_000));
    for _ in 0..50 {
        other.call(&push);
    }
    let lines = [&["LPOS queue x"; SEARCHES][..], &["EXISTS queue"]].concat();
    searcher.send_together(&lines);
    searcher.receive();
    other.check("DEL queue", "1");
    for _ in 1..SEARCHES {
        searcher.receive();
    }
    assert_eq!(searcher.receive(), "0");
}

#[test]
fn a_pipeline_of_slow_commands_lets_other_clients_run() {
    for threads in ["1", "3"] {
        let node = TestNode::start_with(&["--threads", threads, "--command-threads", "1"]);
        let connect = || Connection::open(node.address());
        check_that_a_pipeline_is_interrupted(connect(), connect());
    }
}

#[test]
fn a_pipeline_on_the_endpoint_lets_other_clients_run() {
    let group = Deployment::group(durable(&[]));
    check_that_a_pipeline_is_interrupted(group.connect(), group.connect());
}

#[test]
fn requests_that_pile_up_behind_a_blocked_one_keep_their_order() {
    const COUNT: i64 = 20_000;
    let large = "x".repeat(500_000);
    for threads in ["1", "3"] {
        let node = TestNode::start_with(&["--threads", threads]);
        let (mut client, mut other, mut bytes) = (node.client(), node.client(), Vec::new());
        for _ in 0..2 {
            encode_request(&["BLPOP", "go", "0"], &mut bytes);
            (0..COUNT).for_each(|_| encode_request(&["INCR", "count"], &mut bytes));
            encode_request(&["ECHO", &large], &mut bytes);
        }
        client.send_raw(&bytes).unwrap();
        for round in 0..2 {
            wait_for_field(&mut other, "blocked_clients", "1");
            other.line("RPUSH go now").unwrap();
            client.receive().unwrap();
            for number in 1..=COUNT {
                let expected = Value::Integer(round * COUNT + number);
                assert_eq!(client.receive().unwrap(), expected);
            }
            assert!(client.receive().unwrap() == Value::bulk(&large));
        }
    }
}
