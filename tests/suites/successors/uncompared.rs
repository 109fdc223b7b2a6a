//! A successor that has not been compared reports no defects, and must not count as fit.

use almandine_tests::process::Proxy;
use almandine_tests::resp::Value;

use crate::fixture::{assert_refused, exit_code, join, run, wait_for_status, wait_until_healthy};
use crate::standby::fixture::{Site, plan};

/// Makes other nodes reach the data port of node 0 through a proxy.
fn announce_proxy(site: &Site) -> Proxy {
    let proxy = Proxy::to(site.address(0));
    let port = proxy.address().port();
    site.order(0, &format!("CONFIG SET cluster-announce-port {port}"));
    site.wait("the new address", |_| {
        let members = site.call(0, "CLUSTER VOTERS").elements();
        let members = members.and_then(|mut it| it.pop()?.elements());
        let mut lines = members.iter().flatten().filter_map(Value::text);
        lines.any(|it| it.contains(&format!(":{port} ")))
    });
    proxy
}

fn has(bytes: &[u8], word: &str) -> bool {
    bytes.windows(word.len()).any(|it| it == word.as_bytes())
}

#[track_caller]
fn wait_for_printed(site: &Site, line: &str, text: &str) {
    site.wait(text, |_| {
        let output = run(site.port(0), line);
        eprintln!("{output:?}");
        output.out.contains(text) || output.err.contains(text)
    });
}

#[test]
fn a_switch_is_refused_until_the_active_site_has_polled_its_new_standby() {
    let (active, standby) = (Site::group(plan().endpoints(), 1), Site::group(plan(), 1));
    let proxy = announce_proxy(&standby);
    // Only polls and rehearsals of the active site use these words.
    proxy.hold_new_connections(|bytes, _| has(bytes, "SITELINK"));
    standby.follow(&active.host_port(0));
    assert_eq!(active.field(0, "site_unpaired_shards"), "1");
    let early = run(active.port(0), "standby switch --dry-run");
    assert_eq!(exit_code(&early), Some(1), "{early:?}");

    proxy.resume();
    wait_for_printed(&active, "standby switch --dry-run", "has no endpoint-port");
}

#[test]
fn a_switch_is_refused_until_the_standby_has_its_copy() {
    let [active, mut standby] = [(); 2].map(|()| Site::group(plan(), 1));
    standby.allow_warning("Cannot replicate from the primary");
    let proxy = announce_proxy(&active);
    proxy.hold_new_connections(|bytes, _| has(bytes, "PSYNC"));
    let source = active.host_port(0);
    standby.order(0, &format!("CLUSTER STANDBY FOLLOW {source}"));
    active.wait("the pairing", |_| {
        active.field(0, "site_unpaired_shards") == "0"
    });
    let line = "standby switch --dry-run";
    assert_refused(active.port(0), line, "has not been compared");

    proxy.resume();
    wait_for_printed(&active, line, "Dry run");
}

#[test]
fn a_replica_that_could_not_be_compared_is_promoted_only_by_force() {
    let mut group = Site::group(plan(), 1);
    group.allow_warning("This node has a defect");
    // Of two empty nodes, either could become the primary.
    group.write("SET key value");
    let proxy = announce_proxy(&group);
    proxy.hold_new_connections(|bytes, _| has(bytes, "capabilities"));
    let replica = join(&mut group, 0, &[]);
    group.wait("the sync", |_| {
        group.field(replica, "master_link_status") == "up"
    });
    wait_for_printed(&group, "failover --dry-run", "could not be compared");
    run(group.port(0), "failover --dry-run --force").success();

    proxy.resume();
    wait_for_printed(&group, "failover --dry-run", "Dry run");
}

#[test]
fn a_standby_reports_endpoint_clients_that_the_active_site_cannot_serve() {
    let (mut first, second) = (Site::group(plan().endpoints(), 1), Site::group(plan(), 1));
    first.allow_warning("Cannot forward requests to the other site");
    second.follow(&first.host_port(0));
    wait_for_printed(&first, "standby switch --dry-run", "has no endpoint-port");
    let refusal = first.call(0, "CLUSTER STANDBY SWITCH").text();
    assert!(refusal.is_some_and(|it| it.contains("not fit to take over")));
    wait_for_printed(&first, "standby switch --force", "Switched in");
    wait_until_healthy(first.port(0), 1);

    let _client = std::net::TcpStream::connect(first.endpoint(0)).expect("the port is open");
    let status = wait_for_status(first.port(0), |it| it["health"] == "degraded");
    let summary = status["summary"].to_string();
    assert!(
        summary.contains("active site has no endpoint-port"),
        "{summary}"
    );
    wait_for_printed(&first, "standby switch", "Switched in");
    wait_for_status(first.port(0), |it| it["site"]["role"] == "active");
}
