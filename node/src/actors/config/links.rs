//! Chooses the peers that this node keeps bus links to, and holds the messages of pending MEET attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use actix::Addr;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{Address, Topology};
use almandine_cluster::version::{ClusterVersion, Feature};

use crate::actors::bus::BusActor;
use crate::actors::bus::messages::{DialOnce, Forget, KeepLink, Meet, Payload};

/// Ticks after the last message before an on-demand link is closed (30 s).
const IDLE_TICKS: u32 = 1200;
/// Maximum number of concurrent MEET attempts.
const PENDING_MEETS_MAX: usize = 1024;

/// The first connection to a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    pub(super) remote: IpAddr,
    pub(super) local: IpAddr,
    /// The highest cluster version that both nodes support.
    pub(super) version: ClusterVersion,
}

impl Connection {
    /// Returns this node's IP, given that the peer sees it at `seen`. A loopback address on a non-loopback connection
    /// comes from a sidecar proxy and is ignored.
    fn own_ip(self, seen: IpAddr) -> IpAddr {
        if seen.to_canonical().is_loopback() && !self.local.is_loopback() {
            self.local
        } else {
            seen
        }
    }
}

/// The open, requested and pending bus links.
pub(super) struct Links {
    bus: Addr<BusActor>,
    /// The connected peers.
    connections: BTreeMap<NodeId, Connection>,
    /// The bus addresses that connected peers have announced.
    announced: BTreeMap<NodeId, SocketAddr>,
    /// The members that get a permanent link, with their addresses.
    permanent: BTreeMap<NodeId, String>,
    /// Other nodes that a message was sent to, with the ticks since the last one.
    on_demand: BTreeMap<NodeId, u32>,
    /// The message to send once each address is reached, or `None` if it is only probed for members.
    pending_meets: BTreeMap<String, Option<Payload>>,
}

impl Links {
    pub(super) fn new(bus: Addr<BusActor>) -> Self {
        Links {
            bus,
            connections: BTreeMap::new(),
            announced: BTreeMap::new(),
            permanent: BTreeMap::new(),
            on_demand: BTreeMap::new(),
            pending_meets: BTreeMap::new(),
        }
    }

    pub(super) fn bus(&self) -> &Addr<BusActor> {
        &self.bus
    }

    pub(super) fn up(&mut self, peer: NodeId, connection: Connection) {
        self.connections.insert(peer, connection);
    }

    /// Whether `peer` is connected and can read the messages of `feature`.
    pub(super) fn supports(&self, peer: NodeId, feature: Feature) -> bool {
        self.connections
            .get(&peer)
            .is_some_and(|it| it.version.supports(feature))
    }

    /// Returns this node's address, given that `peer` sees it at `seen`.
    pub(super) fn own_ip(&self, peer: NodeId, seen: IpAddr) -> IpAddr {
        self.connections
            .get(&peer)
            .map_or(seen, |it| it.own_ip(seen))
    }

    pub(super) fn lost(&mut self, peer: NodeId) {
        self.connections.remove(&peer);
        self.announced.remove(&peer);
    }

    /// Returns whether any permanent link is down.
    pub(super) fn has_missing_link(&self) -> bool {
        self.permanent
            .keys()
            .any(|node| !self.connections.contains_key(node))
    }

    /// Returns the connected peers.
    pub(super) fn linked(&self) -> Vec<NodeId> {
        self.connections.keys().copied().collect()
    }

    /// Records the address that a connected peer has announced. Returns whether it has changed.
    pub(super) fn record_address(&mut self, peer: NodeId, address: &Address) -> bool {
        let Some(seen) = self.address_of(peer) else {
            return false;
        };
        let announced = SocketAddr::new(address.ip.unwrap_or(seen), address.bus_port);
        self.announced.insert(peer, announced) != Some(announced)
    }

    /// Returns the connected members whose address differs from the one in the topology.
    pub(super) fn moved(&self, topology: &Topology) -> Vec<(NodeId, SocketAddr)> {
        let is_known = |node: NodeId, announced: &SocketAddr| {
            let member = topology.member(node);
            member.is_none_or(|member| bus_address(&member.address) == Some(announced.to_string()))
        };
        let announced = self.announced.iter();
        let moved = announced.filter(|&(&node, announced)| !is_known(node, announced));
        moved.map(|(&node, &announced)| (node, announced)).collect()
    }

    /// Dials a disconnected member at a possible new address.
    pub(super) fn dial_once(&self, node: NodeId, address: SocketAddr) {
        if !self.connections.contains_key(&node) {
            self.bus.do_send(DialOnce {
                peer: node.bytes(),
                address: address.to_string(),
            });
        }
    }

    pub(super) fn address_of(&self, peer: NodeId) -> Option<IpAddr> {
        self.connections.get(&peer).map(|it| it.remote)
    }

