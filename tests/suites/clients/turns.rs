//! A pipeline is interrupted between its commands, so that it holds up no other client.

use almandine_tests::process::{TestNode, wait, wait_for_field};
use almandine_tests::resp::{Value, encode_request};

use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::{Deployment, FAST_DETECTION, durable};

/// Creates a list that takes about a turn to search.
fn fill_queue(client: &mut Connection) {
    let push = format!("RPUSH queue{}", " job".repeat(10_000));
    for _ in 0..50 {
        client.call(&push);
    }
}

fn group_with_debug_command(args: &[&str]) -> Deployment {
    Deployment::group(durable(args).args(&["--enable-debug-command", "yes"]))
}

/// Runs a pipeline that keeps the node busy for two seconds, and `meanwhile` once it has started. Returns the reply to
/// `last`, which ends the pipeline.
fn run_long_pipeline(mut client: Connection, meanwhile: impl FnOnce(), last: &str) -> String {
    const COUNT: usize = 400;
    client.send_together(&[&["DEBUG SLEEP 0.005"; COUNT][..], &[last]].concat());
    assert_eq!(client.receive(), "OK");
    meanwhile();
    for _ in 1..COUNT {
        assert_eq!(client.receive(), "OK");
    }
    client.receive()
}

/// Checks that `other` runs while the searches of `searcher` do, which all fit into one read.
fn check_that_a_pipeline_is_interrupted(mut searcher: Connection, mut other: Connection) {
    const SEARCHES: usize = 1000;
    fill_queue(&mut other);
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

fn check_that_a_pipeline_outlives_its_client(mut leaving: Connection, mut other: Connection) {
    fill_queue(&mut leaving);
    leaving.send_together(&[&["LPOS queue x"; 30][..], &["SET done yes"]].concat());
    drop(leaving);
    wait("the last request", || other.call("GET done") == "yes");
}

#[test]
fn a_pipeline_runs_to_its_end_after_its_client_has_closed() {
    for (threads, io_uring) in [("1", "no"), ("1", "auto"), ("3", "auto")] {
        let node = TestNode::start_with(&["--threads", threads, "--io-uring", io_uring]);
        let connect = || Connection::open(node.address());
        // With `auto`, the first two connections of a thread use epoll.
        let first = [connect(), connect()].map(|it| it.after(&["PING"]));
        check_that_a_pipeline_outlives_its_client(connect(), connect());
        drop(first);
        wait_for_field(&mut node.client(), "connected_clients", "1");
    }
}

#[test]
fn a_pipeline_on_the_endpoint_runs_to_its_end_after_its_client_has_closed() {
    let group = Deployment::group(durable(&[]));
    check_that_a_pipeline_outlives_its_client(group.connect(), group.connect());
}

#[test]
fn a_pipeline_that_outlasts_the_node_timeout_causes_no_step_down() {
    let group = group_with_debug_command(&FAST_DETECTION);
    let primary = group.primary(0);
    let reply = run_long_pipeline(group.direct(primary), || {}, "SET k v");
    assert_eq!(reply, "OK");
    assert_eq!(group.primary(0), primary);
}

#[test]
fn a_long_pipeline_on_a_replica_does_not_stop_durable_writes() {
    let group = group_with_debug_command(&[]);
    let mut writer = group.direct(group.primary(0));
    // The second write is sent only after the replica has confirmed the first.
    let write = || {
        writer.check("SET first v", "OK");
        writer.check("SET second v", "OK");
    };
    let replica = group.direct(group.replica(0));
    assert_eq!(run_long_pipeline(replica, write, "DBSIZE"), "2");
}

#[test]
fn a_slow_stream_that_is_applied_in_turns_leaves_equal_data() {
    let group = group_with_debug_command(&[]);
    let mut primary = group.direct(group.primary(0));
    let mut replica = group.direct(group.replica(0));
    fill_queue(&mut primary);
    primary.call("RPUSH queue last");
    let insert = "LINSERT queue BEFORE last new";
    let lines = [insert, "INCR n", "MULTI", insert, "INCR n", "EXEC"].repeat(20);
    // The replica falls behind, so that one read holds many turns.
    replica.send("DEBUG SLEEP 0.3");
    primary.send_together(&lines);
    for line in lines {
        assert!(!primary.receive().starts_with('-'), "{line}");
    }
    assert_eq!(replica.receive(), "OK");
    primary.check("GET n", "40");
    replica.check("DEBUG DIGEST", &primary.call("DEBUG DIGEST"));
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
