//! Tests parsing of captured and malformed files.

use super::*;
use crate::id::ClusterId;
use crate::topology::tests::random::Rng;
use crate::topology::{Admission, Kind, Topology};
use crate::view::EndpointType;

pub(crate) const REDIS_7: &str = include_str!("captured/redis-7.0.conf");
pub(crate) const REDIS_8: &str = include_str!("captured/redis-8.10.conf");
pub(crate) const VALKEY: &str = include_str!("captured/valkey-9.1.conf");

pub(crate) fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

#[track_caller]
pub(crate) fn parse_redis_file(text: &str) -> NodesConf {
    match read(text) {
        Ok(ParsedFile::Foreign(conf)) => conf,
        other => panic!("{other:?}\n{text}"),
    }
}

fn slots(conf: &NodesConf) -> usize {
    conf.nodes.values().map(|entry| entry.slots.len()).sum()
}

#[test]
fn files_of_redis_and_valkey_are_read() {
    for (text, has_shards) in [(REDIS_7, false), (REDIS_8, true), (VALKEY, true)] {
        let conf = parse_redis_file(text);
        assert_eq!(
            (conf.nodes.len(), slots(&conf), conf.current_epoch),
            (6, 16384, 6)
        );
        let replicas = conf.nodes.values().filter(|entry| entry.primary.is_some());
        assert_eq!(replicas.count(), 3);
        let failed = conf.nodes.values().filter(|entry| entry.is_failed);
        assert_eq!(failed.count(), 1);
        for entry in conf.nodes.values() {
            assert_eq!(entry.shard.is_some(), has_shards);
            assert_eq!(entry.address.bus_port, entry.address.port + 10_000);
            assert!(entry.address.ip.is_some());
        }
    }
    let conf = parse_redis_file(REDIS_7);
    let own = &conf.nodes[&conf.myself];
    assert_eq!((own.epoch, own.slots.ranges()), (1, vec![0..=5460]));
    assert_eq!(own.migrating.len(), 1);
}

#[test]
fn parses_auxiliary_address_fields() {
    let id = node(7);
    let read = |address: &str| {
        let line = format!("{id} {address} myself,master - 0 0 0 connected\n");
        parse_redis_file(&line).nodes[&id].address.clone()
    };
    let address = read("::1:7001@7002,a.example,tls-port=0,nodename=x");
    assert_eq!(address.ip, "::1".parse().ok());
    assert_eq!((address.port, address.bus_port), (7001, 7002));
    assert_eq!(address.hostname, "a.example");
    assert_eq!(read(":7001@17001").ip, None, "before the first contact");
    assert_eq!(read("10.0.0.1:7001").bus_port, 17001);
    assert_eq!(read("10.0.0.1:7001@17001,,tcp-port=6379").port, 6379);
}

#[test]
fn recognizes_exported_file() {
    let founder = Admission {
        node: node(1),
        join_seq: 0,
        kind: Kind::Data,
        address: parse_redis_file(REDIS_7)
            .nodes
            .into_values()
            .next()
            .expect("the file lists a node")
            .address,
    };
    let shard = ShardId::new([1; 20]);
    let topology = Topology::single_node(ClusterId::new([9; 20]), shard, founder);
    let peers = BTreeMap::new();
    let view = View {
        topology: &topology,
        myself: node(1),
        peers: &peers,
        zones: &BTreeMap::new(),
        endpoint_type: EndpointType::Ip,
        over_tls: false,
    };
    let copy = write(&view);
    assert_eq!(read(&copy), Ok(ParsedFile::Exported));
    // Redis drops the marker when it rewrites the file.
    let theirs = parse_redis_file(&copy.replace(" almandine 1", ""));
    assert_eq!(theirs.myself, node(1));
    assert_eq!(read(""), Ok(ParsedFile::Empty));
    assert_eq!(read("\n\n"), Ok(ParsedFile::Empty));
}

#[test]
fn errors_include_line_number() {
    let (a, b) = (node(1), node(2));
    let good = format!("{a} 127.0.0.1:1@10001 myself,master - 0 0 1 connected 0-9\n");
    let error_for = |line: String| read(&format!("{good}{line}\n")).unwrap_err().to_string();
    let cases = [
        (format!("{b} 127.0.0.1:1 master"), "eight fields"),
        (
            "x :1@2 master - 0 0 1 connected".to_owned(),
            "invalid node ID",
        ),
        (format!("{b} 127.0.0.1 master - 0 0 1 connected"), "no port"),
        (format!("{b} :1@x master - 0 0 1 connected"), "invalid port"),
        (
            format!("{b} :1,a_b master - 0 0 1 connected"),
            "invalid hostname",
        ),
        (format!("{b} :1 slave x 0 0 1 connected"), "primary's id"),
        (
            format!("{b} :1 master - 0 0 {} connected", u64::MAX),
            "invalid epoch",
        ),
        (
            format!("{b} :1 master - 0 0 1 connected 16384"),
            "invalid slot",
        ),
        (
            format!("{b} :1 master - 0 0 1 connected 9-5"),
            "invalid slot",
        ),
        (
            format!("{b} :1 master - 0 0 1 connected [5->-x]"),
            "invalid slot",
        ),
        (
            format!("{b} :1 myself,master - 0 0 1 connected"),
            "more than one node",
        ),
        (
            format!("{a} :1 master - 0 0 1 connected"),
            "duplicate node ID",
        ),
        ("vars currentEpoch".to_owned(), "no value"),
    ];
    for (line, expected) in cases {
        let message = error_for(line.clone());
        assert!(
            message.starts_with("line 2: ") && message.contains(expected),
            "{line}: {message}"
        );
    }
    let error = read(&good.replace("myself,", "")).unwrap_err();
    assert_eq!(error.to_string(), "no node has the myself flag");
}

/// Randomly changes, deletes or duplicates some bytes.
pub(crate) fn corrupt(text: &str, rng: &mut Rng) -> String {
    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..=rng.below(4) {
        let at = rng.below(bytes.len() as u64) as usize;
        let end = (at + rng.below(60) as usize).min(bytes.len());
        match rng.below(4) {
            0 => bytes[at] = b" \n,:@-[]0129abf"[rng.below(15) as usize],
            1 => drop(bytes.drain(at..end)),
            2 => bytes.extend_from_within(at..end),
            _ => bytes[at] = rng.below(256) as u8,
        }
        bytes.push(b'\n');
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn corrupt_files_are_rejected_or_consistent() {
    let mut rng = Rng(7);
    let (mut refused, mut accepted) = (0, 0);
    for turn in 0..30_000 {
        let text = corrupt([REDIS_7, REDIS_8, VALKEY][turn % 3], &mut rng);
        match read(&text) {
            Ok(ParsedFile::Foreign(conf)) => {
                accepted += 1;
                assert!(conf.nodes.contains_key(&conf.myself), "{text}");
                let epochs = conf.nodes.values().map(|entry| entry.epoch);
                assert!(
                    epochs.max() <= Some(conf.current_epoch) && conf.current_epoch <= EPOCH_MAX
                );
            }
            Ok(_) => {}
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 1000 && accepted > 1000, "{refused} {accepted}");
}
