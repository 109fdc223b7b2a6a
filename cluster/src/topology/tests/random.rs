//! Randomized tests with arbitrary changes and corrupt bytes.

use std::collections::BTreeSet;

use super::*;
use crate::id::MigrationId;

/// A seeded RNG, so that failures are reproducible.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % end
    }

    pub(crate) fn node(&mut self) -> NodeId {
        node(self.below(12) as u8)
    }

    fn shard(&mut self) -> ShardId {
        shard(self.below(16) as u8)
    }

    /// Picks from a small range, to provoke conflicts.
    pub(crate) fn slot(&mut self) -> Slot {
        slot(self.below(24) as u16)
    }

    fn slots(&mut self) -> SlotSet {
        (0..self.below(4)).map(|_| self.slot()).collect()
    }

    fn epoch(&mut self) -> u64 {
        match self.below(20) {
            0 => u64::MAX - self.below(2),
            1 => i64::MAX as u64 - self.below(2),
            _ => self.below(8),
        }
    }

    fn empty_shard_policy(&mut self) -> EmptyShardPolicy {
        match self.below(2) {
            0 => EmptyShardPolicy::Keep,
            _ => EmptyShardPolicy::Replicate,
        }
    }

    fn admission(&mut self) -> Admission {
        let kind = match self.below(5) {
            0 => Kind::Witness,
            _ => Kind::Data,
        };
        Admission {
            node: self.node(),
            ..admission(1, kind)
        }
    }

    fn slot_change(&mut self) -> Change {
        let (node, other) = (self.node(), self.node());
        match self.below(8) {
            0 | 1 => Change::AddSlots {
                node,
                slots: self.slots(),
            },
            2 => Change::DelSlots {
                slots: [self.slot()].into_iter().collect(),
            },
            3 => Change::FlushSlots { node },
            4 => Change::MarkMigrating {
                node,
                slot: self.slot(),
                to: other,
            },
            5 => Change::MarkImporting {
                node,
                slot: self.slot(),
                from: other,
            },
            6 => Change::MarkStable {
                node,
                slot: self.slot(),
            },
            _ => Change::AssignSlots {
                by: node,
                slots: self.slots(),
                to: other,
                emptied: self.empty_shard_policy(),
            },
        }
    }

    fn member_change(&mut self, topology: &Topology) -> Change {
        let node = self.node();
        match self.below(8) {
            6 => self.in_sync(topology),
            0 => Change::Replicate {
                node,
                primary: self.node(),
            },
            1 => Change::SetConfigEpoch {
                node,
                epoch: self.epoch(),
            },
            2 => Change::BumpEpoch { node },
            3 => Change::AdoptSlots {
                node,
                slots: self.slots(),
                epoch: self.epoch(),
            },
            4 => Change::SetAddress {
                node,
                address: admission(self.below(9) as u8, Kind::Data).address,
            },
            _ => {
                let member_shard = topology.member(node).map(|member| member.shard);
                let shard = member_shard.unwrap_or_else(|| self.shard());
                let known = topology.shards().get(&shard).map(|shard| shard.epoch);
                let expected_epoch = match self.below(4) {
                    0 => self.epoch(),
                    _ => known.unwrap_or_default(),
                };
                let is_takeover = self.below(3) == 0;
                Change::forced(shard, expected_epoch, node, is_takeover)
            }
        }
    }

    fn migration_request(&mut self) -> MigrationRequest {
        MigrationRequest {
            id: MigrationId::new([self.below(256) as u8; 20]),
            slots: self.slots(),
            target: self.node(),
        }
    }

    fn migration_change(&mut self, topology: &Topology) -> MigrationChange {
        let active = topology.migrations().active();
        let Some(migration) = active.get(self.below(active.len() as u64 + 1) as usize) else {
            return MigrationChange::Create(
                (0..=self.below(5) / 4)
                    .map(|_| self.migration_request())
                    .collect(),
            );
        };
        let (id, reason) = (migration.id, "a reason".to_owned());
        let attempt = Attempt {
            id,
            number: migration.attempts + self.below(2) as u32,
        };
        match self.below(16) {
            0 => MigrationChange::Cancel(vec![id]),
            1 => MigrationChange::Fail { id, reason },
            2 => MigrationChange::Interrupt { attempt, reason },
            3..=9 => MigrationChange::Start {
                attempt,
                source: migration.source.primary,
                incarnation: 1,
            },
            kind => MigrationChange::Finish {
                attempt,
                confirmed: [Confirmed::AllReplicas, Confirmed::ConnectedReplicas]
                    [kind as usize % 2],
                pause_ms: 0,
            },
        }
    }

    /// Returns a change to, or a step toward, the numbers of shards and replicas set with CLUSTER LAYOUT.
    fn goal_change(&mut self, topology: &Topology) -> GoalChange {
        let node = self.node();
        let step = match self.below(12) {
            0 => {
                return GoalChange::Declare {
                    layout: Layout {
                        primaries: 2,
                        replicas: 1,
                    },
                    grace_ms: 0,
                    is_paused: false,
                };
            }
            1 => return GoalChange::Cancel,
            2 => return GoalChange::Drain(vec![node]),
            3 | 4 => PlanStep::Attach {
                node,
                primary: self.node(),
            },
            5..=8 => PlanStep::Detach {
                node,
                shard: self.shard(),
            },
            9 => PlanStep::Assign {
                primary: node,
                slots: self.slots(),
            },
            _ => PlanStep::Migrate(self.migration_request()),
        };
        GoalChange::Advance {
            basis: topology.plan_basis(),
            steps: vec![step; 1 + self.below(2) as usize],
            report: Report::default(),
        }
    }

    /// Returns a `SetInSync` with some of a shard's replicas, and sometimes an arbitrary node.
    fn in_sync(&mut self, topology: &Topology) -> Change {
        let member_shard = topology.member(self.node()).map(|member| member.shard);
        let shard = member_shard.unwrap_or_else(|| self.shard());
        let known = topology.shards().get(&shard);
        let (epoch, revision) = known.map_or((0, 0), |state| (state.epoch, state.revision));
        let mut replicas: BTreeSet<NodeId> = topology
            .replicas(shard)
            .map(|(node, _)| node)
            .filter(|_| self.below(3) > 0)
            .collect();
        if self.below(8) == 0 {
            replicas.insert(self.node());
        }
        Change::SetInSync(InSync {
            shard,
            expected_epoch: epoch,
            expected_revision: revision + u64::from(self.below(8) == 0),
            ack_mode: match self.below(4) {
                0 => AckMode::Async,
                _ => AckMode::Durable,
            },
            replicas,
        })
    }
}

