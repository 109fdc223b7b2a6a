//! Single clients that use excessive memory.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use almandine_tests::process::wait_until;

use crate::bad_input::PASSWORD;
use crate::bad_input::fixture::{Fixture, MB, TIMEOUT, read_until_closed, request, send_all, skip};

/// Memory that may remain after a client leaves: the node's 16 MiB of cached free memory, plus partly used pages.
const RETAINED_MAX: u64 = 32 * MB;

const MILLION: usize = 1_000_000;

/// Queues a million commands in a transaction, reading the replies along the way.
fn queue_a_million(stream: &mut TcpStream) {
    let batch = request(&["PING"]).repeat(10_000);
    stream.write_all(b"MULTI\r\n").expect("the request is sent");
    skip(stream, b"+OK\r\n".len());
    for _ in 0..MILLION / 10_000 {
        stream.write_all(&batch).expect("the request is sent");
        skip(stream, b"+QUEUED\r\n".len() * 10_000);
    }
}

#[test]
fn large_transaction_releases_memory() {
    let mut fixture = Fixture::start(&[]);
    let mut stream = fixture.connect();
    queue_a_million(&mut stream);
    fixture.ping();
    stream.write_all(b"EXEC\r\n").expect("the request is sent");
    skip(
        &mut stream,
        b"*1000000\r\n".len() + b"+PONG\r\n".len() * MILLION,
    );
    let released = wait_until(TIMEOUT, || {
        fixture.ping();
        fixture.memory_growth() <= RETAINED_MAX
    });
    assert!(
        released,
        "{} KiB remain after EXEC",
        fixture.memory_growth() >> 10
    );

    queue_a_million(&mut stream);
    stream
        .write_all(b"DISCARD\r\n")
        .expect("the request is sent");
    skip(&mut stream, b"+OK\r\n".len());
    queue_a_million(&mut stream);
    drop(stream);
    fixture.assert_recovered(RETAINED_MAX);
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn many_subscriptions_release_memory() {
    const STEP: usize = 1_000;
    let mut fixture = Fixture::start(&[]);
    for unsubscribes in [true, false] {
        let mut stream = fixture.connect();
        for step in 0..MILLION / STEP {
            let names = (0..STEP).map(|number| format!("channel:{:07}", step * STEP + number));
            let words: Vec<String> = ["SUBSCRIBE".to_owned()].into_iter().chain(names).collect();
            stream
                .write_all(&request(&words))
                .expect("the request is sent");
            let counts = (1..=STEP).map(|number| (step * STEP + number).to_string().len());
            let each = b"*3\r\n$9\r\nsubscribe\r\n$15\r\nchannel:0000000\r\n:\r\n".len();
            skip(&mut stream, counts.map(|digits| each + digits).sum());
        }
        assert_eq!(fixture.info("pubsub_channels"), MILLION as u64);
        if unsubscribes {
            stream
                .write_all(b"UNSUBSCRIBE\r\n")
                .expect("the request is sent");
            let counts = (0..MILLION).map(|number| number.to_string().len());
            let each = b"*3\r\n$11\r\nunsubscribe\r\n$15\r\nchannel:0000000\r\n:\r\n".len();
            skip(&mut stream, counts.map(|digits| each + digits).sum());
        }
        drop(stream);
        fixture.assert_recovered(RETAINED_MAX);
        assert_eq!(fixture.info("pubsub_channels"), 0);
    }
}

#[test]
fn a_client_that_reads_nothing_is_closed_at_its_limit() {
    let mut fixture = Fixture::start(&["--client-output-buffer-limit", "normal 4mb 0 0"]);
    let value = "x".repeat(MB as usize);
    fixture.call_ok(&["SET", "k", &value]);
    let mut stream = fixture.connect();
    send_all(&mut stream, &request(&["GET", "k"]).repeat(200));
    let closed = "client_output_buffer_limit_disconnections";
    assert!(wait_until(TIMEOUT, || fixture.info(closed) == 1));
    assert!(
        fixture.memory_growth() < 64 * MB,
        "{} KiB",
        fixture.memory_growth() >> 10
    );
    fixture.call_ok(&["FLUSHALL"]);
    fixture.assert_recovered(RETAINED_MAX);
    assert_eq!(fixture.info(closed), 1);
}

#[test]
fn a_slow_reader_within_its_limit_gets_everything() {
    let mut fixture = Fixture::start(&[]);
    let value = "x".repeat(MB as usize);
    fixture.call_ok(&["SET", "k", &value]);
    let mut stream = fixture.connect();
    send_all(&mut stream, &request(&["GET", "k"]).repeat(20));
    fixture.ping();
    let one = format!("${}\r\n{value}\r\n", value.len());
    for _ in 0..20 {
        skip(&mut stream, one.len());
        fixture.ping();
    }
    stream.write_all(b"PING\r\n").expect("the request is sent");
    skip(&mut stream, b"+PONG\r\n".len());
    drop(stream);
    fixture.call_ok(&["FLUSHALL"]);
    fixture.assert_recovered(RETAINED_MAX);
}

/// The output buffer is never empty, but never large.
#[test]
fn lagging_reader_memory_is_bounded_by_pending_output() {
    const AHEAD: usize = 16;
    let mut fixture = Fixture::start(&[]);
    let value = "x".repeat(MB as usize);
    fixture.call_ok(&["SET", "k", &value]);
    let (get, reply) = (
        request(&["GET", "k"]),
        format!("${}\r\n{value}\r\n", value.len()).len(),
    );
    let mut stream = fixture.connect();
    send_all(&mut stream, &get.repeat(AHEAD));
    for _ in 0..300 {
        send_all(&mut stream, &get);
        skip(&mut stream, reply);
    }
    let bound = 4 * AHEAD as u64 * MB;
    assert!(
        fixture.memory_growth() < bound,
        "{} KiB",
        fixture.memory_growth() >> 10
    );
    skip(&mut stream, AHEAD * reply);
    drop(stream);
    fixture.call_ok(&["FLUSHALL"]);
    fixture.assert_recovered(RETAINED_MAX);
}

/// Publishes up to `messages` messages of 64 KiB. Returns whether the subscriber was disconnected.
fn flood(fixture: &mut Fixture, messages: usize) -> bool {
    let message = "x".repeat(64 * 1024);
    (0..messages).any(|_| {
        fixture.call_ok(&["PUBLISH", "news", &message]);
        fixture.info("connected_clients") == 1
    })
}

fn subscribe(fixture: &Fixture) -> TcpStream {
    let mut stream = fixture.connect();
    stream
        .write_all(b"SUBSCRIBE news\r\n")
        .expect("the request is sent");
    skip(
        &mut stream,
        b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n".len(),
    );
    stream
}

#[test]
fn subscriber_is_closed_at_hard_limit() {
    let mut fixture = Fixture::start(&[]);
    let _subscriber = subscribe(&fixture);
    assert!(flood(&mut fixture, 4_000), "the default limit is 32 MB");
    fixture.assert_recovered(RETAINED_MAX);
}

#[test]
fn subscriber_is_closed_at_soft_limit() {
    let mut fixture = Fixture::start(&["--client-output-buffer-limit", "pubsub 0 8mb 1"]);
    let _subscriber = subscribe(&fixture);
    let started = Instant::now();
    assert!(
        !flood(&mut fixture, 32 * 16) || started.elapsed() >= Duration::from_secs(1),
        "the limit must be exceeded for a second"
    );
    fixture.assert_recovered(RETAINED_MAX);
}

#[test]
fn unauthenticated_client_has_small_output_limit() {
    let mut fixture = Fixture::start(&[PASSWORD, &["--threads", "1"]].concat());
    let mut stream = fixture.connect();
    // The kernel buffers absorb some replies; beyond that the limit is 64 KiB.
    send_all(&mut stream, &b"PING\r\n".repeat(1_000_000));
    fixture.assert_recovered(RETAINED_MAX);
    assert_eq!(fixture.info("client_output_buffer_limit_disconnections"), 1);
}

#[test]
fn an_unfinished_request_is_closed_at_its_limit() {
    let mut fixture = Fixture::start(&["--client-query-buffer-limit", "1mb"]);
    let mut stream = fixture.connect();
    stream
        .write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n")
        .expect("the request is sent");
    let part = vec![b'x'; 64 * 1024];
    for _ in 0..64 {
        send_all(&mut stream, &part);
    }
    fixture.wait_for_disconnects();
    assert_eq!(read_until_closed(&mut stream), b"");
    fixture.assert_recovered(RETAINED_MAX);
    assert_eq!(fixture.info("client_query_buffer_limit_disconnections"), 1);
}

#[test]
fn long_names_are_rejected_and_freed() {
    let mut fixture = Fixture::start(&[]);
    let long = "x".repeat(32 * MB as usize);
    let mut stream = fixture.connect();
    for (words, reply) in [
        (
            &["AUTH", &long, "b"][..],
            "-WRONGPASS invalid username-password pair or user is disabled.\r\n",
        ),
        (
            &["HELLO", &long],
            "-ERR Protocol version is not an integer or out of range\r\n",
        ),
        (
            &["PING", "a", &long],
            "-ERR wrong number of arguments for 'ping' command\r\n",
        ),
    ] {
        stream
            .write_all(&request(words))
            .expect("the request is sent");
        skip(&mut stream, reply.len());
    }
    stream
        .write_all(&request(&[&long]))
        .expect("the request is sent");
    let quoted = "x".repeat(128);
    skip(
        &mut stream,
        format!("-ERR unknown command '{quoted}'\r\n").len(),
    );
    stream.write_all(b"PING\r\n").expect("the request is sent");
    skip(&mut stream, b"+PONG\r\n".len());
    drop(stream);
    fixture.assert_recovered(RETAINED_MAX);
}
