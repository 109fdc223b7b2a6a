//! Stress tests that run with both client transports, io_uring and epoll. All other tests use the node's default;
//! `ALMANDINE_IO_URING=no cargo test --test suites` runs them with epoll.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use almandine_tests::process::{self, Server, ServerBuilder, StartError, TestNode};
use almandine_tests::resp::{Client, Value, encode_request, info_field};
use almandine_tests::sys;

const TIMEOUT: Duration = Duration::from_secs(30);
const MEGABYTE: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
enum Transport {
    Epoll,
    IoUring,
}

/// Defines a test with each transport for every named function.
macro_rules! with_each_transport {
    ($($name:ident,)*) => {
        mod epoll {$(
            #[test]
            fn $name() {
                super::$name(super::Transport::Epoll);
            }
        )*}
        mod io_uring {$(
            #[test]
            #[ignore = "needs io_uring"]
            fn $name() {
                super::$name(super::Transport::IoUring);
            }
        )*}
    };
}

with_each_transport! {
    values_round_trip_in_any_size_and_split,
    pending_replies_are_unaffected_by_later_writes,
    detects_close_that_arrives_with_request,
    detects_closed_unix_sockets,
    half_closed_client_gets_all_replies,
    serves_many_large_requests_at_once,
    serves_slow_readers_and_closes_stalled_ones,
    client_kill_works_in_any_state,
}

/// Starts a node that serves its clients with `transport`.
fn start(transport: Transport, args: &[&str]) -> TestNode {
    let (setting, logged) = match transport {
        Transport::IoUring => ("yes", "Serving clients with io_uring"),
        Transport::Epoll => ("no", "Serving clients with epoll"),
    };
    // Connections on every thread cover the transport's paths between threads too.
    let common = ["--io-uring", setting, "--thread-busy-limit", "0"];
    let node = TestNode::start_with(&[&common, args].concat());
    assert!(node.log().contains(logged), "{}", node.log());
    node
}

fn connect(node: &TestNode) -> TcpStream {
    let stream = TcpStream::connect(node.address()).expect("the node accepts");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a socket");
    stream
}

fn info(control: &mut Client, field: &str) -> u64 {
    let info = control
        .line("INFO")
        .expect("INFO")
        .text()
        .expect("a string reply");
    info_field(&info, field)
        .and_then(|value| value.parse().ok())
        .expect("a number")
}

/// Waits until only `control` is connected and the other clients' descriptors are closed.
#[track_caller]
fn assert_cleaned_up(node: &TestNode, control: &mut Client, files: usize) {
    let alone = process::wait_until(TIMEOUT, || info(control, "connected_clients") == 1);
    assert!(
        alone,
        "{}",
        control
            .line("CLIENT LIST")
            .expect("a list")
            .text()
            .unwrap_or_default()
    );
    let closed = process::wait_until(TIMEOUT, || node.open_files() <= files);
    assert!(closed, "{} files, {files} before", node.open_files());
}

/// Returns a well-behaved client, and the node's number of open files with only that client connected.
fn control(node: &TestNode) -> (Client, usize) {
    let mut control = node.client();
    control.line("PING").expect("a reply");
    // Get a reply from every thread, so that each has opened its descriptors.
    let mut clients: Vec<Client> = (0..16).map(|_| node.client()).collect();
    for other in &mut clients {
        other.line("PING").expect("a reply");
    }
    (control, node.open_files() - clients.len())
}

fn set(key: &str, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&[b"SET".as_slice(), key.as_bytes(), value], &mut bytes);
    bytes
}

fn get(key: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&["GET", key], &mut bytes);
    bytes
}

fn expect(stream: &mut impl Read, wanted: &[u8], what: &str) {
    let mut received = vec![0; wanted.len()];
    stream
        .read_exact(&mut received)
        .unwrap_or_else(|error| panic!("{what}: {error}"));
    assert!(received == wanted, "{what}: unexpected reply");
}

fn values_round_trip_in_any_size_and_split(transport: Transport) {
    let node = &mut start(transport, &[]);
    let mut stream = connect(node);
    stream.set_nodelay(true).expect("a socket");
    for size in [
        0,
        1,
        100,
        4_095,
        16_383,
        16_384,
        16_385,
        65_536,
        70_000,
        300_000,
        5 * MEGABYTE,
    ] {
        let value: Vec<u8> = (0..size).map(|i| (i * 7 + size) as u8).collect();
        for pieces in [1, 2, 7] {
            let request = set("k", &value);
            for piece in request.chunks(request.len() / pieces + 1) {
                stream.write_all(piece).expect("the node reads");
            }
            expect(&mut stream, b"+OK\r\n", "SET");
        }
        stream
            .write_all(&get("k").repeat(3))
            .expect("the node reads");
        let reply = [format!("${size}\r\n").as_bytes(), &value, b"\r\n"].concat();
        for _ in 0..3 {
            expect(&mut stream, &reply, "GET");
        }
    }
}

