//! Slows the Raft clock on a slow disk.
//!
//! A node processes no messages while a write is in flight. If writes took as long as the election timeout, every
//! leader would time out before it committed anything, and every new term would cost another write. Raft ticks are
//! therefore stretched so that peers have the duration of several writes to respond. Writes shorter than four ticks
//! have no effect, and neither do occasional slow ones: failover must be as fast as usual once the disk recovers.
//!
//! Each node measures its own disk, so a leader is still replaced if only its disk is slow.

/// A write spans at most this many Raft ticks. The election timeout is eleven or more.
const PARTS: u32 = 4;
/// Cap on a measured write duration (2 s). A longer one suggests a suspended process rather than a slow disk.
const MOST: u32 = 80;
/// Number of consecutive writes that must be slow.
const WRITES: usize = 3;
/// The samples are discarded after this long without a write (10 s).
const FORGET: u32 = 400;

/// Decides which ticks are passed on to Raft.
#[derive(Debug, Default)]
pub(super) struct TickRate {
    /// Durations of the most recent writes, in ticks.
    writes: [u32; WRITES],
    /// Ticks since the last write.
    age: u32,
    /// Ticks since the last Raft tick.
    passed: u32,
}

impl TickRate {
    /// Records the duration of a completed write.
    pub(super) fn wrote(&mut self, ticks: u32) {
        self.writes.rotate_right(1);
        self.writes[0] = ticks.min(MOST);
        self.age = 0;
    }

    /// Advances by one tick and returns whether Raft should tick too.
    pub(super) fn tick(&mut self) -> bool {
        self.age += 1;
        if self.age >= FORGET {
            *self = TickRate::default();
        }
        self.passed += 1;
        let write = self.writes.iter().min().copied().unwrap_or(0);
        let is_due = self.passed > write / PARTS;
        if is_due {
            self.passed = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(writes: [u32; WRITES]) -> TickRate {
        let mut pace = TickRate::default();
        writes.into_iter().for_each(|ticks| pace.wrote(ticks));
        pace
    }

    fn passes(pace: &mut TickRate, ticks: u32) -> usize {
        (0..ticks).filter(|_| pace.tick()).count()
    }

    #[test]
    fn time_passes_as_ever_on_a_quick_disk_and_on_one_that_is_slow_now_and_then() {
        for writes in [[3, 3, 3], [80, 0, 80], [0, 80, 80], [80, 80, 3]] {
            assert_eq!(passes(&mut after(writes), 100), 100, "{writes:?}");
        }
    }

    #[test]
    fn a_slow_disk_slows_time_down_until_it_is_forgotten() {
        let mut pace = after([12, 30, 20]);
        assert_eq!(passes(&mut pace, 16), 4);
        passes(&mut pace, FORGET);
        assert_eq!(passes(&mut pace, 100), 100);
    }

    #[test]
    fn one_that_has_stood_still_does_not_wait_for_ever() {
        let mut pace = after([100_000; WRITES]);
        assert!(passes(&mut pace, 22) > 0);
    }
}
