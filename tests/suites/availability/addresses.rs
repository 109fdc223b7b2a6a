//! Host names, the Sentinel port with TLS, and the log lines for wrong parameters.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use almandine_probe::free_port;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::availability::group_plan;

#[test]
fn nodes_announce_and_meet_host_names() {
    let cluster = Plan::new()
        .args(&["--cluster-announce-ip", "localhost"])
        .start(2);
    let (port, bus_port) = (cluster.port(0), cluster.bus(0).port());
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.call_ok(1, &format!("CLUSTER MEET localhost {port} {bus_port}"));
    cluster.wait_for_reply(
        1,
        "GET a",
        &Value::Error(format!("MOVED 15495 localhost:{port}").into()),
    );
}

/// Waits for a warning that names a peer, and for several retries after it.
#[track_caller]
fn assert_logged_once(nodes: &mut Cluster, number: usize, text: &str) {
    nodes.allow_warning(text);
    let count = || {
        nodes
            .node(number)
            .log()
            .lines()
            .filter(|line| line.contains(text) && line.contains("127.0.0.1:"))
            .count()
    };
    nodes.wait(text, |_| count() > 0);
    assert!(
        !wait_until(Duration::from_secs(3), || count() > 1),
        "{}",
        nodes.logs()
    );
}

#[test]
fn a_wrong_secret_and_an_unreachable_seed_are_logged_once() {
    let mut nodes = group_plan(&["--cluster-secret", "one"]).start(1);
    nodes.add(&["--cluster-secret", "two", "--cluster-seeds", &nodes.seeds()]);
    assert_logged_once(&mut nodes, 0, "a different cluster-secret");
    assert_logged_once(&mut nodes, 1, "a different cluster-secret");
    assert_logged_once(&mut nodes, 1, "check cluster-seeds");
}

#[test]
fn a_missing_masterauth_is_logged_once() {
    let mut nodes = group_plan(&["--cluster-secret-accepted", "*"]).start(2);
    nodes.wait_for_reply(0, "SET kept 1", &Value::ok());
    nodes.call_ok(0, "CLUSTER SETTINGS LOCAL CONFIG SET requirepass secret");
    nodes.meet(1, 0);
    assert_logged_once(&mut nodes, 1, "check masterauth");
}

#[test]
fn a_standalone_node_warns_of_parameters_that_need_peers() {
    let mut node = TestNode::start_with(&["--witness", "yes", "--cluster-seeds", "localhost:1"]);
    for name in ["witness", "cluster-seeds"] {
        let warning = format!("'{name}' has no effect: this node is standalone");
        node.allow_warning(&warning);
        assert!(node.log().contains(&warning), "{}", node.log());
    }
}

#[test]
fn sentinel_clients_are_given_the_port_that_matches_their_use_of_tls() {
    const REQUEST: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
    let authority = CertificateAuthority::new();
    let [port, tls_port] = [(); 2].map(|()| free_port().expect("a port is free"));
    let (sentinel, tls_port) = (
        SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        tls_port.to_string(),
    );
    let args = authority.args("server");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut nodes = group_plan(&args)
        .args(&[
            "--tls-port",
            &tls_port,
            "--sentinel-port",
            &port.to_string(),
        ])
        .start(1);
    let plain = Value::Array(vec![
        Value::bulk("127.0.0.1"),
        Value::bulk(nodes.port(0).to_string()),
    ]);
    for (tls_only, reply) in [
        ("no", plain),
        ("yes", Value::Error(b"ERR This port requires TLS".to_vec())),
    ] {
        nodes
            .restart_with(0, &["--sentinel-tls-only", tls_only])
            .expect("the server starts");
        nodes.wait("the Sentinel port", |_| {
            TcpStream::connect(sentinel).is_ok()
        });
        let expected = format!(
            "*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{tls_port}\r\n",
            tls_port.len()
        );
        authority
            .client(sentinel, Some("client"))
            .assert_reply(format!("{REQUEST}\r\n").as_bytes(), expected.as_bytes());
        assert_eq!(
            Client::connect(sentinel)
                .expect("a connection")
                .line(REQUEST)
                .expect("a reply"),
            reply
        );
    }
}
