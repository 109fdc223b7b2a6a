//! How an attachment leaves the source, which keeps no messages for a subscriber that returns.
//!
//! At the switch, a subscriber reads the source's messages up to a PING, and the new primary then sends all that it has
//! had since. In every other case the subscriber is disconnected, so that it notices the gap.

use almandine_forwarding::recent::switch_history;
use almandine_forwarding::state::Subscription;
use almandine_forwarding::wire::{End, Event};
use almandine_protocol::write_request;

use super::{Adapter, Verdict};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Unplanned,
    /// Waits only for a write in flight.
    Abrupt,
    /// Waits for the current exchange.
    Planned,
    Pinged,
    Drained,
}

/// Why the entry node stops using a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Retirement {
    /// No successor has the messages that a subscriber would miss.
    #[default]
    Abrupt,
    /// The home shard of this site takes over after a switch.
    SiteSwitch,
}

impl Adapter {
    /// Prepares for [`Adapter::close`].
    pub fn retire(&mut self, retirement: Retirement) {
        self.departure = match retirement {
            Retirement::SiteSwitch => Departure::Planned,
            Retirement::Abrupt => Departure::Abrupt,
        };
        self.continue_departure();
    }

    pub(super) fn continue_departure(&mut self) {
        let subscriptions = &self.remote.subscriptions;
        if self.departure != Departure::Planned {
            return;
        }
        // The new primaries keep no keyspace events.
        if subscriptions.is_empty() || subscriptions.iter().any(Subscription::is_for_events) {
            self.departure = Departure::Abrupt;
        } else if self.exchange.is_none() {
            write_request([&b"PING"[..]].into_iter(), &mut self.output);
            self.departure = Departure::Pinged;
        }
    }

    /// Whether to call [`Adapter::close`] now.
    pub fn is_finished(&self) -> bool {
        self.is_spent
            || self.departure == Departure::Drained
            || (self.departure == Departure::Abrupt && !self.is_writing())
    }

    /// Whether the subscriptions continue on the new primary. PUBLISH passes the fence, so the connection can still
    /// bring messages that were on their way to the source.
    pub fn is_handed_over(&self) -> bool {
        self.departure == Departure::Drained && !self.is_spent
    }

    /// Whether closing the connection now would leave a write in doubt.
    fn is_writing(&self) -> bool {
        self.exchange
            .as_ref()
            .is_some_and(|exchange| exchange.writes)
    }

    /// Returns the last events. They also answer a batch that has not reached [`Adapter::run`].
    pub fn close(&mut self) -> Vec<Event> {
        let is_handed_over = self.is_handed_over();
        let end = match self.is_writing() {
            true => End::Unknown,
            false => End::Unavailable,
        };
        self.answer(Verdict::end(end), false);
        self.is_spent = !is_handed_over;
        if is_handed_over {
            // The relay names this position when it attaches again.
            self.events.push(Event::Attached(switch_history()));
            self.events.push(Event::Push(0, bytes::Bytes::new()));
        } else if !self.remote.subscriptions.is_empty() {
            self.events.push(Event::Closed);
        }
        self.events.push(Event::Dropped);
        self.take_events()
    }
}
