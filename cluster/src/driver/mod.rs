//! Connects the state machines of a node. The server and the simulator both run this code, and supply only I/O.
//!
//! ```text
//!   frames, ticks ──▶ Driver: Bootstrap, SwitchoverOffer, roles ──▶ Machine
//!                       │ DetectorInput      ▲ effects
//!                       ▼                    │
//!                     DetectorDriver: Failover, Dataset
//! ```

pub mod dataset;
mod detector;
mod role;
pub mod switchover_offer;

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

pub use self::detector::{DataSource, DetectorDriver, DetectorInput, NodeView};
use self::role::Roles;
use self::switchover_offer::{SwitchoverOffer, SwitchoverRequest};
use crate::bootstrap::{self, Bootstrap, Greeting, IncompatiblePeer, LocalData};
use crate::failover::{self, Now};
use crate::frame::{Body, Frame};
use crate::id::NodeId;
pub use crate::machine::{DataRole, SyncSource};
use crate::machine::{Event, Machine, Proposal};
use crate::slot::SlotSet;
use crate::topology::Topology;

/// What the [`Driver`] needs to know about the rest of the node.
pub trait Host {
    fn now(&self) -> Now;
    /// Returns an ID for a request of the node itself.
    fn request_id(&mut self) -> u64;
    /// Returns `None` while the node loads its files.
    fn data(&self) -> Option<LocalData>;
    fn has_lease_and_data(&self) -> bool;
    fn replicates_over_tls(&self) -> bool;
    /// Returns the reachable members that replicate from this node, with their acknowledged offsets.
    fn online_replicas(&self) -> Vec<(NodeId, u64)>;
}

#[derive(Debug)]
pub enum Input {
    /// Follows each tick of the [`Machine`].
    Tick,
    /// A frame and its source address.
    Received(Frame, Option<IpAddr>),
    /// The [`Machine`] has reported a change. Holds a shareable copy of its topology.
    Changed(Arc<Topology>),
    /// The parameters, the seeds or the data have changed.
    Refresh,
    /// An effect of the [`DetectorDriver`], after the host has done its own part.
    Detector(failover::Effect),
    Switchover(SwitchoverRequest),
    /// [`Output::PauseWrites`] is in force.
    WritesPaused,
}

/// The host carries these out in order.
#[derive(Debug)]
pub enum Output {
    Machine(Event),
    Detector(DetectorInput),
    Send(NodeId, Body),
    /// Whether the node must not serve as a primary yet, because a seed has not joined.
    AwaitSeeds(bool),
    Role {
        before: Option<DataRole>,
        role: DataRole,
    },
    /// Stop holding the requests of clients.
    EndStartup,
    /// Keep the dataset unchanged while the node decides whether to join a peer.
    PauseWrites,
    ResumeWrites,
    /// Mark the dataset as complete.
    AcceptData,
    Log(Note),
}

#[derive(Debug)]
pub enum Note {
    LeavingGroup,
    Incompatible(IncompatiblePeer),
    SlotConflict { ip: Option<IpAddr>, slots: SlotSet },
    SwitchoverAborted(&'static str),
    SwitchoverForced,
    Removing(NodeId),
    TransferringLeadership(NodeId),
}

#[derive(Debug, Default)]
pub struct Driver {
    pub bootstrap: Bootstrap,
    switchover: SwitchoverOffer,
    roles: Roles,
    awaits_seeds: Option<bool>,
}

impl Driver {
    pub fn role(&self) -> Option<&DataRole> {
        self.roles.current.as_ref()
    }

    pub fn awaits_seeds(&self) -> bool {
        self.awaits_seeds != Some(false)
    }

    pub fn is_switching(&self) -> bool {
        self.switchover.is_in_progress()
    }

