//! Queues the events that arrive while a write to the metadata store is in flight.

use std::collections::VecDeque;

use super::store::StoreState;
use super::{Event, LocalNode};
use crate::refusal::Refusal;

/// Further events are dropped, as if the network had lost them.
const INBOX_MAX: usize = 4096;

/// Deferred events. Ticks are only counted, and are delivered first.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    events: VecDeque<Event>,
    ticks: u32,
}

impl Inbox {
    /// Returns the number of deferred ticks, which is how long the write has taken.
    pub(super) fn ticks(&self) -> u32 {
        self.ticks
    }

    /// Queues `event`. A full inbox refuses a client's request; it drops any other event.
    pub(super) fn defer(&mut self, event: Event, local: &mut LocalNode) {
        match event {
            Event::Tick => self.ticks += 1,
            event if self.events.len() < INBOX_MAX => self.events.push_back(event),
            Event::Propose { client, .. }
            | Event::Meet { client, .. }
            | Event::Reset { client, .. }
            | Event::Force { client, .. } => local.reply(client, Err(Refusal::DiskBehind)),
            _ => local.drop_frame(),
        }
    }

    /// Returns the next deferred event, unless a write is in flight.
    pub(super) fn pop(&mut self, store: &StoreState) -> Option<Event> {
        if store.is_writing() {
            return None;
        }
        if self.ticks == 0 {
            return self.events.pop_front();
        }
        self.ticks -= 1;
        Some(Event::Tick)
    }

    /// Refuses the deferred changes. They were meant for the cluster that this node has just left.
    pub(super) fn refuse_changes(&mut self, local: &mut LocalNode) {
        for event in std::mem::take(&mut self.events) {
            match event {
                Event::Propose { client, .. } | Event::Force { client, .. } => {
                    local.reply(client, Err(Refusal::NotProposed))
                }
                event => self.events.push_back(event),
            }
        }
    }
}
