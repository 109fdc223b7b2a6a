//! Tests streams against a simple model and against payloads from real servers.

mod golden;

use std::collections::BTreeMap;

use super::*;
use crate::formats::rdb::{self, Compression, DumpError, Verify};
use crate::{Rng, Value, ValueRef};

type Fields = Vec<(Vec<u8>, Vec<u8>)>;

/// Borrows fields in the form that [`Stream::push`] takes.
fn as_pairs(fields: &Fields) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
    fields
        .iter()
        .map(|(name, value)| (name.as_slice(), value.as_slice()))
}

fn to_owned_entry(entry: &Entry<'_>) -> (Id, Fields) {
    let fields = entry.fields();
    let fields = fields.map(|(name, value)| (name.to_vec(), value.to_vec()));
    (entry.id, fields.collect())
}

fn all(stream: &Stream) -> Vec<(Id, Fields)> {
    stream
        .range(Id::MIN..=Id::MAX)
        .map(|entry| to_owned_entry(&entry))
        .collect()
}

fn restore(payload: &[u8]) -> Result<Stream, DumpError> {
    let value = rdb::restore(
        payload,
        &Thresholds::default(),
        &mut Rng::new(1),
        Verify::Yes,
    )?;
    match value {
        Value::Stream(stream) => Ok(stream),
        other => panic!("{other:?}"),
    }
}

fn dump(stream: &Stream) -> Vec<u8> {
    let mut payload = Vec::new();
    rdb::dump(ValueRef::Stream(stream), Compression::Lzf, &mut payload);
    payload
}

/// Models a stream as an ordered map.
#[derive(Debug, Default)]
struct Model {
    entries: BTreeMap<Id, Fields>,
    last_id: Id,
}

fn fields(rng: &mut Rng) -> Fields {
    const NAMES: [&str; 4] = ["name", "age", "7", ""];
    let count = 1 + rng.below(3);
    (0..count)
        .map(|n| {
            let name = if rng.below(4) > 0 { n } else { rng.below(4) };
            let value = match rng.below(3) {
                0 => rng.below(100_000).to_string().into_bytes(),
                1 => vec![b'x'; rng.below(90)],
                _ => b"-0".to_vec(),
            };
            (NAMES[name].as_bytes().to_vec(), value)
        })
        .collect()
}

impl Model {
    fn random_id(&self, rng: &mut Rng) -> Id {
        let count = self.entries.len();
        let existing = self.entries.keys().nth(rng.below(count + 1));
        match existing {
            Some(id) if rng.below(4) > 0 => *id,
            _ => Id {
                ms: rng.below(self.last_id.ms as usize + 2) as u64,
                seq: rng.below(3) as u64,
            },
        }
    }

    fn step(&mut self, stream: &mut Stream, limits: &Thresholds, rng: &mut Rng) {
        match rng.below(10) {
            0 => {
                let id = self.random_id(rng);
                assert_eq!(stream.remove(id), self.entries.remove(&id).is_some());
            }
            1 => self.trim(stream, rng),
            _ => {
                let fields = fields(rng);
                let id = Id {
                    ms: self.last_id.ms + rng.below(3) as u64,
                    seq: rng.below(1000) as u64,
                };
                let id = id.max(self.last_id.next().expect("next ID"));
                stream.push(id, as_pairs(&fields), limits);
                self.entries.insert(id, fields);
                self.last_id = id;
            }
        }
    }

    fn trim(&mut self, stream: &mut Stream, rng: &mut Rng) {
        let to = match rng.below(2) {
            0 => Bound::MaxLen(rng.below(self.entries.len() + 3) as u64),
            _ => Bound::MinId(self.random_id(rng)),
        };
        let stays = |index: usize, id: &Id, len: usize| match to {
            Bound::MaxLen(max_len) => len - index <= max_len as usize,
            Bound::MinId(first) => *id >= first,
        };
        let (before, len) = (stream.len(), self.entries.len());
        let approximate = rng.below(2) == 0;
        let deleted = stream
            .trim(&Trim {
                to,
                approximate,
                limit: None,
                references: References::Keep,
            })
            .count;
        assert_eq!(stream.len(), before - deleted);
        let ids = self.entries.keys().enumerate();
        let trimmed = ids
            .take_while(|(index, id)| !stays(*index, id, len))
            .count();
        let trimmed = match approximate {
            true => {
                assert!(deleted as usize <= trimmed);
                deleted as usize
            }
            false => trimmed,
        };
        for _ in 0..trimmed {
            self.entries.pop_first();
        }
    }

