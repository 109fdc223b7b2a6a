//! The endpoint keeps the state of a connection, or closes it. The simulator tries that under random faults; these are
//! the cases that need async mode, memory limits, other servers or a shard that stays down.

use almandine_tests::process::Tool;
use almandine_tests::resp::Value;

use super::deployment::{Deployment, FAST_DETECTION, Fault, durable};

const SCRIPT: &str = "\"return 1\"";
const DIGEST: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
fn a_transaction_whose_script_only_another_shard_has_does_not_run() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let [here, there] = [0, 1].map(|shard| format!("EVALSHA {DIGEST} 1 {}", cluster.tag(shard)));
    let key = cluster.tag(1);
    let mut sender = cluster.connect().after(&[&format!("EVAL {SCRIPT} 0")]);
    let [mut relying, mut asking] = [(); 2].map(|()| cluster.connect().after(&[&here]));
    let mut queuing = cluster.connect().after(&["MULTI", &here, "EXEC"]);
    asking.check_contains(&there, "-NOSCRIPT");
    for client in [&mut relying, &mut queuing] {
        client.send_together(&["MULTI", &format!("INCR {key}"), &there, "EXEC"]);
        client.check_closed();
    }
    sender.check(&there, "1");
    sender.check(&format!("GET {key}"), "nil");
    asking.check("SCRIPT FLUSH", "OK");
    sender.check_contains(&there, "-NOSCRIPT");
}

#[test]
fn a_user_cannot_load_a_script_by_having_it_refused() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let setup = ["ACL SETUSER caller on nopass ~* +evalsha", "AUTH caller x"];
    let mut client = cluster.connect().after(&setup);
    client.check_contains(&format!("EVAL {SCRIPT} 1 {}", cluster.tag(0)), "-NOPERM");
    client.check_contains(
        &format!("EVALSHA {DIGEST} 1 {}", cluster.tag(1)),
        "-NOSCRIPT",
    );
}

#[test]
fn a_busy_script_is_not_run_on_the_next_primary() {
    let mut group = Deployment::group(durable(&["--busy-reply-threshold", "50"]));
    group.nodes.allow_warning("Slow script detected");
    let (mut client, primary) = (group.connect(), group.primary(0));
    let mut probe = group.connect().after(&["PING"]);
    client.send_together(&[
        "INCR before",
        "EVAL_RO \"while true do end\" 0",
        "INCR after",
    ]);
    group
        .nodes
        .wait("the script", |_| probe.call("GET n").starts_with("-BUSY"));
    group.replace(Fault::Kill, primary);
    group.nodes.restart(primary).expect("the node restarts");
    assert_eq!(client.receive(), "1");
    assert!(client.receive().contains("busy-reply-threshold"));
    assert_eq!(client.receive(), "1");
}

#[test]
fn a_script_stalls_only_one_primary_without_a_busy_threshold() {
    let flags = [
        "--busy-reply-threshold",
        "0",
        "--cluster-stall-timeout",
        "1000",
    ];
    let mut group = Deployment::group(durable(&flags));
    for warning in ["Slow script", "stepping down", "Killing the running script"] {
        group.nodes.allow_warning(warning);
    }
    let mut client = group.connect();
    client.send_together(&["EVAL \"while true do end\" 0", "INCR after"]);
    assert!(client.receive().starts_with("-UNCERTAIN"));
    assert_eq!(client.receive(), "1");
}

#[test]
fn a_subscriber_is_disconnected_if_the_next_primary_cannot_fill_its_gap() {
    let mut group = Deployment::group(durable(&["--notify-keyspace-events", "Ex"]));
    let subscribe = |line| group.connect().after(&[line]);
    let mut plain = subscribe("SUBSCRIBE news");
    let mut lost = [
        "PSUBSCRIBE *:expired",
        "SUBSCRIBE __keyevent@0__:expired",
        "MONITOR",
    ]
    .map(subscribe);
    group.fail_over(Fault::Switchover, 0);
    for client in &mut lost {
        client.client.until_closed().expect("a disconnect");
    }
    group.connect().check("PUBLISH news kept", "1");
    assert_eq!(plain.receive(), "[message, news, kept]");

    let former = group.primary(0);
    group.nodes.freeze(group.witness);
    group.replace(Fault::Switchover, former);
    let (mut direct, large) = (group.direct(group.primary(0)), "x".repeat(3 << 20));
    group
        .nodes
        .wait("a write", |_| direct.call("SET a 1") == "OK");
    for _ in 0..2 {
        direct.check(&format!("PUBLISH news {large}"), "0");
    }
    group.nodes.thaw(group.witness);
    plain.check_closed();
}

