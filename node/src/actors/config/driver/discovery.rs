//! Finds members that have restarted with different addresses. Addresses are stored in the Raft log, but updating them
//! needs working links.
//!
//! - If one node has moved, it dials its peers. They report the address they see, which is then committed.
//! - If all nodes have moved, they dial `cluster-seeds`. Each node gossips the new addresses of the peers it has
//!   reached.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use almandine_cluster::frame::{Body, Hello};
use almandine_cluster::id::{ClusterId, NodeId};
use almandine_cluster::machine::Event;
use almandine_cluster::topology::{Address, ClientAddress};
use almandine_cluster::view::Direction;
use almandine_engine::cluster::announced;

use super::{ClusterDriver, encode_frame};
use crate::actors::bus::messages::Payload;

/// Ticks between gossip messages about members whose committed address is stale (1 s).
const GOSSIP_TICKS: u32 = 40;

/// The state of address discovery.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    /// Ticks since the last gossip message.
    age: u32,
    /// This node's committed address, while it is being probed.
    unverified: Option<SocketAddr>,
    /// The host name in `cluster-announce-ip`, and what it last resolved to.
    announced: Option<(String, IpAddr)>,
    /// The client address that the state machine was last given.
    for_clients: Option<ClientAddress>,
}

impl ClusterDriver {
    /// Returns whether peers may be missing, so that `cluster-seeds` should be dialled.
    pub(in super::super) fn needs_seeds(&self) -> bool {
        let awaits = self.machine.nodes_missing_from_import();
        self.machine.needs_sponsor()
            || self.is_in_group()
            || self.is_among_forgotten_nodes()
            || self.follows_forced_failover()
            || self.links.has_missing_link()
            || awaits.is_some_and(|nodes| !nodes.is_empty())
    }

    /// Whether this generation was started without a quorum, so that the members that it lacks may serve elsewhere.
    fn follows_forced_failover(&self) -> bool {
        self.machine.identity().generation.counter > 1
    }

    /// Returns a message that shows this generation to a seed that it has removed. If the seed has removed this node too,
    /// nothing else would bring the two sides together.
    pub(super) fn greeting_after_split(&self, peer: NodeId, seed: &str) -> Option<Payload> {
        let seed: SocketAddr = seed.parse().ok()?;
        (self.follows_forced_failover() && self.machine.topology().member(peer).is_none())
            .then(|| encode_frame(&self.machine.invitation(seed.ip())))
    }

    /// Returns whether a group member should send a MEET message to this address. If no connected member is there, the
    /// node there may be new or belong to a group that formed separately.
    fn should_meet(&self, ip: IpAddr, bus_port: u16) -> bool {
        let matches_address =
            |address: &Address| address.bus_port == bus_port && address.ip == Some(ip);
        let is_connected = |node| node == self.myself || self.links.address_of(node).is_some();
        let mut members = self.machine.topology().members().iter();
        self.is_in_group()
            && !members
                .any(|(&node, member)| matches_address(&member.address) && is_connected(node))
    }

    /// Dials the seeds, to join them or to find moved members.
    pub(super) fn meet_seeds(&mut self, seeds: BTreeSet<SocketAddr>) {
        let is_alone = self.machine.needs_sponsor();
        if self.node.is_shutting_down() {
            return;
        }
        for seed in self.driver.bootstrap.seeds.next_dials(seeds, self.myself) {
            if is_alone && !self.driver.bootstrap.may_greet(&self.machine, seed) {
                continue;
            }
            let (ip, bus_port) = (seed.ip(), seed.port());
            if is_alone || self.should_meet(ip, bus_port) {
                let client = self.requests.internal_id();
                self.handle(Event::Meet {
                    client,
                    ip,
                    bus_port,
                });
            } else {
                self.links.probe(seed);
            }
        }
    }

    /// Returns a message that invites a seed to join this cluster, if the cluster forms automatically. A seed that has
    /// lost its disk may know no other address and would otherwise start a second cluster.
    pub(super) fn invitation(&self, seed: &str) -> Option<Payload> {
        let seed: SocketAddr = seed.parse().ok()?;
        (self.node.params().cluster_primaries > 0 || self.is_among_forgotten_nodes())
            .then(|| super::encode_frame(&self.machine.invitation(seed.ip())))
    }

