//! Tests adoption, which rebuilds a Redis cluster's topology, from consistent, stale and corrupt `nodes.conf` files.

use super::*;
use crate::nodes_conf::tests::{REDIS_7, REDIS_8, VALKEY, corrupt, node, parse_redis_file};
use crate::topology::tests::random::Rng;

const CLUSTER: ClusterId = ClusterId::new([9; 20]);

/// Builds the file of node `author` from `(number, flags, primary, epoch, slots)` lines. A `primary` of 0 means none.
pub(crate) fn file(author: u8, lines: &[(u8, &str, u8, u64, &str)]) -> NodesConf {
    let line = |&(number, flags, primary, epoch, slots): &(u8, &str, u8, u64, &str)| {
        let (id, port) = (node(number), 1000 + u16::from(number));
        let primary = match primary {
            0 => "-".to_owned(),
            primary => node(primary).to_hex(),
        };
        let myself = if number == author { "myself," } else { "" };
        format!(
            "{id} 10.0.0.{number}:{port}@{number} {myself}{flags} {primary} 0 0 {epoch} connected {slots}\n"
        )
    };
    parse_redis_file(&lines.iter().map(line).collect::<String>())
}

fn adopt(files: impl IntoIterator<Item = NodesConf>) -> (Topology, BTreeSet<NodeId>) {
    let mut configs = AdoptedConfigs::default();
    for conf in files {
        let address = conf.nodes[&conf.myself].address.clone();
        configs.insert(AdoptedConfig { conf, address });
    }
    let topology = configs.topology(CLUSTER).expect("the files list a node");
    assert_eq!(topology.check(), Ok(()));
    let required = configs.required_nodes(&topology);
    (topology, required)
}

fn nodes(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(node).collect()
}

/// Returns the primary of a replica, or the slots of a primary.
fn role_of(topology: &Topology, number: u8) -> (Option<NodeId>, String) {
    let shard = topology.role(node(number)).and_then(Role::shard);
    let shard = &topology.shards()[&shard.expect("the node has a shard")];
    match shard.primary == node(number) {
        true => (None, format!("{:?}", shard.slots.ranges())),
        false => (Some(shard.primary), String::new()),
    }
}

/// Two primaries with a replica each.
const FOUR_NODES: [(u8, &str, u8, u64, &str); 4] = [
    (1, "master", 0, 1, "0-8191"),
    (2, "master", 0, 2, "8192-16383"),
    (3, "slave", 1, 1, ""),
    (4, "slave", 2, 2, ""),
];

#[test]
fn consistent_files_preserve_topology() {
    let (topology, required) = adopt((1..=4).map(|author| file(author, &FOUR_NODES)));
    assert_eq!(required, nodes(1..=4));
    assert_eq!(role_of(&topology, 1), (None, "[0..=8191]".to_owned()));
    assert_eq!(role_of(&topology, 2), (None, "[8192..=16383]".to_owned()));
    assert_eq!(role_of(&topology, 3).0, Some(node(1)));
    assert_eq!(role_of(&topology, 4).0, Some(node(2)));
    let shard = topology.member(node(2)).expect("node 2 is a member").shard;
    assert_eq!(topology.shards()[&shard].epoch, 2);
}

#[test]
fn one_file_determines_required_nodes() {
    for (text, count) in [(REDIS_7, 6), (REDIS_8, 6), (VALKEY, 6)] {
        let (topology, required) = adopt([parse_redis_file(text)]);
        assert_eq!((topology.members().len(), required.len()), (6, count));
        assert_eq!(topology.current_epoch, 6);
        let slots = topology.shards().values().map(|shard| shard.slots.len());
        assert_eq!(slots.sum::<usize>(), 16384);
    }
}

/// Node 3 was promoted while node 1 was down.
#[test]
fn replaced_primary_becomes_replica() {
    let later = [
        (1, "master,fail", 0, 1, ""),
        (2, "master", 0, 2, "8192-16383"),
        (3, "master", 0, 7, "0-8191"),
        (4, "slave", 2, 2, ""),
    ];
    let files = [
        file(1, &FOUR_NODES),
        file(2, &later),
        file(3, &later),
        file(4, &FOUR_NODES),
    ];
    let (topology, _) = adopt(files.clone());
    assert_eq!(role_of(&topology, 3), (None, "[0..=8191]".to_owned()));
    assert_eq!(role_of(&topology, 1).0, Some(node(3)));
    assert_eq!(topology.current_epoch, 7);
    let (same, _) = adopt(files.into_iter().rev());
    assert_eq!(same, topology, "the order of the files must not matter");
}

#[test]
fn failed_node_without_slots_is_not_required() {
    let with_flags = |flags| {
        let mut lines = FOUR_NODES;
        lines[3].1 = flags;
        lines
    };
    let (topology, required) = adopt([1, 2].map(|author| file(author, &with_flags("slave,fail"))));
    assert_eq!(required, nodes(1..=3));
    assert_eq!(
        role_of(&topology, 4).0,
        Some(node(2)),
        "the failed node keeps its role"
    );
    let (_, required) = adopt([1, 2].map(|author| file(author, &with_flags("slave,fail?"))));
    assert_eq!(required, nodes(1..=4), "PFAIL is not enough");
    let mut lines = FOUR_NODES;
    lines[1].1 = "master,fail";
    let (_, required) = adopt([1, 3].map(|author| file(author, &lines)));
    assert_eq!(required, nodes(1..=4), "the failed node still owns slots");
}

#[test]
fn forgotten_node_is_not_required() {
    let rest = [FOUR_NODES[0], FOUR_NODES[1], FOUR_NODES[2]];
    let (topology, required) = adopt([file(1, &rest), file(2, &rest), file(4, &FOUR_NODES)]);
    assert_eq!(required, nodes(1..=3));
    assert_eq!(topology.member(node(4)), None);
    let (_, required) = adopt([file(1, &rest), file(2, &FOUR_NODES)]);
    assert_eq!(required, nodes(1..=4), "one file of two is not a majority");
}

#[test]
fn preserves_slot_migrations() {
    let id = |number: u8| node(number).to_hex();
    let mut lines = FOUR_NODES;
    let (migrating, importing) = (
        format!("0-8191 [5->-{}]", id(2)),
        format!("8192-16383 [5-<-{}]", id(1)),
    );
    (lines[0].4, lines[1].4) = (&migrating, &importing);
    let (topology, _) = adopt([1, 2].map(|author| file(author, &lines)));
    let open = topology
        .shards()
        .values()
        .map(|shard| (shard.migrating.len(), shard.importing.len()));
    assert_eq!(
        open.collect::<BTreeSet<_>>(),
        BTreeSet::from([(0, 1), (1, 0)])
    );
}

#[test]
fn contradictory_files_yield_valid_topology() {
    let mut rng = Rng(11);
    for _ in 0..3_000 {
        let mut files: Vec<NodesConf> = Vec::new();
        for text in [REDIS_7, REDIS_8, VALKEY, REDIS_7, REDIS_7] {
            if let Ok(crate::nodes_conf::ParsedFile::Foreign(conf)) =
                crate::nodes_conf::read(&corrupt(text, &mut rng))
            {
                files.push(conf);
            }
        }
        let mut configs = AdoptedConfigs::default();
        for conf in files {
            let address = conf.nodes[&conf.myself].address.clone();
            configs.insert(AdoptedConfig { conf, address });
        }
        // Corrupt files may have no members in common.
        if let Some(topology) = configs.topology(CLUSTER) {
            assert_eq!(topology.check(), Ok(()));
            configs.required_nodes(&topology);
        }
    }
}
