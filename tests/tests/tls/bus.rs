//! Mutual TLS on the cluster bus, including enabling it node by node and rotating the secret at runtime.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::authority::{Authority, PATIENCE};
use almandine_tests::cluster::{Cluster, Formation, Plan};
use almandine_tests::failovers::{self, Story};
use almandine_tests::process::{Tool, wait_until};
use almandine_tests::resp::{Value, info_field};

fn start(authority: &Authority, count: usize, more: &[&str]) -> Cluster {
    let args = authority.args("server");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let plan = Plan::new().args(&args).args(&["--appendonly", "yes"]);
    plan.args(more).tls_ports().start(count)
}

fn state(cluster: &Cluster, number: usize) -> String {
    let info = cluster
        .order(number, "CLUSTER INFO")
        .text()
        .unwrap_or_default();
    info_field(&info, "cluster_state")
        .unwrap_or_default()
        .to_owned()
}

#[track_caller]
fn wait_until_well(cluster: &Cluster) {
    let is_well = wait_until(PATIENCE, || {
        let mut running = cluster.running().into_iter();
        running.all(|number| state(cluster, number) == "ok")
    });
    assert!(is_well, "{}", cluster.logs());
}

/// Creates the cluster with redis-cli over the plaintext ports. Returns `false` if redis-cli is not installed.
#[track_caller]
fn join(cluster: &Cluster) -> bool {
    let Some(cli) = Tool::if_installed("redis-cli") else {
        return false;
    };
    let places = (0..cluster.count()).map(|number| cluster.place(number));
    let create = cli.args(["--cluster", "create"]).args(places);
    let run = create.args(["--cluster-yes"]).run(b"");
    assert!(
        run.out.contains("All 16384 slots covered"),
        "{run:?}\n{}",
        cluster.logs()
    );
    true
}

/// `cargo run -p almandine-tests -- failovers --shards 3 --tls` runs any number of rounds.
#[test]
fn six_nodes_that_speak_tls_survive_failovers() {
    let plan = failovers::Plan {
        formation: Formation::Cluster,
        story: Story::Automatic,
        shards: 3,
        times: 2,
        seed: 1,
        writers: 2,
        ack_mode: AckMode::Async,
        rest: Duration::ZERO,
        has_tls: true,
    };
    let report = failovers::run(&plan, |line| eprintln!("{line}")).verdict();
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.rounds, plan.times, "{report}");
}

#[test]
fn whoever_speaks_plain_text_is_no_node() {
    let authority = Authority::new();
    let mut cluster = start(&authority, 1, &["--tls-cluster", "yes"]);
    cluster.announce("check tls-cluster");
    let mut stranger = TcpStream::connect(cluster.bus(0)).expect("it accepts");
    stranger.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let _ = stranger.write_all(&[b"ALMB\x01".as_slice(), &[7; 52]].concat());
    let mut heard = Vec::new();
    let _ = stranger.read_to_end(&mut heard);
    assert!(heard.is_empty(), "{heard:?}");
}

#[track_caller]
fn set(cluster: &Cluster, number: usize, words: &[&str]) {
    let request: Vec<&str> = ["CONFIG", "SET"].iter().chain(words).copied().collect();
    let set = cluster.client(number).call(&request);
    assert_eq!(set.expect("an answer"), Value::ok());
}

#[test]
fn tls_and_a_new_secret_come_while_the_cluster_runs() {
    let authority = Authority::new();
    let mut cluster = start(&authority, 3, &["--cluster-secret", "old"]);
    // The nodes disagree until the last one has been reconfigured.
    cluster.announce("check tls-cluster");
    if !join(&cluster) {
        return;
    }
    wait_until_well(&cluster);
    let steps: [&[&str]; 4] = [
        &["cluster-secret-accepted", "new"],
        &["cluster-secret", "new", "cluster-secret-accepted", "old"],
        &["cluster-secret-accepted", ""],
        &["tls-cluster", "yes"],
    ];
    for step in steps {
        for number in 0..3 {
            set(&cluster, number, step);
            wait_until_well(&cluster);
            let all = (0..3).all(|other| {
                cluster
                    .order(other, "CLUSTER INFO")
                    .text()
                    .is_some_and(|info| info.contains("cluster_known_nodes:3"))
            });
            assert!(all, "{step:?}\n{}", cluster.logs());
        }
        // All nodes are connected to each other.
        let is_linked = wait_until(PATIENCE, || {
            (0..3).all(|number| {
                let nodes = cluster
                    .order(number, "CLUSTER NODES")
                    .text()
                    .unwrap_or_default();
                nodes.matches(" connected").count() == 3
            })
        });
        assert!(is_linked, "{step:?}\n{}", cluster.logs());
    }
}

#[test]
fn clients_are_told_the_ports_that_they_can_use() {
    let authority = Authority::new();
    let cluster = start(&authority, 1, &[]);
    let plain = cluster.port(0);
    assert_eq!(
        cluster.order(0, "CLUSTER ADDSLOTSRANGE 0 16383"),
        Value::ok()
    );
    let tls = cluster.order(0, "CONFIG GET tls-port");
    let Value::Array(tls) = tls else {
        panic!("{tls:?}")
    };
    let tls = tls[1].text().expect("a port");
    let nodes = cluster.order(0, "CLUSTER NODES").text().expect("a text");
    assert!(nodes.contains(&format!(":{plain}@")), "{nodes}");
    let shards = format!("{:?}", cluster.order(0, "CLUSTER SHARDS"));
    let port = Value::Integer(tls.parse().expect("a port"));
    let shown = format!("{:?}, {port:?}", Value::bulk("tls-port"));
    assert!(shards.contains(&shown), "{shards}");
    let address = ([127, 0, 0, 1], tls.parse().expect("a port")).into();
    let mut client = authority.client(address, Some("client"));
    let heard = client.line(b"CLUSTER NODES\r\n");
    assert!(heard.starts_with('$'), "{heard}");
    let heard = client.line(b"");
    assert!(heard.contains(&format!(":{tls}@")), "{heard}");
}