/// Each round runs in a separate event loop turn and the client does not read, so the socket fills up in the middle of
/// a value.
fn pending_replies_are_unaffected_by_later_writes(transport: Transport) {
    const SIZE: usize = 200_000;
    let node = &mut start(transport, &[]);
    let (mut control, mut stream) = (node.client(), connect(node));
    stream.set_nodelay(true).expect("a socket");
    let mut value: Vec<u8> = (0..SIZE).map(|i| (i % 251) as u8).collect();
    let stored = control.call(&[b"SET".as_slice(), b"k", &value]);
    assert_eq!(stored.expect("a reply"), Value::ok());
    let mut replies = Vec::new();
    for round in 1..=60 {
        let (at, mut requests) = (SIZE - round, get("k"));
        encode_request(&["SETRANGE", "k", &at.to_string(), "!"], &mut requests);
        encode_request(&["INCR", "rounds"], &mut requests);
        stream.write_all(&requests).expect("the node reads");
        replies.extend(format!("${SIZE}\r\n").bytes());
        replies.extend(&value);
        replies.extend(format!("\r\n:{SIZE}\r\n:{round}\r\n").bytes());
        value[at] = b'!';
        let rounds = Value::bulk(round.to_string());
        let has_run = || control.line("GET rounds").expect("a reply") == rounds;
        assert!(process::wait_until(TIMEOUT, has_run));
    }
    expect(&mut stream, &replies, "all rounds");
}

/// A client that disconnects right after a request gets its reply if possible, and is cleaned up. The node is kept busy
/// so that it sees the request and the disconnect together.
fn detects_close_that_arrives_with_request(transport: Transport) {
    let _sockets = crate::reserve_sockets();
    let node = &mut start(transport, &["--threads", "1"]);
    let (mut control, files) = control(node);
    let mut clients: Vec<TcpStream> = (0..300).map(|_| connect(node)).collect();
    for stream in &mut clients {
        stream.write_all(b"PING\r\n").expect("the node reads");
        expect(stream, b"+PONG\r\n", "PING");
    }
    let slow = control.send(&["DEBUG", "SLEEP", "0.5"]);
    slow.expect("the node reads");
    let mut half_closed = Vec::new();
    for (number, mut stream) in clients.into_iter().enumerate() {
        stream.write_all(b"PING\r\n*1\r\n").expect("the node reads");
        match number % 3 {
            0 => sys::reset_on_close(stream.as_fd()).expect("a socket"),
            1 => {
                stream.shutdown(Shutdown::Write).expect("a socket");
                half_closed.push(stream);
            }
            _ => {}
        }
    }
    assert_eq!(control.receive().expect("a reply"), Value::ok());
    for mut stream in half_closed {
        let mut received = Vec::new();
        stream.read_to_end(&mut received).expect("the node closes");
        assert_eq!(received, b"+PONG\r\n");
    }
    assert_cleaned_up(node, &mut control, files);
}

fn detects_closed_unix_sockets(transport: Transport) {
    // Not in the target directory, whose path may be too long for a socket.
    let name = format!("almandine-{}-{transport:?}.sock", std::process::id());
    let path = std::env::temp_dir().join(name);
    let node = &mut start(transport, &["--unixsocket", path.to_str().expect("a path")]);
    let (mut control, files) = control(node);
    for round in 0..500 {
        let mut stream = UnixStream::connect(&path).expect("the node accepts");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        stream.write_all(b"PING\r\nPI").expect("the node reads");
        if round % 2 == 0 {
            stream.shutdown(Shutdown::Write).expect("a socket");
            let mut received = Vec::new();
            stream.read_to_end(&mut received).expect("the node closes");
            assert_eq!(received, b"+PONG\r\n");
        }
    }
    assert_cleaned_up(node, &mut control, files);
    std::fs::remove_file(path).expect("the socket exists");
}

