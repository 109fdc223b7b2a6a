//! Keeps a PUBLISH behind the earlier SUBSCRIBE of another connection; see `pending.rs`.

use almandine_catalog::Args;

use super::Relay;
use crate::pending::CHANNELS_MAX;

/// How soon a PUBLISH that was held back is tried again.
pub(super) const RETRY_MS: u64 = 1;

impl Relay {
    /// Claims the channels of the SUBSCRIBE requests that come next, until they are in effect. Those behind another kind of
    /// request claim nothing, so two connections never wait for each other.
    pub(super) fn claim_channels(&mut self, now_ms: u64) {
        let is_subscribe = |args: Args<'_>| args.len() > 1 && args.is(0, "subscribe");
        let is_subscribing = !self.backlog.is_empty() && is_subscribe(self.backlog.args(0));
        if !is_subscribing && !self.presence.is_spreading {
            return self.claims.release();
        }
        if !self.is_authenticated() {
            return;
        }
        let claims = &mut self.claims;
        self.backlog.peek_while(&self.limits, |args| {
            let claims_channels = is_subscribe(args);
            for channel in args.from(1).take(CHANNELS_MAX).filter(|_| claims_channels) {
                claims.add(channel, now_ms);
            }
            claims_channels
        });
    }

    /// Returns how many of the first `count` requests precede a PUBLISH that must wait.
    pub(super) fn unheld(&self, count: usize, now_ms: u64) -> usize {
        if !self.claims.exist() {
            return count;
        }
        let is_held = |&request: &usize| {
            let args = self.backlog.args(request);
            args.len() == 3 && args.is(0, "publish") && self.claims.holds(args.at(1), now_ms)
        };
        (0..count).find(is_held).unwrap_or(count)
    }
}
