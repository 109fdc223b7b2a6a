//! A sorted integer array in Redis's `intset` format, stored verbatim in RDB files.
//!
//! ```text
//! | width u32: 2, 4 or 8 | count u32 | integers, ascending, `width` bytes each |          all little endian
//! ```
//! The width is that of the widest integer ever added; it never shrinks.

use std::cmp::Ordering;

use crate::primitives::compaction::{Compact, Compactor};
use crate::{Blob, Rng};

const HEADER: usize = 8;

/// A sorted set of integers, one pointer wide.
#[derive(Debug, Clone)]
pub struct Intset(Blob);

impl Default for Intset {
    fn default() -> Self {
        Intset::new()
    }
}

impl Intset {
    pub fn new() -> Self {
        Intset(Blob::from_slice(&[2, 0, 0, 0, 0, 0, 0, 0]))
    }

    /// Parses an intset from an RDB file or DUMP payload. Returns `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (head, body) = bytes.split_at_checked(HEADER)?;
        let width = read_u32(head, 0) as usize;
        if !matches!(width, 2 | 4 | 8)
            || body.len() as u64 != u64::from(read_u32(head, 4)) * width as u64
        {
            return None;
        }
        let set = Intset(Blob::from_slice(bytes));
        let is_sorted = (1..set.len()).all(|at| set.at(at - 1) < set.at(at));
        is_sorted.then_some(set)
    }

    /// Returns the serialized form.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    #[inline]
    pub fn len(&self) -> usize {
        read_u32(self.as_bytes(), 4) as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the `index`-th smallest integer.
    #[inline]
    pub fn get(&self, index: usize) -> Option<i64> {
        (index < self.len()).then(|| self.at(index))
    }

    /// Iterates in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = i64> + ExactSizeIterator + '_ {
        (0..self.len()).map(|index| self.at(index))
    }

    #[inline]
    pub fn contains(&self, n: i64) -> bool {
        width_of(n) <= self.width() && self.find(n).is_ok()
    }

    /// Adds an integer. Returns whether it is new.
    pub fn add(&mut self, n: i64) -> bool {
        let width = width_of(n);
        if width > self.width() {
            *self = Intset::from_sorted(self.iter(), width);
        }
        let Err(index) = self.find(n) else {
            return false;
        };
        let at = HEADER + index * self.width();
        let width = self.width();
        self.0.splice(at..at, &n.to_le_bytes()[..width]);
        self.set_len(self.len() + 1);
        true
    }

    /// Removes an integer. Returns whether it existed.
    pub fn remove(&mut self, n: i64) -> bool {
        if width_of(n) > self.width() {
            return false;
        }
        let Ok(index) = self.find(n) else {
            return false;
        };
        let at = HEADER + index * self.width();
        let width = self.width();
        self.0.splice(at..at + width, &[]);
        self.set_len(self.len() - 1);
        true
    }

    /// Returns the integers that are in either set.
    pub(crate) fn union(&self, other: &Intset) -> Intset {
        let mut all: Vec<i64> = self.iter().chain(other.iter()).collect();
        #[expect(
            clippy::stable_sort_primitive,
            reason = "it merges two sorted runs in linear time"
        )]
        all.sort();
        all.dedup();
        let width = all.iter().map(|n| width_of(*n)).fold(2, usize::max);
        Intset::from_sorted(all.into_iter(), width)
    }

    /// Returns the integers that are in both sets, in ascending order.
    pub(crate) fn intersection(&self, other: &Intset) -> Vec<i64> {
        let (a, b) = (&self.as_bytes()[HEADER..], &other.as_bytes()[HEADER..]);
        let (a_width, b_width, a_len, b_len) =
            (self.width(), other.width(), self.len(), other.len());
        let (mut i, mut j, mut common) = (0, 0, Vec::with_capacity(a_len.min(b_len)));
        while i < a_len && j < b_len {
            let n = read(a, a_width, i);
            match n.cmp(&read(b, b_width, j)) {
                Ordering::Less => i += 1,
                Ordering::Greater => j += 1,
                Ordering::Equal => {
                    common.push(n);
                    (i, j) = (i + 1, j + 1);
                }
            }
        }
        common
    }

    /// Returns a uniformly random integer.
    pub fn random(&self, rng: &mut Rng) -> Option<i64> {
        (!self.is_empty()).then(|| self.at(rng.below(self.len())))
    }

    /// Returns heap usage in bytes.
    pub fn memory(&self) -> usize {
        self.0.memory()
    }

    #[inline]
    fn width(&self) -> usize {
        read_u32(self.as_bytes(), 0) as usize
    }

    #[inline]
    fn at(&self, index: usize) -> i64 {
        read(&self.as_bytes()[HEADER..], self.width(), index)
    }

    /// Binary search, with a one-comparison fast path for appending in ascending order.
    fn find(&self, n: i64) -> Result<usize, usize> {
        let (body, width) = (&self.as_bytes()[HEADER..], self.width());
        let len = self.len();
        if len > 0 && read(body, width, len - 1) < n {
            return Err(len);
        }
        // Select the width once, instead of at every step.
        match width {
            2 => search::<2>(body, n),
            4 => search::<4>(body, n),
            _ => search::<8>(body, n),
        }
    }

    fn from_sorted(integers: impl ExactSizeIterator<Item = i64>, width: usize) -> Self {
        let len = integers.len();
        let mut bytes = Vec::with_capacity(HEADER + len * width);
        bytes.extend_from_slice(&(width as u32).to_le_bytes());
        bytes.resize(HEADER, 0);
        integers.for_each(|n| bytes.extend_from_slice(&n.to_le_bytes()[..width]));
        let mut set = Intset(Blob::from_slice(&bytes));
        set.set_len(len);
        set
    }

    fn set_len(&mut self, len: usize) {
        let len = u32::try_from(len).expect("intsets are converted long before 2^32 members");
        self.0.as_mut_slice()[4..HEADER].copy_from_slice(&len.to_le_bytes());
    }
}

