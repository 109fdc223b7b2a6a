//! Carries out FAILOVER in a replication group, and disconnects the clients of a demoted primary.
//!
//! Clients that are unaware of the group stay connected to their node, whatever errors it returns. Their connections
//! are closed once the new primary accepts writes, so that they find it when they reconnect.

use almandine_cluster::failover::Now;
use almandine_cluster::id::NodeId;
use almandine_cluster::switchover::{Effect, Event, Switch};
use almandine_cluster::topology::Role;
use almandine_cluster::view::Verdict;
use almandine_engine::clients::Peer;
use almandine_engine::cluster::change::Force;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::{LinkState, ReplicaState};
use tracing::info;

use super::ClusterDriver;
use super::part::Part;

/// Ticks that clients of a demoted primary get to read their error replies before they are disconnected (100 ms).
const FAREWELL: u32 = 4;

/// A demotion whose clients have not been disconnected yet.
#[derive(Debug)]
pub(super) struct Deposed {
    /// The highest client ID at the time of the demotion.
    last_client: u64,
    age: u32,
}

impl ClusterDriver {
    /// Handles FAILOVER or SENTINEL FAILOVER from a client of this node.
    pub(in super::super) fn switch(&mut self, switch: Switch) {
        if let Switch::Begin { to, is_forced, .. } = switch {
            info!(
                to = to.map(|node| self.topology.label(node).to_string()),
                is_forced, "FAILOVER requested"
            );
        }
        self.step_switchover(Event::Request(switch));
        if let (Switch::Begin { .. }, Some(cluster)) = (switch, self.shared()) {
            cluster.heard().switchovers_received += 1;
        }
        self.tick_switchover();
    }

    pub(super) fn tick_switchover(&mut self) {
        if self.switchover.is_in_progress() {
            self.step_switchover(Event::Tick(self.online_replicas()));
        }
    }

    pub(super) fn step_switchover(&mut self, event: Event) {
        let now = Now {
            ms: self.node.uptime_ms(),
            unix_ms: u64::try_from(now_ms()).unwrap_or(0),
        };
        for effect in self
            .switchover
            .handle(self.myself, &self.topology, now, event)
        {
            match effect {
                Effect::Send { to, body } => self.say_to(to, body),
                Effect::HandOver => {
                    let client = self.requests.own();
                    self.fail_over(client, Force::None);
                }
                Effect::Abort(reason) => {
                    info!(reason, "Failover aborted");
                    let client = self.requests.own();
                    self.abort_failover(client);
                }
                Effect::Propose(change) => {
                    info!("The failover is forced");
                    self.propose(change);
                }
            }
        }
        if let Some(cluster) = self.shared() {
            cluster.heard().is_switching = self.switchover.is_in_progress();
        }
    }

    /// Returns the reachable members that replicate from this node, with their acknowledged offsets.
    fn online_replicas(&self) -> Vec<(NodeId, u64)> {
        let Some(heard) = self.shared().map(|cluster| cluster.heard()) else {
            return Vec::new();
        };
        let is_reachable = |node: &NodeId| {
            let peer = heard.peers.get(node);
            self.topology.member(*node).is_some()
                && peer.is_some_and(|peer| peer.verdict == Verdict::Reachable)
        };
        let replicas = self.node.replication.replicas();
        let online = replicas
            .iter()
            .filter(|replica| replica.state() == ReplicaState::Online);
        online
            .filter_map(|replica| {
                Some((replica.node.filter(is_reachable)?, replica.acknowledged()))
            })
            .collect()
    }

    /// Records a demotion after a role change. `before` is the previous role.
    pub(super) fn note_deposition(&mut self, before: Option<&Part>) {
        let led = matches!(before, Some(Part::Primary { .. }));
        let leads = matches!(self.part, Some(Part::Primary { .. } | Part::Copyist(_)));
        if leads {
            self.deposed = None;
        } else if led && self.is_in_group() {
            self.deposed = Some(Deposed {
                last_client: self.node.clients.last_id(),
                age: 0,
            });
        }
    }

    pub(super) fn tick_deposed(&mut self, ticks: u32) {
        let Some(deposed) = &mut self.deposed else {
            return;
        };
        deposed.age += ticks;
        let (age, last_client) = (deposed.age, deposed.last_client);
        if age < FAREWELL || !self.is_replaced() {
            return;
        }
        self.deposed = None;
        let clients = self.node.clients.all();
        let clients = clients.iter().filter(|client| client.id <= last_client);
        let mut count = 0;
        for client in clients {
            if client.profile().peer == Peer::Client {
                client.kill();
                count += 1;
            }
        }
        if count > 0 {
            info!(
                count,
                "Another node leads the group: the clients of this one are to look for it"
            );
        }
    }

    /// Returns whether another node is the group's primary and is serving.
    fn is_replaced(&self) -> bool {
        let shard = self.topology.role(self.myself).and_then(Role::shard);
        let led = shard.and_then(|shard| Some((shard, self.topology.shards().get(&shard)?)));
        let (Some((shard, led)), Some(cluster)) = (led, self.shared()) else {
            return false;
        };
        let last = cluster.heard().successions.get(&shard).copied();
        let is_linked = || {
            let upstream = self.node.replication.upstream();
            let state = upstream.as_ref().map(|upstream| upstream.state);
            state == Some(LinkState::Connected)
        };
        led.primary != self.myself
            && (last.is_some_and(|last| last.epoch == led.epoch) || is_linked())
    }
}
