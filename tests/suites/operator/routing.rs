//! Which node `almandine cli` uses.

use almandine_probe::free_port;
use almandine_tests::cluster::Cluster;
use almandine_tests::process::{Output, Tool};

use crate::fixture::{
    assert_refused, call, exit_code, join, port, start_cluster, start_group, start_node,
    wait_until_healthy, with_role,
};

fn cli(nodes: &[u16], line: &str, input: &str) -> Output {
    let nodes = Vec::from_iter(nodes.iter().map(u16::to_string)).join(",");
    Tool::almandine()
        .args(["cli", "--connect-timeout", "20", "-n", &nodes])
        .args(line.split_whitespace())
        .run(input.as_bytes())
}

/// Returns the port of the node that runs a command.
fn chosen(nodes: &[u16], flags: &str) -> u16 {
    let out = cli(nodes, &format!("{flags} CONFIG GET port"), "").success();
    let port = out.lines().last().and_then(|it| it.parse().ok());
    port.expect("a port")
}

fn primary_and_replica(nodes: &Cluster) -> (u16, u16) {
    let first = |role| nodes.port(with_role(nodes, role)[0]);
    (first("master"), first("slave"))
}

#[test]
fn several_addresses_lead_to_the_primary_and_one_address_to_that_node() {
    let mut group = start_group(2, &[]);
    let (primary, replica) = primary_and_replica(&group);
    let witness = join(&mut group, 0, &["--witness"]);
    let (witness, closed) = (group.port(witness), free_port().expect("a free port"));
    wait_until_healthy(primary, 3);
    assert_eq!(chosen(&[closed, witness, replica, primary], ""), primary);
    assert_eq!(chosen(&[witness, replica], ""), primary);
    assert_eq!(chosen(&[replica], "--primary"), primary);
    assert_eq!(chosen(&[replica], "-c"), replica);

    for node in group.running() {
        group.call_ok(node, "ACL SETUSER app on >p ~* +set");
    }
    let output = cli(&[witness, replica, primary], "--user app -a p SET k 1", "");
    assert_eq!((&*output.out, &*output.err), ("OK\n", ""));
}

#[test]
fn a_replica_passes_on_only_the_writes_that_it_refuses() {
    let group = start_group(3, &[]);
    let (primary, replica) = primary_and_replica(&group);
    let script = "INCR n\nINCR n\nSELECT 2\nINCR n\nCONFIG GET port";
    let output = cli(&[replica], "", script);
    assert!(
        output
            .err
            .contains(&format!("primary, 127.0.0.1:{primary}"))
    );
    assert_eq!(output.out, format!("1\n2\nOK\n1\nport\n{replica}\n"));

    let output = cli(&[replica], "", "MULTI\nINCR n\nEXEC");
    assert!(output.out.contains("READONLY"), "{output:?}");
    assert!(cli(&[replica], "FLUSHALL", "").out.contains("READONLY"));
    assert_eq!(cli(&[primary], "GET n", "").success(), "2\n");
}

#[test]
fn a_script_that_returns_readonly_runs_once() {
    let group = start_group(1, &[]);
    let script = r#"EVAL "redis.call('incr','n') return redis.error_reply('READONLY frozen')" 0"#;
    let node = format!("localhost:{}", group.port(0));
    let output = Tool::almandine()
        .args(["cli", "-n", &node])
        .run(script.as_bytes());
    assert!(output.out.contains("frozen"), "{output:?}");
    assert_eq!(cli(&[group.port(0)], "GET n", "").success(), "1\n");
}

#[test]
fn a_standalone_replica_leads_to_its_primary_only_on_request() {
    let (mut primary, mut replica) = (start_node(&[]), start_node(&[]));
    primary.allow_lost_links();
    replica.allow_lost_links();
    call(
        &replica,
        &["REPLICAOF", "127.0.0.1", &port(&primary).to_string()],
    );
    let output = cli(&[port(&replica)], "SET k 1", "");
    assert!(output.out.starts_with("READONLY"), "{output:?}");
    assert_eq!(chosen(&[port(&replica)], "--primary"), port(&primary));
    let output = cli(&[port(&replica); 2], "ROLE", "");
    assert!(output.out.starts_with("slave"), "{output:?}");
}

#[test]
fn without_a_primary_several_addresses_still_reach_a_replica() {
    let (mut replica, closed) = (start_node(&[]), free_port().expect("a free port"));
    replica.allow_lost_links();
    call(&replica, &["REPLICAOF", "127.0.0.1", &closed.to_string()]);
    let output = cli(&[closed, port(&replica)], "PING", "");
    assert_eq!(output.out, "PONG\n");
    assert!(output.err.contains("no primary was found"), "{output:?}");
    assert_refused(port(&replica), "cli --primary", "no primary was found");
}

#[test]
fn all_runs_a_command_on_every_node_and_reports_a_missing_one() {
    let mut cluster = start_cluster(2, 1, &[]);
    let (primary, _) = primary_and_replica(&cluster);
    let out = cli(&[primary], "--all ACL SETUSER new", "").success();
    for node in cluster.running() {
        assert!(out.contains(&format!("{}: OK\n", cluster.host_port(node))));
        assert!(!cluster.call_ok(node, "ACL GETUSER new").is_null());
    }
    let out = cli(&[primary], "--all --primary --json DBSIZE", "").success();
    let line = format!(r#"{{"node":"127.0.0.1:{primary}","reply":0}}"#);
    assert!(out.lines().count() == 2 && out.contains(&line), "{out}");
    assert_eq!(exit_code(&cli(&[primary], "--all MONITOR", "")), Some(1));

    let dead = with_role(&cluster, "slave")[0];
    cluster.kill(dead);
    let output = cli(&[primary], "--all PING", "");
    assert_eq!(output.out.matches(": PONG\n").count(), 3, "{output:?}");
    assert!(exit_code(&output) == Some(1) && output.err.contains(&cluster.host_port(dead)));
}
