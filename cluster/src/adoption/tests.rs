//! Tests adoption from consistent, stale and corrupt files.

use super::*;
use crate::nodes_conf::tests::{REDIS_7, REDIS_8, VALKEY, damage, foreign, node};
use crate::topology::tests::random::Dice;

const CLUSTER: ClusterId = ClusterId::new([9; 20]);

/// Builds the file of node `author` from `(number, flags, primary, epoch, slots)` lines. A `primary` of 0 means none.
pub(crate) fn file(of: u8, lines: &[(u8, &str, u8, u64, &str)]) -> NodesConf {
    let line = |&(number, flags, primary, epoch, slots): &(u8, &str, u8, u64, &str)| {
        let (id, port) = (node(number), 1000 + u16::from(number));
        let primary = match primary {
            0 => "-".to_owned(),
            primary => node(primary).to_hex(),
        };
        let myself = if number == of { "myself," } else { "" };
        format!(
            "{id} 10.0.0.{number}:{port}@{number} {myself}{flags} {primary} 0 0 {epoch} connected {slots}\n"
        )
    };
    foreign(&lines.iter().map(line).collect::<String>())
}

fn together(files: impl IntoIterator<Item = NodesConf>) -> (Topology, BTreeSet<NodeId>) {
    let mut legacies = AdoptedConfigs::default();
    for conf in files {
        let address = conf.nodes[&conf.myself].address.clone();
        legacies.insert(AdoptedConfig { conf, address });
    }
    let topology = legacies.topology(CLUSTER).expect("somebody is known");
    assert_eq!(topology.check(), Ok(()));
    let awaited = legacies.awaited(&topology);
    (topology, awaited)
}

fn nodes(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(node).collect()
}

/// Returns the primary of a replica, or the slots of a primary.
fn place(topology: &Topology, number: u8) -> (Option<NodeId>, String) {
    let shard = topology.role(node(number)).and_then(Role::shard);
    let shard = &topology.shards()[&shard.expect("a shard")];
    match shard.primary == node(number) {
        true => (None, format!("{:?}", shard.slots.ranges())),
        false => (Some(shard.primary), String::new()),
    }
}

/// Two primaries with a replica each.
const FOUR: [(u8, &str, u8, u64, &str); 4] = [
    (1, "master", 0, 1, "0-8191"),
    (2, "master", 0, 2, "8192-16383"),
    (3, "slave", 1, 1, ""),
    (4, "slave", 2, 2, ""),
];

#[test]
fn nodes_that_agree_go_on_as_they_were() {
    let (topology, awaited) = together((1..=4).map(|of| file(of, &FOUR)));
    assert_eq!(awaited, nodes(1..=4));
    assert_eq!(place(&topology, 1), (None, "[0..=8191]".to_owned()));
    assert_eq!(place(&topology, 2), (None, "[8192..=16383]".to_owned()));
    assert_eq!(place(&topology, 3).0, Some(node(1)));
    assert_eq!(place(&topology, 4).0, Some(node(2)));
    let shard = topology.member(node(2)).expect("a member").shard;
    assert_eq!(topology.shards()[&shard].epoch, 2);
}

#[test]
fn one_file_tells_whom_to_wait_for() {
    for (text, count) in [(REDIS_7, 6), (REDIS_8, 6), (VALKEY, 6)] {
        let (topology, awaited) = together([foreign(text)]);
        assert_eq!((topology.members().len(), awaited.len()), (6, count));
        assert_eq!(topology.current_epoch, 6);
        let slots = topology.shards().values().map(|shard| shard.slots.len());
        assert_eq!(slots.sum::<usize>(), 16384);
    }
}

/// Node 3 was promoted while node 1 was down.
#[test]
fn a_primary_that_was_replaced_follows_its_successor() {
    let later = [
        (1, "master,fail", 0, 1, ""),
        (2, "master", 0, 2, "8192-16383"),
        (3, "master", 0, 7, "0-8191"),
        (4, "slave", 2, 2, ""),
    ];
    let files = [
        file(1, &FOUR),
        file(2, &later),
        file(3, &later),
        file(4, &FOUR),
    ];
    let (topology, _) = together(files.clone());
    assert_eq!(place(&topology, 3), (None, "[0..=8191]".to_owned()));
    assert_eq!(place(&topology, 1).0, Some(node(3)));
    assert_eq!(topology.current_epoch, 7);
    let (same, _) = together(files.into_iter().rev());
    assert_eq!(same, topology, "whatever comes first");
}

#[test]
fn who_is_down_and_owns_nothing_is_not_awaited() {
    let without = |flags| {
        let mut lines = FOUR;
        lines[3].1 = flags;
        lines
    };
    let (topology, awaited) = together([1, 2].map(|of| file(of, &without("slave,fail"))));
    assert_eq!(awaited, nodes(1..=3));
    assert_eq!(
        place(&topology, 4).0,
        Some(node(2)),
        "it has its place when it comes"
    );
    let (_, awaited) = together([1, 2].map(|of| file(of, &without("slave,fail?"))));
    assert_eq!(
        awaited,
        nodes(1..=4),
        "one node has suspected it, no majority"
    );
    let mut lines = FOUR;
    lines[1].1 = "master,fail";
    let (_, awaited) = together([1, 3].map(|of| file(of, &lines)));
    assert_eq!(awaited, nodes(1..=4), "its slots are nobody else's");
}

#[test]
fn who_was_forgotten_is_not_awaited_and_waits_for_nobody() {
    let rest = [FOUR[0], FOUR[1], FOUR[2]];
    let (topology, awaited) = together([file(1, &rest), file(2, &rest), file(4, &FOUR)]);
    assert_eq!(awaited, nodes(1..=3));
    assert_eq!(topology.member(node(4)), None);
    let (_, awaited) = together([file(1, &rest), file(2, &FOUR)]);
    assert_eq!(awaited, nodes(1..=4), "one of two may not have met it yet");
}

#[test]
fn open_slots_stay_open() {
    let id = |number: u8| node(number).to_hex();
    let mut lines = FOUR;
    let (leaving, coming) = (
        format!("0-8191 [5->-{}]", id(2)),
        format!("8192-16383 [5-<-{}]", id(1)),
    );
    (lines[0].4, lines[1].4) = (&leaving, &coming);
    let (topology, _) = together([1, 2].map(|of| file(of, &lines)));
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
fn files_that_contradict_each_other_make_a_cluster_all_the_same() {
    let mut dice = Dice(11);
    for _ in 0..3_000 {
        let mut files: Vec<NodesConf> = Vec::new();
        for text in [REDIS_7, REDIS_8, VALKEY, REDIS_7, REDIS_7] {
            if let Ok(crate::nodes_conf::Found::Foreign(conf)) =
                crate::nodes_conf::read(&damage(text, &mut dice))
            {
                files.push(conf);
            }
        }
        let mut legacies = AdoptedConfigs::default();
        for conf in files {
            let address = conf.nodes[&conf.myself].address.clone();
            legacies.insert(AdoptedConfig { conf, address });
        }
        // Corrupt files may have no members in common.
        if let Some(topology) = legacies.topology(CLUSTER) {
            assert_eq!(topology.check(), Ok(()));
            legacies.awaited(&topology);
        }
    }
}
