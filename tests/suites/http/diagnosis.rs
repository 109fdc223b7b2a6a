//! The causes of slowness: `/diagnosis.json`, the console's panels, and DIAGNOSE.

use std::net::SocketAddr;

use almandine_probe::free_port;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Browser, wait_until};
use almandine_tests::resp::Client;
use serde_json::Value;

use super::console::{assert_fits, three_shards, wait_for_text};
use super::{HttpNode, TIMEOUT, cluster, get, localhost};

/// `default:root` and `ops:secret`.
const ROOT: &str = "Authorization: Basic ZGVmYXVsdDpyb290\r\n";
const OPS: &str = "Authorization: Basic b3BzOnNlY3JldA==\r\n";

#[track_caller]
fn call(client: &mut Client, line: &str) -> String {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply.text().unwrap_or_default()
}

/// Returns the `field` of each map in a reply of DIAGNOSE.
fn diagnosed(client: &mut Client, subcommand: &str, field: &str) -> Vec<String> {
    let reply = client.call(&["DIAGNOSE", subcommand]).expect("a reply");
    let mut rows = reply.elements().expect("an array");
    if subcommand == "BIGKEYS" {
        rows = rows.pop().and_then(|it| it.elements()).expect("keys");
    }
    let values = rows.into_iter().map(|row| {
        let row = row.elements().expect("a map");
        let name = Some(field.as_bytes());
        let pair = row.chunks(2).find(|pair| pair[0].bytes() == name);
        let value = &pair.expect("the field")[1];
        let number = value.integer().map(|it| it.to_string());
        number.or_else(|| value.text()).unwrap_or_default()
    });
    values.collect()
}

#[track_caller]
fn wait_for_big_keys(client: &mut Client, field: &str, expected: &[&str]) {
    let mut found = Vec::new();
    let holds = wait_until(TIMEOUT, || {
        found = diagnosed(client, "BIGKEYS", field);
        found == expected
    });
    assert!(holds, "{found:?}");
}

#[track_caller]
fn wait_for_diagnosis(
    http: SocketAddr,
    login: &str,
    mut condition: impl FnMut(&Value) -> bool,
) -> Value {
    let mut document = Value::Null;
    let holds = wait_until(TIMEOUT, || {
        let body = get(http, "/diagnosis.json", login).body;
        document = serde_json::from_str(&body).expect("valid JSON");
        condition(&document)
    });
    assert!(holds, "{document}");
    document
}

fn column<'a>(document: &'a Value, list: &str, field: &str) -> Vec<&'a str> {
    let rows = document[list].as_array().expect("a list");
    rows.iter().filter_map(|it| it[field].as_str()).collect()
}

fn log_as_slow(client: &mut Client, line: &str) {
    call(client, "CONFIG SET slowlog-log-slower-than 0");
    call(client, line);
    call(client, "CONFIG SET slowlog-log-slower-than -1");
}

/// Publishes more to `subscriber` than the socket's buffers hold. The subscriber must not read.
fn stall(subscriber: &mut Client, publisher: &mut Client, name: &str) {
    let unlimited = [
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "pubsub 0 0 0",
    ];
    assert!(!publisher.call(&unlimited).expect("a reply").is_error());
    call(subscriber, &format!("CLIENT SETNAME {name}"));
    call(subscriber, "SSUBSCRIBE news");
    let message = "x".repeat(1 << 20);
    for _ in 0..32 {
        let reply = publisher.call(&["SPUBLISH", "news", &message]);
        assert_eq!(reply.expect("a reply").integer(), Some(1));
    }
}

/// Starts a primary without an HTTP port, and a replica with one.
fn pair() -> (Cluster, SocketAddr) {
    let port = free_port().expect("a free port");
    let mut group = Plan::new().mode(ClusterMode::Group).start(1);
    group.call_ok(0, "SET app:big x");
    let seeds = group.seeds();
    group.add(&["--http-port", &port.to_string(), "--cluster-seeds", &seeds]);
    let http = localhost(port);
    group.wait("the replica", |_| get(http, "/replica", "").status == 200);
    (group, http)
}

