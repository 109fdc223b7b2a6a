//! The control plane's only periodic timer.
//!
//! Waking a thread costs more than a tick does, so a node on which nothing happens *dozes*: it wakes once per ping cycle
//! and runs that cycle's ticks together. An unanswered ping ends that long before any timeout can expire. The cycles of
//! all nodes are aligned to the wall clock, so that their pings tend to arrive in the same wake-up.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_cluster::failover::{Message, PING_MS};
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::TICK_MS;
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout_at};

const TICK: Duration = Duration::from_millis(TICK_MS);
const CYCLE_TICKS: u32 = (PING_MS / TICK_MS) as u32;
/// Maximum number of missed ticks to replay. After a longer stall the rest are dropped, because the process could not
/// observe its peers in that time.
const CATCH_UP_TICKS_MAX: u32 = CYCLE_TICKS;
/// Ticks without activity after which the node may doze (500 ms).
const QUIET_TICKS: u32 = 20;

pub(super) struct Clock {
    last_tick: Instant,
    /// The position of that tick in its cycle.
    phase: u32,
    quiet_ticks: u32,
    /// The replication offset at the last tick.
    offset: u64,
    unanswered: BTreeSet<NodeId>,
    /// Present while the node dozes.
    alarm: Option<Rc<Notify>>,
}

impl Clock {
    pub(super) fn new(now: Instant, unix_ms: u64) -> Clock {
        let into_tick = Duration::from_millis(unix_ms % TICK_MS);
        Clock {
            last_tick: now.checked_sub(into_tick).unwrap_or(now),
            phase: (unix_ms % PING_MS / TICK_MS) as u32,
            quiet_ticks: 0,
            offset: 0,
            unanswered: BTreeSet::new(),
            alarm: None,
        }
    }

    /// Returns the number of ticks to run now.
    pub(super) fn advance(&mut self, now: Instant) -> u32 {
        let due = (now - self.last_tick).as_millis() / TICK.as_millis();
        let due = u32::try_from(due).unwrap_or(u32::MAX);
        self.last_tick += TICK * due;
        self.phase = self.phase.wrapping_add(due) % CYCLE_TICKS;
        let due = due.min(CATCH_UP_TICKS_MAX);
        self.quiet_ticks = self.quiet_ticks.saturating_add(due);
        due
    }

    /// Records activity, after which every tick is on time for a while.
    pub(super) fn wake(&mut self) {
        self.quiet_ticks = 0;
        if let Some(alarm) = self.alarm.take() {
            alarm.notify_one();
        }
    }

    pub(super) fn record_sent(&mut self, to: NodeId, message: &Message) {
        match message {
            Message::Ping(_) => drop(self.unanswered.insert(to)),
            Message::Pong(_)
            | Message::Status(_)
            | Message::Standing(_)
            | Message::GossipRequest(_)
            | Message::Gossip(_) => {}
            _ => self.wake(),
        }
    }

    pub(super) fn record_received(&mut self, from: NodeId, message: &Message) {
        match message {
            Message::Pong(_) => drop(self.unanswered.remove(&from)),
            Message::Ping(_)
            | Message::Status(_)
            | Message::Standing(_)
            | Message::GossipRequest(_)
            | Message::Gossip(_) => {}
            _ => self.wake(),
        }
    }

    pub(super) fn is_dozing(&self) -> bool {
        self.alarm.is_some()
    }

    /// Decides whether to doze, given the current replication offset, and returns the wait for the next tick.
    pub(super) fn schedule(&mut self, offset: u64) -> impl Future<Output = ()> + use<> {
        let was_dozing = self.alarm.take().is_some();
        let ends_cycle = self.phase == 0 || was_dozing;
        if std::mem::replace(&mut self.offset, offset) != offset
            || (ends_cycle && !std::mem::take(&mut self.unanswered).is_empty())
        {
            self.wake();
        }
        self.alarm = (ends_cycle && self.quiet_ticks >= QUIET_TICKS).then(Rc::default);
        let (alarm, tick) = (self.alarm.clone(), self.last_tick + TICK);
        let cycle = self.last_tick + TICK * (CYCLE_TICKS - self.phase);
        async move {
            match alarm {
                Some(alarm) => drop(timeout_at(cycle.into(), alarm.notified()).await),
                None => sleep_until(tick.into()).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a cycle, and returns whether the node then dozes.
    fn dozes(clock: &mut Clock, offset: u64) -> bool {
        assert_eq!(
            clock.advance(clock.last_tick + TICK * CYCLE_TICKS),
            CYCLE_TICKS
        );
        drop(clock.schedule(offset));
        clock.is_dozing()
    }

    #[test]
    fn a_write_or_an_unanswered_ping_ends_dozing_within_a_cycle() {
        let mut clock = Clock::new(Instant::now(), 0);
        assert_eq!((1..).find(|_| dozes(&mut clock, 0)), Some(5));
        assert_eq!((0..).find(|_| dozes(&mut clock, 7)), Some(5));
        clock.unanswered.insert(NodeId::new([1; 20]));
        assert!(!dozes(&mut clock, 7));
    }
}
