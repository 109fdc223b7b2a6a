//! The states in which the next failover would fail, and what prevents them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use almandine_acl::member::prove;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::{Cluster, ClusterMode};
use almandine_tests::process::{Directory, LinkFault, TestNode, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

use crate::fixture::{
    TIMEOUT, assert_refused, exit_code, join, plan, port, run, start_cluster, start_group,
    wait_for_status, wait_until_healthy, with_role,
};

fn text(reply: Result<Value, impl std::fmt::Debug>) -> String {
    reply.expect("a reply").text().unwrap_or_default()
}

#[test]
fn members_with_a_secret_replicate_while_each_restart_changes_a_password() {
    let mut group = start_group(
        3,
        &[
            "--cluster-secret",
            "s",
            "--ack-mode",
            "durable",
            "--appendonly",
            "yes",
        ],
    );
    for node in 0..3 {
        group.kill(node);
        group
            .restart_with(node, &["--requirepass", "new"])
            .expect("a restart");
        let mut client = group.client(node);
        assert_eq!(text(client.line("AUTH new")), "OK");
        let has_rejoined = || {
            let info = text(client.line("INFO replication"));
            info_field(&info, "insync_replicas") == Some("2")
                && !info.contains("master_link_status:down")
        };
        assert!(wait_until(TIMEOUT, has_rejoined), "{}", group.logs());
    }
    run(group.port(0), "status --wait 60 -a new").success();
    run(group.port(0), "failover -a new").success();
    run(group.port(0), "status --wait 60 -a new").success();
}

#[test]
fn an_acl_change_leaves_the_links_of_members_open() {
    let group = start_group(2, &["--cluster-secret", "s"]);
    let primary = with_role(&group, "master")[0];
    let link = || {
        let list = text(group.client(primary).line("CLIENT LIST TYPE replica"));
        assert!(list.contains("user=(member)"), "{list}");
        list.split(' ').next().map(str::to_owned)
    };
    let before = link();
    group.call_ok(primary, "CLUSTER SETTINGS LOCAL ACL SETUSER app on >p");
    wait_for_status(group.port(primary), |it| {
        it["summary"].to_string().contains("ACL rules")
    });
    assert_eq!(link(), before);
}

#[test]
fn a_password_that_the_replica_lacks_counts_once_a_client_uses_it() {
    let group = start_group(2, &["--user", "app", "on", ">old", "~*", "+@all"]);
    let primary = with_role(&group, "master")[0];
    group.call_ok(primary, "CLUSTER SETTINGS LOCAL ACL SETUSER app >new");
    let (mut client, port) = (group.client(primary), group.port(primary));
    assert_eq!(text(client.line("AUTH app old")), "OK");
    wait_for_status(port, |it| {
        it["health"] == "healthy" && it["warnings"].to_string().contains("differ")
    });
    assert_eq!(text(client.line("AUTH app new")), "OK");
    wait_for_status(port, |it| {
        it["summary"].to_string().contains("other passwords")
    });
    group.call_ok(1 - primary, "CLUSTER SETTINGS LOCAL ACL SETUSER app >new");
    wait_until_healthy(port, 2);
}

#[test]
fn a_replica_that_could_not_log_in_to_the_source_is_reported() {
    let (source, group) = (
        TestNode::start_with(&["--requirepass", "p"]),
        &mut start_group(2, &["--cluster-secret", "s"]),
    );
    let (primary, replica) = (with_role(group, "master")[0], with_role(group, "slave")[0]);
    group.allow_warning("Cannot replicate from the primary");
    group.call_ok(primary, "CONFIG SET masterauth p");
    group.call_ok(primary, &format!("REPLICAOF 127.0.0.1 {}", port(&source)));
    wait_for_status(group.port(0), |it| {
        it["summary"]
            .to_string()
            .contains("cannot open a link to the source")
    });
    group.call_ok(replica, "CONFIG SET masterauth p");
    wait_until_healthy(group.port(0), 2);
}

#[test]
fn a_member_login_needs_a_fresh_proof_and_allows_only_replication() {
    let group = start_group(
        1,
        &["--cluster-secret", "s", "--cluster-secret-accepted", "*"],
    );
    let id = group
        .group_field(0, "group_node_id")
        .parse()
        .expect("an ID");
    group.call_ok(0, "CONFIG SET requirepass p");
    let mut client = group.client(0);
    let answer =
        |client: &mut Client, proof: &[u8]| text(client.call(&[&b"CLIENT"[..], b"MEMBER", proof]));
    let proof = |client: &mut Client, secret: &str, id| {
        prove(
            secret.as_bytes(),
            id,
            text(client.line("CLIENT MEMBER")).as_bytes(),
        )
    };
    let other = "1".repeat(40).parse().expect("an ID");
    for (secret, id) in [("wrong", id), ("", id), ("*", id), ("s", other)] {
        let proof = proof(&mut client, secret, id);
        assert!(
            answer(&mut client, &proof).starts_with("WRONGPASS"),
            "{secret}"
        );
    }
    assert!(text(client.line("PING")).starts_with("NOAUTH"));
    let valid = proof(&mut client, "s", id);
    assert_eq!(answer(&mut client, &valid), "OK");
    assert_eq!(text(client.line("PING")), "PONG");
    for refused in ["GET k", "CONFIG GET requirepass", "ACL SETUSER a on"] {
        assert!(
            text(client.line(refused)).starts_with("NOPERM"),
            "{refused}"
        );
    }
    assert!(answer(&mut client, &valid).starts_with("WRONGPASS"));
    assert!(answer(&mut group.client(0), &valid).starts_with("WRONGPASS"));
}

#[test]
fn a_pool_beyond_maxclients_locks_out_neither_replicas_nor_the_operator() {
    let mut group = start_group(
        3,
        &[
            "--ack-mode",
            "durable",
            "--appendonly",
            "yes",
            "--maxclients",
            "20",
        ],
    );
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let (address, mut writer) = (group.address(primary), group.client(primary));
    assert_eq!(text(writer.line("PING")), "PONG");
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        // Each connection is opened again as soon as it is refused.
        for _ in 0..70 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let Ok(mut client) = Client::connect(address) else {
                        continue;
                    };
                    client.timeout(std::time::Duration::from_secs(2));
                    while client.receive().is_err()
                        && client.line("PING").is_ok()
                        && !is_done.load(Ordering::Relaxed)
                    {}
                }
            });
        }
        let is_full = wait_until(TIMEOUT, || {
            !text(writer.line("INFO stats")).contains("rejected_connections:0")
        });
        let restarts = Vec::from_iter(replicas.iter().map(|&node| {
            group.kill(node);
            group.restart(node)
        }));
        let has_replicas = wait_until(TIMEOUT, || {
            text(writer.line("INFO replication"))
                .matches("insync=yes")
                .count()
                == 2
                && text(writer.line("SET k v")) == "OK"
        });
        let status = run(address.port(), "status");
        is_done.store(true, Ordering::Relaxed);
        assert!(is_full && has_replicas, "{restarts:?}\n{}", group.logs());
        assert!(status.out.contains("Raise maxclients"), "{status:?}");
    });
}

