//! Forced failovers, and how nodes rejoin a newer generation: a Raft log restarted without a quorum.
//!
//! A node is *current* once it has caught up with the Raft commit index since it started.

use super::*;
use crate::failover::VoterSets;
use crate::id::ShardId;
use crate::topology::{AckMode, InSync, Role, Shard, Topology};

impl Net {
    fn force(&mut self, number: u8, is_takeover: bool) -> Result<Applied, Refusal> {
        let client = self.client();
        self.event(
            node(number),
            Event::Force {
                client,
                is_takeover,
                is_in_sync: true,
            },
        );
        self.outcome(client)
    }

    /// Creates a single shard with all slots and node 1 as its primary.
    fn shard(count: u8) -> Net {
        let mut net = Net::with_nodes(count);
        net.propose(1, add_slots(1, 0..16384)).unwrap();
        for number in 2..=count {
            net.meet(number, 1).unwrap();
            let (node, primary) = (node(number), node(1));
            net.propose(
                number,
                Proposal::Change(Change::Replicate { node, primary }),
            )
            .unwrap();
        }
        net.tick(80);
        net
    }

    fn kill(&mut self, number: u8) {
        self.down.insert(node(number));
    }

    /// Resumes a stopped node, or restarts it from its records.
    fn resume(&mut self, number: u8, is_restarted: bool) {
        self.down.remove(&node(number));
        if is_restarted {
            self.restart(number);
        }
    }

    fn is_primary(&self, number: u8) -> bool {
        let machine = self.machine(number);
        let role = machine.topology().role(node(number));
        machine.is_current() && matches!(role, Some(Role::Primary(_)))
    }

    /// Ticks until all nodes are current, agree on generation and topology, and see `voters` voters.
    #[track_caller]
    fn converge(&mut self, count: u8, voters: usize) {
        for _ in 0..1200 {
            self.tick(1);
            let machines: Vec<&Machine> = (1..=count).map(|number| self.machine(number)).collect();
            let first = machines[0];
            let is_same = |machine: &&Machine| {
                machine.is_current()
                    && machine.identity().generation == first.identity().generation
                    && machine.topology() == first.topology()
                    && machine.voters().voters.len() == voters
            };
            if machines.iter().all(is_same) {
                return;
            }
        }
        let states = self.machines.values().map(|machine| {
            let (identity, voters) = (machine.identity(), machine.voters());
            format!("{identity:?} {voters:?}\n")
        });
        panic!(
            "no agreement within 30 seconds:\n{}",
            states.collect::<String>()
        );
    }
}

fn epoch(topology: &Topology) -> u64 {
    topology.current_epoch
}

#[test]
fn two_nodes_survive_repeated_forced_failovers() {
    let mut net = Net::shard(2);
    net.loss_percent = 20;
    let (mut primary, mut replica) = (1, 2);
    for round in 0..100 {
        assert!(
            net.is_primary(primary) && !net.is_primary(replica),
            "{round}"
        );
        // A change committed just before the failure must survive, even if the replica does not know that it is
        // committed.
        let bump = Change::BumpEpoch {
            node: node(primary),
        };
        let bumped = net.propose(primary, Proposal::Change(bump)).unwrap();
        net.kill(primary);
        let pause = net.random_below(60) as u32;
        net.tick(pause);
        assert_eq!(net.force(replica, false), Ok(Applied::Done), "{round}");
        assert!(net.is_primary(replica), "{round}");
        let new_epoch = epoch(net.machine(replica).topology());
        let (Applied::Bumped(acked_epoch) | Applied::Still(acked_epoch)) = bumped else {
            panic!("{bumped:?}");
        };
        assert!(
            new_epoch > acked_epoch,
            "{round}: {new_epoch} {acked_epoch}"
        );
        let is_restarted = net.random_below(2) == 0;
        net.resume(primary, is_restarted);
        net.converge(2, 2);
        (primary, replica) = (replica, primary);
    }
    assert_eq!(net.machine(1).identity().generation.counter, 101);
}

#[test]
fn higher_generation_demotes_old_primary() {
    let mut net = Net::shard(2);
    net.partitions.insert((node(1), node(2)));
    net.force(2, false).unwrap();
    assert!(net.is_primary(1) && net.is_primary(2));
    net.partitions.clear();
    net.converge(2, 2);
    assert!(!net.is_primary(1) && net.is_primary(2));
}

#[test]
fn higher_generation_wins_in_either_order() {
    for first in [1, 2] {
        let mut net = Net::shard(2);
        net.partitions.insert((node(1), node(2)));
        // After a restart the primary's topology may be stale, so it accepts FORCE.
        net.restart(1);
        net.force(first, false).unwrap();
        net.force(3 - first, false).unwrap();
        assert!(net.is_primary(1) && net.is_primary(2));
        let higher = (1..=2).max_by_key(|&number| net.machine(number).identity().generation);
        assert_eq!(
            higher,
            Some(2),
            "the counters are equal, so the node ID decides"
        );
        net.partitions.clear();
        net.converge(2, 2);
        assert!(!net.is_primary(1) && net.is_primary(2));
    }
}