#[test]
fn a_message_that_an_async_failover_repeats_does_not_reach_a_connection_twice() {
    let plan = durable(&["--ack-mode", "async"]).args(&FAST_DETECTION);
    let mut group = Deployment::group(plan);
    let (primary, replica) = (group.primary(0), group.replica(0));
    let mut subscriber = group.connect().after(&["SUBSCRIBE news"]);
    group.nodes.freeze(replica);
    // More than the sockets to the replica hold, so that it misses the message.
    let padding = format!("SET padding {}", "x".repeat(16 << 20));
    group.direct(primary).check(&padding, "OK");
    group.connect().check("PUBLISH news once", "1");
    assert_eq!(subscriber.receive(), "[message, news, once]");
    group.nodes.kill(primary);
    group.nodes.thaw(replica);
    subscriber.check_closed();
}

#[test]
fn clients_log_in_and_use_other_shards_while_the_first_is_down() {
    let mut cluster = Deployment::cluster(durable(&FAST_DETECTION), 3, 0);
    let set = format!("SET {} v", cluster.tag(2));
    (cluster.connect()).after(&["ACL SETUSER app on >secret ~* +@all", &set]);
    cluster.nodes.kill(0);
    let greetings = [
        "AUTH app secret",
        "HELLO 3",
        "CLIENT SETNAME a",
        "SELECT 0",
        "PING",
        "COMMAND COUNT",
    ];
    let mut client = cluster.connect().after(&greetings);
    client.check_contains("INFO", "db0:keys=1,");
    client.check(&format!("SCRIPT EXISTS {DIGEST}"), "[0]");
    client = client.after(&["MULTI", &set]);
    client.check("EXEC", "[OK]");
}

#[test]
fn a_login_outlasts_its_password_on_every_shard_but_not_its_user() {
    let cluster = Deployment::cluster(durable(&[]), 3, 0);
    let mut admin = cluster
        .connect()
        .after(&["ACL SETUSER app on >old ~* +@all"]);
    let mut client = cluster.connect().after(&["AUTH app old"]);
    admin.check("ACL SETUSER app >new <old", "OK");
    client.check(&format!("INCR {}", cluster.tag(1)), "1");
    cluster
        .connect()
        .check_contains("AUTH app old", "-WRONGPASS");
    // The third shard has a new user of that name.
    for line in ["ACL DELUSER app", "ACL SETUSER app on >new ~* +@all"] {
        let line = format!("CLUSTER SETTINGS LOCAL {line}");
        assert!(!cluster.direct(2).value(&line).is_error());
    }
    // The write that has run gets its reply before the connection closes.
    client.send_together(&[
        &format!("INCR {}", cluster.tag(2)),
        &format!("INCR {}", cluster.tag(1)),
    ]);
    assert!(client.receive().starts_with("-TRYAGAIN"));
    assert_eq!(client.receive(), "2");
    client.check_closed();
}

#[test]
fn a_login_outlasts_a_password_that_another_shard_has_had_only_for_a_moment() {
    let cluster = Deployment::cluster(durable(&[]), 2, 0);
    let create = "CLUSTER SETTINGS LOCAL ACL SETUSER app on >old ~* +@all";
    cluster.direct(0).check(create, "OK");
    let mut client = cluster.connect().after(&["AUTH app old"]);
    let mut other = cluster.direct(1);
    other.send_together(&[create, "CLUSTER SETTINGS LOCAL ACL SETUSER app >new <old"]);
    assert_eq!([other.receive(), other.receive()], ["OK", "OK"]);
    client.check(&format!("INCR {}", cluster.tag(1)), "1");
}

