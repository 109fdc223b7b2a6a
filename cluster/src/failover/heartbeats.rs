//! Sends pings, and dispatches the messages of peers.

use super::detector::Round;
use super::{Failover, Message, Now, Ping, Pong, Report};
use crate::id::NodeId;

impl Failover {
    /// Sends a round of pings.
    pub(super) fn ping(&mut self, round: Round, now: Now) {
        if self.log_view.is_none() {
            return;
        }
        self.seq.number += 1;
        self.pinged_at = now.ms;
        let claim = self.claim();
        let claimed = claim.as_ref().map(|claim| claim.shard);
        self.grants.release(self.myself, claimed);
        self.record_round(now.ms);
        if let Some(claim) = claim.clone()
            && self.grant_or_queue(self.myself, self.seq, claim, now.ms)
        {
            self.record_grant(self.myself, self.seq.number);
        }
        let ping = Ping {
            report: self.report(),
            claim,
        };
        let backs_off =
            round == Round::Periodic && self.spares_voters() && !self.is_voter(self.myself);
        for to in self.detector.ping_targets(round, now) {
            if backs_off && !self.detector.try_ping(to, self.seq.number, now.ms) {
                continue;
            }
            self.send_heartbeat(to, Message::Ping(ping.clone()));
        }
    }

    pub(super) fn report(&self) -> Report {
        let suspects = match self.is_voter(self.myself) {
            true => self.detector.suspects(),
            false => Vec::new(),
        };
        Report {
            seq: self.seq,
            data: self.advertised_data(),
            suspects,
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message, now: Now) {
        if from == self.myself {
            return;
        }
        match message {
            Message::Ping(ping) => self.on_ping(from, ping, now),
            Message::Pong(pong) => self.on_pong(from, pong, now),
            Message::Fence(fence) => self.on_fence(from, fence, now.ms),
            Message::Fenced(fenced) => self.on_fenced(from, fenced, now.ms),
            Message::Unfence(fence) => self.on_unfence(from, fence),
            Message::Status(status) => self.monitor.record_status(from, status, now.ms),
            Message::WriteQuorum(nodes) => self.planning.set_write_quorum(from, nodes),
            Message::StepDown(request) => self.accept_step_down(from, request, now.ms),
            Message::Handover(handover) => self.on_handover_message(from, handover, now.ms),
        }
    }

    fn on_ping(&mut self, from: NodeId, ping: Ping, now: Now) {
        if let Some(claim) = &ping.claim
            && let Some(last_failover) = claim.last_failover.filter(|known| known.to == from)
        {
            self.record_failover(claim.shard, last_failover);
        }
        self.needs_failover_check |= self.has_active_failover();
        let seq = ping.report.seq;
        let is_latest = self.detector.record_ping(from, ping.report, now.ms);
        let is_extended = is_latest && self.on_claim(from, seq, ping.claim, now.ms);
        let pong = Pong {
            ping_seq: seq,
            is_lease_granted: is_extended,
            report: self.report(),
        };
        self.send_heartbeat(from, Message::Pong(pong));
    }

    fn on_pong(&mut self, from: NodeId, pong: Pong, now: Now) {
        if pong.ping_seq.incarnation != self.seq.incarnation || pong.ping_seq > self.seq {
            return;
        }
        self.needs_failover_check |= self.has_active_failover();
        let round = pong.ping_seq.number;
        self.detector.record_pong(from, round, pong.report, now);
        if pong.is_lease_granted {
            self.record_grant(from, round);
        }
    }
}
