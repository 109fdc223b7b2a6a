//! Tracks this node's own address. Unless the operator announces an IP, the node uses the source IP that its peers
//! observe, which changes when it restarts in another container or on another host. A new address is committed to the
//! Raft log.
//!
//! Behind NAT, peers may observe different IPs. The node therefore keeps its address as long as any peer observes it or
//! the node can reach itself there.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::proposals::Proposer;
use super::{Machine, Proposal};
use crate::id::NodeId;
use crate::topology::{Address, Change, ClientAddress};

/// The node changes its address once no peer has observed it for this long (1 s).
pub(super) const UNOBSERVED_TICKS: u32 = 40;
/// How long a successful connection to the node's own address confirms that address (10 s).
const CONFIRMATION_TICKS: u32 = 400;
/// Interval between announcements to peers while the topology has an outdated address (1 s).
const ANNOUNCE_TICKS: u32 = 40;

/// The sources from which the node derives its address.
#[derive(Debug)]
pub(super) struct OwnAddress {
    /// Has no IP unless the operator announced one.
    configured: Address,
    /// The IP learned from peers.
    learned_ip: Option<IpAddr>,
    /// This node's source IP, as reported by each connected peer.
    observed: BTreeMap<NodeId, IpAddr>,
    unobserved_ticks: u32,
    /// Remaining ticks of [`CONFIRMATION_TICKS`].
    confirmed_ticks: u32,
    /// How long the topology has had an outdated address.
    outdated_ticks: u32,
    /// How long the node has had peers without knowing its IP.
    unknown_ticks: u32,
    /// `None` until the parameters have been read.
    for_clients: Option<ClientAddress>,
    /// Ticks until `for_clients` may be proposed again.
    retry_ticks: u32,
}

impl OwnAddress {
    pub(super) fn new(configured: Address) -> OwnAddress {
        OwnAddress {
            configured,
            learned_ip: None,
            observed: BTreeMap::new(),
            unobserved_ticks: 0,
            confirmed_ticks: 0,
            outdated_ticks: 0,
            unknown_ticks: 0,
            for_clients: None,
            retry_ticks: 0,
        }
    }

    /// Returns the IP that most peers observe.
    fn most_observed(&self) -> Option<IpAddr> {
        let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for &ip in self.observed.values() {
            *counts.entry(ip).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|&(_, count)| count);
        most.map(|(ip, _)| ip)
    }
}

impl Machine {
    /// Returns the address at which peers reach this node, as far as it knows.
    pub(crate) fn address(&self) -> Address {
        let OwnAddress {
            configured,
            learned_ip,
            ..
        } = &self.own_address;
        let member = self.topology().member(self.identity.node);
        let known = member.and_then(|member| member.address.ip);
        Address {
            ip: configured.ip.or(*learned_ip).or(known),
            ..configured.clone()
        }
    }

    /// Returns the current address if no peer observes it. The caller can confirm it by connecting to it.
    pub fn unconfirmed_address(&self) -> Option<Address> {
        (self.own_address.unobserved_ticks > 0).then(|| self.address())
    }

    pub(super) fn set_address(&mut self, address: Address) {
        self.own_address.configured = address;
    }

    /// Records the source IP that a peer observes for this node.
    pub(super) fn record_observed_ip(&mut self, peer: NodeId, ip: Option<IpAddr>) {
        let Some(ip) = ip else { return };
        if self.address().ip.is_none() {
            self.own_address.learned_ip = Some(ip);
        }
        self.own_address.observed.insert(peer, ip);
    }

    /// Discards a peer's observation after the last link to it has closed.
    pub(super) fn remove_observed_ip(&mut self, peer: NodeId) {
        self.own_address.observed.remove(&peer);
    }

    pub(super) fn on_address_confirmed(&mut self) {
        self.own_address.confirmed_ticks = CONFIRMATION_TICKS;
    }

    pub(super) fn tick_address(&mut self) {
        let known = self.address().ip;
        let own_address = &mut self.own_address;
        own_address.confirmed_ticks = own_address.confirmed_ticks.saturating_sub(1);
        let is_observed = own_address.observed.values().any(|&ip| Some(ip) == known);
        let is_certain = own_address.configured.ip.is_some() || own_address.observed.is_empty();
        own_address.unobserved_ticks =
            match is_certain || is_observed || own_address.confirmed_ticks > 0 {
                true => 0,
                false => own_address.unobserved_ticks + 1,
            };
        if own_address.unobserved_ticks > UNOBSERVED_TICKS {
            own_address.learned_ip = own_address.most_observed();
            own_address.unobserved_ticks = 0;
        }
        self.ask_for_ip();
        self.announce_address();
        self.propose_client_address();
    }

    /// The `Hello` that names this node's IP may have been lost, and replicas cannot connect without one.
    fn ask_for_ip(&mut self) {
        if self.address().ip.is_some() || self.topology().members().len() < 2 {
            return;
        }
        self.own_address.unknown_ticks = (self.own_address.unknown_ticks + 1) % ANNOUNCE_TICKS;
        if self.own_address.unknown_ticks == 0 {
            let members = self.topology().members().keys().copied();
            for peer in Vec::from_iter(members.filter(|&it| it != self.identity.node)) {
                self.send(peer, self.hello_body(None, false));
            }
        }
    }

    pub(super) fn set_client_address(&mut self, address: ClientAddress) {
        self.own_address.for_clients = Some(address);
    }

    /// The proposal is refused until every member supports it.
    fn propose_client_address(&mut self) {
        let (node, Some(address)) = (self.identity.node, self.own_address.for_clients) else {
            return;
        };
        self.own_address.retry_ticks = self.own_address.retry_ticks.saturating_sub(1);
        // Raising the version of a cluster that is still forming would keep it from merging with its seeds.
        if self.topology().client_address(node) != address
            && self
                .topology()
                .shards()
                .values()
                .any(|it| !it.slots.is_empty())
            && self.own_address.retry_ticks == 0
            && self.has_log()
            && self.proposals.is_idle()
            && self.identity.joining.is_none()
        {
            self.own_address.retry_ticks = ANNOUNCE_TICKS;
            self.propose(
                Proposer::Internal,
                Proposal::Change(Change::SetClientAddress { node, address }),
            );
        }
    }

    /// Proposes the current address if the topology has another one. Also announces it to connected peers, which pass
    /// it on, because there may be no link to the Raft leader yet.
    fn announce_address(&mut self) {
        let node = self.identity.node;
        let address = self.address();
        let member = self.topology().member(node);
        if member.is_none_or(|member| member.address == address) {
            self.own_address.outdated_ticks = 0;
            return;
        }
        if self
            .own_address
            .outdated_ticks
            .is_multiple_of(ANNOUNCE_TICKS)
        {
            let linked: Vec<NodeId> = self.own_address.observed.keys().copied().collect();
            for peer in linked {
                // Marked as a reply (`true`), so that the peer sends no `Hello` back.
                let hello = self.hello_body(None, true);
                self.send(peer, hello);
            }
        }
        self.own_address.outdated_ticks += 1;
        // A join request carries the address.
        if self.has_log() && self.proposals.is_idle() && self.identity.joining.is_none() {
            let change = Change::SetAddress { node, address };
            self.propose(Proposer::Internal, Proposal::Change(change));
        }
    }
}
