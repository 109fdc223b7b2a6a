//! A replication group as seen by clients that are unaware of it.

use std::time::Duration;

use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value, info_field};

use crate::stage::{PATIENCE, READONLY, error, group, wait_for_answer, wait_until_whole};

#[test]
fn every_node_looks_like_a_server_that_stands_alone() {
    let (group, primary) = group(3, &[]);
    for number in 0..3 {
        let info = group.order(number, "INFO").text().expect("text");
        assert_eq!(info_field(&info, "redis_mode"), Some("standalone"));
        assert_eq!(info_field(&info, "cluster_enabled"), Some("0"));
        assert_eq!(info_field(&info, "replication_group"), Some("mymaster"));
        let disabled = error("ERR This instance has cluster support disabled");
        for line in ["CLUSTER INFO", "CLUSTER NODES", "CLUSTER MYID", "ASKING"] {
            assert_eq!(group.call(number, line), disabled, "{line}");
        }
        let role = group.order(number, "ROLE").elements().expect("an array");
        let expected = if number == primary { "master" } else { "slave" };
        assert_eq!(role[0], Value::bulk(expected));
    }
}

#[test]
fn keys_of_all_databases_survive_the_primary() {
    let (mut group, primary) = group(3, &["--ack-mode", "durable"]);
    let mut client = group.client(primary);
    for db in 0..16 {
        client.line(&format!("SELECT {db}")).expect("an answer");
        let answer = client.line(&format!("SET key {db}")).expect("an answer");
        assert_eq!(answer, Value::ok());
    }
    group.kill(primary);
    let is_replaced = wait_until(PATIENCE, || crate::stage::leading(&group).is_some());
    assert!(is_replaced, "{}", group.logs());
    for number in group.running() {
        let mut client = group.client(number);
        for db in 0..16 {
            client.line(&format!("SELECT {db}")).expect("an answer");
            let value = client.line("GET key").expect("an answer");
            assert_eq!(value, Value::bulk(db.to_string().as_str()), "database {db}");
        }
    }
    group.restart(primary).expect("it starts again");
    let now = wait_until_whole(&group);
    assert_ne!(now, primary, "it has come back as a replica");
}

#[test]
fn a_replica_answers_reads_and_sends_those_to_the_primary_who_want_that() {
    let (group, primary) = group(2, &[]);
    let replica = 1 - primary;
    group.order(primary, "SET a 1");
    wait_for_answer(&group, replica, "GET a", &Value::bulk("1"));
    assert_eq!(group.call(replica, "SET a 2"), error(READONLY));
    let mut client = group.client(replica);
    let mut says = |line: &str| client.line(line).expect("an answer");
    let elsewhere = error(format!("REDIRECT 127.0.0.1:{}", group.port(primary)));
    assert_eq!(says("CLIENT CAPA redirect"), Value::ok());
    for line in ["GET a", "SET a 2", "BLPOP l 1"] {
        assert_eq!(says(line), elsewhere, "{line}");
    }
    assert_eq!(says("PING"), Value::Simple("PONG".into()));
    assert_eq!(says("READONLY"), Value::ok());
    assert_eq!(says("GET a"), Value::bulk("1"));
    assert_eq!(says("SET a 2"), elsewhere);
    assert_eq!(says("READWRITE"), Value::ok());
    assert_eq!(says("GET a"), elsewhere);
}

/// Writes until an error or a disconnect. Returns whether the error was READONLY.
fn write_until_refused(client: &mut Client) -> bool {
    loop {
        match client.line("INCR count") {
            Ok(answer) if answer.is_error() => return answer == error(READONLY),
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}

#[test]
fn clients_of_a_replaced_primary_hear_why_and_are_sent_away() {
    let (group, primary) = group(3, &[]);
    let (mut writer, mut listener) = (group.client(primary), group.client(primary));
    listener.line("SUBSCRIBE news").expect("an answer");
    assert_eq!(group.order(primary, "FAILOVER"), Value::ok());
    assert!(write_until_refused(&mut writer), "{}", group.logs());
    for client in [&mut writer, &mut listener] {
        let rest = client.until_closed().expect("the connection ends");
        assert!(rest.is_empty(), "{rest:?}");
    }
    let now = wait_until_whole(&group);
    assert_ne!(now, primary);
    // New connections may read from the demoted node.
    let mut reader = group.client(primary);
    assert_eq!(
        reader.line("GET nothing").expect("an answer"),
        Value::NilBulk
    );
}

/// Time during which the primary itself is frozen does not count towards `ack-timeout`.
#[test]
fn a_write_that_a_replaced_primary_cannot_confirm_is_not_answered() {
    const LONGER: Duration = Duration::from_secs(4);
    let (mut group, primary) = group(3, &["--ack-mode", "durable", "--ack-timeout", "3000"]);
    let mut writer = group.client(primary);
    let reply = writer.line("SET a 1").expect("an answer");
    assert_eq!(reply, Value::ok(), "{}", group.logs());
    let replicas: Vec<usize> = (0..3).filter(|number| *number != primary).collect();
    replicas.iter().for_each(|replica| group.freeze(*replica));
    writer.send(&["SET", "a", "2"]).expect("it is sent");
    let is_executed = wait_until(PATIENCE, || {
        let stats = group.order(primary, "INFO commandstats").text();
        stats.is_some_and(|stats| stats.contains("cmdstat_set:calls=2,"))
    });
    assert!(is_executed, "{}", group.logs());
    group.freeze(primary);
    replicas.iter().for_each(|replica| group.thaw(*replica));
    let is_replaced = wait_until(PATIENCE, || crate::stage::leading(&group).is_some());
    assert!(is_replaced, "{}", group.logs());
    let is_answered = wait_until(LONGER, || writer.has_news());
    assert!(!is_answered, "{}", group.logs());
    group.thaw(primary);
    let rest = writer.until_closed().expect("the connection ends");
    let now = wait_until_whole(&group);
    // The write was in the replicas' socket buffers when they resumed, so it may be acknowledged if the new primary has
    // it.
    if !rest.is_empty() {
        assert_eq!(rest, [Value::ok()], "{}", group.logs());
        assert_eq!(group.order(now, "GET a"), Value::bulk("2"));
    }
}
