//! Extra time for replicas after a slow or large write.
//!
//! A replica needs about as long for a command as the primary did. While a grace period lasts, neither `isr-timeout`
//! (after which a replica no longer counts as in sync) nor `ack-timeout` (after which a reply stops waiting for
//! replicas) runs, and a silent replica counts as in contact.
//! A tick is a run of a command thread's periodic timer.

use std::time::{Duration, Instant};

use almandine_cluster::failover::size_allowance_ms;
use parking_lot::Mutex;

use crate::journal::Journal;

/// A command thread that does not tick for this long is running a slow command.
const STALL: Duration = Duration::from_millis(200);
/// Replicas get this multiple of the primary's time.
const FACTOR: u32 = 4;
/// Bounds a period that further slow commands keep extending.
const PERIOD_MAX: Duration = Duration::from_secs(60);

/// The current grace period. The command thread writes it on its ticks; the failure detector and the code that holds
/// replies until writes are durable read it.
#[derive(Debug, Default)]
pub struct AckGracePeriod(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The last tick of the command thread. While that thread is stalled, acknowledgements go unread.
    ticked: Option<Instant>,
    period: Option<Period>,
}

#[derive(Debug, Clone, Copy)]
struct Period {
    /// The period ends early when the required replicas have acknowledged this offset.
    offset: u64,
    started: Instant,
    until: Instant,
}

/// A command thread's previous tick.
#[derive(Debug, Clone, Copy)]
pub struct Tick {
    at: Instant,
    offset: u64,
}

impl Tick {
    /// A tick at this moment.
    pub fn now(journal: &Journal) -> Tick {
        Tick {
            at: Instant::now(),
            offset: journal.offset(),
        }
    }

    /// The time that replicas get for what happened since `previous`.
    fn allowance_since(self, previous: Tick) -> Duration {
        let (gap, bytes) = (
            self.at - previous.at,
            self.offset.saturating_sub(previous.offset),
        );
        // Whole seconds, so that ordinary writes start no period.
        let for_size = Duration::from_secs(size_allowance_ms(bytes) / 1000);
        match gap > STALL {
            true => gap * FACTOR + for_size,
            false => for_size,
        }
    }
}

impl Period {
    fn lasts(&self, journal: &Journal) -> bool {
        Instant::now() < self.until && self.is_unconfirmed(journal)
    }

    fn is_unconfirmed(&self, journal: &Journal) -> bool {
        journal.confirmed().is_some_and(|it| it < self.offset)
    }
}

impl AckGracePeriod {
    /// Starts or extends a period if a command thread was slow between two ticks.
    pub fn record_tick(&self, previous: Tick, tick: Tick, journal: &Journal) {
        let allowance = tick.allowance_since(previous);
        if allowance.is_zero() {
            return;
        }
        let period = &mut self.0.lock().period;
        let (started, until) = match period.filter(|it| it.is_unconfirmed(journal)) {
            // The period ran out and the replicas still have not caught up, so they get no extension.
            Some(current) if current.until < previous.at => return,
            Some(current) => (current.started, current.until.max(tick.at)),
            None => (tick.at, tick.at),
        };
        *period = Some(Period {
            offset: tick.offset,
            started,
            until: (until + allowance).min(started + PERIOD_MAX),
        });
    }

    /// Records that the thread which reads the acknowledgements is running.
    pub fn record_progress(&self, tick: Tick) {
        self.0.lock().ticked = Some(tick.at);
    }

    /// Returns whether missing acknowledgements are explained by a stall or large write on the primary.
    pub fn is_active(&self, journal: &Journal) -> bool {
        let state = self.0.lock();
        state.ticked.is_some_and(|at| at.elapsed() > STALL)
            || state.period.is_some_and(|it| it.lasts(journal))
    }

    /// Returns whether the required replicas may still be applying a slow or large write.
    pub fn has_period(&self, journal: &Journal) -> bool {
        self.0.lock().period.is_some_and(|it| it.lasts(journal))
    }
}
