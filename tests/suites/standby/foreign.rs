//! Moving in from Redis and Valkey.

use almandine_tests::process::{Directory, Proxy, Server, ServerBuilder, Tool};
use almandine_tests::resp::Value;

use super::fixture::{Site, Writer, foreign_plan, plan};

/// `migrate` starts an atomic migration of the slots 6000 to 8000, from node 1 to the node that it is given.
fn move_a_cluster(server: &Server, migrate: impl Fn(&Site, usize)) {
    let source = Site::cluster(foreign_plan(server.clone()), 3, 1, 1);
    let mut standby = Site::cluster(plan(), 3, 0, 1);
    standby.allow_warning("written during a slot import");
    (0..source.count()).for_each(|node| source.order(node, "ACL SETUSER app on >secret ~* +get"));
    source.write("SET key0 0");
    // After an error the writer tries the other site, which must stay empty until it follows.
    standby.order(
        0,
        &format!("CLUSTER STANDBY FOLLOW {}", source.host_port(4)),
    );
    let writer = Writer::start(&[source.addresses(), standby.addresses()]);
    standby.wait_for_sync();
    source.wait("the failover", |_| {
        source.field(3, "role") == "master" || source.call(3, "CLUSTER FAILOVER").is_error()
    });
    migrate(&source, 6);
    standby.wait("a fourth shard", |_| {
        standby.having("site_link", "up").len() == 4
    });
    source.converged();
    let reshard = format!(
        "--cluster reshard {} --cluster-from {} --cluster-to {} --cluster-slots 200 --cluster-yes",
        source.host_port(2),
        source.id(2),
        source.id(3)
    );
    Tool::next_to(server, "redis-cli")
        .args(reshard.split(' '))
        .run(b"")
        .success();
    standby.switch();
    standby.wait_for_role("detached");
    let count = writer.stop();
    for node in 0..source.count() {
        assert!(source.call(node, "SET key0 late").is_error());
    }
    // The AOF has the source's notices of the migrations.
    standby.kill_all();
    standby.restart_all();
    standby.wait_for_keys(count);
    assert_eq!(standby.call(1, "AUTH app secret"), Value::ok());
}

#[test]
#[ignore = "needs Redis 8"]
fn a_redis_cluster_moves_in_through_a_failover_and_a_reshard() {
    move_a_cluster(&Server::newest_redis(), |source, target| {
        source.order(target, "CLUSTER MIGRATION IMPORT 6000 8000")
    });
}

#[test]
#[ignore = "needs Valkey"]
fn a_valkey_cluster_moves_in_through_a_failover_and_a_reshard() {
    move_a_cluster(&Server::valkey(), |source, target| {
        source.order(
            1,
            &format!(
                "CLUSTER MIGRATESLOTS SLOTSRANGE 6000 8000 NODE {}",
                source.id(target)
            ),
        );
    });
}