    /// Whether this cluster was formed by accident: by nodes that were removed from another cluster with CLUSTER
    /// FORGET, and then met each other before they met a seed. Such nodes keep the old epoch, but have no slots.
    fn is_among_forgotten_nodes(&self) -> bool {
        let topology = &self.topology;
        !self.is_in_group()
            && !self.node.params().cluster_seeds.is_empty()
            && topology.members().len() > 1
            && topology.current_epoch > 0
            && !topology.is_managed()
            && self.machine.is_current()
            && topology
                .shards()
                .values()
                .all(|shard| shard.slots.is_empty())
    }

    /// Resets this node if it is in such an accidental cluster and a member of another multi-node cluster has replied.
    /// It can then join that cluster, because only a node without peers joins automatically. The reset keeps its keys.
    pub(super) fn leave_forgotten_nodes(&mut self, cluster: ClusterId, hello: &Hello) {
        if cluster != self.cluster
            && hello.is_reply
            && hello.summary.members > 1
            && self.is_among_forgotten_nodes()
        {
            let client = self.requests.internal_id();
            self.handle(Event::Reset {
                client,
                is_hard: false,
            });
        }
    }

    pub(super) fn tick_discovery(&mut self, ticks: u32) {
        let for_clients = announced::client_address(&self.node.params());
        if self.discovery.for_clients.replace(for_clients) != Some(for_clients) {
            self.handle(Event::ClientAddressChanged(for_clients));
        }
        self.discovery.age += ticks;
        if self.discovery.age >= GOSSIP_TICKS {
            self.gossip_moved();
        }
        self.probe_own_address();
    }

    /// Records the address that the host name in `cluster-announce-ip` resolved to.
    pub(in super::super) fn record_announced_ip(&mut self, name: String, ip: IpAddr) {
        self.discovery.announced = Some((name, ip));
        self.apply_announced_address();
    }

    /// Applies the announced address. Until a host name has resolved, the address observed by peers is used.
    pub(super) fn apply_announced_address(&mut self) {
        let params = self.node.params();
        let mut address = announced::address(&params);
        if let Some((name, ip)) = &self.discovery.announced
            && params.announced_name() == Some(name)
        {
            address.ip = Some(*ip);
        }
        self.handle(Event::AddressChanged(address));
    }

    /// Records the address that a peer has announced.
    pub(super) fn on_hello(&mut self, peer: NodeId, hello: &Hello) {
        if self.links.record_address(peer, &hello.address) {
            self.gossip_moved();
        }
    }

    /// Sends the current addresses of moved members to all connected peers.
    fn gossip_moved(&mut self) {
        self.discovery.age = 0;
        let moved = self.links.moved(self.machine.topology());
        if moved.is_empty() {
            return;
        }
        let frame = self.machine.frame(Body::Moved(moved));
        let payload = encode_frame(&frame);
        for node in self.links.linked() {
            self.count_message(&frame.body, Direction::To);
            self.links.send(node, None, payload.clone());
        }
    }

    /// Dials members at the addresses that a peer has gossiped.
    pub(super) fn dial_moved(&mut self, moved: Vec<(NodeId, SocketAddr)>) {
        for (node, address) in moved {
            let is_member = self.machine.topology().member(node).is_some();
            if is_member && node != self.myself {
                self.links.dial_once(node, address);
            }
        }
    }

    /// Dials this node's committed address if no peer observes it there. It may still be valid, if another host
    /// forwards it here.
    fn probe_own_address(&mut self) {
        let address = self.machine.unconfirmed_address();
        let unverified = address.and_then(|it| Some(SocketAddr::new(it.ip?, it.bus_port)));
        if let Some(unverified) = unverified.filter(|_| self.discovery.unverified.is_none()) {
            self.links.probe(unverified);
        }
        self.discovery.unverified = unverified;
    }

    /// Handles a connection that reached this node itself.
    pub(super) fn on_reached_self(&mut self, address: &str) {
        let Ok(address) = address.parse::<SocketAddr>() else {
            return;
        };
        if self.discovery.unverified == Some(address) {
            self.handle(Event::AddressConfirmed);
        }
        let (ip, bus_port) = (address.ip(), address.port());
        self.handle(Event::ReachedSelf { ip, bus_port });
    }
}
