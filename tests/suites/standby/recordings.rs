//! Records what Redis and Valkey send to their replicas while a slot moves. The scripted source in the tests of
//! `almandine-link` must send the same. `UPDATE_EXPECT=1` rewrites the recordings.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use almandine_protocol::decode;
use almandine_tests::process::Server;
use almandine_tests::resp::Value;

use super::fixture::{Site, TIMEOUT, foreign_plan};

/// The slot of the key `{b}1`.
const SLOT: u16 = 3300;

/// Attaches as a replica, and skips the snapshot.
fn tap(address: SocketAddr) -> BufReader<TcpStream> {
    let mut socket = BufReader::new(TcpStream::connect(address).unwrap());
    socket.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.get_mut().write_all(b"PSYNC ? -1\r\n").unwrap();
    let header = socket
        .by_ref()
        .lines()
        .map(Result::unwrap)
        .find(|it| it.starts_with('$'));
    socket
        .read_exact(&mut vec![0; header.unwrap()[1..].parse().unwrap()])
        .unwrap();
    socket
}

/// Leaves out what depends on timing, and masks IDs and payloads.
fn describe(request: Value) -> Option<String> {
    let words = request
        .elements()?
        .into_iter()
        .filter(|it| it.bytes() != Some(b""))
        .map(|word| {
            let Some(text) = word
                .text()
                .filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()))
            else {
                return "PAYLOAD".to_owned();
            };
            Vec::from_iter(
                text.split(':')
                    .map(|part| if part.len() == 40 { "ID" } else { part }),
            )
            .join(":")
        });
    let line = Vec::from_iter(words).join(" ");
    let noise = ["PING", "SELECT", "REPLCONF", "CLUSTER SYNCSLOTS ACK"];
    (!noise.iter().any(|it| line.to_uppercase().starts_with(it))).then_some(line)
}

fn read_until_end(socket: &mut impl Read) -> Vec<String> {
    let (mut lines, mut unread) = (Vec::new(), Vec::new());
    loop {
        while let Some((request, length)) = decode(&unread).unwrap() {
            unread.drain(..length);
            match describe(request) {
                Some(line) if line.ends_with(" end") => return lines,
                line => lines.extend(line),
            }
        }
        let mut chunk = [0; 4096];
        let length = socket.read(&mut chunk).unwrap();
        assert!(length > 0, "the stream has ended after {lines:?}");
        unread.extend(&chunk[..length]);
    }
}

fn record(server: Server, name: &str, move_back: impl Fn(&Site)) {
    let source = Site::cluster(foreign_plan(server), 2, 0, 0);
    let mut taps = [0, 1].map(|node| tap(source.address(node)));
    for (node, tap) in taps.iter_mut().enumerate() {
        source.wait("the replica", |_| {
            source.field(node, "slave0").contains("state=online")
        });
        // Valkey's SETSLOT waits for its replicas.
        tap.get_mut()
            .write_all(b"REPLCONF ACK 99999999\r\n")
            .unwrap();
    }
    let set_slot =
        |node, state: &str| source.order(node, &format!("CLUSTER SETSLOT {SLOT} {state}"));
    let migrate = |from, to| {
        source.order(
            from,
            &format!("MIGRATE 127.0.0.1 {} {{b}}1 0 30000", source.port(to)),
        )
    };
    source.order(0, "SET {b}1 v");
    for is_undone in [true, false] {
        set_slot(1, &format!("IMPORTING {}", source.id(0)));
        set_slot(0, &format!("MIGRATING {}", source.id(1)));
        migrate(0, 1);
        if is_undone {
            set_slot(0, "STABLE");
            migrate(1, 0);
            set_slot(1, "STABLE");
        } else {
            [1, 0]
                .into_iter()
                .for_each(|node| set_slot(node, &format!("NODE {}", source.id(1))));
        }
    }
    source.converged();
    move_back(&source);
    source.wait("the move", |_| {
        source.call(0, "GET {b}1") == Value::bulk("v")
    });
    source.wait("the trim", |_| {
        source.call(1, "DBSIZE") == Value::Integer(0)
    });
    for (node, line) in [(0, "DEL {b}1"), (0, "SET b end"), (1, "SET a end")] {
        source.order(node, line);
    }
    let lines = taps.iter_mut().zip(0..).flat_map(|(tap, node)| {
        read_until_end(tap)
            .into_iter()
            .map(move |line| format!("{node} {line}\n"))
    });
    let recording: String = lines.collect();
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../tests/data/streams/{name}.txt"));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, &recording).unwrap();
    }
    assert_eq!(recording, std::fs::read_to_string(path).unwrap());
}

#[test]
#[ignore = "needs Redis 8"]
fn redis_sends_the_recorded_streams() {
    record(Server::newest_redis(), "redis", |source| {
        source.order(0, &format!("CLUSTER MIGRATION IMPORT {SLOT} {SLOT}"));
    });
}

#[test]
#[ignore = "needs Valkey"]
fn valkey_sends_the_recorded_streams() {
    record(Server::valkey(), "valkey", |source| {
        let target = source.id(0);
        source.order(
            1,
            &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target}"),
        );
    });
}
