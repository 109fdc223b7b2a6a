//! Commit latency, write batching and no-op proposals.

use super::*;
use crate::topology::EmptyShardPolicy;

/// Like [`Net::three_voters`], with some slots assigned to each node.
fn three_primaries() -> (Net, [u8; 3]) {
    let (mut net, numbers) = Net::three_voters();
    for number in 1..=3 {
        let first = 1000 * u16::from(number);
        net.propose(number, add_slots(number, first..first + 100))
            .unwrap();
    }
    (net, numbers)
}

fn assign_slot(by: u8, slot: u16, to: u8) -> Proposal {
    Proposal::Change(Change::AssignSlots {
        by: node(by),
        slots: slot.try_into().into_iter().collect(),
        to: node(to),
        emptied: EmptyShardPolicy::Keep,
    })
}

fn owner(net: &Net, number: u8, slot: u16) -> NodeId {
    let topology = net.machine(number).topology();
    let slot = slot.try_into().expect("the slot number is valid");
    topology
        .shards()
        .owner(slot)
        .expect("the slot has an owner")
        .1
        .primary
}

/// Submits all proposals at once and returns the number of ticks until all have succeeded.
fn ticks_to_commit(net: &mut Net, proposals: Vec<(u8, Proposal)>) -> u32 {
    let mut clients = Vec::new();
    for (number, proposal) in proposals {
        let client = net.client();
        net.event(node(number), Event::Propose { client, proposal });
        clients.push(client);
    }
    for ticks in 0..400 {
        clients.retain(|client| match net.replies.remove(client) {
            Some(outcome) => outcome.is_err(),
            None => true,
        });
        if clients.is_empty() {
            return ticks;
        }
        net.tick(1);
    }
    panic!("no reply within ten seconds");
}

#[test]
fn commits_without_waiting_for_a_tick() {
    let (mut net, numbers) = three_primaries();
    for (round, number) in (0..30).zip(numbers.into_iter().cycle()) {
        let to = numbers[usize::from(round % 2 == 0)];
        let proposal = assign_slot(number, 1000 * u16::from(numbers[0]) + round, to);
        assert_eq!(
            ticks_to_commit(&mut net, vec![(number, proposal)]),
            0,
            "round {round}"
        );
    }
}

#[test]
fn leader_and_followers_write_in_parallel() {
    const WRITE_TICKS: u32 = 3;
    let (mut net, [leader, other, _]) = three_primaries();
    net.write_ticks = WRITE_TICKS;
    for number in [leader, other] {
        let bump = Proposal::Change(Change::BumpEpoch { node: node(number) });
        let ticks = ticks_to_commit(&mut net, vec![(number, bump)]);
        assert!(ticks <= WRITE_TICKS + 1, "{ticks} ticks");
    }
}

#[test]
fn batches_proposals_that_arrive_during_a_write() {
    const WRITE_TICKS: u32 = 3;
    let mut net = Net::with_nodes(5);
    for number in 2..=5 {
        net.meet(number, 1).unwrap();
    }
    net.tick(160);
    net.write_ticks = WRITE_TICKS;
    let bump = |number| {
        (
            number,
            Proposal::Change(Change::BumpEpoch { node: node(number) }),
        )
    };
    let ticks = ticks_to_commit(&mut net, (1..=5).map(bump).collect());
    assert!(ticks <= 3 * WRITE_TICKS, "{ticks} ticks for five requests");
}

#[test]
fn no_op_appends_no_entry() {
    let (mut net, [leader, other, third]) = three_primaries();
    let slot = 1000 * u16::from(leader);
    assert_eq!(
        ticks_to_commit(&mut net, vec![(other, assign_slot(other, slot, other))]),
        0
    );
    let entries = net.machine(leader).voters().committed;
    for number in [leader, third] {
        let repeated = assign_slot(number, slot, other);
        assert_eq!(
            ticks_to_commit(&mut net, vec![(number, repeated)]),
            0,
            "{number}"
        );
    }
    assert_eq!(net.machine(leader).voters().committed, entries);
}

#[test]
fn stale_node_does_not_confirm_no_op() {
    let (mut net, [leader, other, third]) = three_primaries();
    let slot = 1000 * u16::from(leader);
    net.propose(other, assign_slot(other, slot, third)).unwrap();
    for number in [leader, other] {
        net.partitions
            .insert((node(number).min(node(third)), node(number).max(node(third))));
    }
    net.propose(other, assign_slot(other, slot, other)).unwrap();
    assert_eq!(
        owner(&net, third, slot),
        node(third),
        "the partitioned node has a stale topology"
    );
    let (client, proposal) = (net.client(), assign_slot(third, slot, third));
    net.event(node(third), Event::Propose { client, proposal });
    net.tick(40);
    assert_eq!(net.replies.get(&client), None);
    net.partitions.clear();
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    net.tick(40);
    assert_eq!(
        owner(&net, leader, slot),
        node(third),
        "the slot is reassigned"
    );
}

