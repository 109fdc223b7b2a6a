//! Connection lifetime and guarantees: idle timeout, buffer and connection limits, keepalive and reply order.

use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use almandine_probe::free_port;
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, TestNode, wait};
use almandine_tests::resp::{Client, ClientError, Value};

const MEGABYTE: usize = 1 << 20;
/// The unit of times in /proc.
const TICKS_PER_SECOND: u64 = 100;

#[track_caller]
fn call(client: &mut Client, line: &str) -> Value {
    client
        .line(line)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[track_caller]
fn call_ok(client: &mut Client, line: &str) {
    assert_eq!(call(client, line), Value::ok(), "{line}");
}

fn id_of(client: &mut Client) -> i64 {
    match call(client, "CLIENT ID") {
        Value::Integer(id) => id,
        other => panic!("CLIENT ID: {other:?}"),
    }
}

/// Returns a client's CLIENT LIST line, or an empty string if it has disconnected.
fn client_list_line(control: &mut Client, id: i64) -> String {
    call(control, &format!("CLIENT LIST ID {id}"))
        .text()
        .expect("CLIENT LIST is text")
}

fn field(line: &str, name: &str) -> u64 {
    line.split(' ')
        .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        .and_then(|value| value.trim().parse().ok())
        .unwrap_or_else(|| panic!("no {name} in {line:?}"))
}

/// Requests `megabytes` of replies without reading them.
fn leave_unread(client: &mut Client, megabytes: usize) {
    client
        .send_raw("GET megabyte\r\n".repeat(megabytes).as_bytes())
        .expect("the requests are sent");
}

fn store_megabyte(control: &mut Client) {
    let value = vec![b'x'; MEGABYTE];
    let stored = control.call(&[b"SET".as_slice(), b"megabyte", &value]);
    assert_eq!(stored.expect("a reply to SET"), Value::ok());
}

#[track_caller]
fn assert_alive(client: &mut Client) {
    assert_eq!(call(client, "PING"), Value::Simple(b"PONG".to_vec()));
}

/// Drains pending replies and asserts that the server has closed the connection.
#[track_caller]
fn assert_closed(client: &mut Client) {
    match client.until_closed() {
        Ok(_) | Err(ClientError::Closed) => {}
        Err(other) => panic!("the connection is not closed: {other}"),
    }
}

#[test]
fn idle_timeout_spares_blocked_and_subscribed_clients() {
    let node = TestNode::start();
    let mut control = node.client();
    let (mut idle, mut subscriber, mut blocked) = (node.client(), node.client(), node.client());
    assert_alive(&mut idle);
    call(&mut subscriber, "SUBSCRIBE news");
    blocked
        .send(&["BLPOP", "list", "0"])
        .expect("BLPOP is sent");
    call_ok(&mut control, "CONFIG SET timeout 1");
    let started = Instant::now();
    let id = id_of(&mut control);
    wait("the idle client is closed", || {
        assert_ne!(client_list_line(&mut control, id), "");
        idle.is_readable()
    });
    assert!(started.elapsed() > Duration::from_millis(500));
    assert_closed(&mut idle);
    assert_eq!(call(&mut control, "PUBLISH news hello"), Value::Integer(1));
    let message = ["message", "news", "hello"].map(Value::bulk).to_vec();
    let received = subscriber.receive().expect("the subscriber is connected");
    assert_eq!(received, Value::Array(message));
    assert_eq!(call(&mut control, "RPUSH list v"), Value::Integer(1));
    let popped = ["list", "v"].map(Value::bulk).to_vec();
    let received = blocked.receive().expect("the blocked client is connected");
    assert_eq!(received, Value::Array(popped));
    wait("the unblocked client times out", || blocked.is_readable());
    assert_closed(&mut blocked);
}

#[test]
fn enforces_maxclients() {
    let node = TestNode::start_with(&["--maxclients", "3"]);
    let mut control = node.client();
    assert_alive(&mut control);
    wait("the startup probe has disconnected", || {
        let info = call(&mut control, "INFO clients").text();
        info.is_some_and(|info| info.contains("\r\nconnected_clients:1\r\n"))
    });
    // Connect all at once: connections not yet handed to a worker count too.
    let mut clients: Vec<Client> = (0..20).map(|_| node.client()).collect();
    let is_admitted = |client: &mut Client| match client.line("PING") {
        Ok(Value::Simple(_)) => true,
        Ok(Value::Error(text)) => {
            assert_eq!(text, b"ERR max number of clients reached");
            assert_closed(client);
            false
        }
        // Writing to a closed socket causes a reset, which discards the error reply.
        Err(ClientError::Closed) => false,
        other => panic!("{other:?}"),
    };
    clients.retain_mut(is_admitted);
    assert_eq!(clients.len(), 2);
    let info = call(&mut control, "INFO stats")
        .text()
        .expect("INFO is text");
    assert!(info.contains("\r\nrejected_connections:18\r\n"), "{info}");
    drop(clients.pop());
    let mut latecomer = None;
    wait("a client slot is free", || {
        let mut client = node.client();
        if is_admitted(&mut client) {
            latecomer = Some(client);
        }
        latecomer.is_some()
    });
    let mut refused = node.client();
    let reason = refused.receive().expect("an unsolicited error");
    let text = b"ERR max number of clients reached".to_vec();
    assert_eq!(reason, Value::Error(text));
    assert_closed(&mut refused);
    call_ok(&mut control, "CONFIG SET maxclients 4");
    assert_alive(&mut node.client());
}

#[test]
fn hard_output_limit_closes_connection() {
    let node = TestNode::start();
    let mut control = node.client();
    store_megabyte(&mut control);
    let mut earlier = node.client();
    let earlier_id = id_of(&mut earlier);
    leave_unread(&mut earlier, 64);
    wait("replies are buffered", || {
        field(&client_list_line(&mut control, earlier_id), "omem") > 32 * MEGABYTE as u64
    });
    set_output_limit(&mut control, "normal 16mb 0 0");
    let mut later = node.client();
    let later_id = id_of(&mut later);
    leave_unread(&mut later, 64);
    for id in [earlier_id, later_id] {
        wait("the connection is closed", || {
            client_list_line(&mut control, id).is_empty()
        });
    }
    assert_closed(&mut later);
    // The limit applies to pending output, not to the total.
    let mut reader = node.client();
    for _ in 0..64 {
        let value = call(&mut reader, "GET megabyte");
        assert!(matches!(value, Value::Bulk(bytes) if bytes.len() == MEGABYTE));
    }
}

#[test]
fn soft_output_limit_must_be_exceeded_continuously() {
    let node = TestNode::start();
    let mut control = node.client();
    store_megabyte(&mut control);
    set_output_limit(&mut control, "normal 0 1mb 2");
    let mut slow = node.client();
    let slow_id = id_of(&mut slow);
    leave_unread(&mut slow, 32);
    wait("the slow client is over the limit", || {
        let line = client_list_line(&mut control, slow_id);
        let pending = line.split(' ').find_map(|it| it.strip_prefix("omem="));
        pending.and_then(|it| it.parse().ok()) > Some(MEGABYTE)
    });
    for _ in 0..32 {
        slow.receive().expect("the slow client is connected");
    }
    // The end of a second client shows that the period has passed for the first.
    let mut stalled = node.client();
    let stalled_id = id_of(&mut stalled);
    let started = Instant::now();
    leave_unread(&mut stalled, 32);
    wait("the stalled client is closed", || {
        client_list_line(&mut control, stalled_id).is_empty()
    });
    assert!(started.elapsed() > Duration::from_secs(2));
    assert_ne!(client_list_line(&mut control, slow_id), "");
}

#[test]
fn subscribers_have_separate_output_limits() {
    let node = TestNode::start();
    let mut control = node.client();
    set_output_limit(&mut control, "normal 1mb 0 0 pubsub 0 1mb 1");
    let mut subscriber = node.client();
    call(&mut subscriber, "SUBSCRIBE news");
    let message = vec![b'x'; MEGABYTE];
    let publish = |control: &mut Client| {
        let receivers = control.call(&[b"PUBLISH".as_slice(), b"news", &message]);
        receivers.expect("a reply to PUBLISH")
    };
    for _ in 0..32 {
        assert_eq!(publish(&mut control), Value::Integer(1));
    }
    wait("the soft limit ends the subscription", || {
        call(&mut control, "PUBSUB NUMSUB news")
            == Value::Array(vec![Value::bulk("news"), Value::Integer(0)])
    });
    assert_closed(&mut subscriber);
    set_output_limit(&mut control, "pubsub 16mb 0 0");
    let mut subscriber = node.client();
    call(&mut subscriber, "SUBSCRIBE news");
    wait("the hard limit ends the subscription", || {
        publish(&mut control) == Value::Integer(0)
    });
    assert_closed(&mut subscriber);
}

#[test]
fn an_unfinished_request_may_not_grow_beyond_the_query_buffer_limit() {
    let node = TestNode::start_with(&["--client-query-buffer-limit", "2mb"]);
    let value = vec![b'x'; 2 * MEGABYTE - 1000];
    let mut client = node.client();
    let stored = client.call(&[b"SET".as_slice(), b"k", &value]);
    assert_eq!(stored.expect("a reply to SET"), Value::ok());
    let mut request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000000\r\n".to_vec();
    request.resize(4 * MEGABYTE, b'x');
    match client.send_raw(&request) {
        Ok(()) | Err(ClientError::Closed) => {}
        Err(other) => panic!("{other}"),
    }
    assert_closed(&mut client);
    let length = call(&mut node.client(), "STRLEN k");
    assert_eq!(length, Value::Integer(value.len() as i64));
}

#[test]
fn tcp_keepalive_applies_to_new_connections() {
    let node = TestNode::start_with(&["--tcp-keepalive", "100"]);
    let mut client = node.client();
    assert_alive(&mut client);
    wait("the keepalive timer is set", || {
        matches!(timer(&node, &client), Timer::Keepalive(90..=100))
    });
    call_ok(&mut client, "CONFIG SET tcp-keepalive 0");
    let mut later = node.client();
    assert_alive(&mut later);
    wait("no keepalive timer is set", || {
        timer(&node, &later) == Timer::None
    });
    wait("the existing connection keeps its timer", || {
        matches!(timer(&node, &client), Timer::Keepalive(_))
    });
}

/// A client pipelines its entire handshake and gets the replies in order, including errors.
#[test]
fn pipelined_handshake_gets_ordered_replies() {
    let node = TestNode::start();
    let handshakes: [(&[&str], &str); 3] = [
        (
            &[
                "HELLO 3",
                "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none",
                "CLIENT SETNAME app",
                "CLIENT SETINFO LIB-NAME redis-py",
                "CLIENT SETINFO LIB-VER 8.1.0",
                "SELECT 2",
                "GET nokey",
            ],
            "map error OK OK OK OK null",
        ),
        (
            &[
                "hello 3 auth default x setname app",
                "client nosuch",
                "nosuch",
                "select 99",
                "hello 4",
                "echo last",
            ],
            "map error error error error bulk",
        ),
        (
            &[
                "AUTH x",
                "CLIENT SETNAME app",
                "SENTINEL MASTERS",
                "ECHO tracer",
                "SUBSCRIBE c",
                "GET k",
                "PING",
            ],
            "error OK error bulk array error array",
        ),
    ];
    for (requests, expected) in handshakes {
        // Use several connections so that different threads serve them.
        for _ in 0..4 {
            let mut client = node.client();
            client
                .send_raw((requests.join("\r\n") + "\r\n").as_bytes())
                .expect("the handshake is sent");
            let replies: Vec<&str> = requests
                .iter()
                .map(|_| kind(&client.receive().expect("a reply")))
                .collect();
            assert_eq!(replies.join(" "), expected, "{requests:?}");
            assert!(!client.is_readable());
        }
    }
}

/// Replies that wait for the AOF are still delivered when the same pipeline closes the connection.
#[test]
fn write_replies_are_sent_before_close() {
    let node = TestNode::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    for last in ["QUIT", "CLIENT KILL TYPE normal SKIPME no", "*1\r\n+PING"] {
        for _ in 0..2 {
            let mut client = node.client();
            let requests = format!("SET k v\r\nAPPEND k w\r\n{last}\r\n");
            client
                .send_raw(requests.as_bytes())
                .expect("the request is sent");
            let replies = client.until_closed().expect("the node closes");
            assert_eq!(replies.len(), 3, "{last}: {replies:?}");
            assert_eq!(replies[..2], [Value::ok(), Value::Integer(2)], "{last}");
        }
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Simple(_) => "OK",
        Value::Error(_) => "error",
        Value::Bulk(_) => "bulk",
        Value::Map(_) => "map",
        Value::Array(_) => "array",
        Value::NilBulk | Value::NilArray | Value::Null => "null",
        other => panic!("unexpected handshake reply {other:?}"),
    }
}

fn set_output_limit(control: &mut Client, classes: &str) {
    let set = control.call(&["CONFIG", "SET", "client-output-buffer-limit", classes]);
    assert_eq!(set.expect("a reply to CONFIG SET"), Value::ok());
}

/// The pending kernel timer of a TCP socket.
#[derive(Debug, PartialEq)]
enum Timer {
    None,
    /// Seconds until the next keepalive probe.
    Keepalive(u64),
    /// Any other timer, such as retransmission.
    Other,
}

/// Returns the timer of the server side of a connection.
fn timer(node: &ServerProcess, client: &Client) -> Timer {
    let hex = |port: u16| format!("0100007F:{port:04X}");
    let local = hex(node.address().port());
    let remote = hex(client.local_address().expect("an address").port());
    let table = std::fs::read_to_string("/proc/net/tcp").expect("/proc/net/tcp is readable");
    let line = table.lines().find(|line| {
        let mut fields = line.split_whitespace().skip(1);
        fields.next() == Some(&local) && fields.next() == Some(&remote)
    });
    let field = line.and_then(|line| line.split_whitespace().nth(5));
    let (kind, ticks) = field
        .and_then(|field| field.split_once(':'))
        .unwrap_or_else(|| panic!("no connection from {local} to {remote}"));
    let ticks = u64::from_str_radix(ticks, 16).expect("a number");
    match kind {
        "00" => Timer::None,
        "02" => Timer::Keepalive(ticks / TICKS_PER_SECOND),
        _ => Timer::Other,
    }
}

/// WATCH applies to later requests of the same batch.
#[test]
fn watch_sees_writes_in_same_pipeline() {
    let node = TestNode::start();
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let pipeline = ["WATCH k", "SET k v", "MULTI", "GET k", "EXEC"].map(words);
    let replies = node.client().pipeline(&pipeline).expect("five replies");
    assert_eq!(replies[4], Value::NilArray);
}

fn check_moving_the_client_port(server: Server) {
    let node = ServerBuilder::new(server).run().expect("a server");
    let mut control = node.client();
    call_ok(&mut control, "SET marker moved");
    let serves = |host: u8, port: u16| {
        let client = Client::connect(SocketAddr::from(([127, 0, 0, host], port)));
        client.is_ok_and(|mut it| call(&mut it, "EXISTS marker") == Value::Integer(1))
    };
    let port = free_port().expect("a free port");
    call_ok(&mut control, &format!("CONFIG SET port {port} bind *"));
    assert!(serves(1, port) && serves(2, port));
    TcpListener::bind(node.address()).expect("the old port is free");
    // The new address overlaps with the old one.
    call_ok(&mut control, "CONFIG SET bind 127.0.0.1");
    assert!(serves(1, port) && !serves(2, port));

    let taken = TcpListener::bind("127.0.0.1:0").expect("a socket");
    let taken_port = taken.local_addr().expect("an address").port();
    let before = call(&mut control, "CONFIG GET hz");
    assert!(call(&mut control, &format!("CONFIG SET hz 33 port {taken_port}")).is_error());
    assert_eq!(call(&mut control, "CONFIG GET hz"), before);
    assert!(serves(1, port));
}

#[test]
fn config_set_moves_the_client_port() {
    check_moving_the_client_port(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 8"]
fn config_set_moves_the_client_port_in_redis_too() {
    check_moving_the_client_port(Server::newest_redis());
}

#[test]
fn a_script_does_not_change_the_database_in_the_client_list() {
    let node = TestNode::start();
    let mut client = node.client();
    call_ok(&mut client, "SELECT 1");
    call(&mut client, "EVAL redis.call('select',0) 0");
    let info = call(&mut client, "CLIENT INFO").text().expect("text");
    assert!(info.contains(" db=1 "), "{info}");
}
