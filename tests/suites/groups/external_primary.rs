//! Migration into and out of a group: it replicates from an external server, takes over as primary, and hands the role
//! back.

use std::sync::atomic::{AtomicBool, Ordering};

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, TestNode, Tool, wait_until,
};
use almandine_tests::resp::{Client, Value, info_field};

use crate::groups::fixture::{READONLY, TIMEOUT, error, group, replicates_from, sole_primary};

/// Starts a standalone server outside the group.
#[track_caller]
fn start_external(server: Server) -> ServerProcess {
    let started = ServerBuilder::new(server).run();
    let started = started.unwrap_or_else(|error| panic!("the server does not start: {error}"));
    // Almandine accepts and ignores this parameter.
    let line = "CONFIG SET repl-diskless-sync-delay 0";
    assert_eq!(started.client().line(line).expect("a reply"), Value::ok());
    started
}

fn is_replica(server: &ServerProcess) -> bool {
    let info = server.client().line("INFO replication").ok();
    let info = info.and_then(|info| info.text()).unwrap_or_default();
    info_field(&info, "role") == Some("slave")
        && info_field(&info, "master_link_status") == Some("up")
}

/// Makes the group replicate from `server`, and waits until all links are up.
#[track_caller]
fn replicate_from(group: &Cluster, primary: usize, server: &ServerProcess) {
    let port = server.address().port();
    let line = format!("REPLICAOF 127.0.0.1 {port}");
    assert_eq!(group.call(primary, &line), Value::ok());
    let all_linked = wait_until(TIMEOUT, || {
        (0..group.count()).all(|number| match number == primary {
            true => replicates_from(group, number, port),
            false => replicates_from(group, number, group.port(primary)),
        })
    });
    assert!(all_linked, "{}", group.logs());
    // The links do not depend on the failure detector, which may still be waiting for the voters.
    group.wait("the state", |group| {
        group.group_field(primary, "group_state") == "following"
    });
    // FAILOVER only accepts a replica that has acknowledged its full resync.
    let is_online = wait_until(TIMEOUT, || {
        let info = server.client().line("INFO replication").ok();
        let info = info.and_then(|info| info.text()).unwrap_or_default();
        info_field(&info, "slave0").is_some_and(|replica| replica.contains("state=online"))
    });
    assert!(is_online, "{}", group.logs());
}

#[test]
#[ignore = "needs Redis 7"]
fn group_replicates_from_redis_and_detaches() {
    let redis = Server::redis();
    let redis = start_external(redis);
    for db in [0, 7] {
        let mut client = redis.client();
        client.line(&format!("SELECT {db}")).expect("a reply");
        client.line(&format!("SET key {db}")).expect("a reply");
    }
    let (mut group, primary) = group(3, &[]);
    group.allow_warning("Quarantined a snapshot");
    group.call_ok(primary, "SET own 1");
    replicate_from(&group, primary, &redis);
    assert_eq!(group.call(primary, "SET a 1"), error(READONLY));
    wait_for_replies(&group, "EXISTS own", &Value::Integer(0));
    // The promoted node keeps replicating from the same server.
    group.kill(primary);
    let port = redis.address().port();
    let is_replaced = wait_until(TIMEOUT, || {
        let running = group.running();
        running
            .iter()
            .any(|number| replicates_from(&group, *number, port))
    });
    assert!(is_replaced, "{}", group.logs());
    redis.client().line("SET later 1").expect("a reply");
    let running = group.running();
    let promoted = running
        .into_iter()
        .find(|number| replicates_from(&group, *number, port));
    let promoted = promoted.expect("a promoted node");
    group.wait_for_reply(promoted, "GET later", &Value::bulk("1"));
    assert_eq!(group.call(promoted, "REPLICAOF NO ONE"), Value::ok());
    assert_eq!(group.call(promoted, "SET now ours"), Value::ok());
    assert_eq!(sole_primary(&group), Some(promoted));
    let mut client = group.client(promoted);
    client.line("SELECT 7").expect("a reply");
    let kept = client.line("GET key").expect("a reply");
    assert_eq!(kept, Value::bulk("7"));
}

