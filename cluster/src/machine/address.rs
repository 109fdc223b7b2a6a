//! Tracks this node's own address. Unless the operator announces an IP, the node uses the source IP that its peers
//! observe, which changes when it restarts in another container or on another host. A new address is committed to the
//! Raft log.
//!
//! Behind NAT, peers may observe different IPs. The node therefore keeps its address as long as any peer observes it or
//! the node can reach itself there.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::LocalNode;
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

    pub(super) fn current(&self, local: &LocalNode) -> Address {
        let known = local.member(local.id()).and_then(|own| own.address.ip);
        Address {
            ip: self.configured.ip.or(self.learned_ip).or(known),
            ..self.configured.clone()
        }
    }

    pub(super) fn configure(&mut self, address: Address) {
        self.configured = address;
    }

    pub(super) fn set_client_address(&mut self, address: ClientAddress) {
        self.for_clients = Some(address);
    }

    /// Records the source IP that a peer observes for this node.
    pub(super) fn observe(&mut self, peer: NodeId, ip: Option<IpAddr>, local: &LocalNode) {
        let Some(ip) = ip else { return };
        if self.current(local).ip.is_none() {
            self.learned_ip = Some(ip);
        }
        self.observed.insert(peer, ip);
    }

    /// Discards a peer's observation after the last link to it has closed.
    pub(super) fn remove_observed_ip(&mut self, peer: NodeId) {
        self.observed.remove(&peer);
    }

    pub(super) fn confirm(&mut self) {
        self.confirmed_ticks = CONFIRMATION_TICKS;
    }

    pub(super) fn is_unobserved(&self) -> bool {
        self.unobserved_ticks > 0
    }

    pub(super) fn tick(&mut self, local: &LocalNode) {
        let known = self.current(local).ip;
        self.confirmed_ticks = self.confirmed_ticks.saturating_sub(1);
        let is_observed = self.observed.values().any(|&ip| Some(ip) == known);
        let is_certain = self.configured.ip.is_some() || self.observed.is_empty();
        self.unobserved_ticks += 1;
        if is_certain || is_observed || self.confirmed_ticks > 0 {
            self.unobserved_ticks = 0;
        }
        if self.unobserved_ticks > UNOBSERVED_TICKS {
            self.learned_ip = self.most_observed();
            self.unobserved_ticks = 0;
        }
    }

    /// The `Hello` that names this node's IP may have been lost, and replicas cannot connect without one.
    pub(super) fn is_query_due(&mut self, local: &LocalNode) -> bool {
        if self.current(local).ip.is_some() || local.topology().members().len() < 2 {
            return false;
        }
        self.unknown_ticks = (self.unknown_ticks + 1) % ANNOUNCE_TICKS;
        self.unknown_ticks == 0
    }

    /// Returns the change to propose if the topology has another address.
    pub(super) fn change(&self, local: &LocalNode) -> Option<Change> {
        let (node, address) = (local.id(), self.current(local));
        (local.member(node)?.address != address).then_some(Change::SetAddress { node, address })
    }

    /// Returns the peers to send an uncommitted address to. They pass it on, because there may be no link to the Raft
    /// leader yet.
    pub(super) fn tick_announcement(&mut self, is_outdated: bool) -> Vec<NodeId> {
        let is_due = is_outdated && self.outdated_ticks.is_multiple_of(ANNOUNCE_TICKS);
        self.outdated_ticks = if is_outdated {
            self.outdated_ticks + 1
        } else {
            0
        };
        self.observed.keys().copied().filter(|_| is_due).collect()
    }

    /// Returns the change of the client address to propose.
    pub(super) fn client_change(&mut self, is_idle: bool, local: &LocalNode) -> Option<Change> {
        let node = local.id();
        let address = self.for_clients?;
        self.retry_ticks = self.retry_ticks.saturating_sub(1);
        let mut shards = local.topology().shards().values();
        // Raising the version of a cluster that is still forming would keep it from merging with its seeds.
        let is_due = local.topology().client_address(node) != address
            && shards.any(|shard| !shard.slots.is_empty())
            && self.retry_ticks == 0;
        if !is_due || !local.has_log() || !is_idle || local.is_joining() {
            return None;
        }
        self.retry_ticks = ANNOUNCE_TICKS;
        Some(Change::SetClientAddress { node, address })
    }
}
