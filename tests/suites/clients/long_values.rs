//! Values long enough to take the zero-copy paths for requests and replies.

use std::time::Duration;

use almandine_resources::moment::now_ms;
use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Value, encode_request};

const TIMEOUT: Duration = Duration::from_secs(20);
const MEGABYTE: usize = 1 << 20;
/// Sizes around the zero-copy thresholds, and well above them.
const SIZES: [usize; 8] = [
    16_383,
    16_384,
    65_534,
    65_536,
    65_537,
    100_000,
    MEGABYTE,
    2 * MEGABYTE + 3,
];

fn text(size: usize, salt: usize) -> Vec<u8> {
    let lines = (0..).flat_map(|line| format!("{salt} {line}\n").into_bytes());
    lines.take(size).collect()
}

#[track_caller]
fn call(client: &mut Client, args: &[&[u8]]) -> Value {
    client.call(args).expect("a reply")
}

#[track_caller]
fn assert_holds(client: &mut Client, key: &[u8], expected: &[u8]) {
    let value = call(client, &[b"GET", key]);
    assert!(
        value == Value::bulk(expected),
        "{} differs",
        key.escape_ascii()
    );
}

/// Starts nodes with one thread, with two threads, and with an AOF that delays replies.
fn nodes() -> [TestNode; 3] {
    [
        &["--threads", "1"][..],
        &["--threads", "2"],
        &["--appendonly", "yes"],
    ]
    .map(TestNode::start_with)
}

#[test]
fn long_values_round_trip() {
    for node in nodes() {
        // Use several clients, so that some run outside the command thread.
        let mut clients: Vec<Client> = (0..4).map(|_| node.client()).collect();
        for (salt, size) in SIZES.into_iter().enumerate() {
            for client in &mut clients {
                let value = text(size, salt);
                assert_eq!(call(client, &[b"SET", b"k", &value]), Value::ok());
                assert_holds(client, b"k", &value);
                let more = text(size, salt + 1);
                assert_eq!(
                    call(
                        client,
                        &[b"MSET", b"a", &value, b"b", &more, b"c", b"short"]
                    ),
                    Value::ok()
                );
                assert_holds(client, b"a", &value);
                assert_holds(client, b"b", &more);
                let earliest = now_ms() + 1_000_000;
                assert_eq!(
                    call(client, &[b"SET", b"k", &more, b"EX", b"1000", b"GET"]),
                    Value::bulk(&value)
                );
                assert_holds(client, b"k", &more);
                let deadline = call(client, &[b"PEXPIRETIME", b"k"]);
                let expected = Some(earliest)..=Some(now_ms() + 1_000_000);
                assert!(expected.contains(&deadline.integer()), "{deadline:?}");
                assert_eq!(
                    call(client, &[b"SET", b"k", &value, b"KEEPTTL"]),
                    Value::ok()
                );
                assert_eq!(call(client, &[b"PEXPIRETIME", b"k"]), deadline);
                let length = Value::Integer(size as i64 + 3);
                assert_eq!(call(client, &[b"APPEND", b"k", b"xyz"]), length);
                assert_holds(client, b"k", &[&value, b"xyz".as_slice()].concat());
                assert_eq!(
                    call(client, &[b"SETRANGE", b"a", b"1", b"?"]),
                    Value::Integer(size as i64)
                );
                assert_holds(client, b"a", &[&value[..1], b"?", &value[2..]].concat());
            }
        }
    }
}

/// After a long argument the server expects another one, and limits its next read to 1024 bytes.
#[test]
fn consecutive_long_values_of_different_sizes() {
    let node = TestNode::start_with(&[]);
    // The first two connections use epoll and later ones io_uring, if available, so the last two clients cover both.
    let mut clients: Vec<Client> = (0..3).map(|_| node.client()).collect();
    let sizes = [100_000, 100_000, 65_536, 100_001, 2000, 70_000];
    for client in &mut clients[1..] {
        // The first read after a long value ends at byte 1024: before the next value, at its start or within it.
        for key_length in (1..2).chain(985..1025) {
            let key = |salt: usize| vec![b'a' + salt as u8; key_length];
            let values: Vec<Vec<u8>> = (0..)
                .zip(sizes)
                .map(|(salt, size)| text(size, salt))
                .collect();
            for (salt, value) in values.iter().enumerate() {
                assert_eq!(call(client, &[b"SET", &key(salt), value]), Value::ok());
            }
            for (salt, value) in values.iter().enumerate() {
                assert_holds(client, &key(salt), value);
            }
        }
    }
}