    fn check(&self, stream: &Stream, rng: &mut Rng) {
        assert_eq!(stream.len(), self.entries.len() as u64);
        assert_eq!(stream.last_id(), self.last_id);
        let first = self.entries.keys().next().copied();
        assert_eq!(stream.first_id(), first.unwrap_or_default());
        let (a, b) = (self.random_id(rng), self.random_id(rng));
        let ids = a..=b;
        let expected: Vec<_> = match ids.is_empty() {
            true => Vec::new(),
            false => self.entries.range(ids.clone()).collect(),
        };
        let found: Vec<_> = stream
            .range(ids.clone())
            .map(|entry| to_owned_entry(&entry))
            .collect();
        assert!(found.iter().map(|(id, fields)| (id, fields)).eq(expected));
        let back: Vec<_> = stream
            .range_back(ids)
            .map(|entry| to_owned_entry(&entry))
            .collect();
        assert!(back.iter().rev().eq(&found));
        assert_eq!(stream.get(a).is_some(), self.entries.contains_key(&a));
        assert!((0..stream.node_count()).all(|node| stream.0.nodes[node].live() > 0));
    }
}

#[test]
fn matches_btree_map() {
    for seed in 0..24 {
        let mut rng = Rng::new(seed);
        let limits = Thresholds {
            stream_node_max_bytes: [0, 64, 300, 4096][rng.below(4)],
            stream_node_max_entries: [0, 1, 3, 100][rng.below(4)],
            ..Thresholds::default()
        };
        let (mut stream, mut model) = (Stream::default(), Model::default());
        for _ in 0..600 {
            model.step(&mut stream, &limits, &mut rng);
            model.check(&stream, &mut rng);
        }
        let copy = restore(&dump(&stream)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(all(&copy), all(&stream), "seed {seed}");
        assert_eq!(copy.first_id(), stream.first_id());
        assert_eq!(
            (copy.last_id(), copy.max_deleted_id(), copy.added()),
            (stream.last_id(), stream.max_deleted_id(), stream.added())
        );
    }
}

/// Builds the stream in the golden payloads, without server-specific features.
fn golden_stream() -> Stream {
    let limits = Thresholds {
        stream_node_max_entries: 3,
        ..Thresholds::default()
    };
    let mut stream = Stream::default();
    for (ms, seq, fields) in [
        (1, 1, &[("name", "ann"), ("age", "31")][..]),
        (1, 2, &[("name", "bob"), ("age", "007")]),
        (5, 0, &[("other", "x")]),
        (5, 7, &[("name", "eve"), ("age", "-4")]),
        (u64::MAX, 3, &[("name", "zoe"), ("age", "9")]),
    ] {
        let fields = fields
            .iter()
            .map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        stream.push(Id { ms, seq }, fields, &limits);
    }
    stream.remove(Id { ms: 1, seq: 2 });
    let mut readers = Group::new(Id { ms: 1, seq: 1 }, Some(1));
    let [alice, carol, _] = [b"alice".as_slice(), b"carol", b"quiet"]
        .map(|name| readers.add_consumer(name, 0).expect("the name is unused"));
    for (ms, seq, owner, delivered_ms, deliveries) in [
        (1, 1, alice, 1_700_000_000_000, 3),
        (5, 0, alice, 1_700_000_000_000, 3),
        (5, 7, carol, 1_700_000_000_001, 1),
    ] {
        let pending = Pending::new(Some(owner), delivered_ms, deliveries);
        readers.deliver(Id { ms, seq }, pending);
    }
    assert!(stream.add_group(b"readers", readers));
    assert!(stream.add_group(b"idle", Group::new(Id::MIN, None)));
    stream
}

/// Formats the groups and their PELs, omitting consumer seen times.
fn groups(stream: &Stream) -> String {
    let mut text = String::new();
    for (name, group) in stream.groups() {
        text += &format!(
            "{} {} {:?}:",
            name.escape_ascii(),
            group.last_id,
            group.entries_read
        );
        for consumer in group.consumers() {
            text += &format!(" {}", consumer.name.escape_ascii());
            let own = group.pending_in(Id::MIN..=Id::MAX, group.find(&consumer.name));
            for (id, pending) in own {
                text += &format!(" {id}={}x{}", pending.delivered_ms, pending.deliveries);
            }
        }
        for id in group.released() {
            text += &format!(" released {id}");
        }
        text.push('\n');
    }
    text
}

fn from_hex(hex: &str) -> Vec<u8> {
    let digits = hex.as_bytes().chunks(2);
    let text = digits.map(|pair| std::str::from_utf8(pair).expect("digits"));
    text.map(|pair| u8::from_str_radix(pair, 16).expect("digits"))
        .collect()
}

#[test]
fn loads_golden_payloads() {
    let ours = golden_stream();
    for (server, payload) in golden::PAYLOADS {
        let payload = from_hex(payload);
        let stream = restore(&payload).unwrap_or_else(|error| panic!("{server}: {error}"));
        assert_eq!(all(&stream), all(&ours), "{server}");
        assert_eq!(stream.node_count(), ours.node_count(), "{server}");
        assert_eq!(
            (stream.last_id(), stream.max_deleted_id(), stream.added()),
            (ours.last_id(), ours.max_deleted_id(), ours.added()),
            "{server}"
        );
        let mut expected = golden_stream();
        if *server == "redis-8.10" {
            let readers = expected.group_mut(b"readers").expect("the group");
            readers.release(Id { ms: 5, seq: 7 }, 1);
            let producers = stream.producers().expect("a producer");
            assert_eq!(
                (producers.duration_s, producers.max_size, producers.added),
                (100, 100, 1)
            );
        }
        assert_eq!(groups(&stream), groups(&expected), "{server}");
        let reloaded = restore(&dump(&stream)).unwrap_or_else(|error| panic!("{server}: {error}"));
        assert_eq!(groups(&reloaded), groups(&stream), "{server}");
    }
}

#[test]
fn idempotency_records_round_trip() {
    let (payload, ms) = golden::IDEMPOTENT;
    let theirs = restore(&from_hex(payload)).expect("restore Redis payload");
    for stream in [restore(&dump(&theirs)).expect("restore payload"), theirs] {
        let producers = stream.producers().expect("a producer");
        assert_eq!(producers.get(b"p", b"first"), Some(Id { ms, seq: 0 }));
        assert_eq!((producers.added, producers.duplicates), (1, 0));
    }
}

/// Compares with the payload of Redis 7.0, which uses the same RDB stream type (19) as we do.
#[test]
fn bytes_match_redis() {
    let (_, payload) = golden::PAYLOADS[0];
    let theirs = from_hex(payload);
    let mut ours = Vec::new();
    let mut stream = golden_stream();
    // Consumer seen times are the only nondeterministic part, so copy them.
    let seen = restore(&theirs).expect("restore Redis payload");
    for (name, group) in seen.groups() {
        let own = stream.group_mut(name).expect("the same groups");
        for consumer in group.consumers() {
            let id = own.find(&consumer.name).expect("the same consumers");
            own.consumer_mut(id).expect("consumer exists").seen_ms = consumer.seen_ms;
        }
    }
    rdb::dump(ValueRef::Stream(&stream), Compression::None, &mut ours);
    assert_eq!(
        ours.escape_ascii().to_string(),
        theirs.escape_ascii().to_string()
    );
}

#[test]
fn corrupt_payloads_are_rejected_or_safe_to_read() {
    let (_, payload) = golden::PAYLOADS[2];
    let good = from_hex(payload);
    let mut rng = Rng::new(11);
    let mut read = 0;
    for _ in 0..30_000 {
        let mut bad = good.clone();
        for _ in 0..=rng.below(2) {
            let at = 1 + rng.below(bad.len() - 11);
            bad[at] = match rng.below(3) {
                0 => bad[at].wrapping_add(1),
                1 => 0xff,
                _ => rng.bits() as u8,
            };
        }
        // Zero the checksum, which would otherwise catch the corruption.
        let sum = bad.len() - 8;
        bad[sum..].fill(0);
        let Ok(mut stream) = restore(&bad) else {
            continue;
        };
        read += 1;
        let forward = all(&stream);
        assert_eq!(stream.len(), forward.len() as u64);
        let back = stream.range_back(Id::MIN..=Id::MAX);
        assert_eq!(back.count(), forward.len());
        for (id, _) in &forward {
            assert!(stream.remove(*id));
        }
        let _ = (groups(&stream), dump(&stream));
        assert_eq!((stream.len(), stream.node_count()), (0, 0));
    }
    assert!(read > 100, "{read} were read");
}

#[test]
fn trim_honours_reference_policy() {
    let id = |ms| Id { ms, seq: 0 };
    let limits = Thresholds::default();
    for (references, left, pending) in [
        (References::Keep, vec![5], 2),
        (References::Drop, vec![5], 0),
        (References::Acked, vec![2, 3, 4, 5], 2),
    ] {
        let mut stream = Stream::default();
        for ms in 1..=5 {
            let fields: Fields = vec![(b"n".to_vec(), b"1".to_vec())];
            stream.push(id(ms), as_pairs(&fields), &limits);
        }
        let mut group = Group::new(id(3), Some(3));
        let reader = group.add_consumer(b"r", 0);
        for ms in [2, 3] {
            group.deliver(id(ms), Pending::new(reader, 0, 1));
        }
        stream.add_group(b"g", group);
        let trim = Trim {
            to: Bound::MaxLen(1),
            approximate: false,
            limit: None,
            references,
        };
        assert_eq!(stream.trim(&trim).count, 5 - left.len() as u64);
        let ids: Vec<u64> = all(&stream).iter().map(|(id, _)| id.ms).collect();
        assert_eq!(ids, left, "{references:?}");
        let group = stream.group(b"g").expect("the group");
        assert_eq!(group.pending_count(), pending, "{references:?}");
    }
}

#[test]
fn lag_is_known_without_gaps() {
    let id = |ms| Id { ms, seq: 0 };
    let mut stream = Stream::default();
    let fields: Fields = vec![(b"n".to_vec(), b"1".to_vec())];
    stream.add_group(b"g", Group::new(Id::MIN, Some(0)));
    let lag = |stream: &Stream| stream.lag(stream.group(b"g").expect("the group"));
    assert_eq!(lag(&stream), Some(0));
    for ms in 1..=5 {
        stream.push(id(ms), as_pairs(&fields), &Thresholds::default());
    }
    assert_eq!(lag(&stream), Some(5));
    stream.advance(b"g", &[id(1), id(2)]);
    assert_eq!(lag(&stream), Some(3));
    stream.remove(id(4));
    assert_eq!(lag(&stream), None, "an unread entry was deleted");
    stream.advance(b"g", &[id(3), id(5)]);
    assert_eq!(lag(&stream), Some(0));
    let group = stream.group(b"g").expect("the group");
    assert_eq!((group.last_id, group.entries_read), (id(5), Some(5)));
}

#[test]
fn loads_expired_idempotency_records() {
    let id = |seq| Id { ms: 0, seq };
    let mut stream = Stream::default();
    let producers = stream.producers_mut();
    producers.configure(0, 10);
    let names: [&[u8]; 3] = [b"a", b"b", b"c"];
    for (seq, name) in (1..).zip(names) {
        producers.insert(b"one", name, id(seq));
        producers.insert(name, b"", id(seq));
    }
    let copy = restore(&dump(&stream)).expect("restore payload");
    assert_eq!(dump(&copy), dump(&stream));
    let producers = copy.producers().expect("producers exist");
    let found = names.map(|name| producers.get(b"one", name));
    assert_eq!(found, [1, 2, 3].map(|seq| Some(id(seq))));
}