/// Writes to whichever address accepts writes until `stop` is set. Returns the number of acknowledged writes.
fn write_until_stopped(addresses: &[std::net::SocketAddr], stop: &AtomicBool) -> i64 {
    let (mut acknowledged, mut addresses) = (0, addresses.iter().cycle());
    while !stop.load(Ordering::SeqCst) {
        let Some(mut client) = addresses
            .next()
            .and_then(|address| Client::connect(*address).ok())
        else {
            continue;
        };
        while !stop.load(Ordering::SeqCst) {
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
fn switch_over_and_back(server: Server) {
    let (group, primary) = group(3, &[]);
    let server = start_external(server);
    replicate_from(&group, primary, &server);
    let addresses = [server.address(), group.node(primary).address()];
    let stop = AtomicBool::new(false);
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until_stopped(&addresses, &stop));
        let switch_twice = || -> Result<(), String> {
            let wait_for_length = |client: &mut Client, least: i64| {
                wait_until(
                    TIMEOUT,
                    || matches!(client.line("LLEN log"), Ok(Value::Integer(n)) if n > least),
                )
            };
            let check_ok = |reply: Value| match reply == Value::ok() {
                true => Ok(()),
                false => Err(format!("{reply:?}")),
            };
            wait_for_length(&mut server.client(), 100);
            let line = format!("FAILOVER TO 127.0.0.1 {}", group.port(primary));
            check_ok(server.client().line(&line).map_err(|it| it.to_string())?)?;
            let is_primary = || sole_primary(&group) == Some(primary) && is_replica(&server);
            if !wait_until(TIMEOUT, is_primary) {
                return Err("the group does not take over".to_owned());
            }
            let mut client = group.client(primary);
            let Ok(Value::Integer(length)) = client.line("LLEN log") else {
                return Err("LLEN did not return an integer".to_owned());
            };
            wait_for_length(&mut client, length + 100);
            let line = format!("FAILOVER TO 127.0.0.1 {}", server.address().port());
            check_ok(group.call(primary, &line))?;
            let is_linked = || replicates_from(&group, primary, server.address().port());
            match wait_until(TIMEOUT, || is_linked() && !is_replica(&server)) {
                true => Ok(()),
                false => Err("the group does not hand the role back".to_owned()),
            }
        };
        let result = switch_twice();
        stop.store(true, Ordering::SeqCst);
        let acknowledged = writer.join().expect("the thread does not panic");
        result.unwrap_or_else(|error| panic!("{error}\n{}", group.logs()));
        acknowledged
    });
    let length = server.client().line("LLEN log").expect("a reply");
    assert_eq!(length, Value::Integer(acknowledged), "{}", group.logs());
    assert!(acknowledged > 200);
}

