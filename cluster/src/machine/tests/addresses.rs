//! Nodes that restart with a different address.

use super::*;
use crate::machine::address::UNSEEN;

const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 3));

impl Net {
    fn link(&mut self, one: u8, other: u8) {
        for (who, to) in [(one, other), (other, one)] {
            let (node, seen) = (node(to), self.place(node(to)));
            self.event(super::node(who), Event::LinkUp { node, seen });
        }
    }

    /// Returns the IP of node `number` in the topology of `observer`.
    fn known(&self, by: u8, number: u8) -> Option<IpAddr> {
        let member = self.machine(by).topology().member(node(number));
        member.expect("a member").address.ip
    }
}

#[test]
fn who_has_moved_tells_those_who_find_it_until_the_log_knows() {
    let (mut net, [leader, other, moved]) = Net::trio();
    let pair = (node(leader).min(node(moved)), node(leader).max(node(moved)));
    net.apart.insert(pair);
    net.elsewhere.insert(node(moved), THERE);
    net.restart(moved);
    net.link(other, moved);
    net.tick(2 * UNSEEN);
    assert_eq!(
        net.known(other, moved),
        Some(HERE),
        "the leader has no link"
    );
    assert_eq!(net.said[&(node(moved), node(other))], Some(THERE));
    net.apart.clear();
    net.link(leader, moved);
    net.tick(80);
    for by in 1..=3 {
        assert_eq!(net.known(by, moved), Some(THERE), "{by}");
    }
}

/// Behind NAT, peers can observe different addresses for the same node.
#[test]
fn a_node_stays_where_somebody_still_sees_it_or_it_finds_itself() {
    let (mut net, [leader, other, third]) = Net::trio();
    let said = |net: &Net| net.machine(third).address().ip;
    net.link(leader, third);
    net.elsewhere.insert(node(third), THERE);
    net.link(other, third);
    net.tick(4 * UNSEEN);
    assert_eq!(said(&net), Some(HERE));
    net.event(node(third), Event::LinkLost { node: node(leader) });
    net.tick(1);
    let doubted = net.machine(third).doubted_address();
    assert_eq!(doubted.and_then(|address| address.ip), Some(HERE));
    net.event(node(third), Event::FoundItself);
    net.tick(4 * UNSEEN);
    assert_eq!(said(&net), Some(HERE));
}