/// Counts of applied and refused changes.
#[derive(Default)]
struct Tally {
    applied: u64,
    refused: u64,
}

fn step(rng: &mut Rng, topology: &mut Topology, tally: &mut Tally) {
    let before = topology.clone();
    match rng.below(20) {
        0 => {
            topology.admit(rng.shard(), rng.admission());
        }
        1 => {
            if topology.remove_member(rng.node()).is_err() {
                assert_eq!(*topology, before);
            }
        }
        kind => {
            let change = match kind {
                2..=5 => rng.member_change(topology),
                10..=17 => Change::Migration {
                    change: rng.migration_change(topology),
                    at_ms: 0,
                },
                18.. => Change::Goal {
                    change: rng.goal_change(topology),
                    at_ms: 0,
                },
                _ => rng.slot_change(),
            };
            let result = topology.apply(&change);
            match result {
                Ok(_) => tally.applied += 1,
                Err(_) => {
                    tally.refused += 1;
                    assert_eq!(*topology, before, "partially applied: {change:?}");
                }
            }
        }
    }
    assert!(topology.current_epoch >= before.current_epoch);
    assert!(topology.next_raft_id() >= before.next_raft_id());
}

#[test]
fn random_changes_preserve_invariants() {
    let (mut tally, mut migrations) = (Tally::default(), 0);
    for seed in 0..60 {
        let mut rng = Rng(seed);
        let mut topology = cluster(1 + (seed % 6) as u8);
        for number in 0..1000 {
            step(&mut rng, &mut topology, &mut tally);
            let found = topology.check();
            assert_eq!(found, Ok(()), "seed {seed}, step {number}");
        }
        migrations += topology.migrations().completed();
    }
    assert!(migrations > 30, "{migrations} migrations completed");
    let Tally { applied, refused } = tally;
    assert!(
        applied > 5000 && refused > 5000,
        "{applied} applied, {refused} refused"
    );
}