#[test]
#[ignore = "needs Redis 7"]
fn switchover_from_redis_and_back() {
    switch_over_and_back(Server::redis());
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn switchover_from_newer_peers_and_back() {
    let servers = [Server::newest_redis(), Server::valkey()];
    for server in servers {
        switch_over_and_back(server);
    }
}

#[test]
fn switchover_from_standalone_node_and_back() {
    switch_over_and_back(Server::Almandine);
}

#[test]
fn group_refuses_to_replicate_from_member() {
    let (group, primary) = group(2, &[]);
    let line = format!("REPLICAOF 127.0.0.1 {}", group.port(1 - primary));
    let text = "ERR The target is a member of this replication group. To make it the primary, run FAILOVER TO host port";
    assert_eq!(group.call(primary, &line), error(text));
}

/// Starts a group with an AOF that has replicated the key `kept` from `source`.
fn following_group(count: usize, source: &ServerProcess) -> (Cluster, usize) {
    source.client().line("SET kept 1").expect("a reply");
    let (mut group, primary) = group(count, &["--appendonly", "yes", "--appendfsync", "always"]);
    group.allow_warning("Cannot replicate from the primary");
    replicate_from(&group, primary, source);
    wait_for_replies(&group, "GET kept", &Value::bulk("1"));
    (group, primary)
}

#[track_caller]
fn wait_for_replies(group: &Cluster, line: &str, reply: &Value) {
    for number in group.running() {
        group.wait_for_reply(number, line, reply);
    }
}

/// Returns the node that refuses its source for `reason`, after checking that every node still has its data.
#[track_caller]
fn wait_for_refusal(group: &Cluster, reason: &str) -> usize {
    let mut refusing = None;
    group.wait("the refusal", |group| {
        refusing = group.running().into_iter().find(|&number| {
            group
                .group_field(number, "master_link_error")
                .contains(reason)
        });
        refusing.is_some()
    });
    wait_for_replies(group, "GET kept", &Value::bulk("1"));
    let primary = refusing.expect("a node");
    group.wait("the replicas' links", |group| {
        group
            .running()
            .into_iter()
            .all(|number| number == primary || replicates_from(group, number, group.port(primary)))
    });
    primary
}

fn restart_empty(source: &mut ServerProcess) {
    let unused = format!("after-{}.rdb", source.pid());
    source.restart(&["--dbfilename", &unused]);
}

#[test]
fn group_refuses_an_emptied_source_across_failovers_and_restarts() {
    let mut source = start_external(Server::Almandine);
    let (mut group, primary) = following_group(3, &source);
    restart_empty(&mut source);
    assert_eq!(wait_for_refusal(&group, "unrelated"), primary);
    assert_eq!(group.group_field(primary, "master_link_refused"), "1");
    source.client().line("SET new 1").expect("a reply");

    group.kill(primary);
    wait_for_refusal(&group, "unrelated");
    group
        .running()
        .into_iter()
        .for_each(|number| group.kill(number));
    (0..3).for_each(|number| group.restart(number).expect("a restart"));
    let primary = wait_for_refusal(&group, "unrelated");

    group.call_ok(primary, "REPLICAOF NO ONE");
    group.wait_for_reply(primary, "SET own 1", &Value::ok());
    wait_for_replies(&group, "EXISTS kept own", &Value::Integer(2));
}

fn check_unrelated_source(server: Server) {
    let mut source = start_external(server);
    let (mut group, primary) = following_group(2, &source);
    group.allow_warning("Quarantined a snapshot");
    let replicaof = format!("REPLICAOF 127.0.0.1 {}", source.address().port());
    // Before a refusal, the command permits nothing.
    group.call_ok(primary, &replicaof);
    restart_empty(&mut source);
    for line in ["CONFIG SET repl-diskless-sync-delay 0", "SET new 1"] {
        source.client().line(line).expect("a reply");
    }
    wait_for_refusal(&group, "unrelated");

    group.call_ok(primary, &replicaof);
    wait_for_replies(&group, "KEYS *", &Value::Array(vec![Value::bulk("new")]));
    assert_eq!(group.group_field(primary, "master_link_refused"), "");
    for number in group.running() {
        let files = group.call_ok(number, "CLUSTER QUARANTINE LIST").elements();
        assert_eq!(files.map(|files| files.len()), Some(1));
    }

    source.client().line("SET kept 1").expect("a reply");
    wait_for_replies(&group, "GET kept", &Value::bulk("1"));
    restart_empty(&mut source);
    source
        .client()
        .line("CONFIG SET repl-diskless-sync-delay 0")
        .expect("a reply");
    wait_for_refusal(&group, "unrelated");
}

#[test]
fn repeating_replicaof_accepts_an_unrelated_source_once() {
    check_unrelated_source(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 7"]
fn repeating_replicaof_accepts_an_unrelated_redis_once() {
    check_unrelated_source(Server::redis());
}

#[test]
fn group_follows_a_restarted_source_unless_its_data_is_older() {
    let mut source = start_external(Server::Almandine);
    let (mut group, primary) = following_group(3, &source);
    source.client().line("SAVE").expect("a reply");
    source.restart(&[]);
    source.client().line("SET later 1").expect("a reply");
    wait_for_replies(&group, "GET later", &Value::bulk("1"));

    source.restart(&[]);
    wait_for_refusal(&group, "writes after offset");
    wait_for_replies(&group, "GET later", &Value::bulk("1"));
    group.allow_warning("Quarantined");
    replicate_from(&group, primary, &source);
    wait_for_replies(&group, "KEYS *", &Value::Array(vec![Value::bulk("kept")]));
    for number in group.running() {
        assert!(group.node(number).log().contains("Quarantined writes"));
    }
}

#[test]
fn a_following_group_is_backed_up_whatever_the_state_of_its_source() {
    let mut source = start_external(Server::Almandine);
    let (group, primary) = following_group(2, &source);
    let dir = Directory::new();
    let run = |verb: &str, name: &str, port: u16| {
        let path = dir.path(name).display().to_string();
        Tool::almandine()
            .args([verb, &path, "--node", &port.to_string()])
            .run(b"")
    };
    let check = |name: &str| {
        let backup = run("backup", name, group.port(primary));
        assert!(backup.succeeded(), "{backup:?}");
        assert_eq!(backup.err.contains("may be stale"), name != "linked");
        let target = TestNode::start();
        run("restore", name, target.address().port()).success();
        let kept = target.client().line("GET kept").expect("a reply");
        assert_eq!(kept, Value::bulk("1"));
    };
    check("linked");
    let refused = run("restore", "linked", group.port(primary));
    assert!(refused.err.contains("REPLICAOF NO ONE"), "{refused:?}");
    restart_empty(&mut source);
    wait_for_refusal(&group, "unrelated");
    check("refused");
    drop(source);
    group.call_ok(primary, "REPLICAOF 127.0.0.1 1");
    check("down");
}