/// `join_seq` numbers a node's requests to join.
#[test]
fn ignores_stale_join_of_generation_creator() {
    let mut net = Net::shard(3);
    net.partitions
        .extend([(node(1), node(2)), (node(2), node(3))]);
    net.force(2, true).unwrap();
    net.kill(3);
    let frame = net.machine(2).frame(Body::Rejoin);
    net.event(
        node(1),
        Event::Received {
            frame,
            source_ip: None,
        },
    );
    assert!(net.machine(1).identity().newer_generation.is_some());
    let no_voters = VoterSets::default();
    assert_eq!(
        net.machine(1).voter_sets(),
        no_voters,
        "a superseded node has no voters"
    );
    // Node 1 is trying to join generation 2, and starts generation 3 instead.
    net.force(1, true).unwrap();
    net.partitions.clear();
    net.resume(3, false);
    net.converge(3, 3);
    let machine = net.machine(1);
    let (identity, topology) = (machine.identity().clone(), machine.topology());
    let request = JoinRequest {
        admission: Admission {
            node: node(1),
            join_seq: identity.join_seq,
            kind: Kind::Data,
            address: topology.members()[&node(1)].address.clone(),
        },
        shard: identity.shard,
        slots: SlotSet::default(),
        epoch: 0,
    };
    assert!(identity.join_seq > 0);
    for receiver in [1, 3] {
        let target_generation = Some(identity.generation);
        let applicant = request.clone();
        let frame = Frame {
            from: node(1),
            ..net.machine(1).frame(Body::Join {
                applicant,
                target_generation,
            })
        };
        net.event(
            node(receiver),
            Event::Received {
                frame,
                source_ip: None,
            },
        );
        net.tick(80);
        assert_eq!(net.machine(receiver).voters().voters.len(), 3);
    }
    net.converge(3, 3);
}

#[test]
fn force_with_quorum_keeps_generation() {
    let mut net = Net::shard(3);
    net.kill(1);
    assert_eq!(net.force(2, false), Ok(Applied::Done));
    assert!(net.is_primary(2));
    assert_eq!(net.machine(2).identity().generation.counter, 1);
    let refusal = net.force(2, false).unwrap_err();
    assert_eq!(refusal, Refusal::NotReplica);
    net.resume(1, true);
    net.converge(3, 3);
    assert!(!net.is_primary(1));
}

#[test]
fn minority_requires_takeover() {
    let mut net = Net::shard(3);
    net.kill(1);
    net.kill(2);
    let refusal = net.force(3, false).unwrap_err();
    assert_eq!(refusal, Refusal::NoQuorum(3));
    assert_eq!(net.force(3, true), Ok(Applied::Done));
    assert!(net.is_primary(3));
    net.resume(1, false);
    net.resume(2, true);
    net.converge(3, 3);
    assert!(net.is_primary(3) && !net.is_primary(1) && !net.is_primary(2));
}

#[test]
fn out_of_sync_replica_requires_takeover() {
    let mut net = Net::shard(2);
    net.kill(1);
    let client = net.client();
    let force = |is_takeover| Event::Force {
        client,
        is_takeover,
        is_in_sync: false,
    };
    net.event(node(2), force(false));
    let refusal = net.outcome(client).unwrap_err();
    assert_eq!(refusal, Refusal::ForcedNotInSync);
    net.event(node(2), force(true));
    assert_eq!(net.outcome(client), Ok(Applied::Done));
}

/// Between admission and its first snapshot, a node has no state of the new generation.
#[test]
fn readmitted_node_without_snapshot_requires_takeover() {
    let mut net = Net::shard(2);
    net.kill(1);
    net.force(2, false).unwrap();
    net.resume(1, true);
    net.drops_raft = true;
    // Without Raft messages, the node still learns of the new generation and is admitted.
    net.event(node(1), Event::Tick);
    net.tick(60);
    assert_eq!(net.machine(1).identity().generation.counter, 2);
    net.kill(2);
    net.drops_raft = false;
    let refusal = net.force(1, false).unwrap_err();
    assert_eq!(refusal, Refusal::NotVoter);
    assert_eq!(net.force(1, true), Ok(Applied::Done));
    net.resume(2, true);
    net.converge(2, 2);
    assert!(net.is_primary(1));
}