    /// Updates the set of permanent links. Voters connect to every member, and the members of a shard connect to each
    /// other. A learner therefore adds no links to learners of other shards.
    pub(super) fn reconcile(&mut self, machine: &Machine) {
        let topology = machine.topology();
        let myself = machine.identity().node;
        let voters: BTreeSet<NodeId> = machine.voters().voters.into_iter().collect();
        let own_shard = topology.member(myself).map(|member| member.shard);
        let is_voter = voters.contains(&myself);
        let mut wanted = BTreeMap::new();
        for (&node, member) in topology.members() {
            let is_needed = is_voter || voters.contains(&node) || own_shard == Some(member.shard);
            if node != myself
                && is_needed
                && let Some(bus_address) = bus_address(&member.address)
            {
                wanted.insert(node, bus_address);
            }
        }
        for node in self.permanent.keys() {
            if !wanted.contains_key(node) {
                let peer = node.bytes();
                self.bus.do_send(Forget { peer });
            }
        }
        for (node, address) in &wanted {
            if self.permanent.get(node) != Some(address) {
                self.bus.do_send(KeepLink {
                    peer: node.bytes(),
                    address: address.clone(),
                });
            }
            self.on_demand.remove(node);
        }
        self.permanent = wanted;
    }

    pub(super) fn send(&mut self, to: NodeId, address: Option<&Address>, payload: Payload) {
        if !self.permanent.contains_key(&to)
            && let Some(bus_address) = address.and_then(bus_address)
        {
            self.on_demand.insert(to, 0);
            self.bus.do_send(KeepLink {
                peer: to.bytes(),
                address: bus_address,
            });
        }
        self.bus.do_send(payload.to(to.bytes()));
    }

    pub(super) fn dial(&mut self, ip: IpAddr, bus_port: u16, payload: Payload) {
        self.meet(SocketAddr::new(ip, bus_port).to_string(), Some(payload));
    }

    /// Dials an address to find out whether any member is there.
    pub(super) fn probe(&mut self, address: SocketAddr) {
        let is_found = self
            .announced
            .values()
            .any(|announced| *announced == address);
        let address = address.to_string();
        if !is_found && !self.pending_meets.contains_key(&address) {
            self.meet(address, None);
        }
    }

    fn meet(&mut self, address: String, payload: Option<Payload>) {
        if self.pending_meets.len() >= PENDING_MEETS_MAX {
            return;
        }
        let is_new = self
            .pending_meets
            .insert(address.clone(), payload)
            .is_none();
        // An attempt that is already in progress will send the newest payload.
        if is_new {
            self.bus.do_send(Meet { address });
        }
    }

    /// Handles a node that was reached at `address`. A seed outside this cluster is sent `invitation`, a request to
    /// join it.
    pub(super) fn met(
        &mut self,
        peer: NodeId,
        same_cluster: bool,
        address: &str,
        invitation: Option<Payload>,
    ) {
        match self.pending_meets.remove(address) {
            Some(Some(payload)) => self.bus.do_send(payload.to(peer.bytes())),
            Some(None) if same_cluster && self.permanent.contains_key(&peer) => {}
            // The peer may be a member that this node does not know of yet, so give it time to announce itself.
            Some(None) if same_cluster && invitation.is_none() => {
                self.on_demand.insert(peer, 0);
            }
            Some(None) => match invitation {
                Some(payload) => {
                    self.on_demand.insert(peer, 0);
                    self.bus.do_send(payload.to(peer.bytes()));
                }
                None => self.bus.do_send(Forget { peer: peer.bytes() }),
            },
            None => {}
        }
    }

    pub(super) fn unreachable(&mut self, address: &str) {
        self.pending_meets.remove(address);
    }

    /// Closes idle on-demand links. Called once per tick.
    pub(super) fn close_idle(&mut self) {
        self.on_demand.values_mut().for_each(|age| *age += 1);
        let bus = &self.bus;
        self.on_demand.retain(|node, age| {
            if *age > IDLE_TICKS {
                let peer = node.bytes();
                bus.do_send(Forget { peer });
            }
            *age <= IDLE_TICKS
        });
    }
}

/// Returns the bus address as `ip:port`, or `None` if the IP is unknown.
fn bus_address(address: &Address) -> Option<String> {
    Some(SocketAddr::new(address.ip?, address.bus_port).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adopts_loopback_ip_only_on_loopback_connection() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (local, seen, adopted) in [
            ("192.0.2.1", "127.0.0.6", "192.0.2.1"),
            ("192.0.2.1", "198.51.100.1", "198.51.100.1"),
            ("127.0.0.1", "127.0.0.2", "127.0.0.2"),
        ] {
            let connection = Connection {
                remote: ip("127.0.0.6"),
                local: ip(local),
                version: ClusterVersion::SUPPORTED,
            };
            assert_eq!(connection.own_ip(ip(seen)), ip(adopted));
        }
    }
}
