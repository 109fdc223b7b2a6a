//! Prefix sums of per-slot record counts, for finding the slot of the n-th record quickly.
//!
//! This is a binary indexed tree (Fenwick 1994): node `i`, counted from 1, holds the sum of the `i & -i` slots ending
//! at slot `i - 1`. Updates and searches touch 8 nodes each.

use super::layout::SLOTS_PER_GROUP as SLOTS;

/// A Fenwick tree with one count for each slot of a key group.
#[derive(Debug)]
pub(super) struct PrefixSums([u64; SLOTS + 1]);

impl PrefixSums {
    pub(super) const ZERO: Self = PrefixSums([0; SLOTS + 1]);

    #[inline]
    pub(super) fn total(&self) -> usize {
        self.0[SLOTS] as usize
    }

    /// Adds `delta` to a slot's count.
    #[inline]
    pub(super) fn add(&mut self, slot: usize, delta: isize) {
        let mut node = slot + 1;
        while node <= SLOTS {
            self.0[node] = self.0[node].wrapping_add_signed(delta as i64);
            node += node.isolate_lowest_one();
        }
    }

    /// Returns the slot of the `n`-th record (0-based) in slot order; `n` must be below the total.
    pub(super) fn slot_of(&self, n: usize) -> usize {
        debug_assert!(n < self.total());
        let (mut left, mut slot, mut step) = (n as u64, 0, SLOTS / 2);
        while step > 0 {
            let sum = self.0[slot + step];
            if sum <= left {
                left -= sum;
                slot += step;
            }
            step /= 2;
        }
        slot
    }

    /// Returns the first non-empty slot at or after `slot`.
    pub(super) fn next(&self, slot: usize) -> Option<usize> {
        let before = self.before(slot);
        (before < self.total()).then(|| self.slot_of(before))
    }

    /// Returns the number of records in slots below `slot`.
    fn before(&self, slot: usize) -> usize {
        let (mut sum, mut node) = (0, slot);
        while node > 0 {
            sum += self.0[node];
            node &= node - 1;
        }
        sum as usize
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Rng;

    #[test]
    fn matches_linear_scan() {
        let (mut rng, mut sums) = (Rng::new(1), PrefixSums::ZERO);
        let mut model = BTreeMap::<usize, usize>::new();
        for step in 0..3_000 {
            let slot = match rng.below(4) {
                0 => [0, 1, SLOTS - 2, SLOTS - 1][rng.below(4)],
                _ => rng.below(SLOTS),
            };
            let count = model.entry(slot).or_default();
            let delta = rng.below(5) as isize - (*count).min(2) as isize;
            *count = count.checked_add_signed(delta).expect("never below 0");
            sums.add(slot, delta);
            model.retain(|_, count| *count > 0);
            assert_eq!(sums.total(), model.values().sum::<usize>(), "step {step}");
            let from = rng.below(SLOTS + 1);
            let next = model.range(from..).next().map(|(slot, _)| *slot);
            assert_eq!(sums.next(from), next, "step {step}");
            if sums.total() > 0 {
                let n = rng.below(sums.total());
                let mut before = 0;
                let mut count = model.iter();
                let found = count.find(|(_, count)| {
                    before += **count;
                    n < before
                });
                assert_eq!(Some(sums.slot_of(n)), found.map(|(slot, _)| *slot));
            }
        }
        for (slot, count) in model {
            sums.add(slot, -(count as isize));
        }
        assert_eq!((sums.total(), sums.next(0)), (0, None));
    }
}
