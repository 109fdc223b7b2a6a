//! Chooses the peers that this node keeps bus links to, and holds the messages of pending meets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use actix::Addr;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{Address, Topology};

use crate::actors::bus::BusActor;
use crate::actors::bus::messages::{DialOnce, Forget, KeepLink, Meet, Parcel, Release};

/// Ticks after the last message before an on-demand link is closed (30 s).
const CALL: u32 = 1200;
/// Maximum number of concurrent meet attempts.
const MEETINGS_MAX: usize = 1024;

/// The first connection to a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    pub(super) remote: IpAddr,
    pub(super) local: IpAddr,
    pub(super) release: Release,
}

impl Connection {
    /// A sidecar proxy makes remote nodes appear on the loopback interface.
    fn own_ip(self, seen: IpAddr) -> IpAddr {
        if seen.to_canonical().is_loopback() && !self.local.is_loopback() {
            self.local
        } else {
            seen
        }
    }
}

/// The driver's view of the bus links.
pub(super) struct Links {
    bus: Addr<BusActor>,
    /// The connected peers.
    places: BTreeMap<NodeId, Connection>,
    /// The bus addresses that connected peers have announced.
    reached: BTreeMap<NodeId, SocketAddr>,
    /// The members that get a permanent link, with their addresses.
    kept: BTreeMap<NodeId, String>,
    /// Other nodes that a message was sent to, with the ticks since the last one.
    called: BTreeMap<NodeId, u32>,
    /// The message to send once each address is reached, or `None` if it is only probed for members.
    meetings: BTreeMap<String, Option<Parcel>>,
}

impl Links {
    pub(super) fn new(bus: Addr<BusActor>) -> Self {
        Links {
            bus,
            places: BTreeMap::new(),
            reached: BTreeMap::new(),
            kept: BTreeMap::new(),
            called: BTreeMap::new(),
            meetings: BTreeMap::new(),
        }
    }

    pub(super) fn bus(&self) -> &Addr<BusActor> {
        &self.bus
    }

    pub(super) fn up(&mut self, peer: NodeId, connection: Connection) {
        self.places.insert(peer, connection);
    }

    pub(super) fn is_earlier_release(&self, peer: NodeId) -> bool {
        self.places
            .get(&peer)
            .is_some_and(|it| it.release == Release::Earlier)
    }

    /// Returns this node's address, given that `peer` sees it at `seen`.
    pub(super) fn own_ip(&self, peer: NodeId, seen: IpAddr) -> IpAddr {
        self.places.get(&peer).map_or(seen, |it| it.own_ip(seen))
    }

    pub(super) fn lost(&mut self, peer: NodeId) {
        self.places.remove(&peer);
        self.reached.remove(&peer);
    }

    /// Returns whether any permanent link is down.
    pub(super) fn lacks_one(&self) -> bool {
        self.kept.keys().any(|node| !self.places.contains_key(node))
    }

    /// Returns the connected peers.
    pub(super) fn linked(&self) -> Vec<NodeId> {
        self.places.keys().copied().collect()
    }

    /// Records the address that a connected peer has announced. Returns whether it has changed.
    pub(super) fn note_address(&mut self, peer: NodeId, address: &Address) -> bool {
        let Some(seen) = self.address_of(peer) else {
            return false;
        };
        let reached = SocketAddr::new(address.ip.unwrap_or(seen), address.bus_port);
        self.reached.insert(peer, reached) != Some(reached)
    }

    /// Returns the connected members whose address differs from the one in the topology.
    pub(super) fn moved(&self, topology: &Topology) -> Vec<(NodeId, SocketAddr)> {
        let is_known = |node: NodeId, reached: &SocketAddr| {
            let member = topology.member(node);
            member.is_none_or(|member| place(&member.address) == Some(reached.to_string()))
        };
        let reached = self.reached.iter();
        let moved = reached.filter(|&(&node, reached)| !is_known(node, reached));
        moved.map(|(&node, &reached)| (node, reached)).collect()
    }

    /// Dials a disconnected member at a possible new address.
    pub(super) fn look_for(&self, node: NodeId, address: SocketAddr) {
        if !self.places.contains_key(&node) {
            self.bus.do_send(DialOnce {
                peer: node.bytes(),
                address: address.to_string(),
            });
        }
    }

