//! CLUSTER SETTINGS in a replication group, and the reported Redis version.
//!
//! CLUSTER SETTINGS stores ACL users, function libraries and parameters in the Raft log, so that they apply to all
//! nodes.

use almandine_tests::cluster::Cluster;
use almandine_tests::resp::Value;

use crate::groups::fixture::{READONLY, error, group, sole_primary};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}";

/// Returns the strings in a reply, separated by spaces.
fn flatten(value: &Value) -> String {
    match (value, value.clone().elements()) {
        (Value::Error(text), _) => String::from_utf8_lossy(text).into_owned(),
        (_, Some(elements)) => elements.iter().map(flatten).collect::<Vec<_>>().join(" "),
        _ => value.text().unwrap_or_default(),
    }
}

fn text(group: &Cluster, node: usize, line: &str) -> String {
    flatten(&group.call(node, line))
}

#[test]
fn settings_survive_failover_restart_and_acl_load() {
    let (mut group, old) = group(3, &[]);
    let replica = (old + 1) % 3;
    group.call_ok(replica, "CLUSTER SETTINGS ACL SETROLE reader ~* +get");
    group.call_ok(
        replica,
        "CLUSTER SETTINGS ACL SETUSER app on >secret role=reader (~a* +set)",
    );
    group.call_ok(replica, "AUTH app secret");
    let load = ["CLUSTER", "SETTINGS", "FUNCTION", "LOAD", LIBRARY];
    assert_eq!(group.client(replica).call(&load).unwrap(), error(READONLY));
    assert_eq!(flatten(&group.client(old).call(&load).unwrap()), "lib");
    group.wait_for_reply(replica, "FCALL_RO one 0", &Value::Integer(1));
    group.call_ok(old, "FUNCTION FLUSH");
    group.wait_for_reply(replica, "FCALL_RO one 0", &error("ERR Function not found"));

    group.kill(old);
    group.wait("a promotion", |it| sole_primary(it).is_some());
    let primary = sole_primary(&group).expect("a primary");
    group.call_ok(primary, "AUTH app secret");
    group.wait_for_reply(primary, "FCALL_RO one 0", &Value::Integer(1));
    group.call_ok(primary, "CLUSTER SETTINGS ACL DELUSER former");
    group.call_ok(primary, "CLUSTER SETTINGS CONFIG SET ack-mode durable");

    std::fs::write(
        group.dir(old).path("users.acl"),
        "user former on nopass\nuser local on nopass\n",
    )
    .unwrap();
    group
        .restart_with(old, &["--aclfile", "users.acl"])
        .unwrap();
    assert_eq!(text(&group, old, "ACL USERS"), "app default local");
    assert_eq!(text(&group, old, "CONFIG GET ack-mode"), "ack-mode durable");
    group.call_ok(old, "ACL LOAD");
    assert_eq!(text(&group, old, "ACL USERS"), "app default local");
    group.wait_for_reply(old, "FCALL_RO one 0", &Value::Integer(1));
}

#[test]
fn settings_override_flags_after_a_crash() {
    let (mut group, _) = group(1, &["--maxmemory", "2gb"]);
    group.call_ok(
        0,
        "CLUSTER SETTINGS CONFIG SET maxmemory 1gb hz 20 ack-mode durable",
    );
    assert_eq!(
        group.call(0, "CLUSTER SETTINGS UNSET PARAMETER HZ timeout"),
        Value::Integer(1)
    );
    assert_eq!(text(&group, 0, "CONFIG GET hz"), "hz 20");
    group.restart(0).unwrap();
    assert_eq!(
        text(&group, 0, "CONFIG GET ack-mode hz maxmemory"),
        "ack-mode durable hz 10 maxmemory 1073741824"
    );
}

#[test]
fn invalid_changes_are_not_stored() {
    let (group, _) = group(1, &["--enable-protected-configs", "yes"]);
    for (line, reason) in [
        ("CONFIG SET hz 20 maxmemory much", "memory value"),
        ("CONFIG SET databases 1", "immutable"),
        ("CONFIG SET port 1", "specific to a node"),
        ("CONFIG SET dbfilename other.rdb", "protected"),
        ("CONFIG SET masterauth x", "secret"),
        ("CONFIG SET requirepass-sha256 x", "secret"),
        ("CONFIG SET slave-priority 1", "specific to a node"),
        ("ACL SETUSER", "wrong number"),
        ("ACL SETUSER app +nothing", "Unknown command"),
        ("ACL SETUSER app role=missing", "role=missing"),
        ("ACL DELUSER default", "cannot be removed"),
        ("FUNCTION LOAD x", "Missing library metadata"),
        ("FUNCTION DELETE x", "not found"),
        ("LOCAL FLUSHALL", "cannot be used"),
        (
            &format!("ACL DELUSER {}", "x".repeat(512 << 10)),
            "would exceed",
        ),
    ] {
        let reply = text(&group, 0, &format!("CLUSTER SETTINGS {line}"));
        assert!(reply.contains(reason), "{line:.40}: {reply}");
    }
    assert_eq!(text(&group, 0, "CLUSTER SETTINGS LIST"), "");
}

#[test]
fn nested_commands_need_permission_and_hide_passwords() {
    let (group, _) = group(1, &["--slowlog-log-slower-than", "0"]);
    group.call_ok(
        0,
        "CLUSTER SETTINGS ACL SETUSER operator on >hunter2 +cluster +ping",
    );
    let mut client = group.client(0);
    assert!(!client.line("AUTH operator hunter2").unwrap().is_error());
    for line in [
        "ACL SETUSER operator +@all",
        "CONFIG SET hz 1",
        "LOCAL CONFIG SET hz 1",
        "FUNCTION DELETE x",
        "UNSET USER operator",
        "PROPAGATE YES",
        "LIST",
    ] {
        let reply = flatten(&client.line(&format!("CLUSTER SETTINGS {line}")).unwrap());
        assert!(reply.starts_with("NOPERM"), "{line}: {reply}");
    }
    for line in ["SLOWLOG GET -1", "CLUSTER SETTINGS LIST"] {
        assert!(!text(&group, 0, line).contains("hunter2"), "{line}");
    }
    assert_eq!(
        group.call(0, "CLUSTER SETTINGS ACL DELUSER operator"),
        Value::Integer(1)
    );
    assert!(
        client.line("PING").is_err(),
        "the deleted user is still connected"
    );
}

#[test]
fn clients_see_the_configured_redis_version() {
    let (group, _) = group(1, &["--redis-version", "7.4.1"]);
    for line in [
        "INFO server",
        "HELLO 2",
        "LOLWUT",
        "EVAL return(redis.REDIS_VERSION) 0",
    ] {
        assert!(text(&group, 0, line).contains("7.4.1"), "{line}");
    }
    assert_eq!(
        group.call(0, "EVAL return(redis.REDIS_VERSION_NUM) 0"),
        Value::Integer(0x07_04_01)
    );
}
