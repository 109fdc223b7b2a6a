//! What the audit log records, and how it treats its outputs.

use std::fs;
use std::os::unix::net::UnixDatagram;

use almandine_probe::free_port;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Directory, TestNode, Tool, wait_until};
use almandine_tests::resp::info_field;
use serde_json::json;

use super::{AUDIT, AUDIT_FILE, TIMEOUT, assert_absent, has_fields, records, wait_for_record};
use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::{Deployment, Fault, durable, free_address};
use crate::fixture::{path, run};
use crate::http::{get, localhost};

fn start(args: &[&str]) -> (TestNode, Connection) {
    let node = TestNode::start_with(&[&AUDIT[..], args].concat());
    let client = Connection::open(node.address());
    (node, client)
}

fn counter(client: &mut Connection, name: &str) -> u64 {
    let info = client.call("INFO health");
    info_field(&info, name)
        .and_then(|it| it.parse().ok())
        .expect(name)
}

#[test]
fn mistyped_requests_leave_no_password() {
    let (node, mut client) = start(&[]);
    for request in [
        "AUTH s3cret app",
        "HELLO 3 AUTH s3cret app",
        "ACL SETUSER app on s3cret",
        "ACL SETUSER app (>s3cret)",
        "CONFIG SET requirepas s3cret",
        "MIGRATE 127.0.0.1 1 key x 1 AUTH s3cret",
    ] {
        client.check_contains(request, "-");
    }
    client.check("ACL SETUSER app on >s3cret <s3cret", "OK");
    client.check("CONFIG SET masterauth s3cret hz 20", "OK");
    let args = ["masterauth", "(redacted)", "hz", "20"];
    wait_for_record(node.dir(), &json!({"command": "config|set", "args": args}));
    wait_for_record(
        node.dir(),
        &json!({"command": "hello", "user": null, "reason": "unknown-user"}),
    );
    assert_absent(node.dir(), &["s3cret"]);
}

#[test]
fn commands_in_scripts_and_transactions_have_their_caller_and_result() {
    let (node, mut client) = start(&["--audit-categories", "write"]);
    client.check("ACL SETUSER app on nopass ~app:* +@all", "OK");
    let mut client = client.after(&["AUTH app x", "SET app:text v4lue", "GET app:text"]);
    client.check("EVAL \"return redis.call('flushall')\" 0", "OK");
    client.check_contains("EVAL \"return redis.call('get', 'other')\" 0", "-");
    client.after(&[
        "MULTI",
        "SET \"app:\\n{\" v4lue",
        "LPUSH \"app:\\n{\" v4lue",
        "EXEC",
    ]);
    let expected = [
        json!({"command": "set", "keys": ["app:text"], "context": null, "result": "ok"}),
        json!({"command": "flushall", "event": "flush", "context": "lua", "result": "ok"}),
        json!({"command": "get", "keys": ["other"], "context": "lua", "result": "denied", "reason": "key"}),
        json!({"command": "set", "keys": ["app:\\n{"], "context": "multi", "result": "ok"}),
        json!({"command": "lpush", "context": "multi", "result": "error", "reason": "WRONGTYPE"}),
    ];
    wait_for_record(node.dir(), &expected[4]);
    let found = records(node.dir());
    let found = Vec::from_iter(
        found
            .iter()
            .filter(|it| it["user"] == "app" && it["event"] != "login"),
    );
    assert!(
        found.len() == 5
            && found
                .iter()
                .zip(&expected)
                .all(|(it, fields)| has_fields(it, fields)),
        "{found:#?}"
    );
    assert_absent(node.dir(), &["v4lue"]);
}

#[test]
fn a_flood_of_failed_logins_is_merged_and_a_shutdown_writes_the_rest() {
    let (mut node, mut client) = start(&[]);
    client.pipeline(&vec!["AUTH default-2 wrong".to_owned(); 5000]);
    client.send("SHUTDOWN NOSAVE");
    assert!(node.wait_for_exit().is_some_and(|it| it.success()));
    let found = records(node.dir());
    let logins = Vec::from_iter(found.iter().filter(|it| it["event"] == "login"));
    assert!(logins.len() <= 202, "{}", logins.len());
    assert_eq!(
        logins
            .iter()
            .map(|it| it["count"].as_u64().unwrap_or(1))
            .sum::<u64>(),
        5000
    );
    assert!(found.iter().any(|it| it["command"] == "shutdown"));
    assert!(found.iter().zip(1..).all(|(it, seq)| it["seq"] == seq));
}

