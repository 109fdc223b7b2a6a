//! Client pauses for CLIENT PAUSE, failover, startup and shutdown. Each purpose has an independent deadline.
//! All times are [`steady_ms`](almandine_resources::moment::steady_ms).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Deadline of a pause that lasts until it is ended explicitly.
pub const FOREVER_MS: i64 = i64::MAX;

/// The reason for a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// CLIENT PAUSE.
    Client,
    /// FAILOVER is in progress, so new writes would be lost.
    Failover,
    /// The node is shutting down.
    Shutdown,
    /// The node has been designated primary but may not accept writes yet.
    Promotion,
    /// This site is handing its role to the other one.
    SiteSwitch,
    /// The other site may have been promoted.
    SiteCheck,
    /// The node has loaded its data, but the cluster has not assigned it a role yet.
    Startup,
}

/// One pause for each [`Purpose`].
type ByPurpose = [ActivePause; Purpose::Startup as usize + 1];

/// The commands that a pause blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PauseScope {
    /// Commands that may write.
    #[default]
    Writers,
    All,
}

/// The node's active pauses and the clients waiting on them.
#[derive(Debug, Default)]
pub struct Pause {
    active: Mutex<ByPurpose>,
    /// Deadlines for writes and for all commands. Derived from `active`.
    writers_until_ms: AtomicI64,
    all_until_ms: AtomicI64,
    /// Number of calls to `wake`, which include every pause that was ended before its deadline.
    wake_count: AtomicU64,
    /// Waiting clients by ID.
    waiting: Mutex<BTreeMap<u64, Waker>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct ActivePause {
    until_ms: i64,
    scope: PauseScope,
}

/// Registers a client as waiting on a pause until dropped.
pub struct Paused {
    pause: Arc<Pause>,
    client: u64,
    wake_count: u64,
    /// The earliest pause deadline.
    until_ms: i64,
}

impl Pause {
    /// Pauses until `until_ms`. Never shortens or narrows an active pause with the same purpose.
    pub fn start(&self, purpose: Purpose, until_ms: i64, scope: PauseScope, now_ms: i64) {
        self.change(|active| {
            let active = &mut active[purpose as usize];
            let keeps_all = active.until_ms > now_ms && active.scope == PauseScope::All;
            active.scope = if keeps_all { PauseScope::All } else { scope };
            active.until_ms = active.until_ms.max(until_ms);
        });
    }

    /// Ends the pause for `purpose` and wakes all waiting clients so that they retry.
    pub fn end(&self, purpose: Purpose) {
        self.change(|active| active[purpose as usize] = ActivePause::default());
        self.wake();
    }

    /// Makes all waiting clients retry.
    pub fn wake(&self) {
        self.wake_count.fetch_add(1, Ordering::AcqRel);
        self.waiting.lock().values().for_each(Waker::wake_by_ref);
    }

    fn change(&self, change: impl FnOnce(&mut ByPurpose)) {
        let mut active = self.active.lock();
        change(&mut active);
        let until_ms = |filter: fn(&ActivePause) -> bool| {
            let matching = active.iter().filter(|active| filter(active));
            matching.map(|active| active.until_ms).max().unwrap_or(0)
        };
        let all_until_ms = until_ms(|active| active.scope == PauseScope::All);
        self.all_until_ms.store(all_until_ms, Ordering::Release);
        let writers_until_ms = until_ms(|_| true);
        self.writers_until_ms
            .store(writers_until_ms, Ordering::Release);
    }

    /// Returns whether a pause for `purpose` is active.
    pub fn is_active(&self, purpose: Purpose, now_ms: i64) -> bool {
        self.active.lock()[purpose as usize].until_ms > now_ms
    }

    /// Returns the earliest pause deadline, or `now_ms` if no pause is active.
    fn next_end_ms(&self, now_ms: i64) -> i64 {
        let ends = self.active.lock().map(|active| active.until_ms);
        let ends = ends.into_iter().filter(|until_ms| *until_ms > now_ms);
        ends.min().unwrap_or(now_ms)
    }

    /// Returns whether a command must wait. `may_write` is called only during a write-only pause.
    #[inline]
    pub fn blocks(&self, now_ms: i64, may_write: impl FnOnce() -> bool) -> bool {
        self.blocks_writes(now_ms)
            && (self.all_until_ms.load(Ordering::Acquire) > now_ms || may_write())
    }

    /// Returns the number of waiting clients.
    pub fn waiting(&self) -> usize {
        self.waiting.lock().len()
    }

    /// Returns whether writes are paused, including the node's own.
    #[inline]
    pub fn blocks_writes(&self, now_ms: i64) -> bool {
        self.writers_until_ms.load(Ordering::Acquire) > now_ms
    }
}

impl Paused {
    /// Registers `client` as waiting. `waker` is woken if a pause ends early.
    pub fn new(pause: Arc<Pause>, client: u64, waker: Waker, now_ms: i64) -> Self {
        // Register before reading the counter, so that no wakeup is lost.
        pause.waiting.lock().insert(client, waker);
        let wake_count = pause.wake_count.load(Ordering::Acquire);
        let until_ms = pause.next_end_ms(now_ms);
        Paused {
            pause,
            client,
            wake_count,
            until_ms,
        }
    }

    /// Returns the milliseconds until the earliest pause deadline.
    pub fn remaining_ms(&self, now_ms: i64) -> u64 {
        u64::try_from(self.until_ms.saturating_sub(now_ms)).unwrap_or(0)
    }

    /// Returns whether a pause was ended early, even if another has started since.
    pub fn was_woken_early(&self) -> bool {
        self.pause.wake_count.load(Ordering::Acquire) != self.wake_count
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.pause.waiting.lock().remove(&self.client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a write and a read, respectively, must wait.
    fn blocked(pause: &Pause, now_ms: i64) -> (bool, bool) {
        (
            pause.blocks(now_ms, || true),
            pause.blocks(now_ms, || false),
        )
    }

    #[test]
    fn pauses_end_independently() {
        let pause = Pause::default();
        assert_eq!(blocked(&pause, 0), (false, false));
        pause.start(Purpose::Failover, FOREVER_MS, PauseScope::Writers, 0);
        pause.start(Purpose::Client, 100, PauseScope::All, 0);
        assert_eq!(blocked(&pause, 99), (true, true));
        assert_eq!(blocked(&pause, 100), (true, false));
        assert_eq!(pause.next_end_ms(99), 100, "reads resume before writes");
        assert_eq!(pause.next_end_ms(100), FOREVER_MS);
        assert!(pause.is_active(Purpose::Client, 99) && !pause.is_active(Purpose::Client, 100));
        pause.end(Purpose::Client);
        assert!(!pause.is_active(Purpose::Client, 50) && pause.is_active(Purpose::Failover, 50));
        assert_eq!(
            blocked(&pause, 50),
            (true, false),
            "the failover pause is still active"
        );
        pause.end(Purpose::Failover);
        assert_eq!(blocked(&pause, 50), (false, false));
    }

    #[test]
    fn active_pause_is_never_shortened_or_narrowed() {
        let pause = Pause::default();
        pause.start(Purpose::Client, 100, PauseScope::All, 0);
        pause.start(Purpose::Client, 50, PauseScope::Writers, 10);
        assert_eq!(blocked(&pause, 99), (true, true));
        pause.start(Purpose::Client, 300, PauseScope::Writers, 200);
        assert_eq!(
            blocked(&pause, 299),
            (true, false),
            "the first pause had expired"
        );
    }
}
