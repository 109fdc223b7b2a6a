//! The endpoint of a sharded cluster.

use std::collections::BTreeSet;

use almandine_tests::process::LinkFault;

use super::deployment::{Deployment, FAST_DETECTION, Fault, durable, slot};

const CROSS_SLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot. Use hash tags, or a whole database; see `almandine database whole`";

/// Moves the slots from `first` to `last` to `shard`.
fn migrate(cluster: &Deployment, shard: usize, first: usize, last: usize) {
    let target = cluster.primary(shard);
    let nodes = &cluster.nodes;
    nodes.call_ok(target, &format!("CLUSTER MIGRATION IMPORT {first} {last}"));
    let key = (0..).map(|n| n.to_string()).find(|key| slot(key) == first);
    let request = format!("EXISTS {}", key.expect("every slot has a key"));
    nodes.wait("the slots to move", |_| {
        !cluster.direct(target).call(&request).starts_with('-')
    });
}

#[test]
fn commands_are_routed_split_or_sent_to_all_shards() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let [a, b] = [0, 1].map(|shard| cluster.tag(shard));
    let mut client = cluster.connect();
    for (request, reply) in [
        ("MSET A1 1 B1 2 A2 3", "OK"),
        ("MGET B1 A1 none A2 B1", "[2, 1, nil, 3, 2]"),
        ("EXISTS A1 B1 B1 none", "3"),
        ("DBSIZE", "3"),
        ("KEYS *2", "[A2]"),
        ("RENAME A1 B2", CROSS_SLOT),
        ("MSETNX A3 1 B3 1", CROSS_SLOT),
        ("EVAL \"return redis.call('incr', KEYS[1])\" 1 B1", "3"),
        ("MULTI", "OK"),
        ("INCR B1", "QUEUED"),
        ("SET B2 x", "QUEUED"),
        ("EXEC", "[4, OK]"),
        ("MULTI", "OK"),
        ("INCR A1", "QUEUED"),
        ("INCR B1", "QUEUED"),
        ("EXEC", CROSS_SLOT),
        ("DEL A2 B2 none", "2"),
        ("MGET A1 B1", "[1, 4]"),
        ("FLUSHALL", "OK"),
        ("RANDOMKEY", "nil"),
    ] {
        let with_tags = |text: &str| {
            let tagged = |text: String, n| {
                let text = text.replace(&format!("A{n}"), &format!("{a}{n}"));
                text.replace(&format!("B{n}"), &format!("{b}{n}"))
            };
            (1..=3).fold(text.to_owned(), tagged)
        };
        client.check(&with_tags(request), &with_tags(reply));
    }
    client.check_contains("INFO cluster", "cluster_enabled:0");
    let digest = client.call("SCRIPT LOAD \"return KEYS[1]\"");
    for key in [a, b] {
        client.check(&format!("EVALSHA {digest} 1 {key}"), &key);
    }
}

#[test]
fn a_split_write_that_is_denied_for_one_key_changes_none() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let [a, b] = [0, 1].map(|shard| cluster.tag(shard));
    let mut admin = cluster
        .connect()
        .after(&[&format!("ACL SETUSER u on >p +@all ~{a}*")]);
    let mut client = cluster.connect();
    cluster
        .nodes
        .wait("the user", |_| client.call("AUTH u p") == "OK");
    client.check_contains(&format!("MSET {a} 1 {b} 1"), "-NOPERM");
    admin.check("DBSIZE", "0");
}

#[test]
fn an_application_notices_no_failover_and_no_reshard() {
    let mut cluster = Deployment::cluster(durable(&FAST_DETECTION), 2, 1);
    cluster.under_load(5, |cluster, step| match step {
        0 => migrate(cluster, 1, 0, 4000),
        1 => cluster.fail_over(Fault::Kill, 1),
        2 => cluster.fail_over(Fault::Switchover, 0),
        3 => migrate(cluster, 0, 8192, 12_000),
        _ => cluster.fail_over(Fault::Freeze, 0),
    });
}

