//! FAILOVER, and REPLICAOF NO ONE on a replica.

use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

use crate::stage::{PATIENCE, error, group, leading, nodes, wait_until_whole};

#[test]
fn the_replica_that_is_named_takes_the_place_of_the_primary() {
    let (group, primary) = group(3, &["--ack-mode", "durable"]);
    let chosen = (0..3)
        .rfind(|number| *number != primary)
        .expect("a replica");
    let line = format!("FAILOVER TO 127.0.0.1 {}", group.port(chosen));
    assert_eq!(group.call(primary, &line), Value::ok());
    let leads = wait_until(PATIENCE, || leading(&group) == Some(chosen));
    assert!(leads, "{}", group.logs());
    assert_eq!(wait_until_whole(&group), chosen);
    let cause = group.group_field(chosen, "last_failover_cause");
    assert_eq!(cause, "planned");
}

#[test]
fn a_failover_that_comes_to_nothing_is_over_at_its_time() {
    let (mut group, primary) = group(3, &[]);
    let other = (0..3).find(|number| *number != primary).expect("a replica");
    group.freeze(other);
    let line = format!("FAILOVER TO 127.0.0.1 {} TIMEOUT 300", group.port(other));
    assert_eq!(group.call(primary, &line), Value::ok());
    let again = error("ERR FAILOVER already in progress.");
    assert_eq!(group.call(primary, "FAILOVER"), again);
    let is_over = wait_until(PATIENCE, || {
        group.group_field(primary, "master_failover_state") == "no-failover"
    });
    assert!(is_over, "{}", group.logs());
    assert_eq!(group.call(primary, "SET a 1"), Value::ok());
    group.thaw(other);
    assert_eq!(wait_until_whole(&group), primary, "{}", group.logs());
}

#[test]
fn a_failover_is_called_off() {
    let (mut group, primary) = group(3, &[]);
    let other = (0..3).find(|number| *number != primary).expect("a replica");
    group.freeze(other);
    let line = format!("FAILOVER TO 127.0.0.1 {}", group.port(other));
    assert_eq!(group.call(primary, &line), Value::ok());
    assert_eq!(group.call(primary, "FAILOVER ABORT"), Value::ok());
    let nothing = error("ERR No failover in progress.");
    let is_over = wait_until(PATIENCE, || {
        group.call(primary, "FAILOVER ABORT") == nothing
    });
    assert!(is_over, "{}", group.logs());
    assert_eq!(group.call(primary, "SET a 1"), Value::ok());
    group.thaw(other);
    assert_eq!(wait_until_whole(&group), primary, "{}", group.logs());
}

#[test]
fn failover_refuses_in_the_words_of_redis() {
    let alone = nodes(1, &[]);
    assert!(wait_until(PATIENCE, || leading(&alone) == Some(0)));
    let answer = alone.call(0, "FAILOVER");
    assert_eq!(answer, error("ERR FAILOVER requires connected replicas."));
    let (group, primary) = group(2, &[]);
    for (number, line, text) in [
        (
            1 - primary,
            "FAILOVER",
            "ERR FAILOVER is not valid when server is a replica.",
        ),
        (
            primary,
            "FAILOVER TO 127.0.0.1 1",
            "ERR FAILOVER target HOST and PORT is not a replica.",
        ),
        (
            primary,
            "FAILOVER FORCE",
            "ERR FAILOVER with force option requires both a timeout and target HOST and IP.",
        ),
        (
            primary,
            "FAILOVER TIMEOUT 0",
            "ERR FAILOVER timeout must be greater than 0",
        ),
        (primary, "FAILOVER ABORT", "ERR No failover in progress."),
        (primary, "FAILOVER HARDER", "ERR syntax error"),
    ] {
        assert_eq!(group.call(number, line), error(text), "{line}");
    }
}

#[test]
fn a_replica_leads_when_it_is_told_to_follow_no_one() {
    let (group, primary) = group(2, &[]);
    let replica = 1 - primary;
    assert_eq!(group.call(replica, "REPLICAOF NO ONE"), Value::ok());
    assert_eq!(wait_until_whole(&group), replica);
    let port = group.port(replica);
    let known = group.call(primary, &format!("REPLICAOF 127.0.0.1 {port}"));
    // StackExchange.Redis accepts no other text.
    assert_eq!(known, Value::ok());
    let answer = group.call(primary, "REPLICAOF 127.0.0.1 1");
    let text = "ERR The replication group decides whom this node follows: say REPLICAOF to the primary of the group";
    assert_eq!(answer, error(text));
}