#[test]
fn reserved_connections_are_bounded_and_work_over_tls() {
    let authority = CertificateAuthority::new();
    let (node, address) = authority.node(&["--maxclients", "1"]);
    let mut holder = None;
    assert!(wait_until(TIMEOUT, || {
        holder
            .insert(node.client())
            .line("PING")
            .is_ok_and(|it| !it.is_error())
    }));
    let first_reply = |request: &[u8]| {
        let mut client = authority.client(address, Some("client"));
        (client.line(request), client)
    };
    let (claim, full) = (
        b"*2\r\n$6\r\nCLIENT\r\n$7\r\nRESERVE\r\n",
        "-ERR max number of clients reached\r\n",
    );
    assert_eq!(first_reply(b"PING\r\n").0, full);
    let reserved = Vec::from_iter((0..16).map(|_| {
        let (reply, mut client) = first_reply(claim);
        assert_eq!(reply, "+OK\r\n");
        client.ping();
        client
    }));
    // A holder that has been idle for ten seconds loses its slot, as one may on a slow host.
    let (reply, _extra) = first_reply(claim);
    let count = |client: &mut Client| text(client.line("CLIENT LIST")).lines().count();
    assert!(
        wait_until(TIMEOUT, || holder.as_mut().map(count) == Some(17)),
        "{reply}"
    );
    drop(reserved);
}

