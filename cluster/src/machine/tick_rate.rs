//! Slows the Raft clock on a slow disk.
//!
//! A node processes no messages while a write is in flight. If writes took as long as the election timeout, every
//! leader would time out before it committed anything, and every new term would cost another write. Raft ticks are
//! therefore stretched so that peers have the duration of several writes to respond. Writes shorter than four ticks
//! have no effect, and neither do occasional slow ones: failover must be as fast as usual once the disk recovers.
//!
//! Each node measures its own disk, so a leader is still replaced if only its disk is slow.

/// A write spans at most this many Raft ticks. The election timeout is eleven or more.
const RAFT_TICKS_PER_WRITE: u32 = 4;
/// Cap on a measured write duration (2 s). A longer one suggests a suspended process rather than a slow disk.
const WRITE_TICKS_MAX: u32 = 80;
/// Number of consecutive writes that must be slow.
const SAMPLES: usize = 3;
/// The samples are discarded after this long without a write (10 s).
const SAMPLE_TTL_TICKS: u32 = 400;

/// Decides which ticks are passed on to Raft.
#[derive(Debug, Default)]
pub(super) struct TickRate {
    /// Durations of the most recent writes, in ticks.
    writes: [u32; SAMPLES],
    /// Ticks since the last write.
    age: u32,
    /// Ticks since the last Raft tick.
    elapsed: u32,
}

impl TickRate {
    /// Records the duration of a completed write.
    pub(super) fn record_write(&mut self, ticks: u32) {
        self.writes.rotate_right(1);
        self.writes[0] = ticks.min(WRITE_TICKS_MAX);
        self.age = 0;
    }

    /// Advances by one tick and returns whether Raft should tick too.
    pub(super) fn tick(&mut self) -> bool {
        self.age += 1;
        if self.age >= SAMPLE_TTL_TICKS {
            *self = TickRate::default();
        }
        self.elapsed += 1;
        let write = self.writes.iter().min().copied().unwrap_or(0);
        let is_due = self.elapsed > write / RAFT_TICKS_PER_WRITE;
        if is_due {
            self.elapsed = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_writes(writes: [u32; SAMPLES]) -> TickRate {
        let mut rate = TickRate::default();
        writes
            .into_iter()
            .for_each(|ticks| rate.record_write(ticks));
        rate
    }

    fn raft_ticks(rate: &mut TickRate, ticks: u32) -> usize {
        (0..ticks).filter(|_| rate.tick()).count()
    }

    #[test]
    fn ignores_fast_and_occasionally_slow_writes() {
        for writes in [[3, 3, 3], [80, 0, 80], [0, 80, 80], [80, 80, 3]] {
            assert_eq!(
                raft_ticks(&mut after_writes(writes), 100),
                100,
                "{writes:?}"
            );
        }
    }

    #[test]
    fn slow_disk_slows_ticks_until_samples_expire() {
        let mut rate = after_writes([12, 30, 20]);
        assert_eq!(raft_ticks(&mut rate, 16), 4);
        raft_ticks(&mut rate, SAMPLE_TTL_TICKS);
        assert_eq!(raft_ticks(&mut rate, 100), 100);
    }

    #[test]
    fn slowdown_is_capped() {
        let mut rate = after_writes([100_000; SAMPLES]);
        assert!(raft_ticks(&mut rate, 22) > 0);
    }
}
