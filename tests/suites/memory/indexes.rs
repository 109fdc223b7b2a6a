//! Indexes and expired members neither fill the memory nor stall clients.

use almandine_tests::process::ServerProcess;

use super::{figure, ok, reply, send, start};
use crate::fixture::port;

fn documents(node: &ServerProcess) -> Option<i64> {
    reply(node, "FT.SEARCH index * LIMIT 0 0")
        .elements()?
        .first()?
        .integer()
}

#[test]
fn a_new_ttl_of_a_cold_document_reaches_the_index_without_a_read() {
    let node = start("--tier-dir tier --tier-spill-all yes --enable-debug-command yes");
    ok(&node, "DEBUG SET-ACTIVE-EXPIRE 0");
    ok(&node, "FT.CREATE index SCHEMA n NUMERIC");
    for line in ["HSET short n 1", "HSET long n 2", "HSET rejected n x"] {
        ok(&node, line);
    }
    assert_eq!(documents(&node), Some(2));
    let reads = figure(&node, "tier_reads");
    for line in [
        "EXPIRE long 1000",
        "PERSIST long",
        "EXPIRE rejected 1000",
        "PEXPIRE short 50",
    ] {
        ok(&node, line);
    }
    node.wait("the document", |_| documents(&node) == Some(1));
    assert_eq!(figure(&node, "tier_reads"), reads);
}

#[test]
fn an_index_that_does_not_fit_fails_until_there_is_memory_for_it() {
    let primary = start("--maxmemory 64mb");
    let replica = start(&format!(
        "--maxmemory 64mb --replicaof 127.0.0.1 {}",
        port(&primary)
    ));
    let mut nodes = [replica, primary];
    for node in &mut nodes {
        node.allow_lost_links();
        node.allow_warning("cannot be built within maxmemory");
    }
    let primary = &nodes[1];
    primary.wait("the replica", |_| {
        ok(primary, "WAIT 1 100").integer() == Some(1)
    });
    send(
        primary,
        (0..14_000).map(|key| format!("HSET {key} v {key:A<3072}")),
    );
    ok(
        primary,
        "FT.CREATE index SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 768 DISTANCE_METRIC L2",
    );
    for node in &nodes {
        node.wait("the index to fail", |_| {
            figure(node, "search_indexes_failed") == 1
        });
        assert!(figure(node, "search_index_bytes") < 1 << 20);
        assert!(
            reply(node, "FT.SEARCH index *")
                .text()
                .is_some_and(|text| text.starts_with("OOM the index"))
        );
    }
    ok(primary, "SET session 1");
    ok(primary, "DEL 0");
    let replica = &nodes[0];
    ok(replica, "CONFIG SET maxmemory 256mb");
    replica.wait("the documents", |_| documents(replica) == Some(13_999));
    send(primary, (0..10_000).map(|key| format!("DEL {key}")));
    primary.wait("the documents", |_| documents(primary) == Some(4000));
}

#[test]
fn other_clients_are_served_while_a_read_waits_for_expired_members() {
    const MEMBERS: u64 = 200_000;
    let node = start("--enable-debug-command yes --busy-reply-threshold 600000");
    ok(&node, "DEBUG SET-ACTIVE-EXPIRE 0");
    let script = format!(
        "for i = 0, {MEMBERS} do redis.call('ZADD', 'z', i, i) end \
         for i = 1, {MEMBERS} do redis.call('ZPEXPIRE', 'z', 1, 'MEMBERS', 1, i) end"
    );
    let mut reader = node.client();
    reader.timeout(super::TIMEOUT);
    assert!(
        !reader
            .call(&["EVAL", &script, "0"])
            .expect("a reply")
            .is_error()
    );
    // A tick ends this wait, and notices the members.
    ok(&node, "BLPOP nothing 0.02");
    reader.send(&["ZCARD", "z"]).expect("a connection");
    node.wait("the expiry to start", |_| {
        (1..MEMBERS).contains(&figure(&node, "expired_subkeys"))
    });
    assert_eq!(reader.receive().expect("a reply").integer(), Some(1));
}