#[test]
fn node_forgotten_by_newer_generation_leaves() {
    let mut net = Net::shard(2);
    net.kill(1);
    net.force(2, false).unwrap();
    assert_eq!(net.propose(2, Proposal::Forget(node(1))), Ok(Applied::Done));
    net.resume(1, true);
    net.tick(200);
    assert_eq!(net.machine(1).topology().members().len(), 1);
    assert_eq!(net.machine(2).topology().members().len(), 1);
    assert_ne!(
        net.machine(1).identity().cluster,
        net.machine(2).identity().cluster
    );
}

#[test]
fn removes_member_that_joined_another_cluster() {
    let mut net = Net::shard(3);
    net.add_node(4, Kind::Data);
    net.propose(4, add_slots(4, 0..1)).unwrap();
    net.partitions
        .extend([(node(1), node(2)), (node(2), node(3))]);
    net.force(2, true).unwrap();
    // Generation 1 removes node 3, which generation 2 does not know.
    net.propose(1, Proposal::Forget(node(3))).unwrap();
    net.tick(80);
    net.meet(3, 4).unwrap();
    let join_seq = net.machine(3).identity().join_seq;
    assert!(net.machine(2).topology().members()[&node(3)].join_seq < join_seq);
    net.partitions.clear();
    net.tick(400);
    net.assert_converged(1..=2);
    net.assert_converged(3..=4);
    assert!(!net.machine(2).topology().members().contains_key(&node(3)));
}

/// A takeover would pull the other members into a generation whose topology does not list them.
#[test]
fn newly_admitted_node_rejects_takeover() {
    let mut net = Net::with_nodes(2);
    for number in 1..=2 {
        let first = u16::from(number) * 10;
        net.propose(number, add_slots(number, first..first + 10))
            .unwrap();
    }
    // The node receives `Accepted` but no Raft messages.
    net.drops_raft = true;
    let client = net.client();
    let (ip, bus_port) = (LOCALHOST, port(1));
    let meet = Event::Meet {
        client,
        ip,
        bus_port,
    };
    net.event(node(2), meet);
    net.tick(80);
    let newcomer = (1..=2).find(|&number| net.machine(number).local.is_newly_admitted());
    let newcomer = newcomer.expect("one node has been admitted");
    assert!(net.force(newcomer, true).is_err());
    net.drops_raft = false;
    net.converge(2, 2);
    assert_eq!(net.machine(1).identity().generation.counter, 1);
}

#[test]
fn raft_leader_removes_its_withdrawn_primary() {
    let mut net = Net::with_nodes(2);
    net.meet(2, 1).unwrap();
    let (replica, primary) = (node(1), node(2));
    let node = replica;
    net.propose(1, Proposal::Change(Change::Replicate { node, primary }))
        .unwrap();
    assert!(net.machine(1).is_leader());
    let join_seq = net.machine(1).topology().members()[&primary].join_seq;
    let mut frame = net.machine(2).frame(Body::JoinWithdrawn { join_seq });
    frame.cluster = ClusterId::new([0xee; 20]);
    net.event(
        replica,
        Event::Received {
            frame,
            source_ip: None,
        },
    );
    net.tick(80);
    let topology = net.machine(1).topology();
    assert!(!topology.members().contains_key(&primary));
    assert!(matches!(topology.role(replica), Some(Role::Primary(_))));
}

/// Node 4 takes over on its own, while the others remove it.
fn split_with_removal() -> Net {
    let mut net = Net::shard(4);
    for other in 1..=3 {
        net.partitions.insert((node(other), node(4)));
    }
    net.propose(1, Proposal::Forget(node(4))).unwrap();
    net.force(4, true).unwrap();
    net
}

#[test]
fn the_generation_of_a_removed_node_wins_when_the_sides_meet() {
    let mut net = split_with_removal();
    net.partitions.clear();
    net.converge(4, 3);
    assert_eq!(net.machine(1).identity().generation.counter, 2);
    assert!(net.is_primary(4) && !net.is_primary(1));
}

#[test]
fn the_lower_generation_gives_up_its_slots_if_both_sides_have_removed_each_other() {
    let mut net = split_with_removal();
    for other in 1..=3 {
        net.propose(4, Proposal::Forget(node(other))).unwrap();
    }
    net.partitions.clear();
    for other in 1..=3 {
        let frame = net.machine(4).invitation(LOCALHOST);
        net.deliver(node(4), node(other), frame);
    }
    net.tick(200);
    for number in 1..=4 {
        let topology = net.machine(number).topology();
        let mut shards = topology.shards().values();
        let owns_slots = shards.any(|it| it.primary == node(number) && !it.slots.is_empty());
        assert_eq!(owns_slots, number == 4);
    }
}

