//! Whose commands wait for what: CLIENT PAUSE, a failover at either end, the start and the end of the node. Each pause has its own
//! end; none ends another.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// Until somebody ends it.
pub const FOR_EVER_MS: i64 = i64::MAX;

/// Why commands wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// CLIENT PAUSE.
    Client,
    /// FAILOVER: what is written now would be lost.
    Failover,
    /// The node is about to end.
    Ending,
    /// The node is named as the primary, and may not act yet.
    Accession,
    /// The node has read its files, and its cluster has not given it a role yet.
    Startup,
}

/// One pause for each [`Purpose`].
type ByPurpose = [Running; Purpose::Startup as usize + 1];

/// Whose commands wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PauseScope {
    /// Those that may write.
    #[default]
    Writers,
    /// All.
    All,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Pause {
    running: Mutex<ByPurpose>,
    /// Until when those that may write wait, and until when all do: Unix time in milliseconds. Made of `running`.
    writers_until_ms: AtomicI64,
    all_until_ms: AtomicI64,
    /// How often a pause was ended before its time.
    ended: AtomicU64,
    /// The clients that wait, by id.
    waiting: Mutex<BTreeMap<u64, Waker>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Running {
    until_ms: i64,
    whom: PauseScope,
}

/// A client that waits for the end of a pause; counted while this lives.
pub struct Paused {
    pause: Arc<Pause>,
    client: u64,
    ended: u64,
    /// When the first of the pauses runs out, Unix time in milliseconds.
    until_ms: i64,
}

impl Pause {
    /// Pauses until `until_ms` (Unix time). A running pause of the same purpose is never shortened, and one of all commands
    /// stays one.
    pub fn begin(&self, purpose: Purpose, until_ms: i64, whom: PauseScope, now_ms: i64) {
        self.change(|running| {
            let running = &mut running[purpose as usize];
            let keeps_all = running.until_ms > now_ms && running.whom == PauseScope::All;
            running.whom = if keeps_all { PauseScope::All } else { whom };
            running.until_ms = running.until_ms.max(until_ms);
        });
    }

    /// The pause of this purpose is over. Wakes all who wait: their requests are tried again.
    pub fn end(&self, purpose: Purpose) {
        self.change(|running| running[purpose as usize] = Running::default());
        self.ended.fetch_add(1, Ordering::AcqRel);
        lock(&self.waiting).values().for_each(Waker::wake_by_ref);
    }

    fn change(&self, change: impl FnOnce(&mut ByPurpose)) {
        let mut running = lock(&self.running);
        change(&mut running);
        let until_ms = |counts: fn(&Running) -> bool| {
            let counted = running.iter().filter(|running| counts(running));
            counted.map(|running| running.until_ms).max().unwrap_or(0)
        };
        let all_until_ms = until_ms(|running| running.whom == PauseScope::All);
        self.all_until_ms.store(all_until_ms, Ordering::Release);
        let writers_until_ms = until_ms(|_| true);
        self.writers_until_ms
            .store(writers_until_ms, Ordering::Release);
    }

    /// Whether there is a pause of this purpose.
    pub fn is_on(&self, purpose: Purpose, now_ms: i64) -> bool {
        lock(&self.running)[purpose as usize].until_ms > now_ms
    }

    /// When the next pause runs out; `now_ms` if there is none.
    fn next_end_ms(&self, now_ms: i64) -> i64 {
        let ends = lock(&self.running).map(|running| running.until_ms);
        let ends = ends.into_iter().filter(|until_ms| *until_ms > now_ms);
        ends.min().unwrap_or(now_ms)
    }

    /// Whether a command must wait; `may_write` is asked only while writes alone are paused.
    #[inline]
    pub fn stops(&self, now_ms: i64, may_write: impl FnOnce() -> bool) -> bool {
        self.holds_expiry(now_ms)
            && (self.all_until_ms.load(Ordering::Acquire) > now_ms || may_write())
    }

    /// How many clients wait for the end.
    pub fn waiting(&self) -> usize {
        lock(&self.waiting).len()
    }

    /// Whether keys must not expire or be evicted just now.
    #[inline]
    pub fn holds_expiry(&self, now_ms: i64) -> bool {
        self.writers_until_ms.load(Ordering::Acquire) > now_ms
    }
}

impl Paused {
    /// The client with this id begins to wait. `waker` is woken when a pause is ended before its time.
    pub fn new(pause: Arc<Pause>, client: u64, waker: Waker, now_ms: i64) -> Self {
        // In this order no end goes unnoticed.
        lock(&pause.waiting).insert(client, waker);
        let ended = pause.ended.load(Ordering::Acquire);
        let until_ms = pause.next_end_ms(now_ms);
        Paused {
            pause,
            client,
            ended,
            until_ms,
        }
    }

    /// Milliseconds until a pause runs out.
    pub fn left_ms(&self, now_ms: i64) -> u64 {
        u64::try_from(self.until_ms.saturating_sub(now_ms)).unwrap_or(0)
    }

    /// Whether a pause was ended before its time, also if another one has begun since.
    pub fn was_ended(&self) -> bool {
        self.pause.ended.load(Ordering::Acquire) != self.ended
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        lock(&self.pause.waiting).remove(&self.client);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether (a write, a read) must wait.
    fn stopped(pause: &Pause, now_ms: i64) -> (bool, bool) {
        (pause.stops(now_ms, || true), pause.stops(now_ms, || false))
    }

    #[test]
    fn every_purpose_has_its_own_end() {
        let pause = Pause::default();
        assert_eq!(stopped(&pause, 0), (false, false));
        pause.begin(Purpose::Failover, FOR_EVER_MS, PauseScope::Writers, 0);
        pause.begin(Purpose::Client, 100, PauseScope::All, 0);
        assert_eq!(stopped(&pause, 99), (true, true));
        assert_eq!(stopped(&pause, 100), (true, false));
        assert_eq!(pause.next_end_ms(99), 100, "readers go on before writers");
        assert_eq!(pause.next_end_ms(100), FOR_EVER_MS);
        assert!(pause.is_on(Purpose::Client, 99) && !pause.is_on(Purpose::Client, 100));
        pause.end(Purpose::Client);
        assert!(!pause.is_on(Purpose::Client, 50) && pause.is_on(Purpose::Failover, 50));
        assert_eq!(stopped(&pause, 50), (true, false), "the failover goes on");
        pause.end(Purpose::Failover);
        assert_eq!(stopped(&pause, 50), (false, false));
    }

    #[test]
    fn a_running_pause_becomes_neither_shorter_nor_weaker() {
        let pause = Pause::default();
        pause.begin(Purpose::Client, 100, PauseScope::All, 0);
        pause.begin(Purpose::Client, 50, PauseScope::Writers, 10);
        assert_eq!(stopped(&pause, 99), (true, true));
        pause.begin(Purpose::Client, 300, PauseScope::Writers, 200);
        assert_eq!(stopped(&pause, 299), (true, false), "that one was over");
    }
}