#[test]
fn scans_blocked_commands_and_subscriptions_follow_moving_slots() {
    const COUNT: usize = 3000;
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let moving = cluster.tag(1);
    let [mut client, mut popper, mut subscriber] = [(); 3].map(|()| cluster.connect());
    client.pipeline(&Vec::from_iter(
        (0..COUNT).map(|n| format!("SET key:{n} x")),
    ));
    popper.send(&format!("BLPOP {moving} 0"));
    subscriber.check(
        &format!("SSUBSCRIBE {moving}"),
        &format!("[ssubscribe, {moving}, 1]"),
    );
    let mut at_home = cluster.connect().after(&["SUBSCRIBE news"]);
    cluster.wait_for_number(1, "blocked_clients", 1);
    let (mut cursor, mut found) = (0, BTreeSet::new());
    while found.len() < COUNT / 3 {
        let (next, keys) = client.page("SCAN", cursor);
        found.extend(keys);
        cursor = next;
    }

    migrate(&cluster, 0, 8192, 16_383);
    migrate(&cluster, 1, 0, 6000);
    found.extend(client.scan("SCAN", cursor));
    assert_eq!(found.len(), COUNT);
    client.check(&format!("RPUSH {moving} job"), "1");
    assert_eq!(popper.receive(), format!("[{moving}, job]"));
    client.check(&format!("SPUBLISH {moving} local"), "1");
    assert_eq!(subscriber.receive(), format!("[smessage, {moving}, local]"));
    // It may have missed a message while slot 0 moved.
    at_home.check_closed();
    let mut at_home = cluster.connect().after(&["SUBSCRIBE news"]);
    client.check("PUBLISH news global", "1");
    assert_eq!(at_home.receive(), "[message, news, global]");
}

#[test]
fn requests_follow_a_slot_that_moves_key_by_key() {
    let cluster = Deployment::cluster(durable(&["--endpoint-timeout", "3000"]), 2, 0);
    let (tag, nodes) = (cluster.tag(0), &cluster.nodes);
    let mut client = cluster
        .connect()
        .after(&[&format!("MSET {tag}old 1 {tag}moved 2")]);
    nodes.call_ok(
        1,
        &format!("CLUSTER SETSLOT {} IMPORTING {}", slot(&tag), nodes.id(0)),
    );
    nodes.call_ok(
        0,
        &format!("CLUSTER SETSLOT {} MIGRATING {}", slot(&tag), nodes.id(1)),
    );
    nodes.call_ok(
        0,
        &format!("MIGRATE 127.0.0.1 {} {tag}moved 0 5000", nodes.port(1)),
    );
    let requests = ["old", "moved", "new"].map(|name| format!("INCR {tag}{name}"));
    let replies = client.pipeline(&requests);
    assert_eq!(
        Vec::from_iter(replies.iter().map(|it| it.integer())),
        [2, 3, 1].map(Some)
    );
    let request = format!("SCAN {}", slot(&tag));
    client.check_contains(&request, "is moving key by key");
    nodes.call_ok(
        0,
        &format!("MIGRATE 127.0.0.1 {} {tag}old 0 5000", nodes.port(1)),
    );
    nodes.call_ok(
        1,
        &format!("CLUSTER SETSLOT {} NODE {}", slot(&tag), nodes.id(1)),
    );
    assert_eq!(client.scan("SCAN", 0).len(), 3);
}

#[test]
fn a_search_covers_all_shards() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let mut client = cluster
        .connect()
        .after(&["FT.CREATE drinks SCHEMA name TEXT"]);
    for shard in 0..2 {
        client.check(&format!("HSET {} name tea", cluster.tag(shard)), "1");
    }
    cluster.nodes.wait("both documents", |_| {
        client.call("FT.SEARCH drinks tea LIMIT 0 0") == "[2]"
    });
}

#[test]
fn a_label_query_covers_all_shards() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let mut client = cluster.connect();
    for shard in 0..2 {
        let key = cluster.tag(shard);
        client.check(&format!("TS.ADD {key} 1 21 LABELS room hall"), "1");
    }
    let query = "TS.MRANGE - + FILTER room=hall GROUPBY room REDUCE sum";
    client.check_contains(query, "42");
}

#[test]
fn the_next_request_sees_a_new_function_or_user_on_any_shard() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let (mut client, key) = (cluster.connect(), cluster.tag(1));
    for round in 0..20 {
        let code = format!(
            "#!lua name=shop\\nredis.register_function('f', function() return {round} end)"
        );
        client.check(&format!("FUNCTION LOAD REPLACE \"{code}\""), "shop");
        client.check(&format!("FCALL f 1 {key}"), &round.to_string());
        client.check(&format!("ACL SETUSER u{round} on >p +@all ~*"), "OK");
        client.check(&format!("AUTH u{round} p"), "OK");
        client.check(&format!("GET {key}"), "nil");
    }
}

