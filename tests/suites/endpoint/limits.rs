//! One client of the endpoint must not delay another, or exhaust a node's memory.

use almandine_tests::resp::ClientError;

use super::deployment::{Deployment, Fault, durable};

const MIB: u64 = 1 << 20;

#[test]
fn an_empty_member_leaves_a_small_maxmemory_to_keys() {
    let plan = || durable(&["--maxmemory", "4mb"]);
    for deployment in [Deployment::group(plan()), Deployment::cluster(plan(), 1, 1)] {
        deployment.connect().check("SET key value", "OK");
        for node in 0..=deployment.witness {
            let used = deployment.number(node, "used_memory");
            assert!(used < 4 * MIB, "node {node} uses {used} bytes");
        }
    }
}

#[test]
fn the_primary_stops_a_reply_at_the_limit_and_finishes_its_transaction() {
    let limit = ["--client-output-buffer-limit", "normal 2mb 0 0"];
    let group = Deployment::group(durable(&limit));
    let mut other = group.connect().after(&["SETRANGE large 1048575 x"]);
    let mut client = group.connect().after(&["MULTI"]);
    for line in ["GET large"; 100].into_iter().chain(["INCR n"]) {
        client.check(line, "QUEUED");
    }
    client.send("EXEC");
    client.check_closed();
    other.check("GET n", "1");
    let closed = "client_output_buffer_limit_disconnections";
    assert_eq!(group.number(group.primary(0), closed), 1);
}

#[test]
fn a_client_that_stops_reading_delays_no_other_and_holds_little_memory() {
    const REQUESTS: usize = 100;
    let group = Deployment::group(durable(&[]));
    let mut other = group.connect().after(&["SETRANGE large 1048575 x"]);
    let nodes = [group.witness, group.primary(0)];
    let before = nodes.map(|node| group.number(node, "used_memory"));
    let mut stalled = group.connect();
    stalled.send_together(&["GET large"; REQUESTS]);
    for count in 1..=500 {
        other.check("INCR n", &count.to_string());
    }
    for (node, before) in nodes.into_iter().zip(before) {
        let used = group.number(node, "used_memory");
        assert!(
            used < before + 16 * MIB,
            "node {node}: from {before} to {used}"
        );
    }
    for _ in 0..REQUESTS {
        assert_eq!(stalled.receive().len() as u64, MIB);
    }
}

#[test]
fn a_subscriber_that_stops_reading_is_disconnected_at_its_limit() {
    let limit = ["--client-output-buffer-limit", "pubsub 2mb 0 0"];
    let mut group = Deployment::group(durable(&limit));
    group.nodes.allow_warning("output buffer");
    let _subscriber = group.connect().after(&["SUBSCRIBE news"]);
    let mut publisher = group.connect();
    let request = format!("PUBLISH news {}", "x".repeat(100_000));
    group
        .nodes
        .wait("the disconnect", |_| publisher.call(&request) == "0");
    assert_eq!(
        group.number(group.witness, "client_output_buffer_limit_disconnections"),
        1
    );
}

#[test]
fn requests_that_wait_for_a_primary_count_toward_maxmemory_clients() {
    let mut group = Deployment::group(durable(&["--maxmemory-clients", "4mb"]));
    group
        .nodes
        .allow_warning("Delaying a replica's return to the in-sync set");
    let mut clients = Vec::from_iter((0..12).map(|_| group.connect().after(&["PING"])));
    let primary = group.primary(0);
    (0..2).for_each(|node| group.nodes.freeze(node));
    let value = "x".repeat(MIB as usize);
    for client in &mut clients {
        // An eviction can interrupt it.
        let sent = client.client.send(&["SET", "key", &value]);
        assert!(matches!(sent, Ok(()) | Err(ClientError::Closed)));
    }
    group.nodes.wait("evictions", |_| {
        group.number(group.witness, "evicted_clients") >= 8
    });
    [primary, 1 - primary]
        .into_iter()
        .for_each(|node| group.nodes.thaw(node));
    let replies = clients.iter_mut().filter_map(|it| it.client.receive().ok());
    assert!((1..=4).contains(&replies.filter(|it| !it.is_error()).count()));
}

#[test]
#[ignore = "needs 10,100 open files"]
fn ten_thousand_clients_need_a_few_kilobytes_each() {
    const CLIENTS: u64 = 10_000;
    almandine_platform::process::raise_file_limit(CLIENTS + 100).expect("a higher limit");
    let mut group = Deployment::group(durable(&["--maxclients", "10100"]));
    let nodes = [group.witness, group.replica(0)];
    let before = nodes.map(|node| group.number(node, "used_memory"));
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| group.connect()));
    clients.iter_mut().for_each(|it| it.send("INCR n"));
    group.inject(Fault::Kill, 0);
    clients.iter_mut().for_each(|it| it.send("INCR n"));
    for client in &mut clients {
        let replies = [(); 2].map(|()| client.receive());
        assert!(
            replies.iter().all(|it| it.parse::<u64>().is_ok()),
            "{replies:?}"
        );
    }
    clients[0].check("GET n", &(2 * CLIENTS).to_string());
    for (node, before) in nodes.into_iter().zip(before) {
        let bytes = group.number(node, "used_memory").saturating_sub(before) / CLIENTS;
        eprintln!("node {node}: {bytes} bytes for each client");
        assert!(bytes < 6000);
    }
}