#[test]
fn a_node_from_an_older_disk_rejoins_as_a_stale_replica_and_can_propose() {
    let mut net = Net::shard(3);
    let restored = (2..=3).find(|&it| !net.machine(it).is_leader()).unwrap();
    let disk = net.disks[&node(restored)].clone();
    let bump = || Proposal::Change(Change::BumpEpoch { node: node(1) });
    // The later restores also set back the number of the join request.
    for _ in 0..3 {
        for _ in 0..3 {
            net.restart(restored);
            net.converge(3, 3);
            net.propose(restored, bump()).unwrap();
        }
        net.tick(10);
        let raft_id = net.machine(restored).identity().raft_id;
        net.disks.insert(node(restored), disk.clone());
        net.restart(restored);
        net.tick(10);
        for _ in 0..3000 {
            if net.machine(restored).identity().raft_id <= raft_id {
                net.tick(1);
            }
        }
        net.converge(3, 3);
        assert!(net.machine(restored).identity().raft_id > raft_id);
        assert!(net.own_shard().1.is_stale(node(restored)));
        net.propose(restored, bump()).unwrap();
    }
}

#[test]
fn a_running_node_that_was_removed_does_not_join_again_at_once() {
    let mut net = Net::shard(2);
    net.propose(1, Proposal::Forget(node(2))).unwrap();
    let mut is_member_after = |ticks| {
        net.tick(ticks);
        let frame = net.machine(1).invitation(LOCALHOST);
        net.deliver(node(1), node(2), frame);
        net.tick(10);
        net.machine(1).topology().member(node(2)).is_some()
    };
    assert!(!is_member_after(45));
    assert!(is_member_after(80));
}

#[test]
fn force_skips_the_wait_for_a_leader_only_if_none_can_be_elected() {
    for (count, starts_generation) in [(2, true), (3, false)] {
        let mut net = Net::shard(count);
        let (client, before) = (net.client(), net.machine(2).identity().generation);
        net.kill(1);
        net.event(
            node(2),
            Event::Force {
                client,
                is_takeover: false,
                is_in_sync: true,
            },
        );
        net.tick(2);
        assert!(!net.is_primary(2), "the stream may not have ended");
        net.event(node(2), Event::PrimaryDrained(node(1)));
        net.tick(2);
        assert_eq!(net.is_primary(2), starts_generation);
        assert_eq!(net.outcome(client), Ok(Applied::Done));
        assert_eq!(
            net.machine(2).identity().generation > before,
            starts_generation
        );
    }
}

impl Net {
    /// Creates a durable pair whose primary and Raft leader is node 1.
    fn durable_pair() -> Net {
        let mut net = Net::shard(2);
        assert!(net.machine(1).is_leader());
        let change = net.set_in_sync(&[2]);
        net.propose(1, Proposal::Change(change)).unwrap();
        net
    }

    fn own_shard(&self) -> (ShardId, &Shard) {
        let topology = self.machine(1).topology();
        let id = topology.members()[&node(1)].shard;
        (id, &topology.shards()[&id])
    }

    fn set_in_sync(&self, numbers: &[u8]) -> Change {
        let (shard, state) = self.own_shard();
        Change::SetInSync(InSync {
            shard,
            expected_epoch: state.epoch,
            expected_revision: state.revision,
            ack_mode: AckMode::Durable,
            replicas: numbers.iter().copied().map(node).collect(),
        })
    }

    /// Tells node 1 whether node 2 is unreachable.
    fn report_second(&mut self, is_silent: bool) {
        let (first, node) = (node(1), node(2));
        self.event(first, super::reachability(node, is_silent));
    }
}

#[test]
fn the_primary_of_a_pair_accepts_force_only_without_its_replica() {
    let mut net = Net::durable_pair();
    assert_eq!(net.force(1, false), Err(Refusal::NotReplica));
    net.kill(2);
    net.report_second(true);
    assert_eq!(net.force(1, false), Ok(Applied::Done));
    assert!(net.own_shard().1.in_sync.is_empty());
    net.resume(2, true);
    net.report_second(false);
    net.converge(2, 2);
    assert!(net.is_primary(1));
}

#[test]
fn a_former_durable_primary_accepts_force_only_while_its_successor_keeps_a_promise() {
    for (is_promised, has_expired) in [(true, false), (true, true), (false, false)] {
        let mut net = Net::durable_pair();
        let (
            shard,
            &Shard {
                epoch, revision, ..
            },
        ) = net.own_shard();
        if is_promised {
            net.event(node(1), Event::Retained(node(2), revision));
        }
        let promotion = Change::forced(shard, epoch, node(2), false);
        net.propose(2, Proposal::Change(promotion)).unwrap();
        if has_expired {
            let alone = net.set_in_sync(&[]);
            net.propose(2, Proposal::Change(alone)).unwrap();
        }
        net.kill(2);
        net.restart(1);
        let expected = match is_promised && !has_expired {
            true => Ok(Applied::Done),
            false => Err(Refusal::CandidateNotInSync(node(1), shard)),
        };
        assert_eq!(net.force(1, false), expected);
    }
}