    pub fn handle(&mut self, machine: &Machine, host: &mut dyn Host, input: Input) -> Vec<Output> {
        let mut step = Step {
            driver: self,
            machine,
            host,
            outputs: Vec::new(),
        };
        match input {
            Input::Tick => step.tick(),
            Input::Received(frame, source_ip) => step.receive(frame, source_ip),
            Input::Changed(topology) => {
                step.update_role();
                let view = DetectorInput::View(Box::new(NodeView::of(machine, topology)));
                step.outputs.push(Output::Detector(view));
            }
            Input::Refresh => step.update_role(),
            Input::Detector(effect) => step.on_detector_effect(effect),
            Input::Switchover(request) => {
                step.switchover(switchover_offer::Event::Request(request));
                step.tick_switchover();
            }
            Input::WritesPaused => step.bootstrap(bootstrap::Event::WritesPaused),
        }
        step.outputs
    }
}

/// The handling of one input.
struct Step<'a> {
    driver: &'a mut Driver,
    machine: &'a Machine,
    host: &'a mut dyn Host,
    outputs: Vec<Output>,
}

impl Step<'_> {
    fn tick(&mut self) {
        self.bootstrap(bootstrap::Event::Tick);
        if let Some(change) = self.driver.bootstrap.tick_restore(self.machine) {
            self.propose(Proposal::Change(change));
        }
        // Poll, because the lease is granted and an incomplete dataset is accepted elsewhere, in either order.
        if self.driver.awaits_seeds()
            || matches!(self.driver.role(), None | Some(DataRole::Unassigned))
        {
            self.update_role();
        }
        self.tick_switchover();
    }

    fn update_role(&mut self) {
        let (driver, data) = (&mut *self.driver, self.host.data());
        let awaits = driver.bootstrap.awaits_seeds(self.machine, data.as_ref());
        if driver.awaits_seeds.replace(awaits) != Some(awaits) {
            self.outputs.push(Output::AwaitSeeds(awaits));
        }
        if data.is_some() {
            driver
                .roles
                .update(self.machine, self.host, awaits, &mut self.outputs);
        }
    }

    fn receive(&mut self, frame: Frame, source_ip: Option<IpAddr>) {
        let (identity, from) = (self.machine.identity(), frame.from);
        let is_ours = (frame.cluster, frame.generation) == (identity.cluster, identity.generation);
        match frame.body {
            Body::Hello(_)
            | Body::Dataset { .. }
            | Body::Disband
            | Body::SlotsTaken { .. }
            | Body::SlotsKept(_) => {
                let greeting = Box::new(Greeting { frame, source_ip });
                self.bootstrap(bootstrap::Event::Received(greeting));
            }
            Body::SentinelFailover if is_ours => {
                self.switchover(switchover_offer::Event::Forwarded)
            }
            Body::Switchover { offer, step } if is_ours => {
                self.switchover(switchover_offer::Event::Received { from, offer, step })
            }
            Body::Failover(message) if is_ours => {
                let message = *message;
                self.notify_detector(failover::Event::Received { from, message });
            }
            _ => self.forward(Event::Received { frame, source_ip }),
        }
    }

    fn on_detector_effect(&mut self, effect: failover::Effect) {
        use failover::Effect;
        match effect {
            Effect::Send { to, message } => self.send(to, Body::Failover(Box::new(message))),
            Effect::Propose(change) => self.propose(Proposal::Change(change)),
            Effect::Remove(node) => {
                self.log(Note::Removing(node));
                self.propose(Proposal::Forget(node));
            }
            Effect::Force {
                client,
                is_takeover,
                is_in_sync,
            } => {
                // A primary that continues alone must not switch over when its replica returns.
                if !is_takeover {
                    self.driver.switchover.cancel();
                }
                self.forward(Event::Force {
                    client,
                    is_takeover,
                    is_in_sync,
                })
            }
            Effect::Retained(node, revision) => self.forward(Event::Retained(node, revision)),
            Effect::PrimaryDrained(node) => self.forward(Event::PrimaryDrained(node)),
            Effect::Synced(lineage) => self.forward(Event::Synced(lineage)),
            Effect::Reachability { node, verdict } => {
                self.forward(Event::Reachability { node, verdict })
            }
            Effect::Allowance(allowance_ms) => self.forward(Event::Allowance(allowance_ms)),
            Effect::KeepLeadership => self.forward(Event::KeepLeadership),
            Effect::TransferLeadership(node) => {
                self.log(Note::TransferringLeadership(node));
                self.forward(Event::TransferLeadership(node));
            }
            // The failure detector may not know yet that the node has been demoted.
            Effect::AcceptData if self.machine.topology().is_primary(self.myself()) => {
                self.outputs.push(Output::AcceptData)
            }
            Effect::ResumeWrites => self.outputs.push(Output::ResumeWrites),
            Effect::Authority(_) if !self.driver.role().is_some_and(DataRole::is_primary) => {
                self.update_role()
            }
            _ => {}
        }
    }

    fn bootstrap(&mut self, event: bootstrap::Event) {
        use bootstrap::Effect;
        let (bootstrap, data) = (&mut self.driver.bootstrap, self.host.data());
        for effect in bootstrap.handle(self.machine, data.as_ref(), event) {
            match effect {
                Effect::Forward(Event::HoldsKeys(it)) if self.machine.knows_keys(it) => {}
                Effect::Forward(event) => self.forward(event),
                Effect::Send { to, body } => self.send(to, body),
                Effect::Leave => {
                    self.log(Note::LeavingGroup);
                    let (client, is_hard) = (self.host.request_id(), true);
                    self.forward(Event::Reset { client, is_hard });
                }
                Effect::PauseWrites => self.outputs.push(Output::PauseWrites),
                Effect::ResumeWrites => {
                    self.update_role();
                    self.outputs.push(Output::ResumeWrites);
                }
                Effect::ReportSlotConflict { ip, slots } => {
                    self.log(Note::SlotConflict { ip, slots })
                }
                Effect::ReportIncompatible(peer) => self.log(Note::Incompatible(peer)),
            }
        }
    }

    fn tick_switchover(&mut self) {
        if self.driver.is_switching() {
            let mut replicas = self.host.online_replicas();
            replicas.sort_by_key(|&(node, offset)| {
                Reverse((self.machine.is_neighbour(node), offset, node))
            });
            let replicas = replicas.into_iter().map(|(node, _)| node).collect();
            self.switchover(switchover_offer::Event::Tick(replicas));
        }
    }

    fn switchover(&mut self, event: switchover_offer::Event) {
        use switchover_offer::Effect;
        let (myself, topology, now) = (self.myself(), self.machine.topology(), self.host.now());
        for effect in self.driver.switchover.handle(myself, topology, now, event) {
            match effect {
                Effect::Send { to, body } => self.send(to, body),
                Effect::StartSwitchover => {
                    let client = self.host.request_id();
                    self.notify_detector(failover::Event::RequestSwitchover { client });
                }
                Effect::Abort(reason) => {
                    self.log(Note::SwitchoverAborted(reason));
                    let client = self.host.request_id();
                    self.notify_detector(failover::Event::Abort { client });
                }
                Effect::Propose(change) => {
                    self.log(Note::SwitchoverForced);
                    self.propose(Proposal::Change(change));
                }
            }
        }
    }

    fn myself(&self) -> NodeId {
        self.machine.identity().node
    }

    fn propose(&mut self, proposal: Proposal) {
        let client = self.host.request_id();
        self.forward(Event::Propose { client, proposal });
    }

    fn forward(&mut self, event: Event) {
        self.outputs.push(Output::Machine(event));
    }

    fn notify_detector(&mut self, event: failover::Event) {
        self.outputs.push(Output::Detector(event.into()));
    }

    fn send(&mut self, to: NodeId, body: Body) {
        self.outputs.push(Output::Send(to, body));
    }

    fn log(&mut self, note: Note) {
        self.outputs.push(Output::Log(note));
    }
}