#[test]
#[ignore = "needs Chromium"]
fn console_of_a_replica_shows_the_causes_on_the_primary_as_text() {
    let browser = &mut Browser::start();
    let (group, http) = pair();
    let (mut client, mut subscriber) = (group.client(0), group.client(0));
    let long = "w".repeat(300);
    call(
        &mut client,
        &format!("SETRANGE <img/src=big>{long} 3000000 x"),
    );
    stall(&mut subscriber, &mut client, "<img/src=client>");
    log_as_slow(&mut client, "ECHO <img/src=slow>");
    for request in [
        ["LPUSH", "app:big", "x"],
        ["EVAL", "return {err='<img/src=error> text'}", "0"],
    ] {
        assert!(client.call(&request).expect("a reply").is_error());
    }
    browser.visit(&format!("http://{http}/"));
    for (panel, text) in [
        ("#slow", "ECHO <img/src=slow>"),
        ("#big-keys li", "<img/src=big>"),
        ("#slow-clients", "<img/src=client>"),
        ("#errors", "WRONGTYPE"),
        ("#errors", "<img/src=error>"),
    ] {
        wait_for_text(browser, panel, text);
        wait_for_text(browser, panel, &group.host_port(0));
    }
    assert!(wait_until(TIMEOUT, || {
        call(&mut client, "GET <img/src=hot>");
        browser.value("document.querySelector('#hot-keys').textContent.includes('<img/src=hot>')")
            == true
    }));
    assert_eq!(browser.value("document.querySelectorAll('img').length"), 0);
    assert_fits(browser);

    call(
        &mut client,
        "ACL SETUSER default resetkeys ~app:* -client|list",
    );
    wait_for_text(browser, "#big-keys li", "app:big");
    wait_for_text(browser, "#diagnosis-gaps", "may not read");
    wait_for_text(browser, "#diagnosis-gaps", "CLIENT LIST");
    wait_for_text(browser, "#diagnosis-gaps", "arguments of slow commands");
    call(&mut client, "ACL SETUSER default -slowlog");
    wait_for_text(browser, "#diagnosis-gaps", "SLOWLOG GET");
    call(&mut client, "ACL SETUSER default -info");
    wait_for_text(browser, "#diagnosis-gaps", "does not accept");
    browser.wait_until("!document.querySelector('main').textContent.includes('<img')");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn the_owner_of_the_data_decides_what_each_viewer_sees() {
    let (group, http) = pair();
    let (mut primary, mut replica) = (group.client(0), group.client(1));
    let mut subscriber = group.client(0);
    call(&mut primary, "SETRANGE private 100000 x");
    stall(&mut subscriber, &mut primary, "stalled");
    log_as_slow(&mut primary, "ECHO argument");
    call(
        &mut replica,
        "CLUSTER SETTINGS LOCAL ACL SETUSER ops on >secret ~* +@all",
    );
    for client in [&mut replica, &mut primary] {
        call(client, "CONFIG SET masterauth root");
        call(client, "CLUSTER SETTINGS LOCAL ACL SETUSER default >root");
    }
    assert_eq!(get(http, "/diagnosis.json", "").status, 401);

    // The viewer with all permissions goes first each time, so that a cache would hold its data.
    let mut as_ops = |rules: &str| {
        call(
            &mut primary,
            &format!("CLUSTER SETTINGS LOCAL ACL SETUSER ops {rules}"),
        );
        wait_for_diagnosis(http, ROOT, |it| {
            call(&mut primary, "STRLEN private");
            column(it, "big_keys", "key") == ["private", "app:big"]
                && column(it, "hot_keys", "key").contains(&"private")
                && column(it, "clients", "name").contains(&"stalled")
        });
        wait_for_diagnosis(http, OPS, |it| it["nodes"][0]["outcome"] != "no_reply")
    };
    for rules in [
        "reset",
        "reset on >other ~* +@all",
        "reset on >secret ~* +@all -info",
    ] {
        let seen = as_ops(rules);
        assert_eq!(column(&seen, "nodes", "outcome")[0], "denied", "{rules}");
        for data in ["private", "app:big", "ECHO", "stalled"] {
            assert!(!seen.to_string().contains(data), "{rules}: {seen}");
        }
    }
    let seen = as_ops("reset on >secret %R~app:* %W~private +info +slowlog|get");
    assert_eq!(column(&seen, "big_keys", "key"), ["app:big"]);
    assert!(!column(&seen, "hot_keys", "key").contains(&"private"));
    assert!(column(&seen, "slow", "command").contains(&"ECHO"));
    assert!(!seen.to_string().contains("ECHO argument"), "{seen}");
    assert_eq!(column(&seen, "clients", "name"), [""; 0]);
    let seen = as_ops("%R~*");
    assert!(column(&seen, "slow", "command").contains(&"ECHO argument"));
    let seen = as_ops("+client|list");
    assert!(column(&seen, "clients", "name").contains(&"stalled"));
}

#[test]
fn a_confined_viewer_sees_no_other_keys_or_values_on_any_route() {
    let node = HttpNode::start(&[]);
    let mut client = node.node.client();
    call(&mut client, "SET app:own x");
    log_as_slow(&mut client, "SET payroll confidential");
    call(&mut client, "ACL SETUSER default >root");
    let json = ["/status.json", "/diagnosis.json"];
    let body = |path, login| get(node.http, path, login).body;
    assert!(wait_until(TIMEOUT, || {
        json.iter()
            .all(|it| body(it, ROOT).contains("confidential"))
            && body("/diagnosis.json", ROOT).contains("app:own")
    }));
    for rules in [
        "~app:*",
        "~app:* +slowlog|get +client|list",
        "~* db=1 +slowlog|get",
        "%W~* +slowlog|get",
    ] {
        let line = format!("ACL SETUSER ops reset on >secret +info {rules}");
        call(&mut client, &line);
        for path in ["/", "/metrics", json[0], json[1]] {
            let response = get(node.http, path, OPS);
            assert_eq!(response.status, 200, "{rules}: {path}");
            for data in ["payroll", "confidential"] {
                assert!(!response.body.contains(data), "{rules}: {path}");
            }
        }
        let sees_own_key = body("/diagnosis.json", OPS).contains("app:own");
        assert_eq!(sees_own_key, rules.starts_with("~app:*"), "{rules}");
    }
}

#[test]
fn open_console_hides_the_slow_log_from_a_default_user_that_may_not_read_it() {
    let node = HttpNode::start(&[]);
    log_as_slow(&mut node.node.client(), "ECHO argument");
    let shows = |path| node.get(path).body.contains("ECHO argument");
    let paths = ["/status.json", "/diagnosis.json"];
    assert!(wait_until(TIMEOUT, || paths.into_iter().all(shows)));
    node.call("ACL SETUSER default -slowlog|get");
    assert!(!paths.into_iter().any(shows));
}

#[test]
fn big_keys_of_all_shards_are_merged_and_a_lost_shard_is_named() {
    let (mut cluster, http) = three_shards();
    // The slots are 3300, 7365 and 15495.
    for (node, key) in ["b", "c", "a"].iter().enumerate() {
        let line = format!("SETRANGE {key} {} x", 10_000 << node);
        call(&mut cluster.client(node), &line);
    }
    wait_for_diagnosis(http, "", |it| {
        column(it, "big_keys", "key") == ["a", "c", "b"]
    });
    let lost = cluster.host_port(1);
    cluster.kill(1);
    let seen = wait_for_diagnosis(http, "", |it| column(it, "big_keys", "key") == ["a", "b"]);
    let nodes = seen["nodes"].as_array().expect("a list");
    let is_named = |it: &Value| it["node"] == *lost && it["outcome"] == "no_reply";
    assert!(nodes.iter().any(is_named), "{seen}");
}

#[test]
fn big_keys_come_from_the_new_primary_after_a_switchover() {
    let (cluster, ports) = cluster();
    let http = localhost(ports[2]);
    call(&mut cluster.client(0), "SETRANGE big 100000 x");
    wait_for_diagnosis(http, "", |it| {
        column(it, "big_keys", "node") == [cluster.host_port(0)]
    });
    cluster.call_ok(1, "CLUSTER FAILOVER");
    wait_for_diagnosis(http, "", |it| {
        column(it, "big_keys", "node") == [cluster.host_port(1)]
    });
}

#[test]
fn big_keys_follow_deletion_swaps_flushes_and_resyncs() {
    let (node, source) = (HttpNode::start(&[]), HttpNode::start(&[]));
    let client = &mut node.node.client();
    call(client, "SETRANGE string 100000 x");
    call(client, "HSET hash a 1 b 2 c 3");
    wait_for_big_keys(client, "key", &["string", "hash"]);
    wait_for_big_keys(client, "elements", &["", "3"]);
    call(client, "DEL string");
    assert_eq!(diagnosed(client, "BIGKEYS", "key"), ["hash"]);
    call(client, "SWAPDB 0 3");
    assert_ne!(diagnosed(client, "BIGKEYS", "db"), ["0"]);
    wait_for_big_keys(client, "db", &["3"]);
    call(client, "FLUSHALL");
    assert_eq!(diagnosed(client, "BIGKEYS", "key"), [""; 0]);

    call(client, "SET own 1");
    wait_for_big_keys(client, "key", &["own"]);
    source.call("SET copied 1");
    call(
        client,
        &format!("REPLICAOF 127.0.0.1 {}", source.node.address().port()),
    );
    wait_for_big_keys(client, "key", &["copied"]);
}

#[test]
fn measuring_leaves_cold_values_access_counters_and_hotkeys_sessions_alone() {
    let node = HttpNode::start(&[
        "--tier-dir",
        "tier",
        "--tier-spill-all",
        "yes",
        "--maxmemory-policy",
        "allkeys-lfu",
        "--lfu-log-factor",
        "0",
        "--lfu-decay-time",
        "0",
    ]);
    let client = &mut node.node.client();
    call(client, "HOTKEYS START METRICS 1 NET");
    call(client, &format!("SET cold {}", "x".repeat(5000)));
    call(client, "HOTKEYS STOP");
    let state = || {
        let info = node.call("INFO everything").text().expect("text");
        let counters = ["tier_keys:", "tier_reads:", "tier_blocking_reads:"];
        let lines = info
            .lines()
            .filter(|line| counters.iter().any(|it| line.starts_with(it)));
        (
            lines.collect::<String>(),
            node.call("OBJECT FREQ cold"),
            node.call("HOTKEYS GET"),
        )
    };
    let before = state();
    assert!(before.0.contains("tier_keys:1"), "{before:?}");
    wait_for_big_keys(client, "cold", &["1"]);
    let seen = wait_for_diagnosis(node.http, "", |it| {
        column(it, "big_keys", "key") == ["cold"]
    });
    assert_eq!(seen["big_keys"][0]["is_cold"], true);
    assert_eq!(state(), before);
    call(client, "HOTKEYS START METRICS 1 CPU");
}

#[test]
fn diagnose_shows_only_what_the_user_may_read() {
    let node = HttpNode::start(&["--command-threads", "2", "--thread-busy-limit", "0"]);
    let (admin, ops) = (&mut node.node.client(), &mut node.node.client());
    call(admin, "ACL SETUSER ops on >secret ~app:* db=0 +diagnose");
    call(ops, "AUTH ops secret");
    assert!(wait_until(TIMEOUT, || {
        for line in [
            "SET app:1 x",
            "SET private x",
            "SELECT 1",
            "SET app:2 x",
            "SELECT 0",
        ] {
            call(admin, line);
        }
        ["HOTKEYS", "BIGKEYS"].map(|it| diagnosed(admin, it, "key").len()) == [3, 3]
    }));
    assert_eq!(diagnosed(ops, "BIGKEYS", "key"), ["app:1"]);
    assert!(wait_until(TIMEOUT, || {
        call(admin, "GET app:1");
        diagnosed(ops, "HOTKEYS", "key") == ["app:1"]
    }));
    assert!(ops.line("DIAGNOSE CLIENTS").expect("a reply").is_error());
    call(admin, "ACL SETUSER ops +client|list");
    call(ops, "DIAGNOSE CLIENTS");
}