/// The bytes after a long argument may arrive in the same read.
#[test]
fn long_values_in_pipelines() {
    for node in nodes() {
        let mut client = node.client();
        let (mut bytes, mut expected) = (Vec::new(), Vec::new());
        for (salt, size) in SIZES.into_iter().enumerate() {
            let value = text(size, salt);
            encode_request(&[b"PING".as_slice()], &mut bytes);
            encode_request(
                &[b"SET".as_slice(), b"k", &value, b"PX", b"1000000"],
                &mut bytes,
            );
            encode_request(&[b"GET".as_slice(), b"k"], &mut bytes);
            encode_request(&[b"STRLEN".as_slice(), b"k"], &mut bytes);
            bytes.extend_from_slice(b"GET k\r\n");
            expected.extend([
                Value::Simple(b"PONG".to_vec()),
                Value::ok(),
                Value::bulk(&value),
                Value::Integer(size as i64),
                Value::bulk(&value),
            ]);
        }
        client.send_raw(&bytes).expect("the requests are sent");
        for expected in expected {
            let reply = client.receive().expect("a reply");
            assert!(reply == expected, "a reply differs");
        }
    }
}

#[test]
fn long_values_split_across_reads() {
    for node in nodes() {
        let (mut client, mut other) = (node.client(), node.client());
        let (first, second) = (text(200_000, 1), text(70_000, 2));
        let mut bytes = Vec::new();
        let parts: [&[u8]; 5] = [b"MSET", b"a", &first, b"b", &second];
        encode_request(&parts, &mut bytes);
        encode_request(&[b"SET".as_slice(), b"c", &second], &mut bytes);
        let header = b"*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$200000\r\n".len();
        let end = header + first.len();
        for split in [
            header - 1,
            header,
            header + 1,
            header + 65_536,
            end,
            end + 1,
            end + 2,
            end + 3,
            end + 30_000,
            bytes.len() - second.len() - 3,
            bytes.len() - 1,
        ] {
            call(&mut client, &[b"FLUSHALL"]);
            client
                .send_raw(&bytes[..split])
                .expect("the first part is sent");
            for _ in 0..3 {
                call(&mut other, &[b"PING"]);
            }
            client.send_raw(&bytes[split..]).expect("the rest");
            for _ in 0..2 {
                let reply = client.receive().expect("a reply");
                assert_eq!(reply, Value::ok(), "split at {split}");
            }
            for (key, value) in [(b"a", &first), (b"b", &second), (b"c", &second)] {
                assert_holds(&mut client, key, value);
            }
        }
    }
}

#[test]
fn long_replies_respect_multi_and_client_reply() {
    for node in nodes() {
        let mut client = node.client();
        let value = text(300_000, 1);
        call(&mut client, &[b"SET", b"k", &value]);
        client
            .send_raw(b"MULTI\r\nGET k\r\nINCR n\r\nGET k\r\nEXEC\r\nCLIENT REPLY SKIP\r\nGET k\r\nGET n\r\nCLIENT REPLY OFF\r\nGET k\r\nGET k\r\nCLIENT REPLY ON\r\nGET k\r\n")
            .expect("the requests are sent");
        let queued = || Value::Simple(b"QUEUED".to_vec());
        let both = vec![Value::bulk(&value), Value::Integer(1), Value::bulk(&value)];
        for expected in [
            Value::ok(),
            queued(),
            queued(),
            queued(),
            Value::Array(both),
            Value::bulk("1"),
            Value::ok(),
            Value::bulk(&value),
        ] {
            let reply = client.receive().expect("a reply");
            assert!(reply == expected, "a reply differs");
        }
    }
}

#[test]
fn long_writes_resume_after_client_pause() {
    for node in nodes() {
        let (mut control, mut first, mut second) = (node.client(), node.client(), node.client());
        call(&mut control, &[b"CLIENT", b"PAUSE", b"100000", b"WRITE"]);
        let value = text(2 * MEGABYTE, 3);
        for (client, key) in [(&mut first, b"a"), (&mut second, b"b")] {
            client
                .send(&[b"SET".as_slice(), key, &value, b"EX", b"1000"])
                .expect("SET is sent");
            client.send(&[b"PING"]).expect("PING is sent");
        }
        assert!(wait_until(TIMEOUT, || {
            let clients = call(&mut control, &[b"INFO", b"clients"])
                .text()
                .unwrap_or_default();
            clients.contains("blocked_clients:2\r\n")
        }));
        assert_eq!(
            call(&mut control, &[b"EXISTS", b"a", b"b"]),
            Value::Integer(0)
        );
        call(&mut control, &[b"CLIENT", b"UNPAUSE"]);
        for (client, key) in [(&mut first, b"a"), (&mut second, b"b")] {
            assert_eq!(client.receive().expect("a reply"), Value::ok());
            let pong = Value::Simple(b"PONG".to_vec());
            assert_eq!(client.receive().expect("a reply"), pong);
            assert_holds(client, key, &value);
        }
    }
}

