//! Relays reachability, failover proposals and client requests between the cluster state machine and the failure
//! detector.

use almandine_cluster::driver::{DetectorInput, Input};
use almandine_cluster::failover::{Effect, Event, Message};
use almandine_cluster::frame::Body;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine;
use almandine_cluster::planted::Bug;
use almandine_cluster::topology::Applied;
use almandine_engine::cluster::change::Force;
use almandine_engine::node::effects::Effect as EngineEffect;
use almandine_resources::moment::steady_ms;

use super::ClusterDriver;
use crate::actors::failure_detector::messages::{Detect, DetectorReport, PrepareShutdown};
use crate::actors::shard::messages::PauseWrites;

impl ClusterDriver {
    /// Handles a report from the failure detector.
    pub(in super::super) fn on_detector_report(&mut self, DetectorReport(effect): DetectorReport) {
        // Only the suspicions of voters count. If all nodes woke for them, an overloaded host could not recover.
        let is_voter = self
            .voter_status
            .as_ref()
            .is_none_or(|it| it.voters.contains(&self.myself));
        let changes_view = matches!(
            effect,
            Effect::Verdicts(_)
                | Effect::Authority(_)
                | Effect::Lagging(_)
                | Effect::MinInSyncWaived(_)
        );
        let is_suspicion = changes_view
            || matches!(
                effect,
                Effect::Reachability { .. }
                    | Effect::Send {
                        message: Message::Ping(_),
                        ..
                    }
            );
        if is_voter || !is_suspicion {
            match &effect {
                Effect::Send { to, message } => self.clock.record_sent(*to, message),
                Effect::Allowance(_) => {}
                _ => self.clock.wake(),
            }
        }
        if changes_view {
            self.publish();
        }
        match effect {
            Effect::Zones(zones) => self.record_gossiped_zones(zones),
            Effect::Reply { client, outcome } => {
                let outcome = outcome.map(|()| Applied::Done);
                self.carry_out(vec![machine::Effect::Reply { client, outcome }]);
            }
            Effect::PauseWrites { attempt, until_ms } => {
                let remaining = if Bug::LeakedPause.is_planted() {
                    u64::MAX
                } else {
                    until_ms.saturating_sub(self.node.uptime_ms())
                };
                self.tell_shard(PauseWrites {
                    attempt,
                    until_ms: steady_ms().saturating_add_unsigned(remaining),
                    reply_to: self.detector.clone().recipient(),
                });
            }
            Effect::ResumeWrites if Bug::LeakedPause.is_planted() => {}
            _ => self.drive(Input::Detector(effect)),
        }
    }

    pub(super) fn detect(&self, input: impl Into<DetectorInput>) {
        self.detector.do_send(Detect(input.into()));
    }

    pub(super) fn fail_over(&self, client: u64, force: Force) {
        self.detect(match force {
            Force::None => Event::RequestSwitchover { client },
            Force::IfDown => Event::RequestSwitchoverOrForce { client },
            _ => Event::Forced {
                client,
                is_takeover: force == Force::Takeover,
            },
        });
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
        if self.observe(|status| status.sentinel_ports.insert(node, port)) != Some(port) {
            self.node.effects.emit(EngineEffect::GroupViewChanged);
        }
    }

    /// Forwards a step of a shutdown to the failure detector.
    pub(in super::super) fn prepare_shutdown(&self, message: PrepareShutdown) {
        self.detector.do_send(message);
    }

    /// Sends a message to a member.
    pub(super) fn send_to(&mut self, to: NodeId, body: Body) {
        let frame = self.machine.frame(body);
        let member = self.machine.topology().member(to);
        let address = member.map(|member| member.address.clone());
        self.carry_out(vec![machine::Effect::Send { to, address, frame }]);
    }
}