fn zones_of_shards(cluster: &Cluster, nodes: usize) -> Vec<BTreeSet<String>> {
    let status = wait_until_healthy(cluster.port(0), nodes);
    let rows = status["nodes"].as_array().expect("nodes");
    Vec::from_iter(
        rows.chunks(2)
            .map(|shard| shard.iter().map(|it| it["zone"].to_string()).collect()),
    )
}

#[test]
fn a_new_cluster_pairs_its_nodes_across_zones() {
    let mut cluster = plan()
        .args(&["--cluster-primaries", "3", "--cluster-replicas", "1"])
        .start(0);
    cluster.add(&["--availability-zone", "a"]);
    // In the order of joining, each replica would share the zone of its primary.
    for (count, zone) in (2..).zip(["b", "c", "a", "b", "c"]) {
        join(&mut cluster, 0, &["--availability-zone", zone]);
        wait_for_status(cluster.port(0), |it| {
            it["nodes"].as_array().map(Vec::len) == Some(count)
        });
    }
    let zones = zones_of_shards(&cluster, 6);
    assert!(zones.iter().all(|it| it.len() == 2), "{zones:?}");
}

#[test]
fn the_leader_learns_the_zone_of_a_node_that_joins_through_another_member() {
    // No guess from the first three zones suits both clusters.
    for last in ["a", "b"] {
        let mut cluster = plan()
            .args(&["--cluster-primaries", "2", "--cluster-replicas", "1"])
            .start(0);
        cluster.add(&["--availability-zone", "a"]);
        let mut status = serde_json::Value::Null;
        for (count, zone) in (2..).zip(["b", "c"]) {
            join(&mut cluster, 0, &["--availability-zone", zone]);
            status = wait_for_status(cluster.port(0), |it| {
                it["nodes"].as_array().map(Vec::len) == Some(count)
            });
        }
        let rows = status["nodes"].as_array().expect("nodes");
        let leader = rows.iter().find(|row| row["vote"] == "leader");
        let follower = usize::from(leader.is_some_and(|row| row["zone"] == "a"));
        join(&mut cluster, follower, &["--availability-zone", last]);
        let zones = zones_of_shards(&cluster, 4);
        assert!(zones.iter().all(|it| it.len() == 2), "{zones:?}");
    }
}

#[test]
fn a_shard_in_one_zone_is_reported_until_a_spare_lets_rebalance_finish() {
    let mut cluster = start_cluster(2, 1, &[]);
    let first = with_role(&cluster, "master")[0];
    for node in 0..4 {
        let is_first = node == first
            || cluster.group_field(node, "master_port") == cluster.port(first).to_string();
        cluster.call_ok(
            node,
            &format!(
                "CONFIG SET availability-zone {}",
                if is_first { "a" } else { "b" }
            ),
        );
    }
    wait_for_status(cluster.port(0), |it| {
        it["warnings"].to_string().contains("in one zone")
    });
    let blocked = run(cluster.port(0), "rebalance");
    assert!(
        exit_code(&blocked) == Some(1) && !blocked.out.contains("Done"),
        "{blocked:?}"
    );
    assert!(blocked.out.contains("shares its zone"), "{blocked:?}");
    join(&mut cluster, 0, &["--availability-zone", "a"]);
    wait_for_status(cluster.port(0), |it| {
        it["health"] == "healthy"
            && it["activity"][0].is_null()
            && !it["warnings"].to_string().contains("zone")
    });
    assert!(run(cluster.port(0), "rebalance").success().contains("Done"));
}