#[test]
fn logs_patterns_flushes_and_samples_cover_all_shards() {
    let cluster = Deployment::cluster(durable(&["--notify-keyspace-events", "K$"]), 2, 0);
    let tags = [0, 1].map(|shard| cluster.tag(shard));
    let mut admin = cluster
        .connect()
        .after(&["ACL SETUSER app on nopass +@all"]);
    let mut denied = cluster.connect().after(&["AUTH app x"]);
    let mut subscriber = cluster.connect().after(&["PSUBSCRIBE *"]);
    for tag in &tags {
        denied.check_contains(&format!("GET {tag}"), "-NOPERM");
        admin.check("PUBLISH news once", "1");
        assert_eq!(subscriber.receive(), "[pmessage, *, news, once]");
        admin.check(&format!("SET {tag} v"), "OK");
        assert_eq!(
            subscriber.receive(),
            format!("[pmessage, *, __keyspace@0__:{tag}, set]")
        );
        admin.check(&format!("TS.CREATE {tag}t"), "OK");
    }
    let length = |reply: Value| reply.elements().map(|it| it.len());
    assert_eq!(length(admin.value("ACL LOG")), Some(2));
    assert_eq!(length(admin.value("ACL LOG 1")), Some(1));
    admin.check("ACL LOG RESET", "OK");
    admin.check("ACL LOG", "[]");
    let [a, b] = &tags;
    admin.check(&format!("TS.MADD {b}t 2 0 {a}t 1 0 {b}t 3 0"), "[2, 1, 3]");
    admin.check("FT.CREATE index SCHEMA text TEXT", "OK");
    admin.check_contains("FLUSHALL NOW", "-ERR syntax");
    admin.check("FT._LIST", "[index]");
    admin.check("FLUSHALL", "OK");
    admin.check("FT._LIST", "[]");
    admin.check("DBSIZE", "0");
}

#[test]
fn unconfirmed_requests_end_with_errors_that_name_the_replicas() {
    let args = [
        "--min-insync",
        "2",
        "--ack-timeout",
        "300",
        "--endpoint-timeout",
        "1000",
    ];
    let mut group = Deployment::group(durable(&args));
    let mut client = group.connect().after(&["SET a 1"]);
    let replica = group.replica(0);
    group.nodes.freeze(replica);
    client.check_contains(
        "INCR a",
        "-UNCERTAIN The in-sync replicas have not confirmed",
    );
    client.check_contains("GET a", "-NOREPLICAS");
    group.nodes.thaw(replica);
}

#[test]
fn the_write_of_a_client_that_leaves_during_a_pause_does_not_run() {
    let group = Deployment::group(durable(&[]));
    let primary = group.primary(0);
    let mut client = group.connect().after(&["PING"]);
    let mut admin = group.direct(primary).after(&["CLIENT PAUSE 60000 WRITE"]);
    client.send(&format!("SET left {}", "x".repeat(200_000)));
    drop(client);
    group.wait_for_number(primary, "forwarded_clients", 0);
    admin.check("CLIENT UNPAUSE", "OK");
    group.connect().check("EXISTS left", "0");
}

#[test]
fn a_large_message_takes_its_memory_once_for_all_subscribers() {
    let group = Deployment::group(durable(&["--maxmemory-clients", "24mb"]));
    let mut subscribers =
        Vec::from_iter((0..60).map(|_| group.connect().after(&["SUBSCRIBE news"])));
    let message = "x".repeat(6 << 20);
    group
        .connect()
        .check(&format!("PUBLISH news {message}"), "60");
    for subscriber in &mut subscribers {
        assert!(subscriber.receive().len() > message.len());
    }
}

#[test]
fn large_reads_evict_clients_and_no_keys() {
    let limits = [
        "--maxmemory",
        "40mb",
        "--maxmemory-clients",
        "8mb",
        "--maxmemory-policy",
        "allkeys-lru",
    ];
    let mut cluster = Deployment::cluster(durable(&limits), 2, 0);
    let key = cluster.tag(0);
    let mut clients = Vec::from_iter((0..24).map(|_| cluster.connect_to(0).after(&["PING"])));
    clients[0].check(&format!("SETRANGE {key} 4000000 x"), "4000001");
    let documents = Vec::from_iter((0..2000).map(|number| format!("doc:{number}")));
    let reply = clients[0].value(&format!(
        "JSON.MGET {} $.{}",
        documents.join(" "),
        "a".repeat(40_000)
    ));
    assert_eq!(reply.elements().map(|it| it.len()), Some(2000));
    cluster.nodes.freeze(0);
    clients
        .iter_mut()
        .for_each(|it| it.send(&format!("GET {key}")));
    cluster.nodes.thaw(0);
    // Each gets the value or is evicted.
    clients.iter_mut().for_each(|it| drop(it.client.receive()));
    assert_eq!(cluster.number(0, "evicted_keys"), 0);
}

#[test]
fn subcommands_say_that_an_address_is_an_endpoint() {
    let group = Deployment::group(durable(&[]));
    let address = group.nodes.endpoint(group.witness).to_string();
    let output = Tool::almandine()
        .args(["status", "--node", &address])
        .run(b"");
    let port = group.nodes.port(group.primary(0));
    assert!(
        output.err.contains("is an endpoint") && output.err.contains(&format!("port {port} ")),
        "{output:?}"
    );
}
