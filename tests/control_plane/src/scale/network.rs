//! Runs the nodes of a large cluster. A frame and a disk write each take a millisecond.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use almandine_cluster::dataset::Activity;
use almandine_cluster::driver::{DetectorInput, Host, Input, Note, Output};
use almandine_cluster::failover::{self};
use almandine_cluster::frame::Frame;
use almandine_cluster::id::{ClusterId, NodeId};
use almandine_cluster::location::Location;
use almandine_cluster::machine::{Effect, Event, Proposal, TICK_MS};
use almandine_cluster::topology::{Change, Topology};
use almandine_cluster::version::ClusterVersion;
use almandine_storage::Rng;

use super::node::{Keyless, Node, ip};
use super::{Traffic, ZONES};
use crate::runtime::unix_ms;

enum Delivery {
    Frame { from: usize, frame: Box<Frame> },
    Persisted(u64),
}

pub(super) struct Network {
    pub(super) now: u64,
    pub(super) nodes: Vec<Node>,
    /// What each node has sent; empty unless it is being measured.
    pub(super) traffic: Vec<Traffic>,
    hosts: BTreeMap<NodeId, usize>,
    /// What each host receives in the next millisecond.
    deliveries: Vec<(usize, Delivery)>,
    /// The topology that was last passed to a failover state machine, and its position (cluster and applied index).
    /// Nodes at the same position share it.
    published: Option<((ClusterId, u64), Arc<Topology>)>,
    rng: Rng,
}

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network {
            now: 0,
            nodes: Vec::new(),
            traffic: Vec::new(),
            hosts: BTreeMap::new(),
            deliveries: Vec::new(),
            published: None,
            rng: Rng::new(seed),
        }
    }

    /// Starts a node, which meets the first one.
    pub(super) fn start_node(&mut self) -> Result<(), String> {
        let host = self.nodes.len();
        let (node, effects) = Node::new(host, &mut self.rng);
        self.hosts.insert(node.id, host);
        self.nodes.push(node);
        self.carry_out(host, effects)?;
        self.publish(host)?;
        self.announce(host, host)?;
        match host {
            0 => Ok(()),
            _ => self.step_machine(
                host,
                Event::Meet {
                    client: 0,
                    ip: ip(0),
                    bus_port: 0,
                },
            ),
        }
    }

    pub(super) fn leader(&self) -> Result<usize, String> {
        let leader = self
            .nodes
            .iter()
            .position(|node| node.is_running && node.machine.is_leader());
        leader.ok_or_else(|| "there is no Raft leader".to_owned())
    }

    /// Counts the shards that serve slots. Fails if two nodes serve one shard.
    pub(super) fn served_shards(&self) -> Result<usize, String> {
        let mut served = BTreeSet::new();
        let mut shards = self
            .nodes
            .iter()
            .filter_map(|node| node.served_shard(self.now));
        match shards.find(|&shard| !served.insert(shard)) {
            Some(shard) => Err(format!("two nodes serve shard {shard}")),
            None => Ok(served.len()),
        }
    }

    pub(super) fn propose(&mut self, host: usize, change: Change) -> Result<(), String> {
        self.step_machine(
            host,
            Event::Propose {
                client: 0,
                proposal: Proposal::Change(change),
            },
        )
    }

    pub(super) fn run_for(&mut self, time: u64) -> Result<(), String> {
        for _ in 0..time {
            self.now += 1;
            let mut due = std::mem::take(&mut self.deliveries);
            due.retain(|&(host, _)| self.nodes[host].is_running);
            due.sort_by_key(|&(host, _)| host);
            for (host, delivery) in due {
                match delivery {
                    Delivery::Frame { from, frame } => self.receive(host, from, *frame)?,
                    Delivery::Persisted(number) => {
                        self.step_machine(host, Event::Persisted { number })?
                    }
                }
            }
            for host in ((self.now % TICK_MS) as usize..self.nodes.len()).step_by(TICK_MS as usize)
            {
                if self.nodes[host].is_running {
                    self.tick(host)?;
                }
            }
        }
        Ok(())
    }

    /// Delivers what `from` announces when its link to `host` opens.
    fn announce(&mut self, host: usize, from: usize) -> Result<(), String> {
        let (node, location) = (
            self.nodes[from].id,
            Location::in_zone((from % ZONES).to_string()),
        );
        self.step_failover(host, failover::Event::Location(node, location.clone()))?;
        self.step_failover(host, failover::Event::LinkUp { node })?;
        self.step_machine(host, Event::Location { node, location })?;
        self.step_machine(
            host,
            Event::Version {
                node,
                version: ClusterVersion::SUPPORTED,
            },
        )
    }

    fn receive(&mut self, host: usize, from: usize, frame: Frame) -> Result<(), String> {
        if self.nodes[host].links.insert(from) {
            self.announce(host, from)?;
        }
        self.drive(host, Input::Received(frame, Some(ip(from))))
    }

    fn tick(&mut self, host: usize) -> Result<(), String> {
        self.step_machine(host, Event::Tick)?;
        if std::mem::take(&mut self.nodes[host].has_changed) {
            self.publish(host)?;
        }
        let primary = self.nodes[host]
            .primary()
            .map(|primary| self.hosts[&primary]);
        self.nodes[host].activity = match primary.filter(|&it| self.nodes[it].has_lease(self.now)) {
            Some(primary) if primary == host => Activity::Serving,
            Some(_) => Activity::Replicating,
            None => Activity::Idle,
        };
        self.drive(host, Input::Tick)?;
        if let Some(change) = self.nodes[host].finish_migration() {
            self.propose(
                host,
                Change::Migration {
                    change,
                    at_ms: unix_ms(self.now),
                },
            )?;
        }
        self.step_failover(host, failover::Event::Tick)
    }

    /// Passes the log to the failover state machine. To save time, this happens once per tick and not for each entry.
    fn publish(&mut self, host: usize) -> Result<(), String> {
        let machine = &self.nodes[host].machine;
        let position = (machine.topology().cluster, machine.applied());
        self.published.take_if(|(known, _)| *known != position);
        let (_, topology) = self
            .published
            .get_or_insert_with(|| (position, Arc::new(machine.topology().clone())));
        let changed = Input::Changed(topology.clone());
        self.drive(host, changed)
    }

    fn step_machine(&mut self, host: usize, event: Event) -> Result<(), String> {
        let effects = self.nodes[host].machine.handle(event);
        self.carry_out(host, effects)
    }

    fn carry_out(&mut self, host: usize, effects: Vec<Effect>) -> Result<(), String> {
        for effect in effects {
            match effect {
                Effect::Persist { number, .. } => {
                    self.deliveries.push((host, Delivery::Persisted(number)))
                }
                Effect::Send { to, frame, .. } => self.send(host, self.hosts[&to], frame),
                Effect::Dial {
                    bus_port, frame, ..
                } => self.send(host, bus_port.into(), frame),
                Effect::Changed => self.nodes[host].has_changed = true,
                Effect::Reply { .. } => {}
                Effect::Halt { reason } => return Err(format!("host {host} halted: {reason}")),
            }
        }
        Ok(())
    }

    fn step_failover(
        &mut self,
        host: usize,
        input: impl Into<DetectorInput>,
    ) -> Result<(), String> {
        let node = &mut self.nodes[host];
        let facts = Keyless(self.now, node.activity);
        for effect in node.detector.handle(facts.now(), &facts, input.into()) {
            self.drive(host, Input::Detector(effect))?;
        }
        Ok(())
    }

    fn drive(&mut self, host: usize, input: Input) -> Result<(), String> {
        let node = &mut self.nodes[host];
        let mut facts = Keyless(self.now, node.activity);
        for output in node.driver.handle(&node.machine, &mut facts, input) {
            match output {
                Output::Machine(event) => self.step_machine(host, event)?,
                Output::Detector(input) => self.step_failover(host, input)?,
                Output::Send(to, body) => {
                    self.send(host, self.hosts[&to], self.nodes[host].machine.frame(body))
                }
                Output::Log(Note::Removing(node)) => {
                    return Err(format!("{node} was forgotten within its grace period"));
                }
                // The rest concerns clients and keys.
                _ => {}
            }
        }
        Ok(())
    }

    fn send(&mut self, from: usize, to: usize, frame: Frame) {
        if !self.nodes[to].is_running {
            return;
        }
        if let Some(traffic) = self.traffic.get_mut(from) {
            traffic.frames += 1;
            traffic.bytes += frame.to_bytes().len() as u64;
        }
        self.deliveries.push((
            to,
            Delivery::Frame {
                from,
                frame: Box::new(frame),
            },
        ));
    }
}