#[inline]
fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

#[inline]
fn read(body: &[u8], width: usize, index: usize) -> i64 {
    let bytes = &body[index * width..(index + 1) * width];
    match *bytes {
        [a, b] => i64::from(i16::from_le_bytes([a, b])),
        [a, b, c, d] => i64::from(i32::from_le_bytes([a, b, c, d])),
        [a, b, c, d, e, f, g, h] => i64::from_le_bytes([a, b, c, d, e, f, g, h]),
        _ => unreachable!("width must be 2, 4 or 8"),
    }
}

#[inline]
fn search<const WIDTH: usize>(body: &[u8], n: i64) -> Result<usize, usize> {
    let (integers, _) = body.as_chunks::<WIDTH>();
    // The branchless search of `std` is slower for the ascending lookups of SINTER and SDIFF.
    let (mut low, mut high) = (0, integers.len());
    while low < high {
        let middle = low.midpoint(high);
        match read(&integers[middle], WIDTH, 0).cmp(&n) {
            Ordering::Less => low = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => high = middle,
        }
    }
    Err(low)
}

fn width_of(n: i64) -> usize {
    if i16::try_from(n).is_ok() {
        2
    } else if i32::try_from(n).is_ok() {
        4
    } else {
        8
    }
}

impl Compact for Intset {
    fn compact(&mut self, compactor: &mut Compactor) {
        self.0.compact(compactor);
    }
}
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn matches_btree_set_at_every_width() {
        for seed in 0..30 {
            let (mut rng, mut set, mut model) = (Rng::new(seed), Intset::new(), BTreeSet::new());
            for step in 0..2_000 {
                let bits = [7, 15, 16, 31, 32, 63][rng.below(1 + (step / 400).min(5))];
                let mut n = (rng.bits() as i64) >> (63 - bits);
                if rng.below(10) == 0 {
                    n = [i64::MIN, i64::MAX, 0, -1][rng.below(4)] >> (63 - bits);
                }
                if rng.below(3) < 2 {
                    assert_eq!(set.add(n), model.insert(n), "seed {seed} step {step} {n}");
                } else {
                    assert_eq!(
                        set.remove(n),
                        model.remove(&n),
                        "seed {seed} step {step} {n}"
                    );
                }
                let probe = (rng.bits() as i64) >> (63 - bits);
                assert_eq!(set.contains(probe), model.contains(&probe));
                assert_eq!(set.len(), model.len());
            }
            assert!(set.iter().eq(model.iter().copied()), "seed {seed}");
            let copy = Intset::from_bytes(set.as_bytes()).expect("round trip");
            assert!(copy.iter().eq(set.iter()));
        }
    }

    #[test]
    fn bytes_match_redis() {
        let mut set = Intset::new();
        for n in [3, 1, 2] {
            set.add(n);
        }
        assert_eq!(set.as_bytes(), [2, 0, 0, 0, 3, 0, 0, 0, 1, 0, 2, 0, 3, 0]);
        set.add(-40_000);
        assert_eq!(
            set.as_bytes()[..12],
            [4, 0, 0, 0, 4, 0, 0, 0, 0xc0, 0x63, 0xff, 0xff]
        );
        assert_eq!(set.as_bytes().len(), 8 + 4 * 4);
    }

    #[test]
    fn rejects_malformed_bytes() {
        let good: [u8; 12] = [2, 0, 0, 0, 2, 0, 0, 0, 1, 0, 2, 0];
        assert!(Intset::from_bytes(&good).is_some());
        for end in 0..good.len() {
            assert!(
                Intset::from_bytes(&good[..end]).is_none(),
                "truncated at {end}"
            );
        }
        for (at, byte) in [
            (0, 3),
            (0, 4),
            (4, 1),
            (4, 3),
            (7, 255),
            (8, 2),
            (8, 3),
            (1, 1),
        ] {
            let mut bad = good;
            bad[at] = byte;
            assert!(Intset::from_bytes(&bad).is_none(), "byte {at} = {byte}");
        }
    }

    #[test]
    fn merges_match_single_additions_and_lookups() {
        let of = |integers: &[i64]| {
            let mut set = Intset::new();
            for n in integers {
                set.add(*n);
            }
            set
        };
        let samples: [&[i64]; 4] = [&[], &[3, -1, 7], &[7, 1 << 20], &[i64::MIN, 3]];
        for a in samples {
            for b in samples {
                assert_eq!(
                    of(a).union(&of(b)).as_bytes(),
                    of(&[a, b].concat()).as_bytes()
                );
                let common: Vec<_> = of(a).iter().filter(|n| b.contains(n)).collect();
                assert_eq!(of(a).intersection(&of(b)), common);
            }
        }
    }

    #[test]
    fn random_is_uniform() {
        let mut set = Intset::new();
        (0..10).for_each(|n| assert!(set.add(n)));
        let (mut rng, mut counts) = (Rng::new(5), [0; 10]);
        (0..10_000).for_each(|_| counts[set.random(&mut rng).unwrap() as usize] += 1);
        assert!(
            counts.iter().all(|count| (850..1_150).contains(count)),
            "{counts:?}"
        );
        assert_eq!(Intset::new().random(&mut rng), None);
    }
}
