//! What a client's recent commands predict about its next ones.

/// The largest allowance. Such commands may have large replies, and a round cannot pause to send them.
const ALLOWANCE_MAX: u8 = 64;

/// Limits how long a client can run without a look at the clock.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    was_slow: bool,
    allowance: u8,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            was_slow: false,
            allowance: 1,
        }
    }
}

impl Pace {
    /// Whether the client has just filled a turn, or had a slow command in a round. Its quick commands are then timed too.
    #[inline]
    pub fn was_slow(self) -> bool {
        self.was_slow
    }

    /// Returns how many timed commands the client may bring into a round, which cannot end early.
    #[inline]
    pub fn allowance(self) -> usize {
        self.allowance.into()
    }

    pub fn record_slow(&mut self) {
        (self.was_slow, self.allowance) = (true, 1);
    }

    /// Records a batch outside a round.
    #[inline]
    pub fn record_turn(&mut self, is_full: bool) {
        match is_full {
            true => self.record_slow(),
            false => self.was_slow = false,
        }
    }

    /// Records that the client brings `timed` commands into a round. [`Pace::record_slow`] follows if one of them is slow.
    #[inline]
    pub fn record_round(&mut self, timed: usize) {
        if timed > 0 && !self.was_slow {
            self.allowance = (2 * self.allowance).min(ALLOWANCE_MAX);
        }
        self.was_slow = false;
    }
}
