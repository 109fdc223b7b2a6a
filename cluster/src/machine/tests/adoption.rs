//! Tests adoption, which rebuilds a Redis cluster's topology from its `nodes.conf` files.

use super::*;
use crate::adoption::tests::file;

/// Two primaries with a replica each.
const FOUR_NODES: [(u8, &str, u8, u64, &str); 4] = [
    (1, "master", 0, 1, "0-8191"),
    (2, "master", 0, 2, "8192-16383"),
    (3, "slave", 1, 1, ""),
    (4, "slave", 2, 2, ""),
];

type Lines<'a> = &'a [(u8, &'a str, u8, u64, &'a str)];

impl Net {
    /// Starts a node with this `nodes.conf` and an empty metadata store.
    fn adopt(&mut self, number: u8, lines: Lines<'_>) {
        let options = NodeOptions {
            node: node(99),
            kind: Kind::Data,
            address: Net::address(number),
            group: None,
            layout: None,
            has_seeds: false,
            seed: u64::from(number),
        };
        let (machine, effects) =
            Machine::adopt(file(number, lines), options).expect("a valid nodes.conf");
        self.disks.remove(&node(number));
        self.machines.insert(node(number), machine);
        self.run_effects(node(number), effects);
    }

    fn has_adopted(&self, number: u8) -> bool {
        let machine = self.machine(number);
        machine.nodes_missing_from_import().is_none() && machine.is_current()
    }

    #[track_caller]
    fn wait_for_adoption(&mut self, numbers: std::ops::RangeInclusive<u8>) {
        for _ in 0..400 {
            if numbers.clone().all(|number| self.has_adopted(number)) {
                break;
            }
            self.tick(1);
        }
        self.tick(80);
        self.assert_converged(numbers.clone());
        for number in numbers {
            assert!(self.has_adopted(number), "{number}");
            assert_eq!(self.machine(number).identity().node, node(number));
        }
    }

    fn primary_of(&self, number: u8) -> NodeId {
        let topology = self.machine(number).topology();
        let shard = topology
            .member(node(number))
            .expect("the node is a member")
            .shard;
        topology.shards()[&shard].primary
    }
}

#[test]
fn waits_for_all_nodes() {
    let mut net = Net::default();
    for number in [3, 1, 2] {
        net.adopt(number, &FOUR_NODES);
        net.tick(100);
    }
    for number in 1..=3 {
        let machine = net.machine(number);
        assert!(!machine.is_current() && !machine.is_leader());
        assert!(
            machine
                .topology()
                .shards()
                .owner(5.try_into().unwrap())
                .is_some(),
            "the topology from the file is visible"
        );
        assert!(
            !net.disks.contains_key(&node(number)),
            "nothing is persisted, so a rollback to Redis is possible"
        );
    }
    assert_eq!(
        net.machine(1).nodes_missing_from_import(),
        Some(BTreeSet::from([node(4)]))
    );
    net.adopt(4, &FOUR_NODES);
    net.wait_for_adoption(1..=4);
    assert_eq!(
        [1, 2, 3, 4].map(|number| net.primary_of(number)),
        [1, 2, 1, 2].map(node)
    );
    assert_eq!(net.machine(1).voters().voters.len(), 3);
    net.propose(4, Proposal::Change(Change::BumpEpoch { node: node(4) }))
        .unwrap();
    for number in 1..=4 {
        net.restart(number);
    }
    net.tick(80);
    net.wait_for_adoption(1..=4);
}

#[test]
fn single_node_adopts_immediately() {
    let mut net = Net::default();
    net.adopt(1, &[(1, "master", 0, 3, "0-16383")]);
    assert!(net.has_adopted(1));
    assert_eq!(net.machine(1).topology().current_epoch, 3);
}

#[test]
fn survives_restarts_during_adoption() {
    let mut net = Net::default();
    for number in [1, 2, 3] {
        net.adopt(number, &FOUR_NODES);
    }
    net.tick(10);
    net.adopt(2, &FOUR_NODES);
    // Node 1 restarts right after creating the cluster, and another node restarts before it learns of it.
    net.down.extend([node(2), node(3)]);
    net.adopt(4, &FOUR_NODES);
    net.tick(30);
    assert!(net.machine(1).is_leader());
    net.restart(1);
    net.down.clear();
    net.adopt(3, &FOUR_NODES);
    net.wait_for_adoption(1..=4);
    assert_eq!(net.primary_of(3), node(1));
}

#[test]
fn failed_node_rejoins_in_its_old_role() {
    let mut net = Net::default();
    let mut lines = FOUR_NODES;
    lines[3].1 = "slave,fail";
    for number in 1..=3 {
        net.adopt(number, &lines);
    }
    net.wait_for_adoption(1..=3);
    net.adopt(4, &FOUR_NODES);
    net.wait_for_adoption(1..=4);
    assert_eq!(net.primary_of(4), node(2));
}

#[test]
fn takeover_skips_missing_nodes() {
    let mut net = Net::default();
    for number in 1..=2 {
        net.adopt(number, &FOUR_NODES);
    }
    net.tick(40);
    let force = |net: &mut Net, is_takeover| {
        let client = net.client();
        let is_in_sync = true;
        net.event(
            node(2),
            Event::Force {
                client,
                is_takeover,
                is_in_sync,
            },
        );
        net.outcome(client)
    };
    let refused = force(&mut net, false).expect_err("the missing nodes may still be running Redis");
    assert_eq!(refused, Refusal::AdoptionIncomplete);
    assert_eq!(force(&mut net, true), Ok(Applied::Done));
    net.wait_for_adoption(1..=2);
    net.adopt(3, &FOUR_NODES);
    net.wait_for_adoption(1..=3);
    assert_eq!(net.primary_of(3), node(1));
}

#[test]
fn reset_cancels_adoption() {
    let mut net = Net::default();
    net.adopt(1, &FOUR_NODES);
    let client = net.client();
    let is_hard = false;
    net.event(node(1), Event::Reset { client, is_hard });
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    let machine = net.machine(1);
    assert_eq!(
        (machine.topology().members().len(), machine.is_leader()),
        (1, true)
    );
}
