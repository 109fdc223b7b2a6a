//! Split, corrupted and nonsensical replication streams. A replica either applies a request or rejects it without
//! effect.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use almandine_catalog::params::Params;
use almandine_engine::commands::table;
use almandine_engine::execution::{Engine, Requests};
use almandine_engine::node::Node;
use almandine_journal::replication::RdbFraming;
use almandine_protocol::{Batch, Limits, Parser, write_request};
use almandine_resources::moment::Moment;

use crate::allocations::allocated;
use crate::{FuzzRng, inputs};

const NOW_MS: i64 = 1_000_000_000_000;

/// The parts of a replica that touch no socket.
struct Replica {
    /// The keyspace of one command thread; not a shard of a cluster.
    shard: Engine,
    node: Arc<Node>,
    unread: Vec<u8>,
    parser: Parser,
}

impl Replica {
    fn new(seed: u64) -> Replica {
        let node = Arc::new(Node::new(Params::default(), table::index(), seed));
        node.replication.become_replica("127.0.0.1", 1, 0);
        node.journal.enable();
        Replica {
            shard: Engine::new(node.clone(), Rc::new(RefCell::default()), seed),
            node,
            unread: Vec::new(),
            parser: Parser::default(),
        }
    }

    /// Applies a piece of the stream. An error would close the link.
    fn feed(&mut self, piece: &[u8]) -> Result<(), String> {
        self.unread.extend_from_slice(piece);
        let mut batch = Batch::default();
        loop {
            batch.clear();
            let parsed = self.parser.parse(&self.unread, &Limits::STREAM, &mut batch);
            let Some(last) = batch.requests.last() else {
                let skipped = parsed.map_err(|error| format!("{error:?}"))?;
                self.unread.drain(..skipped);
                if skipped == 0 {
                    return Ok(());
                }
                continue;
            };
            let rest = self.unread.split_off(last.end as usize);
            let buffer = std::mem::replace(&mut self.unread, rest);
            let requests = Requests {
                buffer: &buffer,
                batch: &batch,
            };
            let (at, ms) = (Instant::now(), NOW_MS);
            let applied = self.shard.apply_stream(Moment { at, ms }, requests);
            self.shard.flush_journal();
            applied.map_err(|error| error.to_string())?;
        }
    }

    /// Resets the stream state, as after a reconnect.
    fn reconnect(&mut self) {
        self.unread.clear();
        self.parser = Parser::default();
        self.shard.continue_stream(None, None);
    }

    /// Returns the replication backlog: the stream that would be forwarded to sub-replicas.
    fn journal(&self) -> Vec<u8> {
        let (mut bytes, journal) = (Vec::new(), &self.node.journal);
        assert!(journal.read(journal.backlog().0, usize::MAX, &mut bytes));
        bytes
    }
}

/// Generates a valid replication stream, in which each key keeps one type.
fn stream(rng: &mut FuzzRng) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_request([&b"SELECT"[..], b"0"].into_iter(), &mut bytes);
    for _ in 0..=rng.below(20) {
        let is_transaction = rng.below(5) == 0;
        let count = if is_transaction { rng.below(4) } else { 1 };
        if is_transaction {
            write_request([&b"MULTI"[..]].into_iter(), &mut bytes);
        }
        for _ in 0..count {
            let (kind, value) = (rng.below(10), rng.bytes(30));
            let name = match kind {
                // PEXPIREAT and DEL work on keys of any type.
                5 | 9 => rng.below(5),
                6 => 0,
                kind => kind,
            };
            let key = format!("{name}{}", rng.below(8));
            let number = rng.below(200).to_string();
            let (key, value, number) = (key.as_bytes(), value.as_slice(), number.as_bytes());
            let words: &[&[u8]] = match kind {
                0 => &[b"SET", key, value],
                1 => &[b"RPUSH", key, value, number],
                2 => &[b"SADD", key, value, number],
                3 => &[b"ZADD", key, number, value],
                4 => &[b"HSET", key, value, value],
                5 => &[b"PEXPIREAT", key, b"2000000000000"],
                6 => &[b"SETRANGE", key, number, value],
                7 => &[b"PING"],
                8 => &[b"REPLCONF", b"GETACK", b"*"],
                _ => &[b"DEL", key],
            };
            write_request(words.iter().copied(), &mut bytes);
        }
        if is_transaction {
            write_request([&b"EXEC"[..]].into_iter(), &mut bytes);
        }
    }
    bytes
}

fn pieces(mut bytes: &[u8], rng: &mut FuzzRng, mut feed: impl FnMut(&[u8]) -> bool) {
    while !bytes.is_empty() {
        let (piece, rest) = bytes.split_at(1 + rng.below(bytes.len()));
        if !feed(piece) {
            return;
        }
        bytes = rest;
    }
}

