//! The console, in headless Chromium and as JSON.

use std::net::SocketAddr;

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::exposition::Exposition;
use almandine_tests::process::{Browser, Directory, wait_until};
use serde_json::Value;

use super::{HttpNode, TIMEOUT, cluster, get, localhost};
use crate::fixture::{path, run, start_group, with_role};

#[track_caller]
pub(super) fn wait_for_text(browser: &mut Browser, selector: &str, text: &str) {
    browser.wait_until(&format!(
        "document.querySelector({selector:?})?.textContent.includes({text:?})"
    ));
}

#[track_caller]
fn wait_for_keys(browser: &mut Browser, count: &str) {
    browser.wait_until(&format!(
        "document.querySelector('#total-keys dd')?.textContent === '{count}'"
    ));
}

#[track_caller]
pub(super) fn assert_fits(browser: &mut Browser) {
    for width in [400, 1400] {
        browser.resize(width);
        browser.wait_until(&format!("innerWidth === {width}"));
        let widest = browser.value("document.documentElement.scrollWidth");
        assert!(widest.as_u64() <= Some(width.into()), "{widest} at {width}");
    }
}

/// Waits until the `deployment` object of the status satisfies `condition`.
#[track_caller]
fn wait_for_deployment(http: SocketAddr, condition: impl Fn(&Value) -> bool) {
    let mut status = Value::Null;
    let holds = wait_until(TIMEOUT, || {
        status = serde_json::from_str(&get(http, "/status.json", "").body).expect("valid JSON");
        condition(&status["deployment"])
    });
    assert!(holds, "{status}");
}

fn count_nodes(deployment: &Value, condition: impl Fn(&Value) -> bool) -> usize {
    let nodes = deployment["nodes"].as_array().expect("a list of nodes");
    nodes.iter().filter(|node| condition(node)).count()
}

/// Starts three voting primaries, of which only the first has an HTTP port.
pub(super) fn three_shards() -> (Cluster, SocketAddr) {
    let port = free_port().expect("a free port");
    let plan = Plan::new().args(&["--cluster-require-full-coverage", "yes"]);
    let mut cluster = plan.start(0);
    cluster.add(&["--http-port", &port.to_string()]);
    for zone in ["west", "<i>east</i>"] {
        let node = cluster.add(&["--availability-zone", zone]);
        cluster.meet(node, 0);
    }
    cluster.wait_for_topology("all nodes have joined", |it| it.nodes.len() == 3);
    for (node, slots) in ["0 4999", "5000 9999", "10000 16383"].iter().enumerate() {
        cluster.call_ok(node, &format!("CLUSTER ADDSLOTSRANGE {slots}"));
    }
    cluster.wait_until_ok();
    let http = localhost(port);
    wait_for_deployment(http, |it| {
        count_nodes(it, |node| node["vote"] != "learner") == 3
    });
    (cluster, http)
}

