//! Handles what the bus reports: links that open and close, and frames from peers.

use almandine_cluster::driver::Input;
use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::failover;
use almandine_cluster::frame::{Body, Frame};
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Event;
use almandine_cluster::version::ClusterVersion;
use almandine_cluster::view::{Direction, Link};
use almandine_engine::node::alarm::Alarm;
use almandine_resources::moment::now_ms;
use tracing::{debug, info, warn};

use super::ClusterDriver;
use crate::actors::bus::messages::BusReport;
use crate::actors::config::links::Connection;

impl ClusterDriver {
    pub(in super::super) fn on_bus_report(&mut self, report: BusReport) {
        if self.clock.is_dozing() {
            // Ticks that ran after a Raft heartbeat, but were due before it, would shorten the election timeout.
            self.run_due_ticks();
        }
        if !matches!(report, BusReport::Received { .. }) {
            self.clock.wake();
        }
        self.apply_bus_report(report);
    }

    fn apply_bus_report(&mut self, report: BusReport) {
        match report {
            BusReport::LinkUp {
                peer,
                address,
                is_outbound,
                local,
                version,
                process,
            } => {
                let (peer, remote) = (NodeId::new(peer), address.ip());
                self.publish_process(peer, process);
                let connection = Connection {
                    remote,
                    local,
                    version,
                };
                self.link_up(peer, connection, is_outbound);
            }
            BusReport::LinkLost { peer } => {
                let peer = NodeId::new(peer);
                self.links.lost(peer);
                self.record_digest(peer, None);
                self.publish_link(peer, None);
                self.detect(failover::Event::LinkLost { node: peer });
                self.handle(Event::LinkLost { node: peer });
            }
            BusReport::ProcessExited { peer } => {
                let node = NodeId::new(peer);
                info!(node = %self.topology.label(node), "Peer process exited");
                self.detect(failover::Event::ProcessExited { node });
                self.handle(Event::ProcessExited { node });
            }
            BusReport::ProcessReplaced { peer } => {
                let node = NodeId::new(peer);
                self.detect(failover::Event::ProcessReplaced { node });
            }
            BusReport::Outdated { peer } => {
                let node = NodeId::new(peer);
                self.detect(failover::Event::Outdated { node });
            }
            BusReport::Met {
                peer,
                cluster,
                address,
            } => {
                let same_cluster = cluster == self.cluster.bytes();
                self.record_reached(&address, NodeId::new(peer));
                let invitation = match same_cluster {
                    true => self.greeting_after_split(NodeId::new(peer), &address),
                    false => self.invitation(&address),
                };
                self.links
                    .met(NodeId::new(peer), same_cluster, &address, invitation);
            }
            BusReport::Unreachable {
                address,
                is_self,
                reason,
            } => {
                debug!(address, reason, "Cannot reach a node to meet");
                self.links.unreachable(&address);
                if is_self {
                    self.record_reached(&address, self.myself);
                    self.on_reached_self(&address);
                } else {
                    self.seed_failures.record(&address, &reason);
                }
            }
            BusReport::Received { peer, body, .. } => self.receive(NodeId::new(peer), &body),
        }
    }

    fn link_up(&mut self, node: NodeId, connection: Connection, is_outbound: bool) {
        self.links.up(node, connection);
        self.publish_link(node, Some(is_outbound));
        self.detect(failover::Event::LinkUp { node });
        let version = connection.version;
        self.handle(Event::Version { node, version });
        let source_ip = connection.remote;
        self.handle(Event::LinkUp { node, source_ip });
        self.announce(&[node]);
    }

    /// Publishes the process that the bus has admitted as `peer`. No other may replicate from this node under that ID.
    fn publish_process(&self, peer: NodeId, process: ProcessId) {
        let earlier = self
            .shared()
            .config
            .get()
            .peer_processes
            .get(&peer)
            .copied();
        // A process that starts from a restored disk repeats the sequence numbers of earlier ones.
        if earlier.is_some_and(|earlier| earlier != process) {
            self.detect(failover::Event::ProcessReplaced { node: peer });
        }
        self.observe(|status| {
            let processes = &mut status.peer_processes;
            processes.retain(|&node, _| self.is_known(node));
            processes.insert(peer, process);
        });
    }

    /// Publishes a link's state for the CLUSTER commands. `is_outbound` is `None` if the link has closed.
    fn publish_link(&self, peer: NodeId, is_outbound: Option<bool>) {
        let link = is_outbound.map(|is_outbound| Link {
            direction: if is_outbound {
                Direction::To
            } else {
                Direction::From
            },
            node: peer,
            created_ms: u64::try_from(now_ms()).unwrap_or(0),
            is_writing: false,
            buffer_bytes: 0,
            waiting_bytes: 0,
        });
        self.observe(|status| {
            status.links.retain(|link| link.node != peer);
            status.links.extend(link);
        });
    }

    fn decode(&self, bytes: &[u8]) -> Result<Frame, String> {
        let frame = Frame::from_bytes(bytes)?;
        // Only a simulated node announces less than it can decode.
        if self.version < ClusterVersion::SUPPORTED && frame.body.version() > self.version {
            let (name, needed) = (frame.body.name(), frame.body.version());
            return Err(format!(
                "this '{name}' frame needs cluster version {needed}"
            ));
        }
        Ok(frame)
    }

    fn receive(&mut self, peer: NodeId, bytes: &[u8]) {
        match self.decode(bytes) {
            // A node that joined a cluster now would leave it with a voter that is gone.
            Ok(frame) if frame.cluster != self.cluster && self.node.is_shutting_down() => {}
            Ok(mut frame) if frame.from == peer => {
                let observed_ip = self.links.address_of(peer);
                self.count_message(&frame.body, Direction::From);
                let identity = self.machine.identity();
                let same_cluster =
                    (frame.cluster, frame.generation) == (identity.cluster, identity.generation);
                if let Body::Hello(hello) = &mut frame.body {
                    hello.receiver_ip = hello
                        .receiver_ip
                        .map(|observed_ip| self.links.own_ip(peer, observed_ip));
                    self.on_hello(peer, hello);
                    self.leave_forgotten_nodes(frame.cluster, hello);
                }
                match &frame.body {
                    Body::Failover(message) if same_cluster => {
                        self.clock.record_received(peer, message)
                    }
                    Body::Switchover { .. } => self.clock.wake(),
                    _ => {}
                }
                match frame.body {
                    Body::Location(location) => self.record_location(peer, location),
                    Body::SettingsDigest(digest) => self.record_digest(peer, Some(digest)),
                    Body::Moved(moved) => self.dial_moved(moved),
                    Body::SentinelPort(port) => self.record_sentinel_port(peer, port),
                    _ => self.drive(Input::Received(frame, observed_ip)),
                }
            }
            Ok(frame) => {
                warn!(peer = %self.topology.label(peer), from = %frame.from.short(), "Dropping a frame whose sender ID does not match the link")
            }
            Err(reason) => {
                warn!(peer = %self.topology.label(peer), reason, "{}", Alarm::UnreadableFrame)
            }
        }
    }
}
