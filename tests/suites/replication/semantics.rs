//! Client-visible replication behaviour: `min-replicas-to-write`, WAIT, status reporting, pub/sub and stream errors.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Instant;

use almandine_tests::process::{Proxy, Server, ServerBuilder, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::replication::fixture::{
    TIMEOUT, assert_same, field, full_and_partial_syncs, info_number, replicate_from, wait_for_link,
};

fn call(client: &mut Client, line: &str) -> String {
    let reply = client.line(line).expect("a reply");
    reply.text().unwrap_or_else(|| format!("{reply:?}"))
}

#[test]
fn enforces_min_replicas_to_write() {
    let mut primary = TestNode::start_with(&["--min-replicas-to-write", "1"]);
    primary.allow_lost_links();
    let mut client = primary.client();
    let refusal = "NOREPLICAS Not enough good replicas to write.";
    assert!(format!("{:?}", client.line("SET k v")).contains("Error"));
    assert_eq!(call(&mut client, "SET k v"), refusal);
    let replica = TestNode::start();
    replicate_from(&replica, primary.address());
    let is_good = wait_until(TIMEOUT, || call(&mut client, "SET k v") == "OK");
    assert!(is_good);
    drop(replica);
    let is_bad = wait_until(TIMEOUT, || call(&mut client, "SET k v") == refusal);
    assert!(is_bad);
}

#[test]
fn wait_counts_acknowledging_replicas() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let mut replicas = [
        TestNode::start(),
        TestNode::start_with(&["--appendonly", "yes"]),
    ];
    let proxy = Proxy::to(primary.address());
    for replica in &mut replicas {
        replica.allow_lost_links();
        replicate_from(replica, proxy.address());
        wait_for_link(replica);
    }
    let mut client = primary.client();
    client.line("SET k v").expect("OK");
    assert_eq!(
        client.line("WAIT 2 20000").expect("a number").integer(),
        Some(2)
    );
    let both = client.line("WAITAOF 0 1 20000").expect("two numbers");
    let numbers = both.elements().expect("an array");
    assert_eq!(numbers[1].integer(), Some(1), "only one replica has an AOF");
    proxy.close();
    let are_gone = wait_until(TIMEOUT, || {
        info_number(&mut client, "connected_slaves") == 0
    });
    assert!(are_gone);
    client.line("SET k w").expect("OK");
    assert_eq!(
        client.line("WAIT 1 50").expect("a number").integer(),
        Some(0)
    );
    proxy.open();
    client.line("SET k x").expect("OK");
    assert_eq!(
        client.line("WAIT 2 30000").expect("a number").integer(),
        Some(2)
    );
}

#[test]
fn a_pipelined_waitaof_does_not_wait_for_the_periodic_acknowledgement() {
    let args = ["--appendonly", "yes", "--appendfsync", "always"];
    let (mut primary, replica) = (TestNode::start_with(&args), TestNode::start_with(&args));
    primary.allow_lost_links();
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    let (mut client, started) = (primary.client(), Instant::now());
    let requests = [vec!["INCR", "k"], vec!["WAITAOF", "1", "1", "0"]];
    // At one acknowledgement a second, these would take five minutes.
    for round in 0..300 {
        let replies = client.pipeline(&requests).expect("two replies");
        assert_eq!(replies[1], Value::Array(vec![Value::Integer(1); 2]));
        assert!(started.elapsed() < TIMEOUT, "only {round} rounds");
    }
}

#[test]
fn a_pipelined_waitaof_without_replicas_is_answered_at_the_fsync() {
    let node = TestNode::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    let (mut client, started) = (node.client(), Instant::now());
    let requests = [vec!["INCR", "k"], vec!["WAITAOF", "1", "0", "0"]];
    let synced = Value::Array(vec![Value::Integer(1), Value::Integer(0)]);
    // At one reply a second, these would take five minutes.
    for round in 1..=300 {
        let replies = client.pipeline(&requests).expect("two replies");
        assert_eq!(replies, [Value::Integer(round), synced.clone()]);
        assert!(started.elapsed() < TIMEOUT, "only {round} rounds");
    }
}