#[test]
fn changes_are_idempotent() {
    for seed in 0..20 {
        let mut rng = Rng(seed);
        let mut topology = cluster(6);
        for _ in 0..300 {
            let change = match rng.below(2) {
                0 => rng.slot_change(),
                _ => rng.member_change(&topology),
            };
            if topology.apply(&change).is_ok() {
                let once = topology.clone();
                // The second attempt may succeed or fail, but must change nothing.
                let again = topology.apply(&change);
                assert_eq!(topology, once, "{change:?} again: {again:?}");
            }
        }
    }
}

/// Returns the topology after 800 random steps.
pub(crate) fn random_topology(seed: u64) -> Topology {
    let mut rng = Rng(seed);
    let mut topology = cluster(6);
    for _ in 0..800 {
        step(&mut rng, &mut topology, &mut Tally::default());
    }
    topology
}

#[test]
fn topology_round_trips() {
    let topology = random_topology(7);
    let bytes = rmp_serde::to_vec(&topology).expect("serialization succeeds");
    let read: Topology = rmp_serde::from_slice(&bytes).expect("the topology round-trips");
    assert_eq!(read, topology);
    for end in 0..bytes.len() {
        assert!(rmp_serde::from_slice::<Topology>(&bytes[..end]).is_err());
    }
}

#[test]
fn corrupt_topology_is_rejected_or_valid() {
    let bytes = rmp_serde::to_vec(&random_topology(7)).expect("serialization succeeds");
    let mut rng = Rng(3);
    let (mut read, mut refused) = (0, 0);
    for _ in 0..20_000 {
        let mut bytes = bytes.clone();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.below(256) as u8;
        }
        match rmp_serde::from_slice::<Topology>(&bytes) {
            Ok(topology) => {
                assert_eq!(topology.check(), Ok(()));
                read += 1;
            }
            Err(_) => refused += 1,
        }
    }
    assert!(
        read > 100 && refused > 100,
        "{read} accepted, {refused} refused"
    );
}

#[test]
fn corrupt_changes_preserve_invariants() {
    let mut rng = Rng(11);
    let topology = random_topology(7);
    for _ in 0..20_000 {
        let change = match rng.below(2) {
            0 => rng.slot_change(),
            _ => rng.member_change(&topology),
        };
        let mut bytes = rmp_serde::to_vec(&change).expect("serialization succeeds");
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] = rng.below(256) as u8;
        if let Ok(change) = rmp_serde::from_slice::<Change>(&bytes) {
            let mut topology = topology.clone();
            let _ = topology.apply(&change);
            assert_eq!(topology.check(), Ok(()), "{change:?}");
        }
    }
}

/// Declared lengths must not be trusted for allocation.
#[test]
fn rejects_huge_declared_lengths() {
    // Headers of an array and a map with `u32::MAX` elements.
    for head in [
        [0xddu8, 0xff, 0xff, 0xff, 0xff],
        [0xdf, 0xff, 0xff, 0xff, 0xff],
    ] {
        assert!(rmp_serde::from_slice::<SlotSet>(&head).is_err());
        assert!(rmp_serde::from_slice::<Topology>(&head).is_err());
        assert!(rmp_serde::from_slice::<Vec<NodeId>>(&head).is_err());
    }
}
