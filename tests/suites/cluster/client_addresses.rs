//! `cluster-announce-client-*`.

use almandine_tests::cluster::Plan;
use almandine_tests::process::Tool;

#[test]
fn only_clients_get_the_client_address_and_it_survives_a_restart() {
    let mut cluster = Plan::new()
        .args(&["--appendonly", "yes"])
        .start_shards(3, 0);
    cluster.call_ok(0, "CONFIG SET cluster-announce-client-ipv4 127.0.0.9 cluster-announce-client-ipv6 ::1 cluster-announce-client-port 7");
    let redirects_to = |cluster: &almandine_tests::cluster::Cluster, address: &str| {
        cluster.wait("the redirect", |it| {
            it.call(1, "GET b").text() == Some(format!("MOVED 3300 {address}"))
        });
    };
    redirects_to(&cluster, "127.0.0.9:7");
    cluster.kill(1);
    cluster.restart(1).expect("the node starts");
    redirects_to(&cluster, "127.0.0.9:7");
    assert!(
        cluster
            .call(1, "CLUSTER NODES")
            .text()
            .is_some_and(|it| it.contains(" 127.0.0.9:7@"))
    );
    cluster.wait("the defect", |_| {
        let status = Tool::almandine().args(["status", "-n", &cluster.host_port(1)]);
        let report = status.run(b"").out;
        report.starts_with("degraded")
            && report.contains("address for clients (port 7 of 127.0.0.9)")
    });
    cluster.call_ok(0, "CONFIG SET cluster-check-client-address no");
    let status = Tool::almandine().args(["status", "--wait=60", "-n", &cluster.host_port(1)]);
    assert!(status.run(b"").success().contains(&cluster.host_port(0)));
    // The parameters were not saved.
    cluster.kill(0);
    cluster.restart(0).expect("the node starts");
    redirects_to(&cluster, &cluster.host_port(0));
}
