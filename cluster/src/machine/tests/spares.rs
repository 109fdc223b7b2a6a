//! Tests that Raft votes move off *spares* (primaries without slots or replicas) and *draining* nodes (those marked
//! for removal).

use super::*;
use crate::topology::GoalChange;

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
