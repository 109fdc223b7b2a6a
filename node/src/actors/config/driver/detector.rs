//! Relays reachability, failover proposals and client requests between the cluster state machine and the failure
//! detector.

use std::collections::BTreeSet;

use almandine_cluster::failover::{LogView, Message};
use almandine_cluster::frame::Body;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::{Effect, Event, Proposal};
use almandine_cluster::topology::{Applied, Change};
use almandine_cluster::version::ClusterVersion;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::change::Force;
use almandine_engine::node::effects::Effect as EngineEffect;
use tracing::info;

use super::ClusterDriver;
use crate::actors::failure_detector::messages::{
    AbortHandover, DetectorReport, PrepareShutdown, Reconfigured, RequestForcedFailover,
    RequestHandover,
};
use crate::actors::shard::messages::{AcceptData, PauseWrites, ResumeWrites};

impl ClusterDriver {
    /// Handles a report from the failure detector.
    pub(in super::super) fn on_detector_report(&mut self, report: DetectorReport) {
        // Only the suspicions of voters count. If all nodes woke for them, an overloaded host could not recover.
        let is_voter = self
            .voter_status
            .as_ref()
            .is_none_or(|it| it.voters.contains(&self.myself));
        match &report {
            DetectorReport::VerdictsChanged
            | DetectorReport::SendToPeer {
                message: Message::Ping(_),
                ..
            } if !is_voter => {}
            DetectorReport::SendToPeer { to, message } => self.clock.record_sent(*to, message),
            _ => self.clock.wake(),
        }
        match report {
            DetectorReport::SendToPeer {
                to,
                message: Message::WriteQuorum(_),
            } if !self.links.supports(to, ClusterVersion::WRITE_QUORUMS) => {}
            DetectorReport::SendToPeer { to, message } => {
                self.send_to(to, Body::Failover(Box::new(message)))
            }
            DetectorReport::Propose(change) => self.propose(change),
            DetectorReport::Remove(node) => {
                info!(node = %self.topology.label(node), "Removing a dead member that has been replaced");
                let (client, proposal) = (self.requests.internal_id(), Proposal::Forget(node));
                self.handle(Event::Propose { client, proposal });
            }
            DetectorReport::VerdictsChanged => self.on_verdicts_changed(),
            DetectorReport::HandoverDone { client, outcome } => {
                let outcome = outcome.map(|()| Applied::Done);
                self.carry_out(vec![Effect::Reply { client, outcome }]);
            }
            DetectorReport::ForceFailover {
                client,
                is_takeover,
                is_in_sync,
            } => self.handle(Event::Force {
                client,
                is_takeover,
                is_in_sync,
            }),
            DetectorReport::Drained(primary) => self.handle(Event::PrimaryDrained(primary)),
            DetectorReport::Synced(lineage) => self.handle(Event::Synced(lineage)),
            DetectorReport::AcceptData => self.accept_data(),
            DetectorReport::PauseWrites(pause) => self.pause_writes(pause),
            DetectorReport::ResumeWrites => self.resume_writes(),
        }
    }

    pub(super) fn fail_over(&mut self, client: u64, force: Force) {
        if matches!(force, Force::None | Force::IfDown) {
            let is_forced_if_down = force == Force::IfDown;
            self.detector.do_send(RequestHandover {
                client,
                is_forced_if_down,
            });
            return;
        }
        let is_takeover = force == Force::Takeover;
        self.detector.do_send(RequestForcedFailover {
            client,
            is_takeover,
        });
    }

    /// Forwards `AcceptData`, which marks the dataset as complete, only on a primary: the failure detector may not know
    /// yet that the node has been demoted.
    fn accept_data(&self) {
        if let Some(shard) = self
            .shard
            .as_ref()
            .filter(|_| self.topology.is_primary(self.myself))
        {
            shard.do_send(AcceptData);
        }
    }

    /// Announces this node's Sentinel port to a peer, if it has one.
    pub(super) fn announce_sentinel_port(&mut self, to: NodeId) {
        let params = self.node.params();
        let port = match params.sentinel_announce_port {
            0 => params.sentinel_port,
            announced => announced,
        };
        if params.sentinel_port != 0 {
            self.send_to(to, Body::SentinelPort(port));
        }
    }

    pub(super) fn record_sentinel_port(&self, node: NodeId, port: u16) {
        if let Some(cluster) = self.shared() {
            let before = cluster.observations().sentinel_ports.insert(node, port);
            if before != Some(port) {
                self.node.effects.emit(EngineEffect::GroupViewChanged);
            }
        }
    }

    /// Aborts the handover in progress.
    pub(super) fn abort_failover(&self, client: u64) {
        self.detector.do_send(AbortHandover { client });
    }

    /// Forwards the start or cancellation of a shutdown to the failure detector.
    pub(in super::super) fn prepare_shutdown(&self, message: PrepareShutdown) {
        self.detector.do_send(message);
    }

    /// Proposes a change on behalf of the node itself.
    pub(super) fn propose(&mut self, change: Change) {
        let client = self.requests.internal_id();
        let proposal = Proposal::Change(change);
        self.handle(Event::Propose { client, proposal });
    }

    /// Sends a message to a member.
    pub(super) fn send_to(&mut self, to: NodeId, body: Body) {
        let frame = self.machine.frame(body);
        let member = self.machine.topology().member(to);
        let address = member.map(|member| member.address.clone());
        self.carry_out(vec![Effect::Send { to, address, frame }]);
    }

    /// Handles a change in peer reachability or in this node's lease.
    fn on_verdicts_changed(&mut self) {
        self.report_silent_peers();
        self.publish();
        self.update_role();
    }

    /// Reports unreachable peers to the state machine, which replaces a voter that stays unreachable if another node
    /// can vote.
    fn report_silent_peers(&mut self) {
        let Some(cluster) = self.shared() else {
            return;
        };
        let observations = cluster.observations();
        let silent = observations.peers.iter();
        let silent = silent.filter(|(_, peer)| peer.verdict != Verdict::Reachable);
        let silent: BTreeSet<NodeId> = silent.map(|(&node, _)| node).collect();
        drop(observations);
        let before = std::mem::replace(&mut self.silent, silent.clone());
        for &node in before.symmetric_difference(&silent) {
            let is_silent = silent.contains(&node);
            self.handle(Event::Reachability { node, is_silent });
        }
    }

    pub(in super::super) fn pause_writes(&self, pause: PauseWrites) {
        if let Some(shard) = &self.shard {
            shard.do_send(pause);
        }
    }

    pub(super) fn resume_writes(&self) {
        if let Some(shard) = &self.shard {
            shard.do_send(ResumeWrites);
        }
    }

    pub(super) fn update_detector(&self) {
        let identity = self.machine.identity();
        self.detector.do_send(Reconfigured {
            myself: identity.node,
            incarnation: identity.incarnation,
            provenance: self.machine.provenance(),
            log_view: LogView {
                topology: self.topology.clone(),
                voter_sets: self.machine.voter_sets(),
                leader: self.machine.leader(),
                is_current: self.machine.is_current(),
                pending_demotions: self.machine.pending_demotions(),
            },
        });
    }
}
