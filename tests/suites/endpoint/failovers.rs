//! What a connection to the endpoint of a group sees when the primary changes.

use std::collections::BTreeSet;

use almandine_tests::process::LinkFault;

use super::connection::Connection;
use super::deployment::{Deployment, FAST_DETECTION, Fault, durable};

#[test]
fn an_application_notices_no_switchover_kill_or_freeze() {
    let mut group = Deployment::group(durable(&FAST_DETECTION));
    let faults = [Fault::Switchover, Fault::Kill, Fault::Freeze];
    group.under_load(faults.len() * 2, |group, step| {
        group.fail_over(faults[step % faults.len()], 0);
    });
}

#[test]
fn clients_of_a_data_node_notice_no_change_of_its_role() {
    let mut group = Deployment::group(durable(&[]));
    let mut clients = [0, 1].map(|node| group.connect_to(node));
    for round in 0..3 {
        for (client, count) in clients.iter_mut().zip(2 * round + 1..) {
            client.check("INCR counter", &count.to_string());
            client.check_contains("ROLE", "[master,");
        }
        group.fail_over(Fault::Switchover, 0);
    }
}

#[test]
fn a_command_without_a_receipt_succeeds_right_after_a_switchover() {
    let mut group = Deployment::group(durable(&[]));
    let mut client = group.connect().after(&["CONFIG SET maxmemory-samples 1"]);
    for samples in 2..12 {
        group.inject(Fault::Switchover, 0);
        group.wait_for_witness();
        client.check(&format!("CONFIG SET maxmemory-samples {samples}"), "OK");
        group.wait_until_healthy();
    }
}

/// Sends `requests`, lets only one of two replicas apply them, and kills the primary, which cannot have replied.
fn lose_reply(requests: &[&str], proof: &str, applied: &str) -> (Deployment, Connection) {
    let plan = durable(&["--isr-timeout", "60000", "--ack-timeout", "60000"]);
    let mut group = Deployment::group_with_replicas(plan, 2);
    let mut client = group.connect().after(&["SETRANGE large 2000000 x"]);
    let primary = group.primary(0);
    let [slow, fast] = [1, 2].map(|offset| (primary + offset) % 3);
    group.nodes.freeze(slow);
    client.send_together(requests);
    group.nodes.wait("the write on a replica", |_| {
        group.direct(fast).call(proof) == applied
    });
    group.nodes.kill(primary);
    group.nodes.thaw(slow);
    (group, client)
}

#[test]
fn a_pipeline_in_flight_gets_its_true_replies_from_the_next_primary() {
    let requests = ["GET n", "INCR n", "SELECT 1", "RPUSH list a", "EXISTS list"];
    let (group, mut client) = lose_reply(&requests, "GET n", "1");
    assert_eq!(
        requests.map(|_| client.receive()),
        ["nil", "1", "OK", "1", "1"]
    );
    client.check("LRANGE list 0 -1", "[a]");
    client.after(&["SELECT 0"]).check("GET n", "1");
    assert_eq!(group.number(group.witness, "endpoint_replayed_batches"), 1);
}

#[test]
fn a_write_whose_reply_is_too_large_to_keep_is_uncertain_and_not_repeated() {
    let script = "EVAL \"redis.call('INCR', 'n'); return redis.call('GET', 'large')\" 0";
    let (group, mut client) = lose_reply(&[script], "GET n", "1");
    assert!(client.receive().starts_with("-UNCERTAIN "));
    client.check("GET n", "1");
    assert_eq!(group.number(group.witness, "endpoint_uncertain_batches"), 1);
}

#[test]
fn a_session_survives_but_its_watch_fails() {
    let mut group = Deployment::group(durable(&[]));
    let setup = [
        "HELLO 3 SETNAME shop",
        "SELECT 5",
        "SET a 1",
        "MULTI",
        "INCR a",
    ];
    let mut queueing = group.connect().after(&setup);
    let mut watching = group.connect().after(&["WATCH b"]);
    let mut scripting = group.connect();
    let digest = scripting.call("SCRIPT LOAD \"return 7\"");
    let id = scripting.call("CLIENT ID");
    group.inject(Fault::Kill, 0);

    queueing.check("INCR a", "QUEUED");
    queueing.check("EXEC", "[2, 3]");
    for field in ["name=shop", "db=5", "resp=3"] {
        queueing.check_contains("CLIENT INFO", field);
    }
    watching = watching.after(&["MULTI", "SET b 1"]);
    watching.check("EXEC", "nil");
    watching
        .after(&["WATCH b", "MULTI", "SET b 1"])
        .check("EXEC", "[OK]");
    scripting.check(&format!("EVALSHA {digest} 0"), "7");
    scripting.check("CLIENT ID", &id);
}

#[test]
fn blocked_commands_and_subscriptions_carry_on() {
    let mut group = Deployment::group(durable(&[]));
    for fault in [Fault::Switchover, Fault::Kill] {
        let mut writer = group
            .connect()
            .after(&["DEL stream", "XADD stream 1-1 f old"]);
        let [mut popper, mut reader, mut subscriber] = [(); 3].map(|()| group.connect());
        popper.send("BLPOP list 0");
        reader.send("XREAD BLOCK 0 STREAMS stream $");
        subscriber.check("SUBSCRIBE news", "[subscribe, news, 1]");
        subscriber.check("PSUBSCRIBE n*", "[psubscribe, n*, 2]");
        group.wait_for_number(group.primary(0), "blocked_clients", 2);

        let former = group.inject(fault, 0);
        writer = writer.after(&["XADD stream 2-1 f new", "PUBLISH news first"]);
        writer.check("RPUSH list a b", "2");
        assert_eq!(popper.receive(), "[list, a]");
        assert_eq!(reader.receive(), "[[stream, [[2-1, [f, new]]]]]");
        assert_eq!(subscriber.receive(), "[message, news, first]");
        assert_eq!(subscriber.receive(), "[pmessage, n*, news, first]");
        subscriber.check("PING", "[pong, ]");
        writer.check("LPOP list", "b");
        group.repair(fault, former);
    }
}

