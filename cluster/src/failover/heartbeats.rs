//! Sends pings, and dispatches the messages of peers.

use super::detector::PingKind;
use super::{Failover, Message, Now, Ping, Pong, Report};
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
        self.measure_round_trips(seq.number, now.ms);
        let claim = self.lease.claim(&self.local, &self.history);
        let claimed = claim.as_ref().map(|claim| claim.shard);
        self.grants.release(self.local.id(), claimed);
        self.lease.record_cycle(now.ms, &self.local);
        if let Some(claim) = claim.clone()
            && let Some(granted_ms) = self.grant_or_queue(self.local.id(), seq, claim, now.ms)
        {
            self.lease
                .record_grant(self.local.id(), seq.number, granted_ms);
        }
        let ping = Ping {
            report: self.report(),
            claim,
        };
        let backs_off = kind == PingKind::Periodic
            && self.detector.spares_voters(&self.local)
            && !self.local.is_voter(self.local.id());
        for to in self.detector.ping_targets(kind, now) {
            if backs_off && !self.detector.try_ping(to, seq.number, now.ms) {
                continue;
            }
            self.send_heartbeat(to, Message::Ping(ping.clone()));
        }
    }

    fn measure_round_trips(&mut self, cycle: u64, now: u64) {
        if !self.local.has_regions() {
            return;
        }
        self.detector.time_cycle(cycle, now);
        let allowance_ms = self.detector.longest_allowance_ms();
        if allowance_ms != self.allowance_ms {
            self.allowance_ms = allowance_ms;
            self.local.emit(super::Effect::Allowance(allowance_ms));
        }
    }

    pub(super) fn report(&self) -> Report {
        let suspects = match self.local.is_voter(self.local.id()) {
            true => self.detector.suspects(),
            false => Vec::new(),
        };
        Report {
            seq: self.local.seq(),
            data: self.reported_data(self.local.id()),
            suspects,
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message, now: Now) {
        if from == self.local.id() {
            return;
        }
        match message {
            Message::Ping(ping) => self.on_ping(from, ping, now),
            Message::Pong(pong) => self.on_pong(from, pong, now),
            Message::Fence(fence) => self.fences.on_fence(from, fence, now.ms, &self.local),
            Message::Fenced(fenced) => self.on_fenced(from, fenced, now.ms),
            Message::Unfence(fence) => self.fences.on_unfence(from, fence),
            Message::Status(status) => self.monitor.record_status(from, status, now.ms),
            Message::Standing(standing) => self.standings.record(from, standing, now.ms),
            Message::WriteQuorum(nodes) => self.planning.set_write_quorum(from, nodes),
            Message::Retain(revision) => {
                if self.local.is_in_every_quorum() {
                    self.local.emit(super::Effect::Retained(from, revision));
                }
                self.in_sync
                    .on_retention_promised(from, revision, &self.local)
            }
            Message::GossipRequest(since) => self.on_gossip_request(from, since, now.ms),
            Message::Gossip(gossip) => self.on_gossip(from, gossip, now),
            Message::MoveHome(request) => self.on_move_home(from, request, now.ms),
            Message::StepDown(request) => self.accept_step_down(from, request, now.ms),
            Message::Switchover(switchover) => self.on_switchover_message(from, switchover, now.ms),
        }
    }

    fn on_ping(&mut self, from: NodeId, ping: Ping, now: Now) {
        if let Some(claim) = &ping.claim
            && let Some(last_failover) = claim.last_failover.filter(|known| known.to == from)
        {
            self.history
                .record(claim.shard, last_failover, &mut self.local);
        }
        self.needs_failover_check |= self.decisions.has_active_failover();
        let seq = ping.report.seq;
        let is_latest = self.detector.record_ping(from, ping.report, now.ms);
        let is_claiming = is_latest && ping.claim.is_some();
        let granted_ms = if is_latest {
            self.on_claim(from, seq, ping.claim, now.ms)
        } else {
            None
        };
        if is_claiming && self.detector.has_resumed(from) {
            self.standings.record_resumption(from, seq.incarnation);
        }
        let pong = Pong::new(seq, granted_ms, self.report());
        self.send_heartbeat(from, Message::Pong(pong));
    }

    fn on_pong(&mut self, from: NodeId, pong: Pong, now: Now) {
        let seq = self.local.seq();
        if pong.ping_seq.incarnation != seq.incarnation || pong.ping_seq > seq {
            return;
        }
        self.needs_failover_check |= self.decisions.has_active_failover();
        let (cycle, granted_ms) = (pong.ping_seq.number, pong.granted_ms());
        self.detector.record_pong(from, cycle, pong.report, now);
        if let Some(granted_ms) = granted_ms {
            self.lease.record_grant(from, cycle, granted_ms);
        }
    }
}
