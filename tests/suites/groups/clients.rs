//! A replication group as seen by clients that are unaware of it.

use std::time::{Duration, Instant};

use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, ClientError, Value, info_field};

use crate::groups::fixture::{
    NOT_SERVING, READONLY, TIMEOUT, error, group, is_read_only, wait_until_healthy,
};

#[test]
fn every_node_reports_standalone_mode() {
    let (group, primary) = group(3, &[]);
    for number in 0..3 {
        let info = group
            .call_ok(number, "INFO")
            .text()
            .expect("a string reply");
        assert_eq!(info_field(&info, "redis_mode"), Some("standalone"));
        assert_eq!(info_field(&info, "cluster_enabled"), Some("0"));
        assert_eq!(info_field(&info, "replication_group"), Some("mymaster"));
        let disabled = error("ERR This instance has cluster support disabled");
        for line in ["CLUSTER INFO", "CLUSTER NODES", "CLUSTER MYID", "ASKING"] {
            assert_eq!(group.call(number, line), disabled, "{line}");
        }
        let role = group.call_ok(number, "ROLE").elements().expect("an array");
        let expected = if number == primary { "master" } else { "slave" };
        assert_eq!(role[0], Value::bulk(expected));
    }
}

#[test]
fn keys_of_all_databases_survive_the_primary() {
    let (mut group, primary) = group(3, &["--ack-mode", "durable"]);
    let mut client = group.client(primary);
    for db in 0..16 {
        client.line(&format!("SELECT {db}")).expect("a reply");
        let reply = client.line(&format!("SET key {db}")).expect("a reply");
        assert_eq!(reply, Value::ok());
    }
    group.kill(primary);
    let is_replaced = wait_until(TIMEOUT, || {
        crate::groups::fixture::sole_primary(&group).is_some()
    });
    assert!(is_replaced, "{}", group.logs());
    for number in group.running() {
        let mut client = group.client(number);
        for db in 0..16 {
            client.line(&format!("SELECT {db}")).expect("a reply");
            let value = client.line("GET key").expect("a reply");
            assert_eq!(value, Value::bulk(db.to_string().as_str()), "database {db}");
        }
    }
    group.restart(primary).expect("the node restarts");
    let promoted = wait_until_healthy(&group);
    assert_ne!(
        promoted, primary,
        "the old primary must rejoin as a replica"
    );
}

#[test]
fn replica_serves_reads_or_redirects_on_request() {
    let (group, primary) = group(2, &[]);
    let replica = 1 - primary;
    group.call_ok(primary, "SET a 1");
    group.wait_for_reply(replica, "GET a", &Value::bulk("1"));
    assert_eq!(group.call(replica, "SET a 2"), error(READONLY));
    let mut client = group.client(replica);
    let mut call = |line: &str| client.line(line).expect("a reply");
    let redirect = error(format!("REDIRECT 127.0.0.1:{}", group.port(primary)));
    assert_eq!(call("CLIENT CAPA redirect"), Value::ok());
    for line in ["GET a", "SET a 2", "BLPOP l 1"] {
        assert_eq!(call(line), redirect, "{line}");
    }
    assert_eq!(call("PING"), Value::Simple("PONG".into()));
    assert_eq!(call("READONLY"), Value::ok());
    assert_eq!(call("GET a"), Value::bulk("1"));
    assert_eq!(call("SET a 2"), redirect);
    assert_eq!(call("READWRITE"), Value::ok());
    assert_eq!(call("GET a"), redirect);
}

/// Sends FAILOVER, and then writes until that fails. Returns the error, or `None` if this thread was held up for so long
/// that no write may have been under way while the node still answered its clients.
fn write_through_switchover(client: &mut Client) -> Option<Result<Value, ClientError>> {
    const HALF_OF_THE_GRACE: Duration = Duration::from_millis(40);
    let mut previous_write = Instant::now();
    assert_eq!(client.line("FAILOVER").expect("a reply"), Value::ok());
    loop {
        let sending = Instant::now();
        let sent = client.send(&["INCR", "count"]);
        let is_on_time = previous_write.elapsed() < HALF_OF_THE_GRACE;
        match sent.and_then(|()| client.receive()) {
            Ok(reply) if reply.is_error() => return Some(Ok(reply)),
            Ok(_) => previous_write = sending,
            Err(error) => return is_on_time.then_some(Err(error)),
        }
    }
}