#[test]
fn links_support_client_list_and_kill() {
    let mut primary = TestNode::start();
    let mut replica = TestNode::start();
    primary.allow_lost_links();
    replica.allow_lost_links();
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    let (mut primary_client, mut replica_client) = (primary.client(), replica.client());
    let port = replica.address().port();
    let is_online = wait_until(TIMEOUT, || {
        field(&mut primary_client, "slave0")
            .starts_with(&format!("ip=127.0.0.1,port={port},state=online,"))
    });
    assert!(is_online, "{}", field(&mut primary_client, "slave0"));
    assert!(call(&mut primary_client, "CLIENT LIST TYPE replica").contains(" flags=S "));
    assert!(call(&mut replica_client, "CLIENT LIST TYPE master").contains(" flags=M "));
    for (client, kind) in [
        (&mut primary_client, "replica"),
        (&mut replica_client, "master"),
    ] {
        // The link killed in the previous round may not have reconnected yet.
        let is_killed = wait_until(TIMEOUT, || {
            let killed = client.line(&format!("CLIENT KILL TYPE {kind}"));
            killed.expect("a number").integer() == Some(1)
        });
        assert!(is_killed);
        let is_back = wait_until(TIMEOUT, || {
            field(&mut primary.client(), "slave0").contains("state=online")
        });
        assert!(is_back);
    }
}

fn next_message(subscriber: &mut Client) -> Vec<String> {
    let message = subscriber.receive().expect("a message");
    let words = message.elements().expect("a message");
    words.iter().filter_map(Value::text).collect()
}

/// Asserts that messages published on `primary` reach a subscriber of `replica`.
#[track_caller]
fn assert_messages_replicate(primary: &ServerProcess, replica: &ServerProcess) {
    let mut subscriber = replica.client();
    subscriber.timeout(TIMEOUT);
    subscriber
        .line("SUBSCRIBE news")
        .expect("a subscription confirmation");
    subscriber
        .line("SSUBSCRIBE shard")
        .expect("a subscription confirmation");
    subscriber
        .line("PSUBSCRIBE n*")
        .expect("a subscription confirmation");
    let mut client = primary.client();
    for line in [
        "SELECT 3",
        "PUBLISH news one",
        "SET k v",
        "SPUBLISH shard two",
        "MULTI",
        "PUBLISH nothing three",
        "INCR n",
        "PUBLISH news four",
        "EXEC",
    ] {
        client.line(line).expect("a reply");
    }
    let expected = [
        "message news one",
        "pmessage n* news one",
        "smessage shard two",
        "pmessage n* nothing three",
        "message news four",
        "pmessage n* news four",
    ];
    for message in expected {
        assert_eq!(next_message(&mut subscriber).join(" "), message);
    }
}

