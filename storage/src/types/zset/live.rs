//! A sorted set as clients read it: without the expired members that a replica still stores.

use std::ops::Range;

use super::{Iter, Zset};
use crate::StrRef;

/// The unexpired members of a sorted set. The methods work like those of [`Zset`].
#[derive(Debug, Clone, Copy)]
pub struct LiveZset<'a> {
    all: &'a Zset,
    /// A subset of `all`.
    hidden: Option<&'a Zset>,
}

impl Zset {
    /// Returns the members that had not expired at the last lookup.
    #[inline]
    pub fn live(&self) -> LiveZset<'_> {
        let hidden = match self {
            Zset::Expiring(expiring) => expiring.hidden(),
            _ => None,
        };
        LiveZset { all: self, hidden }
    }

    #[inline]
    pub(crate) fn live_scores(&self) -> LiveScores<'_> {
        LiveScores(self)
    }
}

/// The unexpired members of a sorted set, without their order.
#[derive(Debug, Clone, Copy)]
pub struct LiveScores<'a>(&'a Zset);

impl LiveScores<'_> {
    pub fn is_packed(self) -> bool {
        self.0.packed().is_some()
    }

    #[inline]
    pub fn score(self, member: &[u8]) -> Option<f64> {
        self.0
            .score(member)
            .filter(|_| !self.is_expired(StrRef::Bytes(member)))
    }

    pub fn scan(self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, f64)) -> u64 {
        self.0.scan(cursor, &mut |member, score| {
            if !self.is_expired(member) {
                visit(member, score);
            }
        })
    }

    #[inline]
    fn is_expired(self, member: StrRef<'_>) -> bool {
        self.0
            .ttls()
            .is_some_and(|ttls| ttls.is_expired(member.bytes(&mut itoa::Buffer::new())))
    }
}

impl<'a> LiveZset<'a> {
    #[inline]
    pub fn len(self) -> usize {
        self.all.len() - self.hidden.map_or(0, Zset::len)
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn score(self, member: &[u8]) -> Option<f64> {
        self.all
            .score(member)
            .filter(|_| !self.hides(StrRef::Bytes(member)))
    }

    pub fn expiry(self, member: &[u8]) -> Option<Option<i64>> {
        self.all
            .expiry(member)
            .filter(|_| !self.hides(StrRef::Bytes(member)))
    }

    pub fn rank(self, member: &[u8]) -> Option<usize> {
        if self.hidden.is_none() {
            return self.all.rank(member);
        }
        let position = (self.score(member)?, member);
        Some(
            self.rank_where(|score, other| {
                (score, other.bytes(&mut itoa::Buffer::new())) < position
            }),
        )
    }

    pub fn rank_where(self, before: impl Fn(f64, StrRef<'_>) -> bool) -> usize {
        let rank = self.all.rank_where(&before);
        // A lexicographic bound selects no prefix if the scores differ, so the two counts may contradict each other.
        self.hidden.map_or(rank, |hidden| {
            rank.saturating_sub(hidden.rank_where(&before))
                .min(self.len())
        })
    }

    pub fn get(self, rank: usize) -> Option<(StrRef<'a>, f64)> {
        self.all.get(self.stored_rank(rank))
    }

    pub fn iter(self) -> LiveIter<'a> {
        self.iter_from(0)
    }

    #[inline]
    pub fn iter_from(self, rank: usize) -> LiveIter<'a> {
        LiveIter {
            zset: self,
            members: self.all.iter_from(self.stored_rank(rank)),
            rank,
            step: 1,
        }
    }

    #[inline]
    pub fn iter_back_from(self, rank: usize) -> LiveIter<'a> {
        LiveIter {
            zset: self,
            members: self.all.iter_back_from(self.stored_rank(rank)),
            rank,
            step: -1,
        }
    }

    pub fn filter_scores<T>(
        self,
        scores: Range<f64>,
        map_score: impl FnMut(f64) -> Option<T>,
    ) -> impl Iterator<Item = (StrRef<'a>, T)> {
        self.all
            .filter_scores(scores, map_score)
            .filter(move |(member, _)| !self.hides(*member))
    }

    #[inline]
    fn hides(self, member: StrRef<'_>) -> bool {
        self.hidden.is_some_and(|hidden| {
            hidden
                .score(member.bytes(&mut itoa::Buffer::new()))
                .is_some()
        })
    }

    /// Converts a rank among the unexpired members to one among all.
    #[inline]
    fn stored_rank(self, rank: usize) -> usize {
        let Some(hidden) = self.hidden else {
            return rank;
        };
        rank + hidden.rank_where(|_, member| {
            let mut digits = itoa::Buffer::new();
            let member = member.bytes(&mut digits);
            // At most `rank` unexpired members precede this one.
            self.all.rank(member)
                <= hidden
                    .rank(member)
                    .map(|hidden_before| hidden_before + rank)
        })
    }
}

/// A longer run of hidden members is passed by a search.
const SKIPS_MAX: usize = 64;

/// See [`LiveZset::iter_from`].
#[derive(Debug)]
pub struct LiveIter<'a> {
    zset: LiveZset<'a>,
    members: Iter<'a>,
    /// The rank of the next member. It is kept up to date only if members are hidden.
    rank: usize,
    /// 1 or -1.
    step: isize,
}

impl<'a> LiveIter<'a> {
    #[cold]
    fn next_unexpired(&mut self) -> Option<(StrRef<'a>, f64)> {
        let zset = self.zset;
        let rank = Some(self.rank).filter(|rank| *rank < zset.len())?;
        self.rank = rank.wrapping_add_signed(self.step);
        let near = self
            .members
            .by_ref()
            .take(SKIPS_MAX)
            .find(|(member, _)| !zset.hides(*member));
        near.or_else(|| {
            self.members = if self.step > 0 {
                zset.iter_from(rank).members
            } else {
                zset.iter_back_from(rank).members
            };
            self.members.next()
        })
    }
}

impl<'a> Iterator for LiveIter<'a> {
    type Item = (StrRef<'a>, f64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self.zset.hidden {
            None => self.members.next(),
            Some(_) => self.next_unexpired(),
        }
    }
}