#[test]
#[ignore = "needs Chromium"]
fn console_shows_a_healthy_cluster_a_migration_and_a_lost_shard() {
    let browser = &mut Browser::start();
    let (mut cluster, http) = three_shards();
    cluster.fill("key", 0..1200);
    browser.visit(&format!("http://{http}/"));
    wait_for_text(browser, "#health", "Healthy");
    wait_for_keys(browser, "1,200");
    wait_for_text(browser, "#nodes", "<i>east</i>");
    wait_for_text(browser, "#slots-note", "16,384 of 16,384");
    wait_for_text(browser, "#summary", "The ack-mode is async");
    wait_for_text(browser, "#safety", "No failure is tolerated");
    wait_for_text(browser, "#safety", "No complete backup");
    let dir = Directory::new();
    run(cluster.port(0), &format!("backup {}", path(&dir, "backup"))).success();
    wait_for_text(browser, "#safety", "Last backup: ");
    assert_eq!(
        browser.value("document.querySelectorAll('#nodes a').length"),
        0
    );
    browser.value("document.querySelector('th.number button').click()");
    wait_for_text(browser, "#nodes tr:first-child", "6,384");
    let background = "getComputedStyle(document.body).backgroundColor";
    let [light, dark] = ["light", "dark"].map(|scheme| {
        browser.set_color_scheme(scheme);
        browser.value(background)
    });
    assert_ne!(light, dark);

    // The pause keeps the migration running.
    cluster.call_ok(2, "CLIENT PAUSE 600000 WRITE");
    let target = cluster.id(2);
    cluster.call_ok(
        1,
        &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 9000 9999 NODE {target}"),
    );
    wait_for_text(browser, "#transfers", "Migration of 1,000 slots");
    wait_for_text(browser, "#slots .moving", "9000–9999");
    assert_fits(browser);
    cluster.call_ok(2, "CLIENT UNPAUSE");
    wait_for_text(browser, "#events", "completed");
    browser.wait_until("document.querySelector('#transfers-section').hidden");

    cluster.kill(1);
    wait_for_text(browser, "#health", "Unavailable");
    wait_for_text(browser, "#problems", "is down, which affects 4,000 slots");
    wait_for_text(browser, "#slots .bad", "5000–8999");
    wait_for_text(browser, "#problems", "CLUSTERDOWN");
    wait_for_text(browser, "#nodes", "west");
    wait_for_text(browser, "#commands", "lost its connection");
    browser.value("filter.value = 'east'; filter.dispatchEvent(new Event('input'))");
    wait_for_text(browser, "#nodes-note", "1 of 3 match");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn group_members_report_their_latency_over_the_bus() {
    let port = free_port().expect("a free port");
    let mut group = Plan::new().mode(ClusterMode::Group).start(1);
    let seeds = group.seeds();
    group.add(&["--http-port", &port.to_string(), "--cluster-seeds", &seeds]);
    wait_for_deployment(localhost(port), |it| {
        group.call(0, "PING");
        let reports = |node: &Value| node["is_self"] == false && node["latency"]["p99"].is_number();
        it["health"] == "healthy" && count_nodes(it, reports) == 1
    });
}

#[test]
fn console_and_status_name_the_same_tolerated_failures() {
    let port = free_port().expect("a free port");
    let mut group = start_group(2, &["--ack-mode", "durable", "--appendonly", "yes"]);
    let seeds = group.seeds();
    let viewer = group.add(&["--http-port", &port.to_string(), "--cluster-seeds", &seeds]);
    let wait_for_both = |group: &Cluster, part: &str| {
        wait_for_deployment(localhost(port), |it| {
            let shown = it["tolerance"].as_str().filter(|it| it.contains(part));
            shown.is_some_and(|it| run(group.port(viewer), "status").out.contains(it))
        });
    };
    wait_for_both(&group, "Survives the loss of any 1 node");
    wait_for_both(&group, "survive a crash and a failover");

    let primary = with_role(&group, "master")[0];
    group.call_ok(primary, "CONFIG SET min-replicas-to-write 2");
    wait_for_both(&group, "needs 2 replicas to accept writes");
    group.call_ok(primary, "CONFIG SET min-replicas-to-write 0");

    let other = 1 - primary;
    group.call_ok(other, "CONFIG SET replica-priority 0");
    group.call_ok(viewer, "CONFIG SET cluster-replica-no-failover yes");
    wait_for_both(&group, "has 0 replicas that can take over");
    group.call_ok(viewer, "CONFIG SET cluster-replica-no-failover no");
    group.kill(other);
    wait_for_both(&group, "the quorum needs 2 of 3 voters, and has 2");
}

#[test]
fn console_metrics_and_probes_show_a_replica_that_differs() {
    let port = free_port().expect("a free port");
    let mut group = Plan::new().mode(ClusterMode::Group).start(1);
    group.allow_warning("differs from its primary");
    group.call_ok(0, "SET key value");
    let (seeds, http) = (group.seeds(), localhost(port));
    group.add(&["--http-port", &port.to_string(), "--cluster-seeds", &seeds]);
    let has_metric = |line| get(http, "/metrics", "").body.contains(line);
    group.wait("the replica", |_| get(http, "/replica", "").status == 200);
    assert!(has_metric("almandine_replica_mismatch 0"));
    group.call_ok(1, "CONFIG SET replica-auto-heal no");
    group.write_on_replica(1, &["DEL key"]);
    wait_for_deployment(http, |it| {
        it["health"] == "degraded" && it.to_string().contains("0 keys here and 1 on the primary")
    });
    group.wait("the metric", |_| has_metric("almandine_replica_mismatch 1"));
    assert_eq!(get(http, "/replica", "").status, 503);

    group.call_ok(1, "CONFIG SET replica-auto-heal yes");
    group.wait("the healing", |_| get(http, "/replica", "").status == 200);
    wait_for_deployment(http, |it| {
        it["health"] == "degraded" && it.to_string().contains("VERIFY DISMISS")
    });
    assert!(has_metric("almandine_replica_mismatch 1"));
    group.call_ok(1, "REPLCONF VERIFY DISMISS");
    group.wait("the metric", |_| has_metric("almandine_replica_mismatch 0"));
}

#[test]
fn standalone_replica_is_unavailable_without_its_primary() {
    let (primary, replica) = (HttpNode::start(&[]), HttpNode::start(&[]));
    let port = primary.node.address().port();
    replica.call(&format!("REPLICAOF 127.0.0.1 {port}"));
    for http in [primary.http, replica.http] {
        wait_for_deployment(http, |it| {
            it["health"] == "healthy" && count_nodes(it, |_| true) == 2
        });
    }
    drop(primary);
    wait_for_deployment(replica.http, |it| it["health"] == "unavailable");
}

#[test]
#[ignore = "needs Chromium"]
fn console_tracks_failover() {
    let mut browser = Browser::start();
    let (mut cluster, ports) = cluster();
    browser.resize(1400);
    browser.visit(&format!("http://127.0.0.1:{}/", ports[1]));
    wait_for_text(&mut browser, "#readiness", "replica of");
    wait_for_keys(&mut browser, "0");
    let mut client = cluster.client(0);
    for n in 0..7 {
        client.line(&format!("SET k{n} v")).expect("a reply");
    }
    wait_for_keys(&mut browser, "7");
    let link = format!("#nodes a[href='http://127.0.0.1:{}/']", ports[2]);
    wait_for_text(&mut browser, &link, &cluster.host_port(2));

    // User input is rendered as text, never as HTML.
    let mut client = cluster.client(1);
    client
        .line("CONFIG SET slowlog-log-slower-than 0")
        .expect("a reply");
    client
        .call(&["CLIENT", "SETNAME", "<b>x</b>"])
        .expect("a reply");
    client
        .call(&[
            "ECHO",
            "<img src=x onerror=alert(1)><script>alert(2)</script>",
        ])
        .expect("a reply");
    browser.wait_until("document.querySelector('#slow').innerText.includes('<img src=x onerror=alert(1)><script>')");
    browser.wait_until("document.querySelector('#slow').innerText.includes('<b>x</b>')");
    assert_eq!(
        browser.value("document.querySelectorAll('#slow img, #slow script, #slow b').length"),
        0
    );
    assert_fits(&mut browser);

    cluster.kill(0);
    browser
        .wait_until("document.querySelector('#events').innerText.includes('process has exited')");
    wait_for_text(&mut browser, "#nodes", "down");
    wait_for_text(&mut browser, "#health", "Degraded");
    assert_eq!(browser.console_errors(), [""; 0]);

    // Restart the node that serves the page.
    cluster.kill(1);
    browser.wait_until("document.body.dataset.link === 'lost'");
    wait_for_text(&mut browser, "#health", "Unknown");
    cluster.restart(1).expect("the node starts again");
    browser.wait_until("document.body.dataset.link === 'live'");
    // The third node may learn of the failover only from the restarted one.
    cluster.wait("the third node to count the failover", |_| {
        let metrics = get(localhost(ports[2]), "/metrics", "").body;
        let metrics = Exposition::read(&metrics).unwrap_or_else(|error| panic!("{error}"));
        metrics.series[r#"almandine_failovers_total{cause="automatic"}"#] >= 1.0
    });
}

/// The HTTP thread and the command thread both need the peers' state and that of the replication link.
#[test]
fn reports_do_not_deadlock_with_cluster_commands() {
    let (cluster, http) = three_shards();
    let mut client = cluster.client(0);
    std::thread::scope(|scope| {
        let reports = scope.spawn(|| (0..500).for_each(|_| drop(get(http, "/healthz", ""))));
        while !reports.is_finished() {
            client
                .pipeline(&vec![vec!["CLUSTER", "INFO"]; 200])
                .expect("replies");
        }
    });
}

#[test]
#[ignore = "needs Chromium"]
fn the_console_shows_each_region_and_whether_its_loss_is_survived() {
    let plan = Plan::new().mode(ClusterMode::Group);
    let mut nodes = crate::failover::regions::start(plan, &["west", "east"], &[]);
    let port = free_port().expect("a free port");
    let witness = [
        "--region",
        "north",
        "--witness",
        "--http-port",
        &port.to_string(),
    ];
    crate::fixture::join(&mut nodes, 0, &witness);
    let mut browser = Browser::start();
    browser.visit(&format!("http://{}/", localhost(port)));
    wait_for_text(&mut browser, "#regions tr", "east (home)1 of 1");
    wait_for_text(&mut browser, "#regions tr", "ms to westsurvived");
    assert_fits(&mut browser);
    nodes.kill(0);
    wait_for_text(&mut browser, "#regions tr", "stops writes");
}

/// Starts a node whose database 2 has a limit, a key, one hit and two misses.
fn node_with_database() -> HttpNode {
    let node = HttpNode::start(&["--database-maxmemory", "2", "1mb"]);
    let mut client = node.node.client();
    for line in ["SELECT 2", "SET key v", "GET key", "GET a", "GET b"] {
        client.line(line).expect("a reply");
    }
    node
}

#[test]
fn the_metrics_have_the_limit_and_the_lookups_of_each_database() {
    let metrics = node_with_database().get("/metrics").body;
    for series in [
        "memory_max_bytes{db=\"db2\"} 1048576",
        "keyspace_hits_total{db=\"db2\"} 1",
        "keyspace_misses_total{db=\"db2\"} 2",
        "evicted_keys_total{db=\"db2\"} 0",
        "memory_used_bytes{db=\"db2\"}",
    ] {
        assert!(
            metrics.contains(&format!("almandine_db_{series}")),
            "{series}"
        );
    }
}

#[test]
#[ignore = "needs Chromium"]
fn the_console_shows_the_limit_and_the_lookups_of_each_database() {
    let (node, mut browser) = (node_with_database(), Browser::start());
    browser.visit(&format!("http://{}/", node.http));
    wait_for_text(&mut browser, "#databases", "Database 2");
    wait_for_text(
        &mut browser,
        "#databases",
        "MiB · 0 evicted · 1 hit · 2 misses",
    );
    assert_fits(&mut browser);
}
