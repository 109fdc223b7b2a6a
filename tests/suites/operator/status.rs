//! `almandine status`.

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::{ClusterMode, Plan};
use almandine_tests::resp::Value;

use crate::fixture::{
    assert_refused, exit_code, join, run, start_cluster, start_group, wait_for_status, with_role,
};
use crate::import::servers::imitate;

#[test]
fn a_loading_node_is_asked_only_if_no_other_replies() {
    let mut group = start_group(3, &[]);
    let loading = imitate(group.node(0), |args| {
        (args[0] != "INFO").then(|| Value::Error(b"LOADING Redis is loading".to_vec()))
    });
    let (port, line) = (group.port(1), format!("status --node {loading}"));
    let output = run(port, &line);
    assert!(output.out.contains("primary"), "{output:?}");
    group.kill(1);
    assert_refused(port, &line, "LOADING");
}

#[test]
fn exit_code_follows_the_health_of_a_group() {
    let mut group = start_group(3, &[]);
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    let port = group.port(primary);
    assert!(
        run(port, "status --wait 60")
            .success()
            .contains("Survives the loss of any 1 node")
    );
    for (node, health, code) in [
        (replicas[0], "degraded", 1),
        (replicas[1], "unavailable", 2),
        (primary, "unknown", 3),
    ] {
        group.kill(node);
        let status = wait_for_status(port, |status| status["health"] == health);
        assert_ne!(status["tolerance"]["nodes"], 1);
        assert_eq!(exit_code(&run(port, "status")), Some(code));
    }
}

#[test]
fn tolerance_counts_zones_priorities_and_required_replicas() {
    let group = start_group(3, &["--ack-mode", "durable"]);
    let expect = |name: &str, value: serde_json::Value| {
        wait_for_status(group.port(0), |status| status["tolerance"][name] == value)
    };
    let set_all = |setting: &str| {
        (0..3).for_each(|node| drop(group.call_ok(node, &format!("CONFIG SET {setting}"))))
    };
    expect("durable", true.into());
    for (node, zone) in ["a", "b", "c"].iter().enumerate() {
        group.call_ok(node, &format!("CONFIG SET availability-zone {zone}"));
    }
    expect("zone", true.into());
    group.call_ok(2, "CONFIG SET availability-zone a");
    expect("zone", false.into());
    for (setting, nodes) in [
        ("min-insync 3", 0),
        ("min-insync 2", 1),
        ("replica-priority 0", 0),
    ] {
        set_all(setting);
        expect("nodes", nodes.into());
    }
}

#[test]
fn votes_follow_the_primaries_so_that_losing_only_replicas_stops_nothing() {
    let mut cluster = start_cluster(2, 1, &[]);
    let port = cluster.port(0);
    let quorum_loss = |is_wanted: &dyn Fn(&serde_json::Value) -> bool| {
        wait_for_status(port, |it| {
            it["health"] == "healthy" && is_wanted(&it["tolerance"]["fatal_losses"][0])
        })
    };
    let needs_a_primary =
        |loss: &serde_json::Value| loss["any"] == 2 && loss["outages"] == serde_json::json!([]);
    let status = quorum_loss(&needs_a_primary);
    let learner = (0..4).find(|&it| {
        let address = format!(":{}\"", cluster.port(it));
        !status["tolerance"]["fatal_losses"][0]["of"]
            .to_string()
            .contains(&address)
    });
    let learner = learner.expect("one node does not vote");
    cluster.call_ok(learner, "CLUSTER FAILOVER");
    cluster.wait("the switchover", |it| {
        with_role(it, "master").contains(&learner)
    });
    let address = format!(":{}\"", cluster.port(learner));
    quorum_loss(&|loss| needs_a_primary(loss) && loss["of"].to_string().contains(&address));
    let text = run(port, "status").out;
    assert!(text.contains("no quorum is left"), "{text}");
    for replica in with_role(&cluster, "slave") {
        cluster.kill(replica);
    }
    let status = wait_for_status(cluster.port(learner), |status| {
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        status["health"] == "degraded"
            && nodes.all(|it| it["role"] == "primary" || it["state"] == "down")
    });
    assert_eq!(status["tolerance"]["nodes"], 0);
}

#[test]
fn lost_shard_makes_a_cluster_unavailable() {
    let mut cluster = start_cluster(3, 0, &[]);
    cluster.kill(2);
    let status = wait_for_status(cluster.port(0), |status| {
        status["summary"]
            .to_string()
            .contains("is down, which affects 5,46")
    });
    assert_eq!(status["health"], "unavailable");
    assert!(
        status["warnings"][0]["remedy"]
            .to_string()
            .contains("almandine failover")
    );
}

