//! What an application on the endpoint needs, sees and may do beside the others.

use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::info_field;

use super::{direct, endpoint, operate, start, with_databases};
use crate::endpoint::connection::Connection;
use crate::fixture::TIMEOUT;
use crate::standby::fixture::{Site, plan};

pub(super) const TOLERATES_SCRIPTS: [&str; 4] = [
    "--busy-reply-threshold",
    "50",
    "--cluster-stall-timeout",
    "60000",
];

/// Keeps `node` busy until SCRIPT KILL.
pub(super) fn start_endless_script(site: &mut Site, node: usize) -> Connection {
    site.allow_warning("Slow script detected");
    site.allow_warning("Script killed");
    let mut client = direct(site, node, 0);
    let mut other = direct(site, node, 0);
    client.send("EVAL 'while true do end' 0");
    site.wait("BUSY", |_| other.call("PING").starts_with("-BUSY"));
    client
}

/// Opens connections to database 3 through the second node, and uses commands without keys.
fn check_independent(cluster: &Site) {
    let mut client = Connection::open(cluster.endpoint(1));
    client.send_together(&["CLIENT SETNAME app", "SELECT 3", "SET key 1"]);
    assert_eq!([(); 3].map(|()| client.receive()), ["OK"; 3]);
    client.check("PING", "PONG");
    client.check_contains("INFO", "db3:keys=1");
    client.check_contains("CLIENT LIST", "name=app");
    let digest = client.call("SCRIPT LOAD 'return 7'");
    client.check(&format!("EVALSHA {digest} 0"), "7");
    let mut subscriber = Connection::open(cluster.endpoint(1)).after(&["SELECT 3"]);
    subscriber.check("SUBSCRIBE news", "[subscribe, news, 1]");
    client.call("PUBLISH news hello");
    assert_eq!(subscriber.receive(), "[message, news, hello]");
}

#[test]
fn a_whole_database_needs_no_other_shard_whether_that_is_busy_or_down() {
    let mut cluster = Site::cluster(with_databases().args(&TOLERATES_SCRIPTS), 3, 0, 0);
    operate(
        &cluster,
        &format!("database whole 3 --wait --on {}", cluster.id(1)),
    );
    let mut killer = direct(&cluster, 0, 0);
    let mut script = start_endless_script(&mut cluster, 0);
    check_independent(&cluster);
    killer.check("SCRIPT KILL", "OK");
    script.receive();
    let mut sharded = Connection::open(cluster.endpoint(1)).after(&["PING"]);
    cluster.kill(0);
    check_independent(&cluster);
    cluster.wait("SCRIPT LOAD", |_| {
        !sharded.call("SCRIPT LOAD 'return 8'").starts_with('-')
    });
}

#[test]
fn writes_behind_a_select_wait_for_a_busy_shard_and_stay_in_their_database() {
    let mut cluster = start(with_databases().args(&TOLERATES_SCRIPTS), 0);
    let mut killer = direct(&cluster, 1, 0);
    let _script = start_endless_script(&mut cluster, 1);
    let mut client = Connection::open(cluster.endpoint(0));
    // In database 0, this key would be on the idle shard.
    client.send_together(&["SELECT 3", "SET b 1"]);
    killer.check_contains("PING", "BUSY");
    killer.check("SCRIPT KILL", "OK");
    assert_eq!([client.receive(), client.receive()], ["OK", "OK"]);
    endpoint(&cluster, 3).check("GET b", "1");
}

#[test]
fn info_and_client_list_describe_the_shard_of_a_whole_database() {
    let cluster = start(with_databases(), 0);
    endpoint(&cluster, 1).check("SET key 1", "OK");
    let (mut worker, mut client) = (endpoint(&cluster, 3), endpoint(&cluster, 3));
    worker.send("BRPOP jobs 0");
    cluster.wait("the worker", |_| {
        client.call("CLIENT LIST").contains("flags=b")
    });
    for line in ["INFO", "INFO all"] {
        assert_eq!(info_field(&client.call(line), "blocked_clients"), Some("1"));
    }
    client.check_contains("INFO keyspace", "db1:keys=1");
    client.check("CONFIG GET databases", "[databases, 4]");
}

