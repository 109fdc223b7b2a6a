//! Tests the planner, which moves a cluster toward the numbers of shards and replicas set with CLUSTER LAYOUT.
//!
//! `Fleet::new(nodes, primaries, replicas)` builds a model cluster, numbering each primary just before its replicas.
//! `declare(primaries, replicas)` changes the layout.

mod fleet;

use self::fleet::{DEAD, Fleet};
use super::*;
use crate::failover::tests::plan::node;
use crate::refusal::Refusal;
use crate::slot::Slot;
use crate::topology::tests::random::Rng;
use crate::topology::{AckMode, Change, InSync};

/// Makes a random change that leaves every shard with its data.
fn disturb(fleet: &mut Fleet, zones: u64, hosts: u64) {
    let members: Vec<NodeId> = fleet.topology.members().keys().copied().collect();
    let node = members[fleet.rng.below(members.len() as u64) as usize];
    let [kind, zone, host, primaries, replicas] =
        [8, zones, hosts, 5, 3].map(|end| fleet.rng.below(end));
    let id = fleet.shard_of(node);
    let successor = fleet
        .members_of(id)
        .into_iter()
        .find(|&it| it != node && fleet.facts[&it].health == Health::Ready);
    match (kind, successor) {
        (0, _) => fleet.declare(1 + primaries as u16, replicas as u16),
        (1, _) => fleet.drain(node),
        (2, _) if !fleet.topology.holds_data(id) => fleet.set_health(node, DEAD),
        (2, Some(successor)) => {
            fleet.promote(successor);
            fleet.set_health(node, DEAD);
        }
        (3, _) => fleet.set_health(node, Health::Starting),
        _ => {
            fleet.add(["a", "b", "c"][zone as usize], (zone * hosts + host) as u8);
        }
    }
}

#[test]
fn random_changes_converge_or_name_a_true_blocker() {
    let mut converged = 0;
    for seed in 0..400 {
        eprintln!("seed {seed}");
        let mut fleet = Fleet::new(4, 2, 1);
        fleet.rng = Rng(seed);
        for _ in 0..20 {
            disturb(&mut fleet, 1 + seed % 3, 1 + seed % 4);
            for _ in 0..fleet.rng.below(12) {
                fleet.step();
            }
        }
        let (blockers, layout) = (fleet.settle(), fleet.goal().layout);
        let usable = fleet
            .topology
            .members()
            .keys()
            .filter(|&&node| fleet.stays(node));
        if usable.count() < usize::from(layout.primaries * (1 + layout.replicas)) {
            assert!(
                blockers.iter().any(|it| it.contains(" need")),
                "{blockers:?}"
            );
        } else {
            assert!(
                blockers.iter().all(|it| it.contains("shares its")),
                "{blockers:?}"
            );
            fleet.assert_layout();
        }
        converged += usize::from(blockers.is_empty());
    }
    assert!(converged > 150, "only {converged} schedules converged");
}

#[test]
fn growth_moves_each_slot_once() {
    let mut fleet = Fleet::new(8, 2, 1);
    fleet.declare(4, 1);
    fleet.converge();
    assert_eq!(fleet.moved_slots, SLOTS / 2);
}

#[test]
fn growth_moves_the_partial_batches_first() {
    let mut fleet = Fleet::new(4, 3, 0);
    fleet.declare(4, 0);
    let mut batches = Vec::new();
    while fleet.moved_slots < SLOTS / 4 {
        let before = fleet.moved_slots;
        fleet.step();
        if fleet.moved_slots > before {
            batches.push(fleet.moved_slots - before);
        }
    }
    assert_eq!(batches, [342, 341, 341, 1024, 1024, 1024]);
}

#[test]
fn shrinking_empties_the_shard_whose_nodes_drain() {
    let mut fleet = Fleet::new(8, 4, 1);
    fleet.drain(node(0));
    fleet.drain(node(1));
    fleet.declare(3, 1);
    fleet.converge();
    assert_eq!(fleet.moved_slots, SLOTS / 4);
}

#[test]
fn replaced_node_does_not_reverse_a_shrink() {
    let mut fleet = Fleet::new(3, 2, 0);
    fleet.declare(1, 0);
    while fleet.moved_slots == 0 {
        fleet.step();
    }
    fleet
        .topology
        .apply(&Change::Replicate {
            node: node(2),
            primary: node(0),
        })
        .unwrap();
    fleet.promote(node(2));
    fleet.converge();
    assert_eq!(fleet.moved_slots, SLOTS / 2);
}

#[test]
fn primary_without_replicas_drains_to_a_spare() {
    let mut fleet = Fleet::new(2, 2, 0);
    fleet.drain(node(0));
    assert!(fleet.settle()[0].contains("no spare"));
    fleet.add("a", 0);
    assert_eq!(
        fleet.plan().report.state,
        PlanState::Working,
        "the spare is starting"
    );
    fleet.converge();
    assert_eq!(fleet.moved_slots, 0);
}

#[test]
fn replica_moves_to_a_new_zone() {
    let mut fleet = Fleet::new(2, 1, 1);
    let added = fleet.add("b", 1);
    fleet.converge();
    assert_eq!(fleet.members_of(fleet.shard_of(added)), [node(0), added]);
}

