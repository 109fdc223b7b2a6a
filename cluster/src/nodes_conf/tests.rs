//! Tests parsing of captured and malformed files.

use super::*;
use crate::id::ClusterId;
use crate::topology::tests::random::Dice;
use crate::topology::{Admission, Kind, Topology};
use crate::view::Preferred;

pub(crate) const REDIS_7: &str = include_str!("captured/redis-7.0.conf");
pub(crate) const REDIS_8: &str = include_str!("captured/redis-8.10.conf");
pub(crate) const VALKEY: &str = include_str!("captured/valkey-9.1.conf");

pub(crate) fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

#[track_caller]
pub(crate) fn foreign(text: &str) -> NodesConf {
    match read(text) {
        Ok(Found::Foreign(conf)) => conf,
        other => panic!("{other:?}\n{text}"),
    }
}

fn slots(conf: &NodesConf) -> usize {
    conf.nodes.values().map(|known| known.slots.len()).sum()
}

#[test]
fn files_of_redis_and_valkey_are_read() {
    for (text, has_shards) in [(REDIS_7, false), (REDIS_8, true), (VALKEY, true)] {
        let conf = foreign(text);
        assert_eq!(
            (conf.nodes.len(), slots(&conf), conf.current_epoch),
            (6, 16384, 6)
        );
        let replicas = conf.nodes.values().filter(|known| known.primary.is_some());
        assert_eq!(replicas.count(), 3);
        let failed = conf.nodes.values().filter(|known| known.is_failed);
        assert_eq!(failed.count(), 1);
        for known in conf.nodes.values() {
            assert_eq!(known.shard.is_some(), has_shards);
            assert_eq!(known.address.bus_port, known.address.port + 10_000);
            assert!(known.address.ip.is_some());
        }
    }
    let conf = foreign(REDIS_7);
    let own = &conf.nodes[&conf.myself];
    assert_eq!((own.epoch, own.slots.ranges()), (1, vec![0..=5460]));
    assert_eq!(own.migrating.len(), 1);
}

#[test]
fn names_and_ports_stand_behind_the_address() {
    let id = node(7);
    let read = |address: &str| {
        let line = format!("{id} {address} myself,master - 0 0 0 connected\n");
        foreign(&line).nodes[&id].address.clone()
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
fn the_copy_for_people_is_not_taken_for_a_file_of_others() {
    let founder = Admission {
        node: node(1),
        join: 0,
        kind: Kind::Data,
        address: foreign(REDIS_7)
            .nodes
            .into_values()
            .next()
            .expect("a node")
            .address,
    };
    let shard = ShardId::new([1; 20]);
    let topology = Topology::alone(ClusterId::new([9; 20]), shard, founder);
    let peers = BTreeMap::new();
    let view = View {
        topology: &topology,
        myself: node(1),
        peers: &peers,
        preferred: Preferred::Ip,
        over_tls: false,
    };
    let copy = write(&view);
    assert_eq!(read(&copy), Ok(Found::Copy));
    // Redis drops the marker when it rewrites the file.
    let theirs = foreign(&copy.replace(" almandine 1", ""));
    assert_eq!(theirs.myself, node(1));
    assert_eq!(read(""), Ok(Found::Nothing));
    assert_eq!(read("\n\n"), Ok(Found::Nothing));
}

#[test]
fn what_is_wrong_with_a_file_has_a_line() {
    let (a, b) = (node(1), node(2));
    let good = format!("{a} 127.0.0.1:1@10001 myself,master - 0 0 1 connected 0-9\n");
    let flaw = |line: String| read(&format!("{good}{line}\n")).unwrap_err().to_string();
    let cases = [
        (format!("{b} 127.0.0.1:1 master"), "eight fields"),
        ("x :1@2 master - 0 0 1 connected".to_owned(), "no node's id"),
        (format!("{b} 127.0.0.1 master - 0 0 1 connected"), "no port"),
        (format!("{b} :1@x master - 0 0 1 connected"), "no port"),
        (
            format!("{b} :1,a_b master - 0 0 1 connected"),
            "host's name",
        ),
        (format!("{b} :1 slave x 0 0 1 connected"), "primary's id"),
        (
            format!("{b} :1 master - 0 0 {} connected", u64::MAX),
            "no epoch",
        ),
        (format!("{b} :1 master - 0 0 1 connected 16384"), "no slot"),
        (format!("{b} :1 master - 0 0 1 connected 9-5"), "no slot"),
        (
            format!("{b} :1 master - 0 0 1 connected [5->-x]"),
            "no slot",
        ),
        (
            format!("{b} :1 myself,master - 0 0 1 connected"),
            "second node",
        ),
        (format!("{a} :1 master - 0 0 1 connected"), "a line already"),
        ("vars currentEpoch".to_owned(), "no value"),
    ];
    for (line, says) in cases {
        let told = flaw(line.clone());
        assert!(
            told.starts_with("line 2: ") && told.contains(says),
            "{line}: {told}"
        );
    }
    let nobody = read(&good.replace("myself,", "")).unwrap_err();
    assert_eq!(nobody.to_string(), "no line is marked as that of this node");
}

/// Randomly changes, deletes or duplicates some bytes.
pub(crate) fn damage(text: &str, dice: &mut Dice) -> String {
    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..=dice.below(4) {
        let at = dice.below(bytes.len() as u64) as usize;
        let end = (at + dice.below(60) as usize).min(bytes.len());
        match dice.below(4) {
            0 => bytes[at] = b" \n,:@-[]0129abf"[dice.below(15) as usize],
            1 => drop(bytes.drain(at..end)),
            2 => bytes.extend_from_within(at..end),
            _ => bytes[at] = dice.below(256) as u8,
        }
        bytes.push(b'\n');
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn damaged_files_are_refused_or_hold_together() {
    let mut dice = Dice(7);
    let (mut refused, mut read_all) = (0, 0);
    for turn in 0..30_000 {
        let text = damage([REDIS_7, REDIS_8, VALKEY][turn % 3], &mut dice);
        match read(&text) {
            Ok(Found::Foreign(conf)) => {
                read_all += 1;
                assert!(conf.nodes.contains_key(&conf.myself), "{text}");
                let epochs = conf.nodes.values().map(|known| known.epoch);
                assert!(
                    epochs.max() <= Some(conf.current_epoch) && conf.current_epoch <= EPOCH_MAX
                );
            }
            Ok(_) => {}
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 1000 && read_all > 1000, "{refused} {read_all}");
}