#[test]
fn split_stream_is_forwarded_unchanged() {
    for seed in inputs(3_000) {
        let mut rng = FuzzRng::new(seed);
        let (bytes, mut replica) = (stream(&mut rng), Replica::new(seed));
        pieces(&bytes, &mut rng, |piece| {
            let result = replica.feed(piece);
            result.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            true
        });
        assert!(replica.journal() == bytes, "seed {seed}");
    }
}

#[test]
fn damaged_stream_is_handled_in_bounded_memory() {
    let (mut refused, mut applied) = (0, 0);
    for seed in inputs(15_000) {
        let mut rng = FuzzRng::new(seed);
        let (good, mut replica) = (stream(&mut rng), Replica::new(seed));
        let mut bytes = good.clone();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len());
            match rng.below(4) {
                0 => bytes.truncate(at.max(1)),
                1 => bytes.insert(at, b'0' + rng.below(10) as u8),
                2 => bytes.splice(at..at, rng.bytes(9)).for_each(drop),
                _ => bytes[at] ^= 1 << rng.below(8),
            }
        }
        let before = allocated();
        let mut is_ok = true;
        pieces(&bytes, &mut rng, |piece| {
            is_ok = replica.feed(piece).is_ok();
            is_ok
        });
        let limit = 64 * bytes.len() + (2 << 20);
        let grown = allocated() - before;
        assert!(grown < limit as isize, "seed {seed}: {grown} bytes");
        refused += u32::from(!is_ok);
        applied += u32::from(is_ok);
        // Only complete requests were forwarded, and the next link is unaffected.
        let forwarded = replica.journal().len();
        assert!(forwarded <= bytes.len(), "seed {seed}");
        replica.reconnect();
        // The damaged stream may have left keys of the wrong type, so flush as a full resync would.
        let emptied = replica.feed(b"*1\r\n$8\r\nFLUSHALL\r\n");
        let again = emptied.and_then(|()| replica.feed(&good));
        again.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let journal = replica.journal();
        assert!(journal.ends_with(&good), "seed {seed}");
    }
    assert!(refused > 100 && applied > 100, "{refused}, {applied}");
}

/// Sends commands that a primary never replicates, including those that block, subscribe or disconnect.
#[test]
fn replica_survives_arbitrary_commands() {
    let names: Vec<&str> = table::all().map(|command| command.name).collect();
    let names: Vec<&str> = names
        .into_iter()
        // These legitimately exit or suspend the process.
        .filter(|name| !["debug", "shutdown"].contains(name))
        .collect();
    let words = [
        "a", "b", "0", "1", "-1", "10", "*", "GET", "COUNT", "set", "list",
    ];
    for seed in inputs(3_000) {
        let (mut rng, mut replica) = (FuzzRng::new(seed), Replica::new(seed));
        for _ in 0..40 {
            let mut bytes = Vec::new();
            let mut request = vec![rng.one_of(&names).as_bytes()];
            for _ in 0..rng.below(6) {
                request.push(rng.one_of(&words).as_bytes());
            }
            write_request(request.into_iter(), &mut bytes);
            if replica.feed(&bytes).is_err() {
                replica.reconnect();
            }
        }
        let alive = replica.feed(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
        assert_eq!(alive, Ok(()), "seed {seed}");
    }
}

#[test]
fn full_resync_payload_is_a_prefix_of_the_input() {
    for seed in inputs(3_000) {
        let mut rng = FuzzRng::new(seed);
        let line = match rng.below(3) {
            0 => format!("$EOF:{}", "m".repeat(35 + rng.below(10))),
            1 => format!(
                "${}",
                rng.one_of(&["0", "7", "300", "-1", "18446744073709551615"])
            ),
            _ => String::from_utf8_lossy(&rng.word(b"$EOF:m0123456789", 60)).into_owned(),
        };
        let Some(framing) = RdbFraming::parse(&line) else {
            continue;
        };
        let sent = rng.word(b"mx", 400);
        let (mut unread, mut payload) = (Vec::new(), Vec::new());
        let mut is_complete = false;
        pieces(&sent, &mut rng, |piece| {
            unread.extend_from_slice(piece);
            let chunk;
            (chunk, is_complete) = framing.take_payload(&mut unread, payload.len() as u64);
            payload.extend(chunk);
            !is_complete
        });
        assert!(sent.starts_with(&payload), "seed {seed}: {line}");
        if let RdbFraming::Length(length) = framing {
            assert!(payload.len() as u64 <= length, "seed {seed}: {line}");
            assert_eq!(
                is_complete && !sent.is_empty(),
                payload.len() as u64 == length && !sent.is_empty(),
                "seed {seed}: {line}"
            );
        }
    }
}
