//! No node answers for data that it does not have, and a read waits only for the writes to its keys.

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::Value;

use crate::groups::fixture::{TIMEOUT, group, wait_for_link, with_witness};

const READS: [&str; 7] = [
    "GET first",
    "EXISTS first",
    "DBSIZE",
    "SCAN 0",
    "KEYS *",
    "EVAL_RO return(1) 0",
    "FT._LIST",
];
const DURABLE: [&str; 6] = [
    "--ack-mode",
    "durable",
    "--appendonly",
    "yes",
    "--appendfsync",
    "always",
];

fn has_code(reply: &Value, code: &str) -> bool {
    reply.is_error() && reply.text().is_some_and(|text| text.starts_with(code))
}

#[track_caller]
fn assert_refuses_reads(group: &Cluster, number: usize) {
    for line in READS {
        let reply = group.call(number, line);
        assert!(has_code(&reply, "MASTERDOWN"), "{line}: {reply:?}");
    }
    group.call_ok(number, "INFO keyspace");
}

#[test]
fn a_witness_and_a_replica_before_its_first_sync_refuse_reads() {
    let mut group = with_witness(&[], &["--masterauth", "wrong"]);
    group.allow_warning("check masterauth");
    assert_refuses_reads(&group, 1);
    assert_refuses_reads(&group, 2);
    let reply = group.client(1).call(&["CONFIG", "SET", "masterauth", ""]);
    assert_eq!(reply.expect("a reply"), Value::ok());
    wait_for_link(&group, 1, 0);
    assert_eq!(group.call(1, "GET first"), Value::bulk("1"));
}

#[test]
fn a_replica_does_not_serve_keys_that_come_from_elsewhere() {
    let mut group = with_witness(&[], &["--masterauth", "wrong"]);
    group.allow_warning("check masterauth");
    let other = TestNode::start();
    for line in ["SET first other", "SAVE"] {
        assert_eq!(other.client().line(line).expect("a reply"), Value::ok());
    }
    group.kill(1);
    let snapshot = other.dir().join("dump.rdb");
    std::fs::copy(snapshot, group.dir(1).path("dump.rdb")).expect("a copy");
    group.restart(1).expect("the node starts");
    let keyspace = group.call(1, "INFO keyspace").text().expect("a text");
    assert!(keyspace.contains("keys=1"), "{keyspace}");
    group.wait("the refusal", |it| {
        let reply = it.call(1, "GET first").text();
        reply.is_some_and(|text| text.contains("no copy of its primary's data"))
    });
    assert_refuses_reads(&group, 1);
}

#[test]
fn a_standalone_replica_serves_reads_once_it_has_synced() {
    let (mut primary, mut replica) = (TestNode::start(), TestNode::start());
    primary.allow_lost_links();
    replica.allow_lost_links();
    let mut client = replica.client();
    let mut call = |line: &str| client.line(line).expect("a reply");
    call("REPLICAOF 127.0.0.1 0");
    assert!(has_code(&call("EXISTS first"), "MASTERDOWN"));
    call(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()));
    assert!(wait_until(TIMEOUT, || call("DBSIZE") == Value::Integer(0)));
    primary.kill();
    let is_down = |info: String| info.contains("master_link_status:down");
    let info = || call("INFO replication").text().is_some_and(is_down);
    assert!(wait_until(TIMEOUT, info));
    assert_eq!(call("DBSIZE"), Value::Integer(0));
}

#[test]
fn an_async_primary_refuses_reads_until_its_lease_returns() {
    let (mut group, primary) = group(3, &["--ack-mode", "async"]);
    let replicas = [(primary + 1) % 3, (primary + 2) % 3];
    group.wait_for_reply(primary, "SET first 1", &Value::ok());
    for number in replicas {
        group.wait_for_reply(number, "GET first", &Value::bulk("1"));
    }
    replicas.into_iter().for_each(|number| group.freeze(number));
    group.wait("the lease to lapse", |it| {
        has_code(&it.call(primary, "GET first"), "MASTERDOWN")
    });
    assert_refuses_reads(&group, primary);
    replicas.into_iter().for_each(|number| group.thaw(number));
    group.wait_for_reply(primary, "GET first", &Value::bulk("1"));
}

#[test]
fn a_read_does_not_wait_for_a_write_to_another_key() {
    let no_timeouts = ["--isr-timeout", "600000", "--ack-timeout", "600000"];
    let (mut group, primary) = group(3, &[&DURABLE[..], &no_timeouts].concat());
    let replica = (primary + 1) % 3;
    group.wait_for_reply(primary, "MSET first 1 second 1", &Value::ok());
    group.freeze(replica);
    let (mut writer, mut reader) = (group.client(primary), group.client(primary));
    writer.send(&["INCR", "second"]).expect("it is sent");
    group.wait("the write", |it| {
        it.call(primary, "INFO commandstats")
            .text()
            .is_some_and(|it| it.contains("cmdstat_incr:"))
    });
    reader.send(&["GET", "second"]).expect("it is sent");
    group.wait("the read", |it| {
        it.call(primary, "INFO commandstats")
            .text()
            .is_some_and(|it| it.contains("cmdstat_get:"))
    });
    assert_eq!(group.call(primary, "GET first"), Value::bulk("1"));
    assert!(!reader.is_readable(), "an unconfirmed value was shown");
    group.thaw(replica);
    assert_eq!(reader.receive().expect("a reply"), Value::bulk("2"));
}

#[test]
fn reads_and_messages_continue_while_all_disks_are_full() {
    let (mut group, primary) = group(3, &DURABLE);
    group.allow_warning("Cannot write to the AOF");
    group.wait_for_reply(primary, "SET first 1", &Value::ok());
    // The limit leaves room for the other files of a member.
    let filler = "x".repeat(1 << 20);
    let mut client = group.client(primary);
    for key in 0..16 {
        let reply = client.call(&["SET", &key.to_string(), &filler]);
        assert_eq!(reply.expect("a reply"), Value::ok());
    }
    for number in 0..3 {
        group.limit_files(number, group.aof_size(number).expect("an AOF"));
    }
    assert!(group.call(primary, "SET second 2").is_error());
    group.wait_for_reply(primary, "PUBLISH news 1", &Value::Integer(0));
    assert_eq!(group.call(primary, "GET first"), Value::bulk("1"));
    assert_ne!(group.call(primary, "GET second"), Value::bulk("2"));
}