#[test]
fn the_file_is_rotated_at_its_limit_and_created_again_after_a_move() {
    let (node, mut client) = start(&["--audit-log-max-size", "20kb"]);
    client.pipeline(&vec!["FLUSHDB ASYNC".to_owned(); 2000]);
    client.check("SWAPDB 0 1", "OK");
    wait_for_record(node.dir(), &json!({"command": "swapdb"}));
    for name in [AUDIT_FILE, "audit.jsonl.1"] {
        let size = fs::metadata(node.dir().join(name)).expect(name).len();
        assert!(size < 40 << 10, "{name} has {size} bytes");
    }
    fs::rename(node.dir().join(AUDIT_FILE), node.dir().join("moved")).expect("move the file");
    client.check("SWAPDB 0 2", "OK");
    wait_for_record(node.dir(), &json!({"args": ["0", "2"]}));
    assert_eq!(records(node.dir()).len(), 1);
}

#[test]
fn records_that_cannot_be_written_are_counted_and_reported() {
    let (mut node, mut client) = start(&[]);
    node.allow_warning("Cannot write the audit log");
    let file = node.dir().join(AUDIT_FILE);
    assert!(wait_until(TIMEOUT, || {
        let _ = fs::remove_file(&file);
        fs::create_dir(&file).is_ok()
    }));
    client.pipeline(&vec!["FLUSHDB ASYNC".to_owned(); 7]);
    assert!(wait_until(TIMEOUT, || counter(
        &mut client,
        "audit_records_dropped"
    ) == 7));
    client.check_contains("INFO health", "has dropped audit records");
    fs::remove_dir(&file).expect("remove the directory");
    wait_for_record(node.dir(), &json!({"event": "dropped", "count": 7}));
}

#[test]
fn an_output_that_hangs_delays_no_command() {
    let dir = Directory::new();
    let pipe = path(&dir, "pipe");
    Tool::named("mkfifo").args([&pipe]).run(b"").success();
    let _never_read = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(&pipe)
        .expect("open the pipe");
    let node = TestNode::start_with(&["--audit-log", &pipe, "--audit-categories", "all"]);
    let mut client = Connection::open(node.address());
    let requests = vec![format!("GET {}", "k".repeat(200)); 5000];
    assert!(wait_until(TIMEOUT, || {
        client.pipeline(&requests);
        counter(&mut client, "audit_records_dropped") > 0
    }));
}

#[test]
fn syslog_gets_a_burst_of_complete_records() {
    let dir = Directory::new();
    let daemon = UnixDatagram::bind(dir.path("syslog")).expect("bind the socket");
    daemon.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let node = TestNode::start_with(&[
        "--audit-syslog",
        "yes",
        "--syslog-socket",
        &path(&dir, "syslog"),
    ]);
    let request = format!(
        "ACL SETUSER app {}",
        format!("'~{}' ", "\"".repeat(250)).repeat(20)
    );
    Connection::open(node.address()).pipeline(&vec![request; 50]);
    let mut message = [0; 16 << 10];
    for seq in 1..=50 {
        let length = daemon.recv(&mut message).expect("a message");
        let text = String::from_utf8_lossy(&message[..length]);
        let record = serde_json::from_str(text.split_once("]: ").expect("a tag").1).expect("JSON");
        assert!(
            has_fields(&record, &json!({"seq": seq, "truncated": true})),
            "{text}"
        );
    }
}

#[test]
fn certificate_logins_and_the_http_port_are_recorded() {
    let (authority, http) = (CertificateAuthority::new(), free_address());
    let flags = format!(
        "--audit-log {AUDIT_FILE} --tls-auth-clients-user CN --http-port {}",
        http.port()
    );
    let (node, tls) = authority.node(&Vec::from_iter(flags.split(' ')));
    Connection::open(node.address()).after(&[
        "ACL SETUSER client on +ping",
        "CONFIG SET requirepass s3cret",
    ]);
    authority.client(tls, Some("client")).ping();
    wait_for_record(
        node.dir(),
        &json!({"user": "client", "method": "certificate", "result": "ok"}),
    );
    // The passwords are `wrong` and `s3cret`.
    for (credentials, status, fields) in [
        (
            "Ondyb25n",
            401,
            json!({"via": "http", "event": "login", "reason": "wrong-password"}),
        ),
        (
            "OnMzY3JldA==",
            200,
            json!({"via": "http", "command": "/metrics", "user": "default", "result": "ok"}),
        ),
    ] {
        let header = format!("Authorization: Basic {credentials}\r\n");
        assert_eq!(get(http, "/metrics", &header).status, status);
        wait_for_record(node.dir(), &fields);
    }
    Connection::open(node.address()).check_contains("GET key", "-NOAUTH");
    wait_for_record(
        node.dir(),
        &json!({"command": "get", "user": null, "reason": "noauth"}),
    );
    assert_absent(node.dir(), &["s3cret"]);
}

