//! Tests that CLUSTER LAYOUT, which sets the numbers of shards and replicas, requires every member to support its log
//! entries (`Feature::Managed`). Also tests that Raft votes move off *spares* (primaries without slots or
//! replicas) and *draining* nodes (those marked for removal).

use super::*;
use crate::topology::GoalChange;
use crate::version::{ClusterVersion, Feature};

fn goal(change: GoalChange) -> Proposal {
    Proposal::Change(Change::Goal { change, at_ms: 0 })
}

fn declare() -> Proposal {
    goal(GoalChange::Declare {
        layout: Layout {
            primaries: 1,
            replicas: 1,
        },
        grace_ms: 60_000,
        is_paused: false,
    })
}

impl Net {
    /// Announces the version of each node to all of them; only `old` has not been upgraded.
    fn announce_versions(&mut self, old: Option<u8>) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for &peer in &nodes {
            let version = if old.map(node) == Some(peer) {
                ClusterVersion::BASE
            } else {
                ClusterVersion::SUPPORTED
            };
            for &at in &nodes {
                self.event(
                    at,
                    Event::Version {
                        node: peer,
                        version,
                    },
                );
            }
        }
    }

    /// Returns seven nodes after CLUSTER LAYOUT, of which only `owners` have slots.
    fn with_spares(owners: &[u8]) -> Net {
        let mut net = Net::with_nodes(7);
        for number in 2..=7 {
            net.meet(number, 1).unwrap();
        }
        for &number in owners {
            net.propose(1, add_slots(number, port(number)..port(number) + 1))
                .unwrap();
        }
        net.tick(80);
        net.announce_versions(None);
        net.propose(1, declare()).unwrap();
        net
    }

    /// Returns the Raft status once it has stopped changing.
    fn stable_voters(&mut self) -> Voters {
        self.tick(300);
        let voters = self.machine(1).voters();
        self.tick(500);
        assert_eq!(self.machine(1).voters(), voters);
        voters
    }
}

#[test]
fn old_member_or_leader_blocks_new_entries() {
    let (mut net, [leader, follower, other]) = Net::three_voters();
    let applied = net.machine(leader).applied();
    for (old, proposer) in [(other, leader), (other, follower), (leader, follower)] {
        net.announce_versions(Some(old));
        assert_eq!(
            net.propose(proposer, declare()),
            Err(Refusal::NeedsUpgrade(node(old)))
        );
    }
    net.announce_versions(None);
    net.tick(400);
    assert_eq!(
        net.machine(leader).applied(),
        applied,
        "an upgrade alone writes no entry"
    );
    net.propose(follower, declare()).unwrap();
    net.tick(10);
    assert_eq!(
        net.machine(other).topology().version(),
        Feature::Managed.version()
    );
}

#[test]
fn down_member_blocks_only_the_first_use() {
    let (mut net, [leader, follower, other]) = Net::three_voters();
    for expected in [Err(Refusal::NeedsUpgrade(node(other))), Ok(Applied::Done)] {
        net.announce_versions(None);
        net.event(node(leader), Event::LinkLost { node: node(other) });
        net.event(node(leader), super::reachability(node(other), true));
        assert_eq!(net.propose(follower, declare()), expected);
        net.announce_versions(None);
        net.propose(follower, declare()).unwrap();
    }
}

#[test]
fn old_node_cannot_join_once_a_new_entry_is_appended() {
    let (mut net, [leader, ..]) = Net::three_voters();
    net.add_node(4, Kind::Data);
    net.announce_versions(Some(4));
    net.drops_raft = true;
    net.event(
        node(leader),
        Event::Propose {
            client: 100,
            proposal: declare(),
        },
    );
    net.event(
        node(4),
        Event::Meet {
            client: 101,
            ip: LOCALHOST,
            bus_port: port(leader),
        },
    );
    net.tick(3);
    net.drops_raft = false;
    assert_eq!(net.outcome(100), Ok(Applied::Done));
    net.tick(100);
    assert_eq!(net.machine(leader).topology().members().len(), 3);
    assert_eq!(net.meet(leader, 4), Err(Refusal::NeedsUpgrade(node(4))));
}

#[test]
fn votes_and_leadership_leave_spares() {
    for (owners, count) in [(&[6, 7][..], 3), (&[5, 6, 7], 3), (&[3, 4, 5, 6, 7], 5)] {
        let Voters { voters, leader, .. } = Net::with_spares(owners).stable_voters();
        assert_eq!(voters.len(), count);
        assert!(
            owners.iter().all(|&it| voters.contains(&node(it))),
            "{voters:?}"
        );
        assert!(owners.iter().any(|&it| leader == Some(node(it))));
    }
}

#[test]
fn spare_takes_the_vote_of_a_draining_leader() {
    let mut net = Net::with_spares(&[6, 7]);
    let leader = net.stable_voters().leader.unwrap();
    net.propose(1, goal(GoalChange::Drain(vec![leader])))
        .unwrap();
    let voters = net.stable_voters().voters;
    assert!(voters.len() == 3 && !voters.contains(&leader), "{voters:?}");
}

#[test]
fn short_outage_gives_spares_no_vote() {
    let mut net = Net::with_spares(&[5, 6, 7]);
    let before = net.stable_voters();
    let leader = before.leader.unwrap();
    let follower = *before.voters.iter().find(|&&it| it != leader).unwrap();
    net.event(leader, super::reachability(follower, true));
    net.tick(100);
    assert_eq!(net.machine(1).voters(), before);
}
