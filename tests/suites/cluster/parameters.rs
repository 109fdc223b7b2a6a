//! Parameters and options of cluster mode. Tests with one node also run on Redis.

use std::fs;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, Tool, wait_until};
use almandine_tests::resp::Value;

use crate::cluster::fixture::{TIMEOUT, error, pair, replication, shard};

fn start(server: Server, args: &[&str]) -> ServerProcess {
    let bus_port = free_port().expect("a free port").to_string();
    let builder =
        ServerBuilder::new(server).args(["--cluster-enabled", "yes", "--cluster-port", &bus_port]);
    let node = builder.args(args).run().expect("a server");
    assert_eq!(call(&node, "CLUSTER ADDSLOTSRANGE 0 16000"), Value::ok());
    node
}

fn call(node: &ServerProcess, line: &str) -> Value {
    node.client().line(line).expect("a reply")
}

fn contains(reply: &Value, text: &str) -> bool {
    match reply {
        Value::Array(elements) => elements.iter().any(|it| contains(it, text)),
        _ => reply.text().is_some_and(|it| it.contains(text)),
    }
}

fn check_config_file_path(server: Server) {
    let dir = Directory::new();
    let path = dir.path("nodes-1.conf").display().to_string();
    let mut node = start(server, &["--cluster-config-file", &path]);
    let id = call(&node, "CLUSTER MYID").text().expect("an ID");
    let is_written = || fs::read_to_string(&path).is_ok_and(|text| text.contains(&id));
    assert!(wait_until(TIMEOUT, is_written));
    // The check must work on a copy: the running node has locked the original.
    let check = Tool::almandine().args([
        "--check-config",
        "--cluster",
        "--cluster-config-file",
        &path,
        "--dir",
    ]);
    check.args([node.dir()]).run(b"").success();
    node.kill();
    node.restart(&[]);
    assert_eq!(call(&node, "CLUSTER MYID").text(), Some(id));
}

#[test]
fn cluster_config_file_may_be_a_path() {
    check_config_file_path(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 8"]
fn cluster_config_file_may_be_a_path_in_redis_too() {
    check_config_file_path(Server::newest_redis());
}

fn check_own_entry(server: Server) {
    let node = start(server, &[]);
    let mut client = node.client();
    for (setting, query, expected) in [
        ("announce-hostname one.test", "NODES", ",one.test"),
        ("announce-hostname two.test", "SLOTS", "two.test"),
        ("announce-hostname three.test", "SHARDS", "three.test"),
        ("announce-port 7", "NODES", ":7@"),
        ("replica-no-failover yes", "NODES", "master,nofailover "),
        ("replica-no-failover no", "NODES", "master "),
    ] {
        let requests = format!("CONFIG SET cluster-{setting}\r\nCLUSTER {query}\r\n");
        client.send_raw(requests.as_bytes()).expect("a connection");
        assert_eq!(client.receive().expect("a reply"), Value::ok());
        let reply = client.receive().expect("a reply");
        assert!(contains(&reply, expected), "{setting}: {reply:?}");
    }
}

#[test]
fn own_entry_follows_config_set_at_once() {
    check_own_entry(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 8"]
fn own_entry_follows_config_set_at_once_in_redis_too() {
    check_own_entry(Server::newest_redis());
}

#[test]
fn primary_shows_nofailover_of_its_replica() {
    let cluster = pair(&[]);
    for (value, flags) in [("yes", " slave,nofailover "), ("no", " slave ")] {
        cluster.call_ok(
            1,
            &format!("CONFIG SET cluster-replica-no-failover {value}"),
        );
        let is_shown = || contains(&cluster.call(0, "CLUSTER NODES"), flags);
        assert!(wait_until(TIMEOUT, is_shown), "{flags}");
    }
}

#[test]
fn cluster_replica_priority_ranks_equal_replicas() {
    let mut cluster = shard(2, &[]);
    // Without the parameter, the lower ID would win.
    let mut replicas = [1, 2];
    replicas.sort_by_key(|&it| cluster.id(it));
    let [ranked_last, preferred] = replicas;
    cluster.call_ok(0, "CONFIG SET repl-ping-replica-period 3600");
    cluster.call_ok(ranked_last, "CONFIG SET cluster-replica-priority 1");
    let mut client = cluster.client(0);
    assert_eq!(client.line("SET k v").expect("a reply"), Value::ok());
    assert_eq!(client.line("WAIT 2 0").expect("a reply"), Value::Integer(2));
    cluster.kill(0);
    cluster.wait("a promotion", |it| {
        replicas
            .iter()
            .any(|&node| replication(it, node, "role") == "master")
    });
    assert_eq!(replication(&cluster, preferred, "role"), "master");
}

#[test]
fn member_needs_a_restart_to_change_its_port() {
    let node = start(Server::Almandine, &[]);
    let reply = call(&node, "CONFIG SET port 0");
    assert!(
        matches!(&reply, Value::Error(text) if text.ends_with(b"replication group")),
        "{reply:?}"
    );
}

fn check_hot_keys_of_slots(server: Server) {
    let node = start(server, &["--cluster-require-full-coverage", "no"]);
    let track = |slots| call(&node, &format!("HOTKEYS START METRICS 1 NET SLOTS {slots}"));
    for (slots, reason) in [
        ("0", "SLOTS count must be between 1 and 16384"),
        ("2 1", "not enough slot numbers provided"),
        ("1 16384", "Invalid or out of range slot"),
        ("2 1 1", "duplicate slot number"),
        ("1 16200", "slot 16200 not handled by this node"),
        ("1 1 SLOTS 1 2", "SLOTS parameter already specified"),
    ] {
        assert_eq!(track(slots), error(format!("ERR {reason}")));
    }
    assert!(wait_until(TIMEOUT, || !call(&node, "SET a 1").is_error()));
    // Key `a` is in slot 15495.
    assert_eq!(track("3 15495 2 1 COUNT 5"), Value::ok());
    for line in ["SET a 1", "SET b 1", "HOTKEYS STOP"] {
        assert_eq!(call(&node, line), Value::ok());
    }
    let elements = |value: &Value| value.clone().elements().expect("an array");
    let report = elements(&elements(&call(&node, "HOTKEYS GET"))[0]);
    let field = |name: &str| {
        let at = report
            .iter()
            .position(|it| it.bytes() == Some(name.as_bytes()));
        &report[at.expect(name) + 1]
    };
    let ranges = [vec![1, 2], vec![15495]]
        .map(|range| Value::Array(range.into_iter().map(Value::Integer).collect()));
    assert_eq!(elements(field("selected-slots")), ranges);
    let ranking = elements(field("by-net-bytes"));
    assert_eq!((ranking.len(), ranking[0].text()), (2, Some("a".into())));
    assert_eq!(*field("net-bytes-all-commands-selected-slots"), ranking[1]);
}

#[test]
fn hotkeys_ranks_only_the_selected_slots() {
    check_hot_keys_of_slots(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 8"]
fn hotkeys_ranks_only_the_selected_slots_in_redis_too() {
    check_hot_keys_of_slots(Server::newest_redis());
}