#[test]
fn the_quarantine_file_of_a_pipeline_over_several_slots_can_be_replayed() {
    let mut cluster = Deployment::cluster(durable(&["--ack-mode", "async"]).proxies(), 1, 1);
    let mut client = cluster.connect().after(&["SET first 1", "WAIT 1 0"]);
    // The proxies hide that the killed process has exited.
    cluster.nodes.allow_warning("accepts no forwarded requests");
    cluster.nodes.block_client_port(0, LinkFault::Silent);
    client.pipeline(&["a", "b", "c"].map(|key| format!("SET {key} lost")));
    cluster.replace(Fault::Kill, 0);
    cluster.nodes.block_client_port(0, LinkFault::Closed);
    cluster.nodes.heal();
    cluster.repair(Fault::Kill, 0);
    client.check("EXISTS a b c", "0");
    let files = std::fs::read_dir(cluster.nodes.dir(0).path("quarantine")).expect("a quarantine");
    let mut primary = cluster.direct(1);
    for file in files.flatten() {
        primary
            .client
            .send_raw(&std::fs::read(file.path()).expect("a file"))
            .expect("a connection");
    }
    let replies = std::iter::repeat_with(|| primary.receive())
        .filter(|it| !["MULTI", "EXEC"].contains(&it.trim_matches('"')));
    assert_eq!(Vec::from_iter(replies.take(3)), ["OK"; 3]);
    client.check("EXISTS a b c", "3");
}

#[test]
fn long_transaction_runs_on_the_shard_of_keys_that_come_last() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let [a, b] = [0, 1].map(|shard| cluster.tag(shard));
    let mut client = cluster.connect();
    let long = "x".repeat(20_000);
    let echoed = client.call(&format!("ECHO {long}"));
    for (keys, reply) in [
        ([&a, &a], format!("[{echoed}, 1, 2]")),
        ([&b, &b], format!("[{echoed}, 1, 2]")),
        ([&a, &b], CROSS_SLOT.to_owned()),
    ] {
        client.check("MULTI", "OK");
        client.check(&format!("ECHO {long}"), "QUEUED");
        for key in keys {
            client.check(&format!("INCR {key}"), "QUEUED");
        }
        client.check("EXEC", &reply);
    }
}

#[test]
fn info_has_the_valkey_version() {
    let cluster = Deployment::cluster(durable(&["--valkey-version", "9.0.0"]), 2, 0);
    for request in ["INFO", "INFO server", "INFO all"] {
        let info = cluster.connect().call(request);
        assert!(info.contains("valkey_version:9.0.0"), "{info}");
    }
}

#[test]
fn client_filters_see_the_session_but_kill_no_client_for_being_idle_on_one_shard() {
    let cluster = Deployment::cluster(durable(&["--cluster-databases", "4"]), 2, 0);
    let (mut worker, mut operator) = (cluster.connect(), cluster.connect());
    assert_eq!(worker.call("CLIENT SETNAME worker"), "OK");
    (cluster.nodes).wait("the databases", |_| worker.call("SELECT 2") == "OK");
    let read = format!("GET {}", cluster.tag(1));
    cluster
        .nodes
        .wait("the first shard to see no requests", |_| {
            assert_eq!(worker.call(&read), "nil");
            let list = operator.call("CLIENT LIST DB 2 IDLE 1");
            list.contains("name=worker")
        });
    let refusal = operator.call("CLIENT KILL NAME worker IDLE 1");
    assert!(refusal.starts_with("-ERR IDLE matches"), "{refusal}");
    assert_eq!(operator.call("CLIENT KILL NAME worker NOT-DB 2"), "0");
    assert_eq!(operator.call("CLIENT KILL NAME worker DB 2"), "1");
}

#[test]
fn client_kill_does_not_take_a_client_of_a_whole_database_for_one_of_database_0() {
    let cluster = Deployment::cluster(durable(&["--cluster-databases", "4"]), 2, 0);
    cluster.wait_until_healthy();
    let port = cluster.nodes.address(cluster.primary(1)).port();
    let line = format!("database whole 3 --on 127.0.0.1:{port}");
    crate::fixture::run(port, &line).success();
    let (mut worker, mut operator) = (cluster.connect(), cluster.connect());
    assert_eq!(worker.call("CLIENT SETNAME worker"), "OK");
    assert_eq!(worker.call("SELECT 3"), "OK");
    let reply = operator.call("CLIENT KILL NAME worker DB 0");
    assert!(
        reply == "0" || reply.starts_with("-ERR The filters"),
        "{reply}"
    );
    assert_eq!(worker.call("SET k v"), "OK");
}