#[test]
fn a_publish_does_not_overtake_a_subscribe_that_waits_in_the_entry_node() {
    let group = Site::group(plan().endpoints(), 2);
    let primary = group.having("role", "master")[0];
    let open = || Connection::open(group.endpoint(1 - primary)).after(&["PING"]);
    let (mut subscriber, mut publisher) = (open(), open());
    subscriber.check("SUBSCRIBE inbox", "[subscribe, inbox, 1]");
    for round in 0..20 {
        let lines = ["a", "b", "c", "room"].map(|name| format!("SUBSCRIBE {name}{round}"));
        subscriber.send_together(&lines.each_ref().map(String::as_str));
        // The entry node has read all four by now.
        subscriber.receive();
        publisher.check(&format!("PUBLISH room{round} hello"), "1");
        let last = [(); 4].map(|()| subscriber.receive());
        assert_eq!(last[3], format!("[message, room{round}, hello]"));
    }
}

/// Returns the ACL SETUSER of the guide.
fn recipe() -> String {
    let guide = include_str!("../../../docs/guides/databases.md");
    let start = guide
        .find("ACL SETUSER shop")
        .expect("the guide has a recipe");
    guide[start..].lines().next().unwrap().to_owned()
}

#[test]
fn the_recipe_of_the_guide_confines_an_application() {
    let cluster = start(with_databases(), 0);
    let library = "FUNCTION LOAD \"#!lua name=other\\nredis.register_function('f', function() return 1 end)\"";
    endpoint(&cluster, 0).after(&[library, &recipe()]);
    let mut app = Connection::open(cluster.endpoint(1));
    cluster.wait("the user", |_| app.call("AUTH shop PASSWORD") == "OK");
    let mut app = app.after(&[
        "SELECT 3",
        "SET key 1",
        "KEYS *",
        "INFO",
        "CLIENT SETNAME shop",
        "SCRIPT LOAD 'return 1'",
        "EVAL 'return 1' 0",
        "FCALL f 0",
        "PUBLISH shop:news 1",
        "FLUSHDB",
    ]);
    for line in [
        "SELECT 1",
        "FLUSHALL",
        "SWAPDB 3 1",
        "COPY key key DB 1",
        "FUNCTION DELETE other",
        "FUNCTION FLUSH",
        "FUNCTION LOAD REPLACE x",
        "FUNCTION RESTORE x",
        "FUNCTION DUMP",
        "FUNCTION LIST WITHCODE",
        "FUNCTION KILL",
        "SCRIPT FLUSH",
        "SCRIPT KILL",
        "CLIENT KILL TYPE normal",
        "CLIENT UNBLOCK 1",
        "CONFIG SET database-maxmemory ''",
        "FT.DROPINDEX other",
        "PUBLISH other 1",
        "PUBSUB CHANNELS",
        "PSUBSCRIBE *",
        "MONITOR",
    ] {
        app.check_contains(line, "-NOPERM");
    }
    app.check_contains("EVAL 'redis.call(\"SELECT\", 1)' 0", "ACL");
}

#[test]
fn a_confined_user_learns_no_key_names_of_other_databases_and_denials_name_the_database() {
    let args = ["--audit-log", "audit.jsonl"];
    let node = TestNode::start_with(&args);
    let mut admin = Connection::open(node.address());
    admin.check("ACL SETUSER app on >p ~app:* +@all db=3", "OK");
    let login = ["HELLO 3 AUTH app p", "SELECT 3", "CLIENT TRACKING ON BCAST"];
    let mut app = Connection::open(node.address()).after(&login);
    admin.after(&["SET app:secret 1", "SELECT 3", "SET app:own 1"]);
    assert_eq!(app.receive(), ">[invalidate, [app:own]]");

    app.check_contains("GET other", "NOPERM");
    let names_database = wait_until(TIMEOUT, || {
        let log = std::fs::read_to_string(node.dir().join("audit.jsonl")).unwrap();
        log.lines()
            .any(|it| it.contains("\"denial\"") && it.contains("\"db\":3"))
    });
    assert!(names_database);
}