#[test]
fn demoted_primary_replies_readonly_and_disconnects() {
    let (group, _) = group(3, &[]);
    let (primary, mut writer, mut subscriber, refusal) = loop {
        let primary = wait_until_healthy(&group);
        let (mut writer, mut subscriber) = (group.client(primary), group.client(primary));
        subscriber.line("SUBSCRIBE news").expect("a reply");
        if let Some(refusal) = write_through_switchover(&mut writer) {
            break (primary, writer, subscriber, refusal);
        }
    };
    let is_refused = refusal.as_ref().is_ok_and(is_read_only);
    assert!(is_refused, "{refusal:?}\n{}", group.logs());
    for client in [&mut writer, &mut subscriber] {
        let rest = client.until_closed().expect("the connection is closed");
        assert!(rest.is_empty(), "{rest:?}");
    }
    let promoted = wait_until_healthy(&group);
    assert_ne!(promoted, primary);
    // New connections may read from the demoted node.
    let mut reader = group.client(primary);
    assert_eq!(reader.line("GET nothing").expect("a reply"), Value::NilBulk);
}

/// Time during which the primary itself is frozen does not count towards `ack-timeout`.
#[test]
fn unconfirmed_write_on_demoted_primary_gets_no_reply() {
    const BEYOND_ACK_TIMEOUT: Duration = Duration::from_secs(4);
    let (mut group, primary) = group(3, &["--ack-mode", "durable", "--ack-timeout", "3000"]);
    let mut writer = group.client(primary);
    let reply = writer.line("SET a 1").expect("a reply");
    assert_eq!(reply, Value::ok(), "{}", group.logs());
    let replicas: Vec<usize> = (0..3).filter(|number| *number != primary).collect();
    replicas.iter().for_each(|replica| group.freeze(*replica));
    writer
        .send(&["SET", "a", "2"])
        .expect("the request is sent");
    let is_executed = wait_until(TIMEOUT, || {
        let stats = group.call_ok(primary, "INFO commandstats").text();
        stats.is_some_and(|stats| stats.contains("cmdstat_set:calls=2,"))
    });
    assert!(is_executed, "{}", group.logs());
    group.freeze(primary);
    replicas.iter().for_each(|replica| group.thaw(*replica));
    let is_replaced = wait_until(TIMEOUT, || {
        crate::groups::fixture::sole_primary(&group).is_some()
    });
    assert!(is_replaced, "{}", group.logs());
    let has_reply = wait_until(BEYOND_ACK_TIMEOUT, || writer.is_readable());
    assert!(!has_reply, "{}", group.logs());
    group.thaw(primary);
    let rest = writer.until_closed().expect("the connection is closed");
    let promoted = wait_until_healthy(&group);
    // The write was in the replicas' socket buffers when they resumed, so it may be acknowledged if the new primary has
    // it.
    if !rest.is_empty() {
        assert_eq!(rest, [Value::ok()], "{}", group.logs());
        assert_eq!(group.call_ok(promoted, "GET a"), Value::bulk("2"));
    }
}

/// Reading a key would make the replicas apply each write at once, so the test counts the keys.
#[test]
fn the_end_of_a_fast_stream_reaches_unused_replicas() {
    let (group, primary) = group(3, &[]);
    let mut client = group.client(primary);
    for burst in 0..10 {
        for batch in 0..10 {
            let set = |key| vec!["INCR".to_owned(), format!("{burst}:{batch}:{key}")];
            client
                .pipeline(&Vec::from_iter((0..30).map(set)))
                .expect("replies");
        }
        for number in 0..3 {
            group.wait_for_reply(number, "DBSIZE", &Value::Integer(300 * (burst + 1)));
        }
    }
}

#[test]
fn a_primary_neither_evicts_nor_expires_keys_until_its_lease_returns() {
    let (mut group, primary) = group(3, &["--maxmemory-policy", "allkeys-lru"]);
    group.call_ok(primary, "CONFIG SET cluster-allow-reads-when-down yes");
    let replicas = [(primary + 1) % 3, (primary + 2) % 3];
    group.call_ok(primary, "DEBUG SET-ACTIVE-EXPIRE 0");
    group.wait_for_reply(primary, "SET expiring v PX 1", &Value::ok());
    for number in replicas {
        group.call_ok(number, "CONFIG SET replica-priority 0");
    }
    replicas.into_iter().for_each(|number| group.freeze(number));
    group.wait_for_reply(primary, "SET k v", &error(NOT_SERVING));

    group.call_ok(primary, "DEBUG SET-ACTIVE-EXPIRE 1");
    let keys = group.call(primary, "DBSIZE");
    assert_eq!(group.call(primary, "EXISTS expiring"), Value::Integer(0));
    group.call_ok(primary, "CONFIG SET maxmemory 1");
    // An OOM error would not make clients look for another primary.
    assert_eq!(group.call(primary, "SET k v"), error(NOT_SERVING));
    assert_eq!(group.call(primary, "DBSIZE"), keys);

    replicas.into_iter().for_each(|number| group.thaw(number));
    group.wait_for_reply(primary, "DBSIZE", &Value::Integer(0));
}