#[test]
fn a_dead_voter_loses_its_vote_before_a_spare_replaces_it() {
    let mut cluster = start_cluster(2, 1, &[]);
    let spare = join(&mut cluster, 0, &[]);
    wait_until_healthy(cluster.port(0), 5);
    cluster.call_ok(0, "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 1 GRACE 4");
    let voters = |cluster: &Cluster| {
        let members = cluster
            .call_ok(spare, "CLUSTER VOTERS")
            .elements()
            .and_then(|mut it| it.pop()?.elements());
        let lines = members
            .expect("members")
            .into_iter()
            .filter_map(|it| it.text());
        Vec::from_iter(
            lines
                .filter(|it| it.contains(" voter "))
                .map(|it| it[..40].to_owned()),
        )
    };
    assert!(wait_until(TIMEOUT, || voters(&cluster).len() == 3
        && !voters(&cluster).contains(&cluster.id(spare))));
    let victim = (0..4)
        .find(|&it| voters(&cluster).contains(&cluster.id(it)))
        .expect("a voter");
    let id = cluster.id(victim);
    cluster.kill(victim);
    assert!(wait_until(TIMEOUT, || cluster.group_field(spare, "role") == "slave"));
    assert!(!voters(&cluster).contains(&id), "{}", cluster.logs());
}

#[test]
fn a_failover_prefers_the_fit_replica_and_takes_an_unfit_one_only_by_force() {
    let mut group = start_group(3, &["--ack-mode", "durable"]);
    group.allow_warning("This node has a defect");
    group.allow_warning("exceeds maxmemory");
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let (unfit, fit) = (replicas[0], replicas[1]);
    group.call_ok(
        unfit,
        "CONFIG SET replica-priority 1 maxmemory 1mb maxmemory-policy allkeys-lru",
    );
    let (port, promote) = (
        group.port(fit),
        format!("failover --to {}", group.port(unfit)),
    );
    assert_refused(port, &promote, "has a smaller maxmemory");
    let plan = run(port, "failover --dry-run").success();
    assert!(
        plan.contains(&format!("promote {}", group.host_port(fit))),
        "{plan}"
    );
    // A planned switchover waits for the replica, so offsets do not decide.
    group.signal(primary, libc::SIGTERM);
    group.wait_for_exit(primary);
    assert!(
        wait_until(TIMEOUT, || with_role(&group, "master") == [fit]),
        "{}",
        group.logs()
    );
    group.restart(primary).expect("a restart");
    wait_for_status(port, |it| {
        it["nodes"]
            .as_array()
            .is_some_and(|all| all.iter().all(|it| it["state"] == "up"))
    });
    run(port, &format!("{promote} --force")).success();
    assert_eq!(with_role(&group, "master"), [unfit]);
}

#[test]
fn a_replica_compares_itself_again_when_its_parameters_change() {
    let mut group = start_group(3, &[]);
    group.allow_warning("This node has a defect");
    let replica = with_role(&group, "slave")[0];
    run(group.port(replica), "status").success();
    let began = std::time::Instant::now();
    group.call_ok(
        replica,
        "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru",
    );
    group.wait("the defect", |it| {
        let health = it
            .call_ok(replica, "INFO health")
            .text()
            .unwrap_or_default();
        health.contains("has a smaller maxmemory")
    });
    // The next regular rehearsal is 15 s after that of `status`.
    assert!(began.elapsed().as_secs() < 12);
}