#[test]
fn reaches_all_nodes_with_tls_and_a_password() {
    let authority = CertificateAuthority::new();
    let args = authority.args("server");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut group = Plan::new()
        .mode(ClusterMode::Group)
        .args(&args)
        .tls_ports()
        .start(1);
    join(&mut group, 0, &[]);
    crate::fixture::wait_until_healthy(group.port(0), 2);
    for node in 0..2 {
        group.call_ok(node, "ACL SETUSER ops on >secret +@all");
    }
    let port = group
        .call_ok(1, "CONFIG GET tls-port")
        .elements()
        .and_then(|pair| pair[1].text()?.parse().ok())
        .expect("a port");
    let flags = |ca: &CertificateAuthority| {
        format!(
            "--cacert {} --cert {} --key {} --user ops",
            ca.path("ca.crt"),
            authority.path("server.crt"),
            authority.path("server.key")
        )
    };
    let trusted = flags(&authority);
    let stranger = CertificateAuthority::new();
    group.allow_warning("Error accepting a client connection");
    let text = run(port, &format!("status --wait 60 {trusted} -a secret")).success();
    assert!(
        text.contains("2 of 2 nodes running") && text.contains(&format!(":{port} ")),
        "{text}"
    );
    run(port, &format!("failover {trusted} -a secret")).success();
    assert_refused(port, &format!("status {trusted} -a wrong"), "WRONGPASS");
    assert_refused(
        port,
        &format!("status {trusted} -a secret --sni other.example"),
        "certificate",
    );
    assert_refused(
        port,
        &format!("status {} -a secret", flags(&stranger)),
        "certificate",
    );
}

#[test]
fn pair_of_nodes_cannot_spare_either() {
    let mut group = start_group(2, &["--ack-mode", "durable"]);
    let primary = with_role(&group, "master")[0];
    let port = group.port(primary);
    assert_refused(port, &format!("drain {port}"), "would lose the quorum");
    assert_eq!(with_role(&group, "master"), [primary]);
    group.kill(1 - primary);
    wait_for_status(port, |status| status["health"] == "unavailable");
}

#[test]
fn reports_a_replica_that_lacks_keys() {
    let mut group = start_group(
        2,
        &["--enable-debug-command", "yes", "--replica-auto-heal", "no"],
    );
    group.allow_warning("differs from its primary");
    // This command is not replicated.
    group.call_ok(with_role(&group, "master")[0], "DEBUG POPULATE 10");
    wait_for_status(group.port(0), |status| {
        status["warnings"]
            .to_string()
            .contains("number of keys differs")
    });
}

#[test]
fn the_health_is_unknown_to_a_user_that_may_not_read_the_reports() {
    let group = start_group(2, &[]);
    let port = group.port(0);
    // The rule stays on this node, which is not the one that the tool is given.
    group.call_ok(
        1,
        "CLUSTER SETTINGS LOCAL ACL SETUSER default -health|report",
    );
    let output = run(port, "status --json --wait 600");
    assert_eq!(exit_code(&output), Some(3), "{output:?}");
    assert!(output.out.contains("grant this user +health"), "{output:?}");
    assert_refused(port, "failover --dry-run", "grant this user +health");
}

#[test]
fn a_node_that_is_too_old_is_refused_with_the_upgrade_step() {
    let group = start_group(1, &[]);
    let node_with = |info: String| {
        let reply = move |args: &[&str]| (args == ["INFO"]).then(|| Value::bulk(&info));
        imitate(group.node(0), reply).port()
    };
    let old = node_with("almandine_version:0.9.1\r\nrole:master\r\n".to_owned());
    let oldest = node_with("almandine_version:0.10.0\r\nrole:master\r\n".to_owned());
    let replica_of_old = node_with(format!(
        "almandine_version:0.10.0\r\nrole:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{old}\r\n"
    ));
    let refusal = format!(
        ":{old} runs Almandine 0.9.1, and this tool needs 0.10.0 or later. Upgrade the nodes to 0.10.0 first"
    );
    for line in [
        "status",
        "status --fits 1gb --previous-maxmemory 1gb",
        "verify",
        "failover --dry-run",
    ] {
        assert_refused(old, line, &refusal);
        assert_refused(replica_of_old, line, &refusal);
    }
    assert_eq!(exit_code(&run(old, "status")), Some(3));
    assert!(run(oldest, "status").out.contains("0.10.0"));
}