#[test]
fn each_shard_gets_a_copy_in_each_region_and_first_in_the_home_region() {
    let add = |fleet: &mut Fleet, region: &str, number: u8| {
        let (region, zone) = (region.to_owned(), number.to_string());
        fleet.add_at(crate::location::Location { region, zone }, number)
    };
    for (replicas, expected) in [(1, &["", "home"][..]), (2, &["", "away", "home"])] {
        let mut fleet = Fleet::new(2 * (1 + replicas), 2, replicas as u16);
        for (region, number) in ["away", "away", "away", "home", "home"]
            .into_iter()
            .zip(1..)
        {
            add(&mut fleet, region, number);
        }
        fleet.converge();
        let shards = fleet.topology.shards().iter();
        for (&id, _) in shards.filter(|(_, shard)| !shard.slots.is_empty()) {
            let members = fleet.members_of(id).into_iter();
            let mut regions = Vec::from_iter(members.map(|it| &fleet.facts[&it].location.region));
            regions.sort();
            assert_eq!(regions, expected);
        }
    }
}

#[test]
fn the_nodes_of_a_lost_region_are_not_replaced() {
    let mut fleet = Fleet::new(3, 1, 1);
    fleet.set_health(node(1), DEAD);
    assert_eq!(fleet.plan().steps.len(), 1);
    (fleet.facts.entry(node(1))).and_modify(|it| it.is_in_lost_region = true);
    let plan = fleet.plan();
    assert!(
        plan.steps.is_empty() && plan.removals.is_empty(),
        "{plan:?}"
    );
}

#[test]
fn draining_replica_that_never_syncs_is_replaced() {
    let mut fleet = Fleet::new(3, 1, 1);
    fleet.set_health(node(1), Health::Starting);
    fleet.drain(node(1));
    assert_eq!(
        fleet.plan().steps,
        [PlanStep::Attach {
            node: node(2),
            primary: node(0)
        }]
    );
}

#[test]
fn shard_keeps_its_nodes_while_its_primary_does_not_serve() {
    for health in [Health::Starting, DEAD] {
        let mut fleet = Fleet::new(4, 1, 2);
        fleet.set_health(node(0), health);
        fleet.set_health(node(1), DEAD);
        fleet.declare(1, 0);
        let plan = fleet.plan();
        assert!(
            plan.steps.is_empty() && plan.removals.is_empty(),
            "{plan:?}"
        );
        assert!(plan.report.blockers[0].contains("not serving"));
    }
}

#[test]
fn shard_whose_slots_are_unassigned_is_not_a_spare() {
    let mut fleet = Fleet::new(4, 2, 1);
    fleet
        .topology
        .apply(&Change::FlushSlots { node: node(2) })
        .unwrap();
    fleet.declare(1, 2);
    assert!(fleet.settle()[0].contains("no owner"));
    assert_eq!(
        fleet.members_of(fleet.shard_of(node(2))),
        [node(2), node(3)]
    );
}

#[test]
fn spare_that_has_begun_to_import_keys_is_not_attached() {
    let mut fleet = Fleet::new(2, 1, 0);
    fleet.declare(1, 1);
    let plan = fleet.plan();
    fleet
        .topology
        .apply(&Change::MarkImporting {
            node: node(1),
            slot: Slot::of(b"key"),
            from: node(0),
        })
        .unwrap();
    assert_eq!(fleet.advance(&plan), Err(Refusal::StalePlan));
    assert!(fleet.plan().steps.is_empty());
}

#[test]
fn delayed_plan_keeps_the_last_in_sync_replica() {
    let mut fleet = Fleet::new(3, 1, 2);
    fleet.declare(1, 1);
    let plan = fleet.plan();
    let update = InSync {
        shard: fleet.shard_of(node(0)),
        expected_epoch: 0,
        expected_revision: 0,
        ack_mode: AckMode::Durable,
        replicas: [node(2)].into(),
    };
    fleet.topology.apply(&Change::SetInSync(update)).unwrap();
    assert_eq!(fleet.advance(&plan), Err(Refusal::StalePlan));
}

#[test]
fn grace_period_applies_only_while_the_shard_accepts_writes() {
    for (write_quorum, members) in [(1, 2), (2, 3)] {
        let mut fleet = Fleet::new(4, 1, 1);
        fleet
            .facts
            .values_mut()
            .for_each(|it| it.write_quorum = write_quorum);
        fleet.set_health(node(1), Health::Down { for_ms: 1 });
        assert!(fleet.settle()[0].contains("is down"));
        assert_eq!(fleet.members_of(fleet.shard_of(node(0))).len(), members);
        fleet.set_health(node(1), Health::Starting);
        assert_eq!(fleet.plan().steps, [], "it may have writes to quarantine");
        fleet
            .facts
            .values_mut()
            .for_each(|it| it.starting_ms = 2000);
        assert_eq!(fleet.plan().steps.len(), members - 2, "it may never sync");
        fleet.converge();
    }
}

#[test]
fn spare_with_old_keys_delays_the_plan_without_blocking_it() {
    let mut fleet = Fleet::new(2, 1, 0);
    fleet
        .facts
        .entry(node(1))
        .and_modify(|it| it.has_unowned_keys = true);
    fleet.declare(2, 0);
    let plan = fleet.plan();
    assert_eq!(
        (plan.report.state, plan.steps),
        (PlanState::Working, Vec::new())
    );
    assert!(
        plan.report
            .blockers
            .iter()
            .all(|it| !it.contains("FLUSHALL"))
    );
    assert!(fleet.topology.must_be_empty(node(1)) && !fleet.topology.must_be_empty(node(0)));
    fleet.change(crate::topology::GoalChange::Pause).unwrap();
    assert!(!fleet.topology.must_be_empty(node(1)));
}
