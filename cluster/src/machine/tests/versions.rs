//! Tests that an entry above [`ClusterVersion::PREVIOUS`] requires every member to support it.

use super::*;
use crate::topology::MemberKey;
use crate::version::{ClusterVersion, Feature};

/// A key that the node has already would be confirmed without an entry.
fn new_entry(key: u8) -> Proposal {
    let (node, key) = (node(1), Some(MemberKey([key; 32])));
    Proposal::Change(Change::SetMemberKey { node, key })
}

impl Net {
    /// Announces the version of each node to all of them; only `old` has not been upgraded.
    fn announce_versions(&mut self, old: Option<u8>) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for &peer in &nodes {
            let version = if old.map(node) == Some(peer) {
                ClusterVersion::PREVIOUS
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
}

#[test]
fn old_member_or_leader_blocks_new_entries() {
    let (mut net, [leader, follower, other]) = Net::three_voters();
    let applied = net.machine(leader).applied();
    for (old, proposer) in [(other, leader), (other, follower), (leader, follower)] {
        net.announce_versions(Some(old));
        assert_eq!(
            net.propose(proposer, new_entry(1)),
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
    net.propose(follower, new_entry(1)).unwrap();
    net.tick(10);
    assert_eq!(
        net.machine(other).topology().version(),
        Feature::MemberKeys.version()
    );
}

#[test]
fn down_member_blocks_only_the_first_use() {
    let (mut net, [leader, follower, other]) = Net::three_voters();
    for expected in [Err(Refusal::NeedsUpgrade(node(other))), Ok(Applied::Done)] {
        net.announce_versions(None);
        net.event(node(leader), Event::LinkLost { node: node(other) });
        net.event(node(leader), super::reachability(node(other), true));
        assert_eq!(net.propose(follower, new_entry(2)), expected);
        net.announce_versions(None);
        net.propose(follower, new_entry(1)).unwrap();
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
            proposal: new_entry(1),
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
fn down_member_blocks_no_entry_that_every_peer_supports() {
    let (mut net, [leader, follower, other]) = Net::three_voters();
    net.down.insert(node(other));
    net.event(node(leader), super::reachability(node(other), true));
    let change = Change::RaiseLeaseLimit { limit_ms: 2_000 };
    assert_eq!(change.version(), ClusterVersion::PREVIOUS);
    let outcome = net.propose(follower, Proposal::Change(change));
    assert_eq!(outcome, Ok(Applied::Done));
}
