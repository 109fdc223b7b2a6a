//! Tracks this node's own address. Unless the operator announces an IP, the node uses the source IP that its peers
//! observe, which changes when it restarts in another container or on another host. A new address is committed to the
//! Raft log.
//!
//! Behind NAT, peers may observe different IPs. The node therefore keeps its address as long as any peer observes it or
//! the node can reach itself there.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::ask::Proposer;
use super::{Machine, Order};
use crate::id::NodeId;
use crate::topology::{Address, Change};

/// The node changes its address once no peer has observed it for this long (1 s).
pub(super) const UNSEEN: u32 = 40;
/// How long a successful connection to the node's own address confirms that address (10 s).
const FOUND: u32 = 400;
/// Interval between announcements to peers while the topology has an outdated address (1 s).
const AGAIN: u32 = 40;

/// The sources from which the node derives its address.
#[derive(Debug)]
pub(super) struct OwnAddress {
    /// Has no IP unless the operator announced one.
    said: Address,
    /// The IP learned from peers.
    told: Option<IpAddr>,
    /// This node's source IP, as reported by each connected peer.
    seen: BTreeMap<NodeId, IpAddr>,
    unseen: u32,
    /// Remaining ticks of [`CONFIRMATION_TICKS`].
    found: u32,
    /// How long the topology has had an outdated address.
    untold: u32,
}

impl OwnAddress {
    pub(super) fn new(said: Address) -> OwnAddress {
        OwnAddress {
            said,
            told: None,
            seen: BTreeMap::new(),
            unseen: 0,
            found: 0,
            untold: 0,
        }
    }

    /// Returns the IP that most peers observe.
    fn usual(&self) -> Option<IpAddr> {
        let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for &ip in self.seen.values() {
            *counts.entry(ip).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|&(_, count)| count);
        most.map(|(ip, _)| ip)
    }
}

impl Machine {
    /// Returns the address at which peers reach this node, as far as it knows.
    pub(crate) fn address(&self) -> Address {
        let OwnAddress { said, told, .. } = &self.own_address;
        let member = self.topology().member(self.identity.node);
        let known = member.and_then(|member| member.address.ip);
        Address {
            ip: said.ip.or(*told).or(known),
            ..said.clone()
        }
    }

    /// Returns the current address if no peer observes it. The caller can confirm it by connecting to it.
    pub fn doubted_address(&self) -> Option<Address> {
        (self.own_address.unseen > 0).then(|| self.address())
    }

    pub(super) fn readdress(&mut self, address: Address) {
        self.own_address.said = address;
    }

    /// Records the source IP that a peer observes for this node.
    pub(super) fn note_seen(&mut self, by: NodeId, ip: Option<IpAddr>) {
        let Some(ip) = ip else { return };
        if self.address().ip.is_none() {
            self.own_address.told = Some(ip);
        }
        self.own_address.seen.insert(by, ip);
    }

    /// Discards a peer's observation after the last link to it has closed.
    pub(super) fn forget_seen(&mut self, by: NodeId) {
        self.own_address.seen.remove(&by);
    }

    pub(super) fn found_itself(&mut self) {
        self.own_address.found = FOUND;
    }

    pub(super) fn tick_address(&mut self) {
        let known = self.address().ip;
        let own_address = &mut self.own_address;
        own_address.found = own_address.found.saturating_sub(1);
        let is_seen = own_address.seen.values().any(|&ip| Some(ip) == known);
        let is_certain = own_address.said.ip.is_some() || own_address.seen.is_empty();
        own_address.unseen = match is_certain || is_seen || own_address.found > 0 {
            true => 0,
            false => own_address.unseen + 1,
        };
        if own_address.unseen > UNSEEN {
            own_address.told = own_address.usual();
            own_address.unseen = 0;
        }
        self.tell_address();
    }

    /// Proposes the current address if the topology has another one. Also announces it to connected peers, which pass
    /// it on, because there may be no link to the Raft leader yet.
    fn tell_address(&mut self) {
        let node = self.identity.node;
        let address = self.address();
        let member = self.topology().member(node);
        if member.is_none_or(|member| member.address == address) {
            self.own_address.untold = 0;
            return;
        }
        if self.own_address.untold.is_multiple_of(AGAIN) {
            let linked: Vec<NodeId> = self.own_address.seen.keys().copied().collect();
            for other in linked {
                let hello = self.introduction(None, true);
                self.send(other, hello);
            }
        }
        self.own_address.untold += 1;
        if self.knows_the_log() && self.asks.is_idle() {
            let change = Change::Move { node, address };
            self.ask(Proposer::Nobody, Order::Change(change));
        }
    }
}
