//! Per-key access tracking for eviction, in 24 bits.
//!
//! LRU and LRM (least recently modified) store Unix time in seconds modulo 2^24. LFU works as in Redis 4.0 and later:
//! the upper 16 bits hold the minute of the last decrement, the lower 8 a logarithmic counter. The counter grows with
//! probability `1 / ((counter - 5) * log_factor + 1)` and decays by one every `decay_minutes`.

/// The LFU counter of a new key.
const LFU_INITIAL: u32 = 5;
const CLOCK_MASK: u32 = (1 << 24) - 1;

/// The access tracking policy, with the current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Tracks the time of the last access.
    Lru {
        /// Unix time in seconds.
        now_s: u64,
    },
    /// Tracks the time of the last modification; reads are ignored.
    Lrm {
        /// Unix time in seconds.
        now_s: u64,
    },
    /// Tracks access frequency.
    Lfu {
        /// Unix time in seconds.
        now_s: u64,
        /// `lfu-log-factor`.
        log_factor: u32,
        /// `lfu-decay-time` in minutes; 0 disables decay.
        decay_minutes: u32,
        /// A random number; one per batch of commands is enough.
        random: u32,
    },
}

/// The variants of [`Access`], without their clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracking {
    Lru,
    Lrm,
    Lfu,
}

/// A key's LRU or LFU information, as stored in snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Usage {
    #[default]
    Unknown,
    /// Seconds since the last access.
    Idle(u64),
    /// The logarithmic counter of accesses.
    Frequency(u8),
}

impl Default for Access {
    fn default() -> Self {
        Access::Lru { now_s: 0 }
    }
}

impl Access {
    /// Derives another variant from [`Access::Lfu`], which has the fields of all.
    #[inline]
    #[must_use]
    pub fn with_tracking(self, tracking: Tracking) -> Access {
        let (Access::Lru { now_s } | Access::Lrm { now_s } | Access::Lfu { now_s, .. }) = self;
        match tracking {
            Tracking::Lru => Access::Lru { now_s },
            Tracking::Lrm => Access::Lrm { now_s },
            Tracking::Lfu => self,
        }
    }

    /// Returns the access bits of a new key.
    #[inline]
    pub fn initial(self) -> u32 {
        match self {
            Access::Lru { now_s } | Access::Lrm { now_s } => clock(now_s),
            Access::Lfu { now_s, .. } => minutes(now_s) << 8 | LFU_INITIAL,
        }
    }

    /// Returns the access bits after a read.
    #[inline]
    pub fn on_read(self, bits: u32) -> u32 {
        match self {
            Access::Lrm { .. } => bits,
            _ => self.touch(bits),
        }
    }

    /// Returns the access bits after a write.
    #[inline]
    pub fn touch(self, bits: u32) -> u32 {
        match self {
            Access::Lru { now_s } | Access::Lrm { now_s } => clock(now_s),
            Access::Lfu {
                now_s,
                log_factor,
                random,
                ..
            } => {
                let counter = u32::from(self.frequency(bits));
                let steps = counter
                    .saturating_sub(LFU_INITIAL)
                    .saturating_mul(log_factor)
                    .saturating_add(1);
                let sample = mix(random.wrapping_add(mix(bits))) >> 8;
                let grows = counter < 255 && u64::from(sample) * u64::from(steps) < 1 << 24;
                minutes(now_s) << 8 | (counter + u32::from(grows))
            }
        }
    }

    /// Returns the seconds since the last access, or 0 under LFU.
    pub fn idle_seconds(self, bits: u32) -> u64 {
        match self {
            Access::Lru { now_s } | Access::Lrm { now_s } => {
                u64::from(clock(now_s).wrapping_sub(bits) & CLOCK_MASK)
            }
            Access::Lfu { .. } => 0,
        }
    }

    /// Returns the decayed LFU counter, or 0 under LRU and LRM.
    pub fn frequency(self, bits: u32) -> u8 {
        match self {
            Access::Lru { .. } | Access::Lrm { .. } => 0,
            Access::Lfu {
                now_s,
                decay_minutes,
                ..
            } => {
                let elapsed = minutes(now_s).wrapping_sub(bits >> 8) & 0xffff;
                let periods = elapsed.checked_div(decay_minutes).unwrap_or(0);
                (bits & 0xff).saturating_sub(periods) as u8
            }
        }
    }

    /// Decodes the access bits.
    pub fn usage(self, bits: u32) -> Usage {
        match self {
            Access::Lru { .. } | Access::Lrm { .. } => Usage::Idle(self.idle_seconds(bits)),
            Access::Lfu { .. } => Usage::Frequency(self.frequency(bits)),
        }
    }