/// Like `printf ... | nc -N`: the client shuts down its write side and then reads the replies.
fn half_closed_client_gets_all_replies(transport: Transport) {
    let node = &mut start(
        transport,
        &["--appendonly", "yes", "--appendfsync", "always"],
    );
    let (mut control, files) = control(node);
    let value = vec![b'v'; 20 * MEGABYTE];
    let mut writer = connect(node);
    writer
        .write_all(&set("long", &value))
        .expect("the node reads");
    expect(&mut writer, b"+OK\r\n", "SET");
    drop(writer);
    let long = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
    let numbers: String = (1..=30_000).map(|i| format!(":{i}\r\n")).collect();
    for (requests, replies) in [
        (get("long"), long.clone()),
        (get("long").repeat(3), long.repeat(3)),
        // Each of these replies waits for an fsync.
        (b"INCR count\r\n".repeat(30_000), numbers.into_bytes()),
        (
            [set("small", b"v"), b"GET sm".to_vec()].concat(),
            b"+OK\r\n".to_vec(),
        ),
    ] {
        let mut stream = connect(node);
        let mut writes = stream.try_clone().expect("a socket");
        let sender = std::thread::spawn(move || {
            writes.write_all(&requests).expect("the node reads");
            writes.shutdown(Shutdown::Write).expect("a socket");
        });
        let mut received = Vec::new();
        stream.read_to_end(&mut received).expect("the node closes");
        sender.join().expect("the sender does not panic");
        assert!(
            received == replies,
            "{} bytes of {}",
            received.len(),
            replies.len()
        );
    }
    // A paused request still runs when the pause ends.
    control.line("CLIENT PAUSE 300 ALL").expect("a reply");
    let mut paused = connect(node);
    paused.write_all(b"PING\r\n").expect("the node reads");
    paused.shutdown(Shutdown::Write).expect("a socket");
    expect(&mut paused, b"+PONG\r\n", "PING");
    drop(paused);
    assert_cleaned_up(node, &mut control, files);
}

/// Sends far more at once than the receive buffers hold.
fn serves_many_large_requests_at_once(transport: Transport) {
    let _sockets = crate::reserve_sockets();
    let node = &mut start(transport, &["--threads", "2"]);
    let (mut control, files) = control(node);
    let value = vec![b'v'; 50_000];
    let mut clients: Vec<TcpStream> = (0..400).map(|_| connect(node)).collect();
    for (number, stream) in clients.iter_mut().enumerate() {
        let request = [set(&number.to_string(), &value), get(&number.to_string())].concat();
        stream.write_all(&request).expect("the node reads");
    }
    let reply = [b"+OK\r\n$50000\r\n".as_slice(), &value, b"\r\n"].concat();
    for stream in &mut clients {
        expect(stream, &reply, "SET and GET");
    }
    drop(clients);
    assert_cleaned_up(node, &mut control, files);
}

/// Replies for a slow reader are buffered while other clients are served. A client that never reads is closed at its
/// limit.
fn serves_slow_readers_and_closes_stalled_ones(transport: Transport) {
    let node = &mut start(transport, &[]);
    let (mut control, files) = control(node);
    let value = vec![b'x'; MEGABYTE];
    let mut slow = connect(node);
    slow.write_all(&set("megabyte", &value))
        .expect("the node reads");
    expect(&mut slow, b"+OK\r\n", "SET");
    slow.write_all(&get("megabyte").repeat(30))
        .expect("the node reads");
    let reply = [format!("${MEGABYTE}\r\n").as_bytes(), &value, b"\r\n"].concat();
    for _ in 0..30 {
        assert_eq!(
            control.line("PING").expect("other clients are served"),
            Value::Simple(b"PONG".to_vec())
        );
        expect(&mut slow, &reply, "GET");
    }
    // QUIT waits until all replies are sent.
    slow.write_all(&[get("megabyte").repeat(10), b"QUIT\r\n".to_vec()].concat())
        .expect("the node reads");
    for _ in 0..10 {
        expect(&mut slow, &reply, "GET");
    }
    expect(&mut slow, b"+OK\r\n", "QUIT");
    assert_eq!(slow.read(&mut [0]).expect("the node closes"), 0);
    let limit = [
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "normal 8mb 0 0",
    ];
    assert_eq!(control.call(&limit).expect("a reply"), Value::ok());
    let mut stalled = connect(node);
    stalled
        .write_all(&get("megabyte").repeat(100))
        .expect("the node reads");
    assert_cleaned_up(node, &mut control, files);
}