/// A reply holds the value as of the command's execution, however late it is read.
#[test]
fn slow_reader_gets_original_value() {
    for node in nodes() {
        let (mut control, mut slow) = (node.client(), node.client());
        let value = text(8 * MEGABYTE, 5);
        for change in [
            &[b"APPEND".as_slice(), b"k", b"more"][..],
            &[b"SETRANGE", b"k", b"0", b"???"],
            &[b"SET", b"k", b"other"],
            &[b"DEL", b"k"],
            &[b"FLUSHALL"],
        ] {
            call(&mut control, &[b"SET", b"k", &value]);
            slow.send(&[b"GET".as_slice(), b"k"]).expect("GET is sent");
            assert!(slow.is_readable() || wait_until(TIMEOUT, || slow.is_readable()));
            call(&mut control, change);
            let reply = slow.receive().expect("a reply");
            assert!(
                reply == Value::bulk(&value),
                "the value changed while it was being sent"
            );
        }
    }
}

/// Memory depends on the bytes received (plus one reallocation), not on the declared length.
#[test]
fn declared_length_does_not_preallocate() {
    const CLIENTS: usize = 40;
    let node = TestNode::start();
    let mut control = node.client();
    let before = node.resident_bytes();
    let part = text(3 * MEGABYTE / 2, 0);
    let clients: Vec<Client> = (0..CLIENTS)
        .map(|_| {
            let mut client = node.client();
            client
                .send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n")
                .expect("the header is sent");
            client.send_raw(&part).expect("a part is sent");
            client
        })
        .collect();
    let arrived = |control: &mut Client| {
        let list = call(control, &[b"CLIENT", b"LIST"])
            .text()
            .unwrap_or_default();
        list.lines()
            .filter(|line| line.contains(&format!(" qbuf={} ", part.len())))
            .count()
    };
    assert!(wait_until(TIMEOUT, || arrived(&mut control) == CLIENTS));
    let grown = (node.resident_bytes() - before) as usize;
    assert!(grown < CLIENTS * part.len() * 4, "{} MB", grown / MEGABYTE);
    drop(clients);
    assert!(wait_until(TIMEOUT, || {
        call(&mut control, &[b"PING"]);
        node.resident_bytes() < before + 32 * MEGABYTE as u64
    }));
}

#[test]
fn a_busy_script_keeps_the_long_replies_around_it() {
    const BUSY: &[u8] = b"local n = 0 for i = 1, 3000000 do n = n + 1 end return n";
    let mut node = TestNode::start_with(&["--busy-reply-threshold", "1"]);
    node.allow_warning("Slow script");
    let mut client = node.client();
    for size in [5000, 20_000, 100_000] {
        let value = text(size, 0);
        call(&mut client, &[b"SET", b"k", &value]);
        let get: &[&[u8]] = &[b"GET", b"k"];
        let mut pipeline = Vec::new();
        for request in [
            get,
            get,
            &[b"MULTI"],
            get,
            &[b"EVAL", BUSY, b"0"],
            get,
            &[b"EXEC"],
            get,
        ] {
            encode_request(request, &mut pipeline);
        }
        client.send_raw(&pipeline).expect("a connection");
        let replies = [(); 8].map(|()| client.receive().expect("a reply"));
        let value = Value::bulk(&value);
        assert!([0, 1, 7].iter().all(|&at| replies[at] == value), "{size}");
        assert!(
            replies[6] == Value::Array(vec![value.clone(), Value::Integer(3_000_000), value]),
            "{size}"
        );
    }
}

#[test]
fn a_pipeline_of_all_sizes_is_answered_in_order() {
    let values = Vec::from_iter((0..120).map(|at| text(at * 7919 % 70_000, at)));
    let mut pipeline = Vec::new();
    for value in &values {
        encode_request(&[&b"SET"[..], b"k", value], &mut pipeline);
        encode_request(&["GET", "k"], &mut pipeline);
    }
    for node in nodes() {
        // The first clients of a thread use epoll.
        for client in &mut [(); 5].map(|()| node.client()) {
            client.send_raw(&pipeline).expect("a connection");
            for value in &values {
                assert_eq!(client.receive().expect("a reply"), Value::ok());
                assert!(
                    client.receive().expect("a reply") == Value::bulk(value),
                    "{}",
                    value.len()
                );
            }
        }
    }
}
