//! Client-visible replication behaviour: `min-replicas-to-write`, WAIT, status reporting, pub/sub and stream errors.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use almandine_tests::process::{Proxy, Running, Server, Start, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::stage::{PATIENCE, assert_same, field, follow, number, syncs, wait_for_link};

fn said(client: &mut Client, line: &str) -> String {
    let reply = client.line(line).expect("an answer");
    reply.text().unwrap_or_else(|| format!("{reply:?}"))
}

#[test]
fn a_primary_may_want_replicas_before_it_takes_writes() {
    let mut primary = TestNode::start_with(&["--min-replicas-to-write", "1"]);
    primary.announce_lost_links();
    let mut client = primary.client();
    let refusal = "NOREPLICAS Not enough good replicas to write.";
    assert!(format!("{:?}", client.line("SET k v")).contains("Error"));
    assert_eq!(said(&mut client, "SET k v"), refusal);
    let replica = TestNode::start();
    follow(&replica, primary.address());
    let is_good = wait_until(PATIENCE, || said(&mut client, "SET k v") == "OK");
    assert!(is_good);
    drop(replica);
    let is_bad = wait_until(PATIENCE, || said(&mut client, "SET k v") == refusal);
    assert!(is_bad);
}

#[test]
fn wait_counts_the_replicas_that_have_what_was_written() {
    let mut primary = TestNode::start();
    primary.announce_lost_links();
    let mut replicas = [
        TestNode::start(),
        TestNode::start_with(&["--appendonly", "yes"]),
    ];
    let proxy = Proxy::to(primary.address());
    for replica in &mut replicas {
        replica.announce_lost_links();
        follow(replica, proxy.address());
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
    assert_eq!(numbers[1].integer(), Some(1), "only one has a file");
    proxy.close();
    let are_gone = wait_until(PATIENCE, || number(&mut client, "connected_slaves") == 0);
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
fn both_sides_show_each_other_and_can_be_killed() {
    let mut primary = TestNode::start();
    let mut replica = TestNode::start();
    primary.announce_lost_links();
    replica.announce_lost_links();
    follow(&replica, primary.address());
    wait_for_link(&replica);
    let (mut above, mut below) = (primary.client(), replica.client());
    let port = replica.address().port();
    let is_online = wait_until(PATIENCE, || {
        field(&mut above, "slave0").starts_with(&format!("ip=127.0.0.1,port={port},state=online,"))
    });
    assert!(is_online, "{}", field(&mut above, "slave0"));
    assert!(said(&mut above, "CLIENT LIST TYPE replica").contains(" flags=S "));
    assert!(said(&mut below, "CLIENT LIST TYPE master").contains(" flags=M "));
    for (client, kind) in [(&mut above, "replica"), (&mut below, "master")] {
        // The link killed in the previous round may not have reconnected yet.
        let is_killed = wait_until(PATIENCE, || {
            let killed = client.line(&format!("CLIENT KILL TYPE {kind}"));
            killed.expect("a number").integer() == Some(1)
        });
        assert!(is_killed);
        let is_back = wait_until(PATIENCE, || {
            field(&mut primary.client(), "slave0").contains("state=online")
        });
        assert!(is_back);
    }
}

fn heard(subscriber: &mut Client) -> Vec<String> {
    let message = subscriber.receive().expect("a message");
    let words = message.elements().expect("a message");
    words.iter().filter_map(Value::text).collect()
}

/// Asserts that messages published on `primary` reach a subscriber of `replica`.
#[track_caller]
fn assert_hears(primary: &Running, replica: &Running) {
    let mut subscriber = replica.client();
    subscriber.timeout(PATIENCE);
    subscriber.line("SUBSCRIBE news").expect("confirmed");
    subscriber.line("SSUBSCRIBE shard").expect("confirmed");
    subscriber.line("PSUBSCRIBE n*").expect("confirmed");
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
        client.line(line).expect("an answer");
    }
    let told = [
        "message news one",
        "pmessage n* news one",
        "smessage shard two",
        "pmessage n* nothing three",
        "message news four",
        "pmessage n* news four",
    ];
    for message in told {
        assert_eq!(heard(&mut subscriber).join(" "), message);
    }
}

#[test]
fn subscribers_of_replicas_hear_what_is_published_to_the_primary() {
    let [mut primary, mut replica] =
        [(); 2].map(|()| TestNode::start_with(&["--appendonly", "yes"]));
    primary.announce_lost_links();
    replica.announce_lost_links();
    // Without replicas, messages are not written to the journal.
    primary.client().line("PUBLISH news nobody").expect("0");
    assert_eq!(number(&mut primary.client(), "master_repl_offset"), 0);
    follow(&replica, primary.address());
    wait_for_link(&replica);
    assert_hears(&primary, &replica);
    assert_same(&primary, &replica);
    let address = primary.address();
    let replicaof = format!("{} {}", address.ip(), address.port());
    replica.restart(&["--replicaof", &replicaof]);
    wait_for_link(&replica);
    assert_hears(&primary, &replica);
    assert_eq!(
        syncs(&primary),
        (1, 1),
        "messages count as the rest of the stream"
    );
    for peer in Server::peers() {
        let theirs = Start::new(peer).args(["--repl-diskless-sync-delay", "0"]);
        let theirs = theirs.run().unwrap_or_else(|error| panic!("{error}"));
        eprintln!("{}", theirs.identity());
        follow(&theirs, primary.address());
        wait_for_link(&theirs);
        assert_hears(&primary, &theirs);
        theirs.client().line("REPLICAOF NO ONE").expect("OK");
        let mut ours = TestNode::start();
        ours.announce_lost_links();
        follow(&ours, theirs.address());
        wait_for_link(&ours);
        assert_hears(&theirs, &ours);
    }
}

/// A replicated command that fails closes the link, and the error reports its stream offset.
#[test]
fn a_refused_request_of_the_stream_ends_the_link() {
    let mut replica = TestNode::start();
    replica.announce_lost_links();
    replica.announce("the primary cannot be followed");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    follow(&replica, listener.local_addr().expect("bound"));
    let (mut stream, _) = listener.accept().expect("the replica comes");
    let id = "a".repeat(40);
    let mut lines = BufReader::new(stream.try_clone().expect("a copy")).lines();
    let golden = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/data/golden/rdb/almandine-10.rdb"
    );
    let copy = std::fs::read(golden).expect("a golden file");
    loop {
        let line = lines.next().expect("a line").expect("text");
        let answer = match line.to_ascii_uppercase().as_str() {
            "PING" => "+PONG\r\n".to_owned(),
            "REPLCONF" => "+OK\r\n".to_owned(),
            "PSYNC" => format!("+FULLRESYNC {id} 100\r\n${}\r\n", copy.len()),
            _ => continue,
        };
        stream.write_all(answer.as_bytes()).expect("sent");
        if answer.starts_with("+FULL") {
            break;
        }
    }
    stream.write_all(&copy).expect("sent");
    stream
        .write_all(b"SELECT 0\r\nSET k v\r\nLPUSH k v\r\nSET last 1\r\n")
        .expect("sent");
    let mut client = replica.client();
    let is_told = wait_until(PATIENCE, || {
        !field(&mut client, "master_link_error").is_empty()
    });
    assert!(is_told, "{}", replica.log());
    let told = field(&mut client, "master_link_error");
    assert!(
        told.contains(r#"LPUSH "k" was refused: WRONGTYPE"#),
        "{told}"
    );
    assert!(told.ends_with("at offset 119 of the stream"), "{told}");
    assert!(replica.log().contains(&told), "{}", replica.log());
    assert_eq!(said(&mut client, "GET k"), "v");
    let last = client.line("EXISTS last").expect("an answer");
    assert_eq!(last.integer(), Some(0));
}

#[test]
fn reads_on_a_replica_see_the_write_just_before() {
    const READS: usize = 500;
    for appendonly in ["yes", "no"] {
        // Keep the clients on the shard's thread, as in the default configuration.
        let args = ["--appendonly", appendonly, "--thread-busy-limit", "90"];
        let (mut primary, replica) = (TestNode::start_with(&args), TestNode::start_with(&args));
        primary.announce_lost_links();
        follow(&replica, primary.address());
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