    pub(super) fn address_of(&self, peer: NodeId) -> Option<IpAddr> {
        self.places.get(&peer).map(|it| it.remote)
    }

    /// Updates the set of permanent links. Voters connect to every member, and the members of a shard connect to each
    /// other. A learner therefore adds no links to learners of other shards.
    pub(super) fn keep(&mut self, machine: &Machine) {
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
                && let Some(place) = place(&member.address)
            {
                wanted.insert(node, place);
            }
        }
        for node in self.kept.keys() {
            if !wanted.contains_key(node) {
                let peer = node.bytes();
                self.bus.do_send(Forget { peer });
            }
        }
        for (node, address) in &wanted {
            if self.kept.get(node) != Some(address) {
                self.bus.do_send(KeepLink {
                    peer: node.bytes(),
                    address: address.clone(),
                });
            }
            self.called.remove(node);
        }
        self.kept = wanted;
    }

    pub(super) fn send(&mut self, to: NodeId, address: Option<&Address>, parcel: Parcel) {
        if !self.kept.contains_key(&to)
            && let Some(place) = address.and_then(place)
        {
            self.called.insert(to, 0);
            self.bus.do_send(KeepLink {
                peer: to.bytes(),
                address: place,
            });
        }
        self.bus.do_send(parcel.to(to.bytes()));
    }

    pub(super) fn dial(&mut self, ip: IpAddr, bus_port: u16, parcel: Parcel) {
        self.meet(SocketAddr::new(ip, bus_port).to_string(), Some(parcel));
    }

    /// Dials an address to find out whether any member is there.
    pub(super) fn seek(&mut self, address: SocketAddr) {
        let is_found = self.reached.values().any(|reached| *reached == address);
        let address = address.to_string();
        if !is_found && !self.meetings.contains_key(&address) {
            self.meet(address, None);
        }
    }

    fn meet(&mut self, address: String, parcel: Option<Parcel>) {
        if self.meetings.len() >= MEETINGS_MAX {
            return;
        }
        let is_new = self.meetings.insert(address.clone(), parcel).is_none();
        // An attempt that is already in progress will send the newest payload.
        if is_new {
            self.bus.do_send(Meet { address });
        }
    }

    /// Handles a node that was reached at `address`. A seed outside this cluster is sent `invitation`.
    pub(super) fn met(
        &mut self,
        peer: NodeId,
        is_ours: bool,
        address: &str,
        invitation: Option<Parcel>,
    ) {
        match self.meetings.remove(address) {
            Some(Some(parcel)) => self.bus.do_send(parcel.to(peer.bytes())),
            Some(None) if is_ours && self.kept.contains_key(&peer) => {}
            // The peer may be a member that this node does not know of yet, so give it time to announce itself.
            Some(None) if is_ours => {
                self.called.insert(peer, 0);
            }
            Some(None) => match invitation {
                Some(parcel) => {
                    self.called.insert(peer, 0);
                    self.bus.do_send(parcel.to(peer.bytes()));
                }
                None => self.bus.do_send(Forget { peer: peer.bytes() }),
            },
            None => {}
        }
    }

    pub(super) fn unreachable(&mut self, address: &str) {
        self.meetings.remove(address);
    }

    /// Closes idle on-demand links. Called once per tick.
    pub(super) fn tidy(&mut self) {
        self.called.values_mut().for_each(|age| *age += 1);
        let bus = &self.bus;
        self.called.retain(|node, age| {
            if *age > CALL {
                let peer = node.bytes();
                bus.do_send(Forget { peer });
            }
            *age <= CALL
        });
    }
}

/// Returns the bus address as `ip:port`, or `None` if the IP is unknown.
fn place(address: &Address) -> Option<String> {
    Some(SocketAddr::new(address.ip?, address.bus_port).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loopback_address_is_adopted_only_on_a_loopback_connection() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (local, seen, adopted) in [
            ("192.0.2.1", "127.0.0.6", "192.0.2.1"),
            ("192.0.2.1", "198.51.100.1", "198.51.100.1"),
            ("127.0.0.1", "127.0.0.2", "127.0.0.2"),
        ] {
            let connection = Connection {
                remote: ip("127.0.0.6"),
                local: ip(local),
                release: Release::Current,
            };
            assert_eq!(connection.own_ip(ip(seen)), ip(adopted));
        }
    }
}
