//! Users, TLS, and what operators see of forwarded clients.

use std::io::{Read, Write};
use std::net::TcpStream;

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::ClusterMode;
use almandine_tests::process::Tool;

use super::deployment::{Deployment, Fault, durable, free_address};

#[test]
fn a_forwarded_request_has_the_permissions_of_its_user_on_every_primary() {
    let mut group = Deployment::group(durable(&[]));
    let mut admin = group
        .connect()
        .after(&["ACL SETUSER shop on >secret +@all -del ~shop:*"]);
    let mut client = group.connect();
    client.check_contains("AUTH shop wrong", "-WRONGPASS");
    client.check("AUTH shop secret", "OK");
    for fault in [Fault::Kill, Fault::Switchover] {
        client.check("ACL WHOAMI", "shop");
        client.check("SET shop:1 x", "OK");
        client.check_contains("GET other", "-NOPERM");
        client.check_contains(
            "EVAL \"return redis.call('DEL', 'shop:1')\" 0",
            "no permissions",
        );
        group.fail_over(fault, 0);
    }
    group.wait_for_witness();
    admin.check("ACL SETUSER shop -set", "OK");
    client.check_contains("SET shop:1 y", "-NOPERM");
    admin.check("ACL DELUSER shop", "1");
    client.check_closed();
}

#[test]
fn a_client_is_disconnected_if_the_next_primary_lacks_its_user() {
    let mut group = Deployment::group(durable(&[]));
    group.nodes.allow_warning("differ");
    let primary = group.primary(0);
    group.direct(primary).check(
        "CLUSTER SETTINGS LOCAL ACL SETUSER local on >secret +@all ~*",
        "OK",
    );
    let mut client = group.connect().after(&["AUTH local secret", "SET a 1"]);
    group.inject(Fault::Switchover, 0);
    client.check_closed();
}

#[test]
fn a_password_is_required_before_anything_runs() {
    let group = Deployment::group(durable(&[]));
    group.connect().check_contains(
        "CONFIG SET requirepass secret",
        "on the own port of each node",
    );
    for node in 0..group.nodes.count() {
        group
            .direct(node)
            .check("CONFIG SET requirepass secret masterauth secret", "OK");
    }
    let mut client = group.connect();
    for request in ["GET a", "SET a 1", "SUBSCRIBE a"] {
        client.check_contains(request, "-NOAUTH");
    }
    client.check("AUTH secret", "OK");
    client.check("GET a", "nil");
}

#[test]
fn commands_for_one_node_are_refused() {
    let group = Deployment::group(durable(&[]));
    let mut client = group.connect();
    for request in [
        "SHUTDOWN",
        "REPLICAOF NO ONE",
        "PSYNC ? -1",
        "DEBUG DIGEST",
        "FAILOVER",
        "BGSAVE",
    ] {
        client.check_contains(request, "not available on the endpoint");
    }
    client.check_contains("CLUSTER INFO", "cluster support disabled");
}

#[test]
fn the_tls_port_serves_clients_with_a_certificate() {
    let authority = CertificateAuthority::new();
    let files = authority.args("server");
    let plan = durable(&Vec::from_iter(files.iter().map(String::as_str)));
    let plan = plan.args(&["--tls-cluster", "yes", "--tls-replication", "yes"]);
    let mut nodes = plan.mode(ClusterMode::Group).tls_ports().start(0);
    nodes.allow_warning("peer sent no certificates");
    let addresses = [(); 2].map(|()| free_address());
    for address in addresses {
        nodes.add(&["--endpoint-tls-port", &address.port().to_string()]);
    }
    nodes.meet(1, 0);
    nodes.wait("the replica", |it| {
        it.group_field(0, "insync_replicas") == "1"
    });
    for (address, count) in addresses.into_iter().zip(1..) {
        let mut client = authority.client(address, Some("client"));
        client.assert_reply(b"INCR n\r\n", format!(":{count}\r\n").as_bytes());
        authority.client(address, None).expect_rejection();
    }
}

#[test]
fn operators_see_forwarded_clients_with_their_addresses() {
    let group = Deployment::group(durable(&["--slowlog-log-slower-than", "0"]));
    let mut client = group.connect().after(&["SET traced 1"]);
    let address = client.client.local_address().expect("an address");
    let (primary, entry) = (group.primary(0), group.nodes.endpoint(group.witness));
    let mut operator = group.direct(primary);
    operator.check_contains("SLOWLOG GET -1", &format!("[SET, traced, 1], {address}"));
    operator.check_contains("CLIENT LIST", &format!("addr={address} laddr={entry}"));
    for (node, metric) in [
        (group.witness, "almandine_endpoint_clients 1\n"),
        (
            group.witness,
            "almandine_endpoint_uncertain_batches_total 0\n",
        ),
        (primary, "almandine_forwarded_clients 1\n"),
    ] {
        group.nodes.wait(metric, |_| {
            let mut http = TcpStream::connect(group.http[node]).expect("the HTTP port");
            http.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")
                .expect("a request");
            let mut text = String::new();
            http.read_to_string(&mut text).expect("a response");
            text.contains(metric)
        });
    }
    let status = Tool::almandine().args(["status", "--node", &group.nodes.host_port(primary)]);
    let status = status.run(b"").out;
    let line = format!("1 on {}", group.nodes.host_port(group.witness));
    assert!(status.contains(&line), "{status}");
    operator.check(&format!("CLIENT KILL ADDR {address}"), "1");
    client.check_closed();
}

#[test]
fn status_reports_a_replica_that_could_not_serve_the_endpoint() {
    let mut group = Deployment::group(durable(&[]));
    let replica = group.replica(0);
    group.nodes.kill(replica);
    group
        .nodes
        .restart_with(replica, &["--endpoint-port", "0"])
        .expect("a restart");
    let address = group.nodes.host_port(replica);
    let status = |wait| {
        Tool::almandine()
            .args(["status", "--node", &address, "--wait", wait])
            .run(b"")
    };
    status("30").success();
    let _client = group.connect().after(&["PING"]);
    let report = status("0").out;
    let expected = format!("degraded: the clients of the endpoint cannot be served by {address}");
    assert!(report.starts_with(&expected), "{report}");
}