#[test]
fn the_sentinel_port_records_logins_denials_and_orders() {
    let port = free_port().expect("a free port");
    let (node, client) = start(&[
        "--replication-group",
        "shop",
        "--sentinel-port",
        &port.to_string(),
    ]);
    client.after(&[
        "ACL SETUSER admin on >s3cret +@all",
        "CONFIG SET requirepass other",
    ]);
    assert!(wait_until(TIMEOUT, || std::net::TcpStream::connect(
        localhost(port)
    )
    .is_ok()));
    let mut client = Connection::open(localhost(port));
    // Neither a silent refusal nor a wrong arity may pass for an order.
    client.send_together(&["CLIENT REPLY OFF", "SENTINEL FAILOVER", "CLIENT REPLY ON"]);
    assert_eq!(client.receive(), "OK");
    client.check_contains("AUTH admin wrong", "-WRONGPASS");
    client.check("AUTH admin s3cret", "OK");
    client.check_contains("SENTINEL FAILOVER shop", "-");
    let expected = [
        json!({"command": "sentinel|failover", "user": null, "result": "denied"}),
        json!({"command": "auth", "user": "admin", "result": "denied"}),
        json!({"command": "auth", "user": "admin", "result": "ok"}),
        json!({"command": "sentinel|failover", "user": "admin", "result": "error"}),
    ];
    wait_for_record(node.dir(), &expected[3]);
    let found = Vec::from_iter(
        records(node.dir())
            .into_iter()
            .filter(|it| it["via"] == "sentinel"),
    );
    assert!(
        found.len() == 4
            && found
                .iter()
                .zip(&expected)
                .all(|(it, fields)| has_fields(it, fields)),
        "{found:#?}"
    );
}

#[test]
fn a_failed_login_without_a_reply_gives_no_rights_on_the_sentinel_port() {
    let port = free_port().expect("a free port");
    let flags =
        format!("--replication-group shop --sentinel-port {port} --sentinel-password other");
    let (_node, client) = start(&Vec::from_iter(flags.split(' ')));
    client.after(&[
        "ACL SETUSER weak on >s3cret +get",
        "CONFIG SET requirepass another",
    ]);
    assert!(wait_until(TIMEOUT, || std::net::TcpStream::connect(
        localhost(port)
    )
    .is_ok()));
    let mut client = Connection::open(localhost(port)).after(&["AUTH weak s3cret"]);
    client.send_together(&["CLIENT REPLY OFF", "AUTH wrong", "CLIENT REPLY ON"]);
    assert_eq!(client.receive(), "OK");
    client.check_contains("SENTINEL FAILOVER shop", "-NOAUTH");
}

#[test]
fn a_shared_setting_and_a_moved_session_are_recorded_once_and_the_history_names_authors() {
    let mut group = Deployment::group(durable(&AUDIT));
    let mut client = group
        .connect()
        .after(&["ACL SETUSER alice on >s3cret +@all ~*", "AUTH alice s3cret"]);
    client.check("CONFIG SET slowlog-max-len 77", "OK");
    group.inject(Fault::Switchover, 0);
    group.wait_for_witness();
    client.check("FLUSHALL", "OK");
    let dir = |node| group.nodes.node(node).dir();
    wait_for_record(
        dir(group.primary(0)),
        &json!({"command": "flushall", "user": "alice", "via": "endpoint"}),
    );
    let all = Vec::from_iter((0..3).flat_map(|node| records(dir(node))));
    for fields in [
        json!({"event": "login", "user": "alice"}),
        json!({"command": "config|set", "user": "alice", "result": "ok"}),
    ] {
        let found = Vec::from_iter(all.iter().filter(|it| has_fields(it, &fields)));
        assert_eq!(found.len(), 1, "{found:?}");
    }
    let history = run(group.nodes.port(0), "history").success();
    for (user, command) in [
        ("default", "ACL SETUSER alice on 127"),
        ("alice", "CONFIG SET slowlog-max-len on 127"),
        ("default", "REPLICAOF NO ONE"),
    ] {
        let lines = history.lines().filter(|it| {
            it.contains(&format!("User {user} at 127.0.0.1:")) && it.contains(command)
        });
        assert_eq!(lines.count(), 1, "{command}: {history}");
    }
}
