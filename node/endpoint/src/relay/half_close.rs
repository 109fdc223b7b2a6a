//! A client whose input has ended. It may wait for its replies, or it may have given up and sent its requests again on
//! another connection. It is therefore served only as long as nothing delays its requests.

use almandine_catalog::Flags;

use super::{Phase, Relay};
use crate::Routes;
use crate::lane::Lane;

/// How long its requests may wait for keys or for a pause.
const WAIT_MS: u64 = 100;
/// How long they may wait for a link to a healthy primary.
const DIAL_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct HalfClose {
    ended_ms: Option<u64>,
    /// When to ask the owners to withdraw the requests, in case those wait for a pause.
    interrupt_at_ms: u64,
}

impl HalfClose {
    pub(super) fn on_sent(&mut self, now_ms: u64) {
        self.interrupt_at_ms = now_ms + WAIT_MS;
    }
}

impl Relay {
    /// Records that the client has closed its connection, or only its sending half.
    pub fn end_input(&mut self, now_ms: u64) {
        self.half_close.ended_ms = Some(now_ms);
    }

    pub fn has_input_ended(&self) -> bool {
        self.half_close.ended_ms.is_some()
    }

    /// Whether its requests must not be sent, because they could run beside their retry or after a newer write.
    pub(super) fn may_have_left(&self) -> bool {
        self.has_input_ended() && self.stall.is_outage
    }

    /// Closes the connection if it is done, or has waited too long. Returns when to check again.
    pub(super) fn check_half_close(
        &mut self,
        now_ms: u64,
        routes: &mut impl Routes,
    ) -> Option<u64> {
        let ended_ms = self.half_close.ended_ms?;
        let is_sent = self.lanes.iter().any(Lane::is_sent);
        // A blocking command must take nothing that others wait for.
        let has_blocked = self.is_blocked() || (self.may_block() && now_ms >= ended_ms + WAIT_MS);
        if self.is_drained()
            || self.may_have_left()
            || has_blocked
            || (!is_sent && self.stall.is_overdue(now_ms, DIAL_MS))
        {
            self.phase = Phase::Closed;
            return None;
        }
        if now_ms >= self.half_close.interrupt_at_ms {
            self.half_close.on_sent(now_ms);
            let sent = self.lanes.iter().filter(|lane| lane.is_sent());
            sent.filter_map(Lane::attachment)
                .for_each(|attachment| routes.interrupt(attachment));
        }
        Some(self.half_close.interrupt_at_ms)
    }

    fn may_block(&self) -> bool {
        !self.backlog.is_empty()
            && (self.policies.resolve(self.backlog.args(0)))
                .is_some_and(|(command, _)| command.flags.contains(Flags::BLOCKING))
    }
}
