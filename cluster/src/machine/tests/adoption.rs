//! Adoption of a Redis cluster from its `nodes.conf` files.

use super::*;
use crate::adoption::tests::file;

/// Two primaries with a replica each.
const FOUR: [(u8, &str, u8, u64, &str); 4] = [
    (1, "master", 0, 1, "0-8191"),
    (2, "master", 0, 2, "8192-16383"),
    (3, "slave", 1, 1, ""),
    (4, "slave", 2, 2, ""),
];

type Lines<'a> = &'a [(u8, &'a str, u8, u64, &'a str)];

impl Net {
    /// Starts a node with this `nodes.conf` and an empty metadata store.
    fn adopt(&mut self, number: u8, lines: Lines<'_>) {
        let founder = Founder {
            node: node(99),
            kind: Kind::Data,
            address: Net::address(number),
            group: None,
            layout: None,
            seed: u64::from(number),
        };
        let (machine, effects) = Machine::adopt(file(number, lines), founder).expect("a file");
        self.disks.remove(&node(number));
        self.machines.insert(node(number), machine);
        self.carry(node(number), effects);
    }

    fn has_gone_on(&self, number: u8) -> bool {
        let machine = self.machine(number);
        machine.awaits().is_none() && machine.is_current()
    }

    #[track_caller]
    fn all_go_on(&mut self, numbers: std::ops::RangeInclusive<u8>) {
        for _ in 0..400 {
            if numbers.clone().all(|number| self.has_gone_on(number)) {
                break;
            }
            self.tick(1);
        }
        self.tick(80);
        self.agree(numbers.clone());
        for number in numbers {
            assert!(self.has_gone_on(number), "{number}");
            assert_eq!(self.machine(number).identity().node, node(number));
        }
    }

    fn primary_of(&self, number: u8) -> NodeId {
        let topology = self.machine(number).topology();
        let shard = topology.member(node(number)).expect("a member").shard;
        topology.shards()[&shard].primary
    }
}

#[test]
fn nobody_goes_on_before_everybody_is_there() {
    let mut net = Net::default();
    for number in [3, 1, 2] {
        net.adopt(number, &FOUR);
        net.tick(100);
    }
    for number in 1..=3 {
        let machine = net.machine(number);
        assert!(!machine.is_current() && !machine.is_leader());
        assert!(
            machine.topology().owner(5.try_into().unwrap()).is_some(),
            "it shows what it knows"
        );
        assert!(
            !net.disks.contains_key(&node(number)),
            "it may go back to Redis"
        );
    }
    assert_eq!(net.machine(1).awaits(), Some(BTreeSet::from([node(4)])));
    net.adopt(4, &FOUR);
    net.all_go_on(1..=4);
    assert_eq!(
        [1, 2, 3, 4].map(|number| net.primary_of(number)),
        [1, 2, 1, 2].map(node)
    );
    assert_eq!(net.machine(1).voters().voters.len(), 3);
    net.propose(4, Order::Change(Change::BumpEpoch { node: node(4) }))
        .unwrap();
    for number in 1..=4 {
        net.restart(number);
    }
    net.tick(80);
    net.all_go_on(1..=4);
}

#[test]
fn a_cluster_of_one_goes_on_at_once() {
    let mut net = Net::default();
    net.adopt(1, &[(1, "master", 0, 3, "0-16383")]);
    assert!(net.has_gone_on(1));
    assert_eq!(net.machine(1).topology().current_epoch, 3);
}

#[test]
fn nodes_that_start_again_meanwhile_are_no_obstacle() {
    let mut net = Net::default();
    for number in [1, 2, 3] {
        net.adopt(number, &FOUR);
    }
    net.tick(10);
    net.adopt(2, &FOUR);
    // The founder restarts right after creating the cluster, and another node restarts before it learns of it.
    net.down.extend([node(2), node(3)]);
    net.adopt(4, &FOUR);
    net.tick(30);
    assert!(net.machine(1).is_leader());
    net.restart(1);
    net.down.clear();
    net.adopt(3, &FOUR);
    net.all_go_on(1..=4);
    assert_eq!(net.primary_of(3), node(1));
}

#[test]
fn who_was_down_for_long_gets_its_place_back() {
    let mut net = Net::default();
    let mut lines = FOUR;
    lines[3].1 = "slave,fail";
    for number in 1..=3 {
        net.adopt(number, &lines);
    }
    net.all_go_on(1..=3);
    net.adopt(4, &FOUR);
    net.all_go_on(1..=4);
    assert_eq!(net.primary_of(4), node(2));
}

#[test]
fn an_operator_may_go_on_without_those_who_do_not_come() {
    let mut net = Net::default();
    for number in 1..=2 {
        net.adopt(number, &FOUR);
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
    let refused = force(&mut net, false).expect_err("others may be at work");
    assert_eq!(refused, Refusal::AdoptionIncomplete);
    assert_eq!(force(&mut net, true), Ok(Applied::Done));
    net.all_go_on(1..=2);
    net.adopt(3, &FOUR);
    net.all_go_on(1..=3);
    assert_eq!(net.primary_of(3), node(1));
}

#[test]
fn a_reset_ends_the_waiting() {
    let mut net = Net::default();
    net.adopt(1, &FOUR);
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