#[test]
fn a_node_is_not_healthy_until_it_has_rebuilt_its_indexes() {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    let (primary, replica) = (
        with_role(&group, "master")[0],
        with_role(&group, "slave")[0],
    );
    let fill = "for i = 1, 500 do redis.call('HSET', ARGV[1] .. i, 'body', string.rep('w' .. i .. ARGV[1] .. ' x ', 200)) end";
    for batch in 0..40 {
        let reply = group
            .client(primary)
            .call(&["EVAL", fill, "0", &format!("b{batch}:")]);
        assert!(reply.is_ok_and(|it| !it.is_error()));
    }
    group.call_ok(primary, "FT.CREATE docs SCHEMA body TEXT");
    // The replica must find the index in its own files, and the primary must have built it.
    let stored = group
        .client(primary)
        .pipeline(&[vec!["SET", "k", "v"], vec!["WAITAOF", "0", "2", "0"]]);
    assert!(stored.is_ok_and(|it| !it[1].is_error()));
    assert!(wait_until(TIMEOUT, || text(
        group.client(primary).line("INFO search")
    )
    .contains("search_indexes_building:0")));
    group.kill(replica);
    group.restart(replica).expect("a restart");
    let mut has_reported = false;
    assert!(wait_until(TIMEOUT, || {
        let info = group
            .call_ok(replica, "INFO search health persistence")
            .text()
            .expect("text");
        let is_building = info_field(&info, "search_indexes_building") != Some("0");
        let is_loading = info_field(&info, "loading") != Some("0");
        assert!(
            is_loading || !is_building || info.contains("kind=indexes"),
            "{info}"
        );
        has_reported |= info.contains("kind=indexes");
        has_reported || !(is_loading || is_building)
    }));
    run(group.port(primary), "status --wait 60").success();
    let info = group.call_ok(replica, "INFO search").text().expect("text");
    assert_eq!(info_field(&info, "search_indexes_building"), Some("0"));
}

#[test]
fn two_primaries_are_critical_and_the_losing_side_is_named() {
    let plan = plan()
        .mode(ClusterMode::Group)
        .args(&["--appendonly", "yes"]);
    let mut group = plan.proxies().start(3);
    group.allow_warning("Cannot replicate from the primary");
    (1..3).for_each(|node| group.meet(node, 0));
    let before = wait_for_status(group.port(0), |it| it["tolerance"]["nodes"] == 1);
    let (old, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let new = replicas[0];
    group.isolate(new, LinkFault::Closed);
    group.call_ok(new, "CLUSTER FAILOVER TAKEOVER");
    let address = before["nodes"][0]["address"].as_str().expect("the primary");
    let losing = format!("those to {address} will be quarantined");
    for seed in [old, new] {
        let status = wait_for_status(group.port(seed), |it| {
            it["summary"].to_string().contains(&losing)
        });
        assert_eq!(status["health"], "unavailable");
    }
}

#[test]
fn a_dead_link_to_the_source_is_reported() {
    let (source, group) = (TestNode::start(), &mut start_group(1, &[]));
    let address = source.address().to_string();
    group.allow_warning("Cannot replicate from the primary");
    group.call_ok(0, &format!("REPLICAOF 127.0.0.1 {}", port(&source)));
    let status = wait_for_status(group.port(0), |it| {
        it["health"] == "healthy" && it["source"]["linked"] == true
    });
    assert_eq!(status["source"]["address"], address);
    drop(source);
    let problem = format!("has no link to its source {address}");
    let status = wait_for_status(group.port(0), |it| {
        it["summary"].to_string().contains(&problem)
    });
    assert_eq!(status["health"], "degraded");
}

#[test]
fn a_directory_that_is_gone_is_reported_unless_the_node_saves_nothing() {
    let dir = Directory::new();
    let data = dir.path("data");
    std::fs::create_dir(&data).expect("a directory");
    let mut node = TestNode::start_in(
        &dir,
        &["--dir", &data.display().to_string(), "--save", "3600", "1"],
    );
    node.allow_warning("This node has a defect");
    run(port(&node), "status --wait 60").success();
    // Permissions do not stop root, but no user can create a file in a removed directory.
    std::fs::remove_dir_all(&data).expect("remove the directory");
    let status = run(port(&node), "status");
    assert!(
        exit_code(&status) == Some(1) && status.out.contains("cannot write to the directory"),
        "{status:?}"
    );
    assert_eq!(
        text(node.client().call(&["CONFIG", "SET", "save", ""])),
        "OK"
    );
    run(port(&node), "status").success();
}

#[test]
fn a_witness_is_not_compared_with_the_primary() {
    let mut group = start_group(2, &["--appendonly", "yes"]);
    let witness = join(&mut group, 0, &["--witness", "yes", "--appendonly", "no"]);
    wait_for_status(group.port(witness), |it| {
        it["health"] == "healthy" && it["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3)
    });
}
