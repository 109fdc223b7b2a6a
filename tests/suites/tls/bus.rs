//! Mutual TLS on the cluster bus, including enabling it node by node and rotating the secret at runtime.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::authority::{CertificateAuthority, TIMEOUT};
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::failovers::{self, Scenario};
use almandine_tests::process::{Tool, wait_until};
use almandine_tests::resp::{Value, info_field};

fn start(authority: &CertificateAuthority, count: usize, more: &[&str]) -> Cluster {
    let args = authority.args("server");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let plan = Plan::new().args(&args).args(&["--appendonly", "yes"]);
    plan.args(more).tls_ports().start(count)
}

fn state(cluster: &Cluster, number: usize) -> String {
    let info = cluster
        .call_ok(number, "CLUSTER INFO")
        .text()
        .unwrap_or_default();
    info_field(&info, "cluster_state")
        .unwrap_or_default()
        .to_owned()
}

#[track_caller]
fn wait_until_ok(cluster: &Cluster) {
    cluster.wait_on_all("cluster_state:ok", |number| state(cluster, number) == "ok");
}

/// Creates the cluster with redis-cli over the plaintext ports.
#[track_caller]
fn join(cluster: &Cluster) {
    let cli = Tool::named("redis-cli");
    let addresses = (0..cluster.count()).map(|number| cluster.host_port(number));
    let create = cli.args(["--cluster", "create"]).args(addresses);
    let run = create.args(["--cluster-yes"]).run(b"");
    assert!(
        run.out.contains("All 16384 slots covered"),
        "{run:?}\n{}",
        cluster.logs()
    );
}

/// `cargo run -p almandine-tests -- failovers --shards 3 --tls` runs any number of rounds.
#[test]
fn tls_cluster_survives_failovers() {
    let plan = failovers::Plan {
        mode: ClusterMode::Cluster,
        scenario: Scenario::Automatic,
        shards: 3,
        times: 2,
        seed: 1,
        writers: 2,
        ack_mode: AckMode::Async,
        min_interval: Duration::ZERO,
        has_tls: true,
    };
    let report = failovers::run(&plan, |line| eprintln!("{line}")).into_result();
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.rounds, plan.times, "{report}");
}

#[test]
fn bus_rejects_plaintext() {
    let authority = CertificateAuthority::new();
    let mut cluster = start(&authority, 1, &["--tls-cluster", "yes"]);
    cluster.allow_warning("check tls-cluster");
    let mut plaintext = TcpStream::connect(cluster.bus(0)).expect("a connection");
    plaintext.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let _ = plaintext.write_all(&[b"ALMB\x01".as_slice(), &[7; 52]].concat());
    let mut received = Vec::new();
    let _ = plaintext.read_to_end(&mut received);
    assert!(received.is_empty(), "{received:?}");
}

#[track_caller]
fn set(cluster: &Cluster, number: usize, words: &[&str]) {
    let request: Vec<&str> = ["CONFIG", "SET"].iter().chain(words).copied().collect();
    let set = cluster.client(number).call(&request);
    assert_eq!(set.expect("a reply"), Value::ok());
}

#[test]
#[ignore = "needs redis-cli"]
fn rotates_secret_and_enables_tls_at_runtime() {
    let authority = CertificateAuthority::new();
    let mut cluster = start(&authority, 3, &["--cluster-secret", "old"]);
    // The nodes disagree until the last one has been reconfigured.
    cluster.allow_warning("check tls-cluster");
    join(&cluster);
    wait_until_ok(&cluster);
    let steps: [&[&str]; 4] = [
        &["cluster-secret-accepted", "new"],
        &["cluster-secret", "new", "cluster-secret-accepted", "old"],
        &["cluster-secret-accepted", ""],
        &["tls-cluster", "yes"],
    ];
    for step in steps {
        for number in 0..3 {
            set(&cluster, number, step);
            wait_until_ok(&cluster);
            let all = (0..3).all(|other| {
                cluster
                    .call_ok(other, "CLUSTER INFO")
                    .text()
                    .is_some_and(|info| info.contains("cluster_known_nodes:3"))
            });
            assert!(all, "{step:?}\n{}", cluster.logs());
        }
        // All nodes are connected to each other.
        let is_linked = wait_until(TIMEOUT, || {
            (0..3).all(|number| {
                let nodes = cluster
                    .call_ok(number, "CLUSTER NODES")
                    .text()
                    .unwrap_or_default();
                nodes.matches(" connected").count() == 3
            })
        });
        assert!(is_linked, "{step:?}\n{}", cluster.logs());
    }
}

#[test]
fn reported_port_matches_client_transport() {
    let authority = CertificateAuthority::new();
    let cluster = start(&authority, 1, &[]);
    let plain = cluster.port(0);
    assert_eq!(
        cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383"),
        Value::ok()
    );
    let tls = cluster.call_ok(0, "CONFIG GET tls-port");
    let Value::Array(tls) = tls else {
        panic!("{tls:?}")
    };
    let tls = tls[1].text().expect("a port");
    let nodes = cluster
        .call_ok(0, "CLUSTER NODES")
        .text()
        .expect("a string reply");
    assert!(nodes.contains(&format!(":{plain}@")), "{nodes}");
    let shards = format!("{:?}", cluster.call_ok(0, "CLUSTER SHARDS"));
    let port = Value::Integer(tls.parse().expect("a port"));
    let shown = format!("{:?}, {port:?}", Value::bulk("tls-port"));
    assert!(shards.contains(&shown), "{shards}");
    let address = ([127, 0, 0, 1], tls.parse().expect("a port")).into();
    let mut client = authority.client(address, Some("client"));
    let received = client.line(b"CLUSTER NODES\r\n");
    assert!(received.starts_with('$'), "{received}");
    let received = client.line(b"");
    assert!(received.contains(&format!(":{tls}@")), "{received}");
}