fn client_kill_works_in_any_state(transport: Transport) {
    let node = &mut start(transport, &[]);
    let (mut control, files) = control(node);
    let value = vec![b'x'; MEGABYTE];
    let (mut idle, mut blocked, mut stalled) = (connect(node), connect(node), connect(node));
    idle.write_all(b"PING\r\n").expect("the node reads");
    expect(&mut idle, b"+PONG\r\n", "PING");
    blocked
        .write_all(b"BLPOP nothing 0\r\n")
        .expect("the node reads");
    stalled
        .write_all(&set("megabyte", &value))
        .expect("the node reads");
    expect(&mut stalled, b"+OK\r\n", "SET");
    stalled
        .write_all(&get("megabyte").repeat(30))
        .expect("the node reads");
    let waits = process::wait_until(TIMEOUT, || {
        let clients = control
            .line("CLIENT LIST")
            .expect("a list")
            .text()
            .unwrap_or_default();
        clients.contains("cmd=blpop") && clients.contains("cmd=get")
    });
    assert!(waits, "the clients are busy");
    let killed = control
        .line("CLIENT KILL TYPE normal SKIPME yes")
        .expect("a reply");
    assert_eq!(killed, Value::Integer(3));
    assert_cleaned_up(node, &mut control, files);
    assert_eq!(idle.read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_host_without_io_uring_uses_epoll_unless_io_uring_is_required() {
    let start = |setting| {
        let node = ServerBuilder::new(Server::Almandine).without_io_uring();
        node.args(["--io-uring", setting]).run()
    };
    let log = start("auto").expect("the server starts").log();
    assert!(log.contains("Serving clients with epoll"), "{log}");
    let Err(StartError::Exited { status, log }) = start("yes") else {
        panic!("the server does not exit");
    };
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("io_uring is unavailable"), "{log}");
}

/// Simulates a kernel with slow io_uring wakeups. Every client keeps its connection and state, and is served promptly
/// again.
#[test]
#[ignore = "needs io_uring"]
fn falls_back_to_epoll_on_slow_wakeups() {
    let node = start(Transport::IoUring, &["--threads", "2"]);
    let mut control = node.client();
    let call = |client: &mut Client, line: &str| client.line(line).expect("a reply");
    assert!(
        call(&mut control, "INFO server")
            .text()
            .is_some_and(|info| info.contains("client_transport:io_uring"))
    );
    let value = vec![b'v'; 8 * MEGABYTE];
    let mut sender = connect(&node);
    let request = set("long", &value);
    let (head, rest) = request.split_at(5 * MEGABYTE);
    sender.write_all(head).expect("the node reads");
    let mut reader = connect(&node);
    reader
        .write_all(&[set("read", &value), get("read").repeat(3)].concat())
        .expect("the node reads");
    let mut clients: Vec<Client> = (0..8).map(|_| node.client()).collect();
    let [transaction, subscriber, blocked, ..] = &mut clients[..] else {
        unreachable!("there are eight");
    };
    call(transaction, "MULTI");
    call(transaction, "INCR counter");
    call(subscriber, "SUBSCRIBE news");
    blocked
        .send(&["BLPOP", "queue", "0"])
        .expect("the node reads");
    assert_eq!(call(&mut control, "DEBUG IO-URING-DELAY 15"), Value::ok());
    let has_switched = process::wait_until(TIMEOUT, || {
        call(&mut control, "INFO server")
            .text()
            .is_some_and(|info| info.contains("client_transport:epoll"))
    });
    assert!(has_switched, "{}", node.log());
    let logged = node.log().matches("falling back to epoll").count();
    assert_eq!(logged, 1, "{}", node.log());

    sender.write_all(rest).expect("the node reads");
    expect(&mut sender, b"+OK\r\n", "SET");
    expect(&mut reader, b"+OK\r\n", "SET");
    let reply = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
    for _ in 0..3 {
        expect(&mut reader, &reply, "GET");
    }
    let [transaction, subscriber, blocked, idle @ ..] = &mut clients[..] else {
        unreachable!("there are eight");
    };
    assert_eq!(
        call(transaction, "EXEC"),
        Value::Array(vec![Value::Integer(1)])
    );
    assert_eq!(call(&mut control, "PUBLISH news hello"), Value::Integer(1));
    let message = ["message", "news", "hello"].map(Value::bulk);
    assert_eq!(
        subscriber.receive().expect("a message"),
        Value::Array(message.to_vec())
    );
    assert_eq!(call(&mut control, "RPUSH queue job"), Value::Integer(1));
    assert!(matches!(blocked.receive(), Ok(Value::Array(pair)) if pair.len() == 2));
    // With io_uring, every request would take 15 ms or more, so one faster reply shows that a client has moved.
    for client in idle {
        let is_prompt = || {
            let started = Instant::now();
            assert_eq!(call(client, "PING"), Value::Simple(b"PONG".to_vec()));
            started.elapsed() < Duration::from_millis(5)
        };
        assert!(process::wait_until(TIMEOUT, is_prompt));
    }
    assert_eq!(call(&mut control, "DBSIZE"), Value::Integer(3));
}