#[test]
#[ignore = "needs Redis 7"]
fn a_primary_under_sentinel_moves_in_through_a_failover() {
    let redis = || ServerBuilder::new(Server::redis()).args(["--repl-diskless-sync-delay", "0"]);
    let mut primary = redis().run().expect("Redis starts");
    let port = primary.address().port().to_string();
    let replica = redis()
        .args(["--replicaof", "127.0.0.1", &port])
        .run()
        .expect("Redis starts");
    let standby = Site::group(plan(), 2);
    standby.wait("the replica", |_| {
        primary.client().line("WAIT 1 10").ok() == Some(Value::Integer(1))
    });
    let dir = Directory::new();
    let file = dir.path("sentinel.conf");
    let text = format!(
        "sentinel monitor main 127.0.0.1 {port} 1\nsentinel down-after-milliseconds main 3000\nsentinel failover-timeout main 5000\n"
    );
    std::fs::write(&file, text).expect("a file");
    let sentinel = ServerBuilder::new(Server::redis())
        .config_file(file)
        .dir(&dir)
        .args(["--sentinel"])
        .run()
        .expect("Sentinel starts");
    standby.follow(&format!("SENTINEL main {}", sentinel.address()));
    primary.kill();
    let writer = Writer::start(&[vec![replica.address()], standby.addresses()]);
    standby.switch();
    standby.wait_for_keys(writer.stop());
    assert!(
        replica
            .client()
            .line("SET late 1")
            .expect("a reply")
            .is_error()
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_has_lost_its_keys_deletes_no_users() {
    let redis =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = redis.run().expect("Redis starts");
    let mut standby = Site::group(plan(), 1);
    standby.allow_warning("the source has a new replication ID");
    let order = |line| {
        assert!(
            !source.client().line(line).expect("a reply").is_error(),
            "{line}"
        )
    };
    order("SET key0 0");
    order("ACL SETUSER app on >secret");
    standby.follow(&source.address().to_string());
    standby.wait("the user", |_| {
        standby.call(0, "AUTH app secret") == Value::ok()
    });
    order("DEBUG CHANGE-REPL-ID");
    order("CLIENT KILL TYPE replica");
    order("ACL DELUSER app");
    standby.wait("the refusal", |_| {
        standby.field(0, "site_link") == "refused"
    });
    order("CONFIG RESETSTAT");
    standby.wait("two more polls of the users", |_| {
        let info = source
            .client()
            .line("INFO commandstats")
            .expect("a reply")
            .text()
            .expect("text");
        info.contains("acl|list:calls=") && !info.contains("acl|list:calls=1,")
    });
    assert_eq!(standby.call(0, "AUTH app secret"), Value::ok());
}

/// Moves slot 13252, with `key0`, from node 1 to node 0 and back. A large write to node 1 follows each move.
fn move_a_slot_and_back(source: &Site) {
    for (from, to) in [(1, 0), (0, 1)] {
        let set_slot = |node, state: &str, other| {
            source.order(
                node,
                &format!("CLUSTER SETSLOT 13252 {state} {}", source.id(other)),
            );
        };
        set_slot(to, "IMPORTING", from);
        set_slot(from, "MIGRATING", to);
        source.order(
            from,
            &format!("MIGRATE 127.0.0.1 {} key0 0 60000", source.port(to)),
        );
        set_slot(to, "NODE", to);
        set_slot(from, "NODE", to);
        source.order(1, &format!("SET a {}", "#".repeat(200_000)));
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_returned_slot_is_incomplete_until_its_keys_are_back() {
    let mut source = Site::cluster(foreign_plan(Server::newest_redis()), 2, 0, 0);
    let mut standby = Site::cluster(plan(), 2, 0, 0);
    allow_gaps(&mut standby);
    source.order(1, "SET key0 0");
    standby.follow(&source.host_port(0));
    standby.kill_all();
    move_a_slot_and_back(&source);
    source.order(1, "SET key1 1");
    // With this key, the first shard has also deleted its copy of key0, which a promotion would quarantine.
    source.order(0, "SET key2 2");
    standby.restart_all();
    standby.wait_for_keys(3);
    let logs = standby.logs();
    assert!(logs.contains("has caught up slots=13252-13252\n"), "{logs}");
    standby.wait_for_sync();
    source.kill_all();
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    standby.wait_for_role("detached");
    standby.wait_for_keys(3);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_shard_that_is_far_behind_notices_an_undone_migration() {
    let source = Site::cluster(foreign_plan(Server::newest_redis()), 2, 0, 0);
    let mut standby = Site::cluster(plan(), 2, 0, 0);
    allow_gaps(&mut standby);
    source.order(1, "SET key0 0");
    source.order(1, "SET a 0");
    standby.follow(&source.host_port(0));
    standby.wait_on_all("a known lag", |node| {
        standby.field(node, "site_lag_ms").parse::<u64>().is_ok()
    });
    let ids = [0, 1].map(|node| source.id(node));
    let large_write = format!("SET a {}", "#".repeat(1 << 20));
    let gives_up_slots_after = |name: &str, change: &dyn Fn()| {
        // Without polls, the stream is held at the first deletion.
        source.order(1, "ACL SETUSER default -cluster|nodes");
        change();
        (0..66).for_each(|_| source.order(1, &large_write));
        source.order(1, &format!("SET a {name}"));
        source.order(1, "ACL SETUSER default +cluster|nodes");
        standby.wait("the last write", |_| {
            (0..2).any(|node| standby.call(node, "GETRANGE a 0 20") == Value::bulk(name))
        });
        standby.wait_for_sync();
        standby.logs().contains("until it has caught up")
    };
    assert!(!gives_up_slots_after("deletion", &|| source.order(1, "DEL a")));
    assert!(gives_up_slots_after("migration", &|| {
        source.order(0, &format!("CLUSTER SETSLOT 13252 IMPORTING {}", ids[1]));
        source.order(1, &format!("CLUSTER SETSLOT 13252 MIGRATING {}", ids[0]));
        for (from, to) in [(1, 0), (0, 1)] {
            source.order(
                from,
                &format!("MIGRATE 127.0.0.1 {} key0 0 60000", source.port(to)),
            );
            source.order(from, "CLUSTER SETSLOT 13252 STABLE");
        }
    }));
    standby.wait_for_keys(1);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_promotion_keeps_a_slot_that_left_and_returned_within_the_lag() {
    let mut source = Site::cluster(foreign_plan(Server::newest_redis()), 2, 0, 0);
    let mut standby = Site::cluster(plan(), 2, 0, 0);
    allow_gaps(&mut standby);
    let proxy = Proxy::to(source.address(1));
    let port = proxy.address().port();
    source.order(1, &format!("CONFIG SET cluster-announce-port {port}"));
    source.wait_on_all("the proxy's port", |node| {
        let nodes = source.call(node, "CLUSTER NODES").text().expect("text");
        nodes.contains(&format!(":{port}@"))
    });
    source.order(1, "SET key0 0");
    standby.follow(&source.host_port(0));
    // A deletion inside a transaction does not hold the stream of a quiet source.
    let script = "redis.call('SET',KEYS[1],string.rep('x',9999));redis.call('DEL',KEYS[1]);redis.call('SET',KEYS[1],1)";
    source
        .client(1)
        .call(&["EVAL", script, "1", "key1"])
        .expect("a reply");
    standby.wait_for_keys(2);
    standby.kill_all();
    move_a_slot_and_back(&source);
    // The deletion arrives, and the return of the key does not.
    proxy.hold_new_connections(|bytes, total| total > 100_000 && bytes.starts_with(b"##"));
    standby.restart_all();
    standby.wait("the hold", |_| {
        (0..2).any(|node| {
            standby
                .field(node, "site_link_problem")
                .contains("follow a deletion")
        })
    });
    source.kill_all();
    proxy.close();
    // The first shard may still have its copy of key0.
    standby.allow_warning("Quarantined keys");
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    standby.wait_for_role("detached");
    standby.wait_for_keys(1);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_detach_lifts_the_fence_of_an_aborted_switch() {
    let redis =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = redis.run().expect("Redis starts");
    let proxy = Proxy::to(source.address());
    let mut standby = Site::group(plan(), 1);
    allow_gaps(&mut standby);
    // The standby gets no reply to the request that raises the fence.
    proxy.hold_new_connections(|bytes, _| bytes.windows(15).any(|name| name == b"min_slaves_good"));
    standby.follow(&proxy.address().to_string());
    let accepts_writes = || source.client().line("SET key 1").expect("a reply") == Value::ok();
    standby.wait("the fence", |_| {
        standby.call(0, "CLUSTER STANDBY SWITCH");
        proxy.has_paused()
    });
    source
        .client()
        .line("ACL SETUSER default -config")
        .expect("a reply");
    standby.order(0, "CLUSTER STANDBY DETACH");
    proxy.close();
    proxy.resume();
    source
        .client()
        .line("ACL SETUSER default +config")
        .expect("a reply");
    proxy.open();
    standby.wait("the end of the fence", |_| accepts_writes());
}

/// Permits the warnings of a standby whose links to the source are delayed or cut.
fn allow_gaps(standby: &mut Site) {
    for text in [
        "The standby has no complete copy of these slots",
        "This node has a defect",
        "Cannot replicate from the primary",
        "Cannot restore min-replicas-to-write",
    ] {
        standby.allow_warning(text);
    }
}
