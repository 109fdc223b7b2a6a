//! Sends pings, and dispatches the messages of peers.

use super::detector::PingKind;
use super::{Failover, Message, Now, Ping, Pong, Standing, Status};
use crate::id::NodeId;

impl Failover {
    /// Sends a cycle of pings.
    pub(super) fn ping(&mut self, kind: PingKind, now: Now) {
        if self.local.log().is_none() {
            return;
        }
        self.local.start_cycle();
        let seq = self.local.seq();
        self.pinged_at = now.ms;
        self.detector
            .time_cycle(seq.number, now.ms, &mut self.local);
        let claim = self.primary.start_cycle(&context!(self, now.ms));
        let (myself, cx) = (self.local.id(), context!(self, now.ms));
        if let Some(granted_ms) = self.voter.on_claim(myself, seq, claim.clone(), &cx) {
            self.primary.record_grant(myself, seq.number, granted_ms);
        }
        let ping = Ping {
            report: cx.report(),
            claim,
        };
        let backs_off = kind == PingKind::Periodic
            && self.detector.spares_voters(&self.local)
            && !self.local.is_voter(self.local.id());
        for to in self.detector.ping_targets(kind, now) {
            if backs_off && !self.detector.try_ping(to, seq.number, now.ms) {
                continue;
            }
            self.send_heartbeat(to, Message::Ping(ping.clone()), now);
        }
    }

    fn send_heartbeat(&mut self, to: NodeId, message: Message, now: Now) {
        let (myself, cx) = (self.local.id(), context!(self, now.ms));
        let (status, standing) = (cx.status_of(myself), cx.standing_of(myself));
        if status != Status::default() {
            self.local.send(to, Message::Status(status));
        }
        if standing != Standing::default() {
            self.local.send(to, Message::Standing(standing));
        }
        self.local.send(to, message);
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message, now: Now) {
        if from == self.local.id() {
            return;
        }
        let (cx, ms) = (&mut context!(self, now.ms), now.ms);
        match message {
            Message::Ping(ping) => self.on_ping(from, ping, now),
            Message::Pong(pong) => self.on_pong(from, pong, now),
            Message::Fence(fence) => self.voter.on_fence(from, fence, cx),
            Message::Fenced(fenced) => self.leader.on_fenced(from, fenced, ms),
            Message::Unfence(fence) => self.voter.on_unfence(from, fence),
            Message::Status(status) => self.standings.record_status(from, status, ms),
            Message::Standing(standing) => self.standings.record(from, standing, ms),
            Message::WriteQuorum(nodes) => self.leader.set_write_quorum(from, nodes),
            Message::Retain(it) => self.primary.on_retention_promised(from, it, cx.local),
            Message::GossipRequest(since) => {
                self.detector
                    .on_gossip_request(from, since, ms, &mut self.local)
            }
            Message::Gossip(gossip) => self.detector.on_gossip(from, gossip, now, &mut self.local),
            Message::MoveHome(it) => self.replica.on_move_home(from, it, cx),
            Message::StepDown(it) => self.replica.accept_step_down(from, it, cx),
            Message::Switchover(it) => {
                // Each side ignores the messages for the other.
                self.primary.on_switchover_message(from, it, cx);
                self.replica.on_switchover_message(from, it, cx);
            }
        }
    }

    fn on_ping(&mut self, from: NodeId, ping: Ping, now: Now) {
        if let Some(claim) = &ping.claim
            && let Some(last_failover) = claim.last_failover.filter(|known| known.to == from)
        {
            self.history
                .record(claim.shard, last_failover, &mut self.local);
        }
        self.leader.on_heartbeat();
        let seq = ping.report.seq;
        let is_latest = self.detector.record_ping(from, ping.report, now.ms);
        let is_claiming = is_latest && ping.claim.is_some();
        let mut granted_ms = None;
        if is_latest {
            let is_primary = self.local.shard_of_primary(from).is_some();
            self.detector
                .record_claim(from, is_primary, is_claiming, now.ms);
            let cx = &context!(self, now.ms);
            granted_ms = self.voter.on_claim(from, seq, ping.claim, cx);
        }
        if is_claiming && self.detector.has_resumed(from) {
            self.standings.record_resumption(from, seq.incarnation);
        }
        let pong = Pong {
            ping_seq: seq,
            granted_ms,
            report: context!(self, now.ms).report(),
        };
        self.send_heartbeat(from, Message::Pong(pong), now);
    }

    fn on_pong(&mut self, from: NodeId, pong: Pong, now: Now) {
        let seq = self.local.seq();
        if pong.ping_seq.incarnation != seq.incarnation || pong.ping_seq > seq {
            return;
        }
        self.leader.on_heartbeat();
        let (cycle, granted_ms) = (pong.ping_seq.number, pong.granted_ms);
        self.detector.record_pong(from, cycle, pong.report, now);
        if let Some(granted_ms) = granted_ms {
            self.primary.record_grant(from, cycle, granted_ms);
        }
    }
}