#[test]
fn published_messages_reach_replicas() {
    let [mut primary, mut replica] =
        [(); 2].map(|()| TestNode::start_with(&["--appendonly", "yes"]));
    primary.allow_lost_links();
    replica.allow_lost_links();
    // Without replicas, messages are not written to the replication stream.
    primary.client().line("PUBLISH news absent").expect("0");
    assert_eq!(info_number(&mut primary.client(), "master_repl_offset"), 0);
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
    assert_messages_replicate(&primary, &replica);
    assert_same(&primary, &replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    replica.restart(&["--replicaof", &replicaof]);
    wait_for_link(&replica);
    assert_messages_replicate(&primary, &replica);
    assert_eq!(
        full_and_partial_syncs(&primary),
        (1, 1),
        "messages count towards the replication offset"
    );
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn published_messages_replicate_to_and_from_peers() {
    let mut primary = TestNode::start_with(&["--appendonly", "yes"]);
    primary.allow_lost_links();
    for peer in Server::peers() {
        let theirs = ServerBuilder::new(peer).args(["--repl-diskless-sync-delay", "0"]);
        let theirs = theirs.run().unwrap_or_else(|error| panic!("{error}"));
        eprintln!("{}", theirs.identity());
        replicate_from(&theirs, primary.address());
        wait_for_link(&theirs);
        assert_messages_replicate(&primary, &theirs);
        theirs.client().line("REPLICAOF NO ONE").expect("OK");
        let mut ours = TestNode::start();
        ours.allow_lost_links();
        replicate_from(&ours, theirs.address());
        wait_for_link(&ours);
        assert_messages_replicate(&theirs, &ours);
    }
}

/// A replicated command that fails closes the link, and the error reports its stream offset.
#[test]
fn failed_replicated_command_closes_link() {
    let mut replica = TestNode::start();
    replica.allow_lost_links();
    replica.allow_warning("Cannot replicate from the primary");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    replicate_from(&replica, listener.local_addr().expect("a bound address"));
    let (mut stream, _) = listener.accept().expect("the replica connects");
    let id = "a".repeat(40);
    let mut lines = BufReader::new(stream.try_clone().expect("a cloned socket")).lines();
    let golden = format!("{}/data/golden/rdb/almandine-10.rdb", almandine_tests::DIR);
    let rdb = std::fs::read(golden).expect("a golden file");
    loop {
        let line = lines.next().expect("a line").expect("a UTF-8 line");
        let reply = match line.to_ascii_uppercase().as_str() {
            "PING" => "+PONG\r\n".to_owned(),
            "REPLCONF" => "+OK\r\n".to_owned(),
            "PSYNC" => format!("+FULLRESYNC {id} 100\r\n${}\r\n", rdb.len()),
            _ => continue,
        };
        stream
            .write_all(reply.as_bytes())
            .expect("the write to the socket succeeds");
        if reply.starts_with("+FULL") {
            break;
        }
    }
    stream
        .write_all(&rdb)
        .expect("the write to the socket succeeds");
    stream
        .write_all(b"SELECT 0\r\nSET k v\r\nLPUSH k v\r\nSET last 1\r\n")
        .expect("the write to the socket succeeds");
    let mut client = replica.client();
    let is_reported = wait_until(TIMEOUT, || {
        !field(&mut client, "master_link_error").is_empty()
    });
    assert!(is_reported, "{}", replica.log());
    let link_error = field(&mut client, "master_link_error");
    assert!(
        link_error.contains(r#"LPUSH "k" was refused: WRONGTYPE"#),
        "{link_error}"
    );
    assert!(
        link_error.ends_with("at offset 119 of the stream"),
        "{link_error}"
    );
    assert!(replica.log().contains(&link_error), "{}", replica.log());
    assert_eq!(call(&mut client, "GET k"), "v");
    let last = client.line("EXISTS last").expect("a reply");
    assert_eq!(last.integer(), Some(0));
}

#[test]
fn reads_on_a_replica_see_the_write_just_before() {
    const READS: usize = 500;
    for appendonly in ["yes", "no"] {
        // Keep the clients on the command thread, as in the default configuration.
        let args = ["--appendonly", appendonly, "--thread-busy-limit", "90"];
        let (mut primary, replica) = (TestNode::start_with(&args), TestNode::start_with(&args));
        primary.allow_lost_links();
        replicate_from(&replica, primary.address());
        wait_for_link(&replica);
        let (mut writer, mut reader) = (primary.client(), replica.client());
        let is_stale = |number: &usize| {
            writer.line(&format!("SET k {number}")).expect("OK");
            reader.line("GET k").expect("a reply").text() != Some(number.to_string())
        };
        let stale = (0..READS).filter(is_stale).count();
        assert!(stale < READS / 10, "{stale} of {READS} reads are stale");
    }
}