    /// Encodes `usage` as access bits. Returns `None` if this policy does not track that kind of usage.
    pub fn encode_usage(self, usage: Usage) -> Option<u32> {
        match (self, usage) {
            (Access::Lru { now_s } | Access::Lrm { now_s }, Usage::Idle(seconds)) => {
                // The clock wraps after about half a year, so clamp longer idle times.
                Some(clock(
                    now_s.wrapping_sub(seconds.min(u64::from(CLOCK_MASK))),
                ))
            }
            (Access::Lfu { now_s, .. }, Usage::Frequency(counter)) => {
                Some(minutes(now_s) << 8 | u32::from(counter))
            }
            _ => None,
        }
    }

    /// Returns the eviction score; keys with higher scores are evicted first.
    pub fn idleness(self, bits: u32) -> u64 {
        match self {
            Access::Lru { .. } | Access::Lrm { .. } => self.idle_seconds(bits),
            Access::Lfu { .. } => u64::from(255 - self.frequency(bits)),
        }
    }

    /// Whether the key has not been used for ten seconds. LFU has no such clock, and takes up to two minutes.
    pub(crate) fn is_idle(self, bits: u32) -> bool {
        match self {
            Access::Lru { .. } | Access::Lrm { .. } => self.idle_seconds(bits) >= 10,
            Access::Lfu { .. } => !self.is_recent(bits),
        }
    }

    /// Whether the key was used in about the last minute.
    pub(crate) fn is_recent(self, bits: u32) -> bool {
        match self {
            Access::Lru { .. } | Access::Lrm { .. } => self.idle_seconds(bits) < 60,
            Access::Lfu { now_s, .. } => minutes(now_s).wrapping_sub(bits >> 8) & 0xffff <= 1,
        }
    }
}

/// Derives per-key randomness from the batch's random number (Chris Wellons's "lowbias32" finalizer).
fn mix(mut x: u32) -> u32 {
    x = (x ^ x >> 16).wrapping_mul(0x7feb_352d);
    x = (x ^ x >> 15).wrapping_mul(0x846c_a68b);
    x ^ x >> 16
}

fn clock(now_s: u64) -> u32 {
    now_s as u32 & CLOCK_MASK
}

fn minutes(now_s: u64) -> u32 {
    (now_s / 60) as u32 & 0xffff
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lfu(now_s: u64, random: u32) -> Access {
        Access::Lfu {
            now_s,
            log_factor: 10,
            decay_minutes: 1,
            random,
        }
    }

    #[test]
    fn idle_time_handles_clock_wraparound() {
        let bits = Access::Lru {
            now_s: (1 << 24) - 5,
        }
        .touch(0);
        assert_eq!(
            Access::Lru {
                now_s: (1 << 24) + 5
            }
            .idle_seconds(bits),
            10
        );
    }

    #[test]
    fn lrm_ignores_reads() {
        let (before, now) = (Access::Lrm { now_s: 10 }, Access::Lrm { now_s: 15 });
        let bits = before.initial();
        assert_eq!(now.idle_seconds(now.on_read(bits)), 5);
        assert_eq!(now.idle_seconds(now.touch(bits)), 0);
        let lru = Access::Lru { now_s: 15 };
        assert_eq!(lru.idle_seconds(lru.on_read(bits)), 0);
    }

    #[test]
    fn usage_round_trips_under_same_policy() {
        let (lru, lfu) = (Access::Lru { now_s: 1_000 }, lfu(6_000, 0));
        for seconds in [0, 1, 5_000, u64::from(CLOCK_MASK)] {
            let bits = lru
                .encode_usage(Usage::Idle(seconds))
                .expect("LRU encodes idle time");
            assert_eq!(lru.usage(bits), Usage::Idle(seconds));
        }
        let oldest = lru
            .encode_usage(Usage::Idle(u64::MAX))
            .expect("LRU encodes idle time");
        assert_eq!(lru.idle_seconds(oldest), u64::from(CLOCK_MASK));
        let bits = lfu
            .encode_usage(Usage::Frequency(77))
            .expect("LFU encodes frequency");
        assert_eq!(lfu.usage(bits), Usage::Frequency(77));
        assert_eq!(lru.encode_usage(Usage::Frequency(1)), None);
        assert_eq!(lfu.encode_usage(Usage::Idle(1)), None);
        assert_eq!(lru.encode_usage(Usage::Unknown), None);
    }

    #[test]
    fn lfu_counter_grows_logarithmically_and_decays() {
        let mut bits = lfu(0, 0).initial();
        let mut after_100 = 0;
        for n in 0..100_000_u32 {
            bits = lfu(0, n.wrapping_mul(2_654_435_761)).touch(bits);
            if n == 100 {
                after_100 = lfu(0, 0).frequency(bits);
            }
        }
        let after_100k = lfu(0, 0).frequency(bits);
        assert!(
            (6..30).contains(&after_100) && (100..=200).contains(&after_100k),
            "{after_100} {after_100k}"
        );
        assert_eq!(lfu(180, 0).frequency(bits), after_100k - 3);
    }
}