#[test]
fn a_tracking_client_drops_its_cache_and_keeps_tracking() {
    let mut group = Deployment::group(durable(&[]));
    let mut client = group
        .connect()
        .after(&["HELLO 3", "CLIENT TRACKING ON", "GET a"]);
    group.inject(Fault::Kill, 0);
    assert_eq!(client.receive(), ">[invalidate, nil]");
    client.send("GET a");
    while client.receive() == ">[invalidate, nil]" {}
    group.connect().check("SET a 1", "OK");
    assert_eq!(client.receive(), ">[invalidate, [a]]");
}

#[test]
fn scans_that_span_a_failover_miss_nothing() {
    const COUNT: usize = 2000;
    let mut group = Deployment::group(durable(&[]));
    let mut client = group.connect();
    let writes = (0..COUNT).flat_map(|n| [format!("SET {n} x"), format!("SADD set m{n}")]);
    client.pipeline(&Vec::from_iter(writes));
    let scans = [("SCAN", COUNT + 1), ("SSCAN set", COUNT)].map(|(command, count)| {
        let (mut cursor, mut found) = (0, BTreeSet::new());
        while found.len() < count / 2 {
            let (next, elements) = client.page(command, cursor);
            found.extend(elements);
            cursor = next;
        }
        (command, count, cursor, found)
    });
    group.inject(Fault::Kill, 0);
    for (command, count, cursor, mut found) in scans {
        found.extend(group.connect_to(group.primary(0)).scan(command, cursor));
        assert_eq!(found.len(), count, "{command}");
    }
}

#[test]
fn an_entry_node_that_is_cut_off_returns_errors_and_no_stale_data() {
    let plan = durable(&FAST_DETECTION).args(&["--endpoint-timeout", "500"]);
    let mut group = Deployment::group(plan.proxies());
    group
        .nodes
        .allow_warning("Delaying a replica's return to the in-sync set");
    for role in [Deployment::replica, Deployment::primary] {
        let cut_off = role(&group, 0);
        let mut client = group.connect_to(cut_off);
        group
            .nodes
            .wait("a write", |_| client.call("SET key old") == "OK");
        group.nodes.isolate(cut_off, LinkFault::Silent);
        let mut other = group.connect();
        group
            .nodes
            .wait("a write elsewhere", |_| other.call("SET key new") == "OK");

        for request in ["GET key", "SET key refused"] {
            let reply = client.call(request);
            assert!(reply.starts_with('-'), "{request}: {reply}");
        }
        group.nodes.wait("the check to fail", |_| {
            !group.passes_probe(cut_off, "/endpoint")
        });
        group.nodes.heal();
        group.wait_until_healthy();
        group
            .nodes
            .wait("a read", |_| !client.call("GET key").starts_with('-'));
        client.check("GET key", "new");
    }
}

#[test]
fn wait_does_not_confirm_a_write_that_an_async_failover_has_lost() {
    let plan = durable(&FAST_DETECTION).args(&["--ack-mode", "async"]);
    let mut group = Deployment::group(plan.proxies());
    let (primary, replica) = (group.primary(0), group.replica(0));
    let mut client = group.connect().after(&["SET kept 1"]);
    client.check("WAIT 1 0", "1");
    group.nodes.block_client_port(primary, LinkFault::Silent);
    client.check("SET lost 1", "OK");
    group.replace(Fault::Kill, primary);
    assert_eq!(group.primary(0), replica);
    client.check("MGET kept lost", "[1, nil]");
    client.check_contains("WAIT 0 0", "-UNCERTAIN ");
    client.check("WAIT 0 0", "0");
}

#[test]
fn a_client_that_leaves_during_a_pause_takes_no_job() {
    let group = Deployment::group(durable(&[]));
    let mut operator = group.direct(group.primary(0));
    let mut worker = group.connect().after(&["PING"]);
    operator.check("CLIENT PAUSE 60000 WRITE", "OK");
    worker.send("BLPOP jobs 0");
    drop(worker);
    group.wait_for_number(group.primary(0), "forwarded_clients", 0);
    operator
        .after(&["CLIENT UNPAUSE", "RPUSH jobs a"])
        .check("LLEN jobs", "1");
}

#[test]
fn an_invalidation_does_not_overtake_the_replies_before_a_long_query() {
    let group = Deployment::group(durable(&[]));
    let mut writer = group
        .connect()
        .after(&["FT.CREATE all SCHEMA n NUMERIC", "SET key old"]);
    writer.pipeline(&Vec::from_iter(
        (0..20_000).map(|n| format!("HSET {n} n {n}")),
    ));
    let mut client = group.connect().after(&["HELLO 3", "CLIENT TRACKING ON"]);
    client.send_together(&[
        "GET key",
        "FT.AGGREGATE all * LOAD 1 n GROUPBY 1 @n LIMIT 0 0 TIMEOUT 0",
    ]);
    writer.check("SET key new", "OK");
    let first = client.receive();
    assert!(first == "old" || first == "new", "{first}");
}
