//! Commit latency, write batching and no-op proposals.

use super::*;
use crate::topology::EmptyShardPolicy;

/// Like [`Net::three_voters`], with some slots assigned to each node.
fn trio() -> (Net, [u8; 3]) {
    let (mut net, numbers) = Net::trio();
    for number in 1..=3 {
        let first = 1000 * u16::from(number);
        net.propose(number, add_slots(number, first..first + 100))
            .unwrap();
    }
    (net, numbers)
}

fn give(by: u8, slot: u16, to: u8) -> Order {
    Order::Change(Change::GiveSlots {
        by: node(by),
        slots: slot.try_into().into_iter().collect(),
        to: node(to),
        emptied: EmptyShardPolicy::Stays,
    })
}

fn owner(net: &Net, number: u8, slot: u16) -> NodeId {
    let topology = net.machine(number).topology();
    let slot = slot.try_into().expect("a slot");
    topology.owner(slot).expect("an owner").1.primary
}

/// Submits all proposals at once and returns the number of ticks until all have succeeded.
fn ticks_for(net: &mut Net, orders: Vec<(u8, Order)>) -> u32 {
    let mut clients = Vec::new();
    for (number, order) in orders {
        let client = net.client();
        net.event(node(number), Event::Propose { client, order });
        clients.push(client);
    }
    for ticks in 0..400 {
        clients.retain(|client| match net.answers.remove(client) {
            Some(outcome) => outcome.is_err(),
            None => true,
        });
        if clients.is_empty() {
            return ticks;
        }
        net.tick(1);
    }
    panic!("no answer within ten seconds");
}

#[test]
fn nothing_waits_for_a_tick() {
    let (mut net, numbers) = trio();
    for (turn, number) in (0..30).zip(numbers.into_iter().cycle()) {
        let to = numbers[usize::from(turn % 2 == 0)];
        let order = give(number, 1000 * u16::from(numbers[0]) + turn, to);
        assert_eq!(ticks_for(&mut net, vec![(number, order)]), 0, "turn {turn}");
    }
}

#[test]
fn the_disks_of_the_leader_and_of_the_others_write_at_the_same_time() {
    const DISK: u32 = 3;
    let (mut net, [leader, other, _]) = trio();
    net.disk = DISK;
    for number in [leader, other] {
        let bump = Order::Change(Change::BumpEpoch { node: node(number) });
        let ticks = ticks_for(&mut net, vec![(number, bump)]);
        assert!(ticks <= DISK + 1, "{ticks} ticks");
    }
}

#[test]
fn what_comes_while_a_disk_writes_is_written_at_once() {
    const DISK: u32 = 3;
    let mut net = Net::with(5);
    for number in 2..=5 {
        net.meet(number, 1).unwrap();
    }
    net.tick(160);
    net.disk = DISK;
    let bump = |number| {
        (
            number,
            Order::Change(Change::BumpEpoch { node: node(number) }),
        )
    };
    let ticks = ticks_for(&mut net, (1..=5).map(bump).collect());
    assert!(ticks <= 3 * DISK, "{ticks} ticks for five requests");
}

#[test]
fn what_is_made_already_needs_no_entry() {
    let (mut net, [leader, other, third]) = trio();
    let slot = 1000 * u16::from(leader);
    assert_eq!(
        ticks_for(&mut net, vec![(other, give(other, slot, other))]),
        0
    );
    let entries = net.machine(leader).voters().committed;
    for number in [leader, third] {
        let again = give(number, slot, other);
        assert_eq!(ticks_for(&mut net, vec![(number, again)]), 0, "{number}");
    }
    assert_eq!(net.machine(leader).voters().committed, entries);
}

#[test]
fn who_has_not_heard_of_the_latest_takes_nothing_for_made() {
    let (mut net, [leader, other, third]) = trio();
    let slot = 1000 * u16::from(leader);
    net.propose(other, give(other, slot, third)).unwrap();
    for number in [leader, other] {
        net.apart
            .insert((node(number).min(node(third)), node(number).max(node(third))));
    }
    net.propose(other, give(other, slot, other)).unwrap();
    assert_eq!(
        owner(&net, third, slot),
        node(third),
        "it has not heard of that"
    );
    let (client, order) = (net.client(), give(third, slot, third));
    net.event(node(third), Event::Propose { client, order });
    net.tick(40);
    assert_eq!(net.answers.get(&client), None);
    net.apart.clear();
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    net.tick(40);
    assert_eq!(owner(&net, leader, slot), node(third), "it was given back");
}