#[test]
fn a_retried_proposal_is_appended_once() {
    let (mut net, [leader, follower, _]) = three_primaries();
    let before = net.machine(leader).applied();
    net.write_ticks = RETRY_TICKS - 2;
    let ticks = ticks_to_commit(
        &mut net,
        vec![
            (leader, add_slots(leader, 0..1)),
            (follower, add_slots(follower, 1..2)),
        ],
    );
    assert!(ticks > RETRY_TICKS, "the proposal was not retried");
    net.tick(80);
    assert_eq!(net.machine(leader).applied(), before + 2);
}

/// Applied there, they would make the node serve slots that its former cluster serves too.
#[test]
fn forgotten_node_does_not_apply_its_pending_changes_alone() {
    let (mut net, [leader, other, forgotten]) = Net::three_voters();
    let links = [leader, other].map(|number| (node(number), node(forgotten)));
    net.partitions.extend(links);
    net.propose(leader, Proposal::Forget(node(forgotten)))
        .unwrap();
    net.tick(200);
    let clients = [0..10, 10..20].map(|slots| {
        let (client, proposal) = (net.client(), add_slots(forgotten, slots));
        net.event(node(forgotten), Event::Propose { client, proposal });
        client
    });
    net.partitions.clear();
    net.tick(200);
    let topology = net.machine(forgotten).topology();
    assert_eq!(topology.members().len(), 1);
    assert!(topology.shards().values().all(|it| it.slots.is_empty()));
    assert_eq!(
        clients.map(|client| net.outcome(client)),
        [Err(Refusal::Uncommitted), Err(Refusal::NotProposed)]
    );
}

#[test]
fn changes_that_arrive_while_a_node_records_its_departure_are_refused() {
    let (mut net, [leader, _, forgotten]) = Net::three_voters();
    net.write_ticks = 2;
    let (client, proposal) = (net.client(), Proposal::Forget(node(forgotten)));
    net.event(node(leader), Event::Propose { client, proposal });
    for slot in 0..400 {
        if net.machine(forgotten).local.is_alone() {
            break;
        }
        let (client, proposal) = (net.client(), add_slots(forgotten, slot..slot + 1));
        net.event(node(forgotten), Event::Propose { client, proposal });
        net.tick(1);
    }
    net.tick(200);
    let topology = net.machine(forgotten).topology();
    assert_eq!(topology.members().len(), 1);
    assert!(topology.shards().owned().is_empty(), "{topology:?}");
}

#[test]
fn promotions_of_several_shards_share_writes() {
    let mut net = Net::with_nodes(12);
    for number in 2..=12 {
        net.meet(number, 1).unwrap();
    }
    net.tick(200);
    for number in 1..=6 {
        net.propose(number, add_slots(number, port(number)..port(number) + 1))
            .unwrap();
        let change = Change::Replicate {
            node: node(number + 6),
            primary: node(number),
        };
        net.propose(number + 6, Proposal::Change(change)).unwrap();
    }
    net.tick(200);
    let leader = (1..=12).find(|&it| net.machine(it).is_leader()).unwrap();
    let topology = net.machine(leader).topology();
    let mut promotions = Vec::from_iter((7..=12).map(node).map(|candidate| {
        let shard = topology.members()[&candidate].shard;
        let expected_epoch = topology.shards()[&shard].epoch;
        (
            leader,
            Proposal::Change(Change::Promote {
                shard,
                expected_epoch,
                candidate,
            }),
        )
    }));
    net.write_ticks = 2;
    let one = ticks_to_commit(&mut net, promotions.split_off(5));
    net.tick(20);
    let five = ticks_to_commit(&mut net, promotions);
    assert!(five <= 3 * one, "{five} ticks for five, {one} for one");
    net.tick(20);
    net.assert_converged(1..=12);
    assert!((1..=6).all(|it| owner(&net, leader, port(it)) == node(it + 6)));
}

#[test]
fn only_voter_ignores_an_applicant_with_its_node_id() {
    let mut net = Net::with_nodes(2);
    let mut applicant = net.machine(1).local.join_request(&Net::address(1));
    applicant.admission.join_seq += 1;
    let body = Body::Join {
        applicant,
        target_generation: None,
    };
    let applied = net.machine(1).applied();
    net.deliver(node(2), node(1), net.machine(2).frame(body));
    net.tick(10);
    assert_eq!(net.machine(1).applied(), applied);
    assert_eq!(net.meet(2, 1), Ok(Applied::Done));
}
