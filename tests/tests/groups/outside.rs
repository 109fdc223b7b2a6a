//! Migration into and out of a group: it replicates from an external server, takes over as primary, and hands the role
//! back.

use std::sync::atomic::{AtomicBool, Ordering};

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{Running, Server, Start, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

use crate::stage::{PATIENCE, READONLY, error, follows, group, leading, wait_for_answer};

/// Starts a standalone server outside the group.
#[track_caller]
fn outside(server: Server) -> Running {
    let started = Start::new(server).run();
    let started = started.unwrap_or_else(|error| panic!("it does not start: {error}"));
    // Almandine accepts and ignores this parameter.
    let line = "CONFIG SET repl-diskless-sync-delay 0";
    assert_eq!(started.client().line(line).expect("an answer"), Value::ok());
    started
}

fn is_replica(server: &Running) -> bool {
    let info = server.client().line("INFO replication").ok();
    let info = info.and_then(|info| info.text()).unwrap_or_default();
    info_field(&info, "role") == Some("slave")
        && info_field(&info, "master_link_status") == Some("up")
}

/// Makes the group replicate from `server`, and waits until all links are up.
#[track_caller]
fn follow(group: &Cluster, primary: usize, server: &Running) {
    let port = server.address().port();
    let line = format!("REPLICAOF 127.0.0.1 {port}");
    assert_eq!(group.call(primary, &line), Value::ok());
    let all_follow = wait_until(PATIENCE, || {
        (0..group.count()).all(|number| match number == primary {
            true => follows(group, number, port),
            false => follows(group, number, group.port(primary)),
        })
    });
    assert!(all_follow, "{}", group.logs());
    assert_eq!(group.group_field(primary, "group_state"), "following");
    // FAILOVER only accepts a replica that has acknowledged its full resync.
    let is_online = wait_until(PATIENCE, || {
        let info = server.client().line("INFO replication").ok();
        let info = info.and_then(|info| info.text()).unwrap_or_default();
        info_field(&info, "slave0").is_some_and(|replica| replica.contains("state=online"))
    });
    assert!(is_online, "{}", group.logs());
}

#[test]
fn a_group_copies_redis_and_goes_on_alone() {
    let Some(redis) = Server::redis_if_installed() else {
        return;
    };
    let redis = outside(redis);
    for db in [0, 7] {
        let mut client = redis.client();
        client.line(&format!("SELECT {db}")).expect("an answer");
        client.line(&format!("SET key {db}")).expect("an answer");
    }
    let (mut group, primary) = group(3, &[]);
    group.order(primary, "SET own 1");
    follow(&group, primary, &redis);
    assert_eq!(group.call(primary, "SET a 1"), error(READONLY));
    wait_for_answer(&group, primary, "EXISTS own", &Value::Integer(0));
    // The promoted node keeps replicating from the same server.
    group.kill(primary);
    let port = redis.address().port();
    let is_replaced = wait_until(PATIENCE, || {
        let running = group.running();
        running.iter().any(|number| follows(&group, *number, port))
    });
    assert!(is_replaced, "{}", group.logs());
    redis.client().line("SET later 1").expect("an answer");
    let running = group.running();
    let heir = running
        .into_iter()
        .find(|number| follows(&group, *number, port));
    let heir = heir.expect("one follows");
    wait_for_answer(&group, heir, "GET later", &Value::bulk("1"));
    assert_eq!(group.call(heir, "REPLICAOF NO ONE"), Value::ok());
    assert_eq!(group.call(heir, "SET now ours"), Value::ok());
    assert_eq!(leading(&group), Some(heir));
    let mut client = group.client(heir);
    client.line("SELECT 7").expect("an answer");
    let kept = client.line("GET key").expect("an answer");
    assert_eq!(kept, Value::bulk("7"));
}

/// Writes to whichever address accepts writes until `stop` is set. Returns the number of acknowledged writes.
fn count(places: &[std::net::SocketAddr], is_over: &AtomicBool) -> i64 {
    let (mut acknowledged, mut places) = (0, places.iter().cycle());
    while !is_over.load(Ordering::SeqCst) {
        let Some(mut client) = places.next().and_then(|place| Client::connect(*place).ok()) else {
            continue;
        };
        while !is_over.load(Ordering::SeqCst) {
            match client.line("RPUSH log x") {
                Ok(Value::Integer(_)) => acknowledged += 1,
                _ => break,
            }
        }
    }
    acknowledged
}

/// Switches over from `server` to the group and back under load, and checks that no write is lost.
#[track_caller]
fn come_and_go(server: Server) {
    let (group, primary) = group(3, &[]);
    let server = outside(server);
    follow(&group, primary, &server);
    let places = [server.address(), group.node(primary).address()];
    let is_over = AtomicBool::new(false);
    let acknowledged = std::thread::scope(|scope| {
        let counting = scope.spawn(|| count(&places, &is_over));
        let has_moved = || -> Result<(), String> {
            let written = |client: &mut Client, least: i64| {
                wait_until(
                    PATIENCE,
                    || matches!(client.line("LLEN log"), Ok(Value::Integer(n)) if n > least),
                )
            };
            let said = |answer: Value| match answer == Value::ok() {
                true => Ok(()),
                false => Err(format!("{answer:?}")),
            };
            written(&mut server.client(), 100);
            let line = format!("FAILOVER TO 127.0.0.1 {}", group.port(primary));
            said(server.client().line(&line).map_err(|it| it.to_string())?)?;
            let leads = || leading(&group) == Some(primary) && is_replica(&server);
            if !wait_until(PATIENCE, leads) {
                return Err("the group does not take over".to_owned());
            }
            let mut client = group.client(primary);
            let Ok(Value::Integer(length)) = client.line("LLEN log") else {
                return Err("no length".to_owned());
            };
            written(&mut client, length + 100);
            let line = format!("FAILOVER TO 127.0.0.1 {}", server.address().port());
            said(group.call(primary, &line))?;
            let follows = || follows(&group, primary, server.address().port());
            match wait_until(PATIENCE, || follows() && !is_replica(&server)) {
                true => Ok(()),
                false => Err("the group does not give back".to_owned()),
            }
        };
        let moved = has_moved();
        is_over.store(true, Ordering::SeqCst);
        let acknowledged = counting.join().expect("no panic");
        moved.unwrap_or_else(|error| panic!("{error}\n{}", group.logs()));
        acknowledged
    });
    let length = server.client().line("LLEN log").expect("an answer");
    assert_eq!(length, Value::Integer(acknowledged), "{}", group.logs());
    assert!(acknowledged > 200);
}

#[test]
fn redis_hands_over_to_a_group_and_gets_its_place_back_under_load() {
    if let Some(redis) = Server::redis_if_installed() {
        come_and_go(redis);
    }
}

#[test]
fn newer_servers_hand_over_to_a_group_and_get_their_place_back_under_load() {
    let servers = [
        Server::newest_redis_if_installed(),
        Server::valkey_if_installed(),
    ];
    for server in servers.into_iter().flatten() {
        come_and_go(server);
    }
}

#[test]
fn a_node_that_stands_alone_hands_over_to_a_group_and_gets_its_place_back_under_load() {
    come_and_go(Server::Almandine);
}

#[test]
fn a_group_does_not_copy_itself() {
    let (group, primary) = group(2, &[]);
    let line = format!("REPLICAOF 127.0.0.1 {}", group.port(1 - primary));
    let text = "ERR That is a node of this replication group. To make it the primary, say FAILOVER TO host port";
    assert_eq!(group.call(primary, &line), error(text));
}
