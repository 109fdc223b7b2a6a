//! Nodes that restart with a different address.

use super::*;
use crate::machine::address::UNOBSERVED_TICKS;

const NEW_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 3));

impl Net {
    fn link(&mut self, one: u8, other: u8) {
        for (from, to) in [(one, other), (other, one)] {
            let (node, source_ip) = (node(to), self.ip_of(node(to)));
            self.event(super::node(from), Event::LinkUp { node, source_ip });
        }
    }

    /// Returns the IP of node `number` in the topology of `observer`.
    fn recorded_ip(&self, observer: u8, number: u8) -> Option<IpAddr> {
        let member = self.machine(observer).topology().member(node(number));
        member.expect("the node is a member").address.ip
    }
}

#[test]
fn announces_new_address_until_committed() {
    let (mut net, [leader, other, moved]) = Net::three_voters();
    let pair = (node(leader).min(node(moved)), node(leader).max(node(moved)));
    net.partitions.insert(pair);
    net.source_ips.insert(node(moved), NEW_IP);
    net.restart(moved);
    net.link(other, moved);
    net.tick(2 * UNOBSERVED_TICKS);
    assert_eq!(
        net.recorded_ip(other, moved),
        Some(LOCALHOST),
        "the leader has no link"
    );
    assert_eq!(net.announced_ips[&(node(moved), node(other))], Some(NEW_IP));
    net.partitions.clear();
    net.link(leader, moved);
    net.tick(80);
    for observer in 1..=3 {
        assert_eq!(net.recorded_ip(observer, moved), Some(NEW_IP), "{observer}");
    }
}

/// Behind NAT, peers can observe different addresses for the same node.
#[test]
fn keeps_address_while_observed_or_confirmed() {
    let (mut net, [leader, other, third]) = Net::three_voters();
    let own_ip = |net: &Net| net.machine(third).address().ip;
    net.link(leader, third);
    net.source_ips.insert(node(third), NEW_IP);
    net.link(other, third);
    net.tick(4 * UNOBSERVED_TICKS);
    assert_eq!(own_ip(&net), Some(LOCALHOST));
    net.event(node(third), Event::LinkLost { node: node(leader) });
    net.tick(1);
    let unconfirmed = net.machine(third).unconfirmed_address();
    assert_eq!(unconfirmed.and_then(|address| address.ip), Some(LOCALHOST));
    net.event(node(third), Event::AddressConfirmed);
    net.tick(4 * UNOBSERVED_TICKS);
    assert_eq!(own_ip(&net), Some(LOCALHOST));
}

#[test]
fn asks_for_its_ip_if_no_greeting_named_it() {
    let mut net = Net::with_nodes(2);
    // A reply is not answered, so node 2 joins without telling node 1 its IP.
    let hello = net.machine(1).hello_body(Some(LOCALHOST), true);
    net.deliver(node(1), node(2), net.machine(1).frame(hello));
    net.tick(35);
    assert_eq!(net.recorded_ip(2, 1), None);
    net.tick(80);
    assert_eq!(net.recorded_ip(2, 1), Some(LOCALHOST));
}
