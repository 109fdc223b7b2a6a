//! An 8-ary min segment tree over timestamps: each level holds the minima of groups of eight in the level below.

use crate::primitives::compaction::{Compact, Compactor};

/// Children per node; eight timestamps fill a cache line.
const FANOUT: usize = 8;

/// Sentinel for "no expiry".
pub(super) const NEVER: i64 = i64::MAX;

/// An array of timestamps with fast minimum queries. Unset entries hold [`NEVER`].
#[derive(Debug, Default, Clone)]
pub(super) struct MinTree {
    /// Leaves first; the last level is the single root.
    levels: Vec<Vec<i64>>,
}

impl MinTree {
    pub(super) fn min(&self) -> i64 {
        self.levels.last().map_or(NEVER, |top| top[0])
    }

    pub(super) fn get(&self, index: usize) -> i64 {
        let time = self.levels.first().and_then(|leaves| leaves.get(index));
        time.copied().unwrap_or(NEVER)
    }

    pub(super) fn set(&mut self, mut index: usize, mut time: i64) {
        if self.get(index) == time {
            return;
        }
        if index >= self.len() {
            self.resize(index + 1 + index / 8);
        }
        for level in &mut self.levels {
            if std::mem::replace(&mut level[index], time) == time {
                return;
            }
            index /= FANOUT;
            time = level[index * FANOUT..]
                .iter()
                .take(FANOUT)
                .fold(NEVER, |a, b| a.min(*b));
        }
    }

    /// Returns the first index from `from` whose time is at most `limit`, which must not be [`NEVER`].
    pub(super) fn find(&self, from: usize, limit: i64) -> Option<usize> {
        let (mut depth, mut index) = (0, from);
        loop {
            if *self.levels.get(depth)?.get(index)? > limit {
                index += 1;
                if index.is_multiple_of(FANOUT) {
                    (depth, index) = (depth + 1, index / FANOUT);
                }
            } else if depth > 0 {
                (depth, index) = (depth - 1, index * FANOUT);
            } else {
                return Some(index);
            }
        }
    }

    /// Frees the entries from `used` on, which must hold [`NEVER`], once they exceed half of the tree.
    pub(super) fn shrink_to(&mut self, used: usize) {
        if used < self.len() / 2 {
            self.resize(used.max(1));
        }
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        let times: usize = self.levels.iter().map(Vec::capacity).sum();
        times * size_of::<i64>() + self.levels.capacity() * size_of::<Vec<i64>>()
    }

    fn len(&self) -> usize {
        self.levels.first().map_or(0, Vec::len)
    }

    /// Adds or removes [`NEVER`] entries, so no minimum changes.
    fn resize(&mut self, mut len: usize) {
        let min = self.min();
        for depth in 0.. {
            if depth == self.levels.len() {
                self.levels.push(vec![min]);
            }
            let level = &mut self.levels[depth];
            level.reserve_exact(len.saturating_sub(level.len()));
            level.resize(len, NEVER);
            level.shrink_to_fit();
            if len == 1 {
                return self.levels.truncate(depth + 1);
            }
            len = len.div_ceil(FANOUT);
        }
    }
}

impl Compact for MinTree {
    fn compact(&mut self, compactor: &mut Compactor) {
        compactor.vec(&mut self.levels);
        self.levels
            .iter_mut()
            .for_each(|level| compactor.vec(level));
    }
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn matches_linear_search() {
        for seed in 0..40 {
            let mut rng = Rng::new(seed);
            let (mut tree, mut leaves) = (MinTree::default(), vec![NEVER; 1 + rng.below(700)]);
            for _ in 0..500 {
                let index = rng.below(leaves.len());
                leaves[index] = [NEVER, rng.below(1000) as i64][rng.below(2)];
                tree.set(index, leaves[index]);
                if rng.below(50) == 0 {
                    leaves[index..].fill(NEVER);
                    (index..leaves.len()).for_each(|index| tree.set(index, NEVER));
                    tree.shrink_to(index);
                }
                let (from, limit) = (rng.below(leaves.len()), rng.below(300) as i64);
                let expected = (from..leaves.len()).find(|index| leaves[*index] <= limit);
                assert_eq!(tree.find(from, limit), expected, "seed {seed}");
                assert_eq!(Some(&tree.min()), leaves.iter().min(), "seed {seed}");
            }
        }
    }
}
