//! An ordered copy of a sorted set's expired members, from which reads compute the ranks of the rest.
//!
//! The sorted set itself stays complete, as snapshots and the replication stream need it.

use std::collections::BTreeSet;

use super::Zset;
use crate::{Hash, Rng};

/// A search for expired members passes all hidden ones again. It therefore looks a millisecond ahead for each this many
/// of them, which bounds the share of time that searches take.
const MEMBERS_PER_MS_AHEAD: usize = 64;

#[derive(Debug, Clone, Default)]
pub(super) struct Hidden {
    members: Zset,
    /// Each member that expires by this time is in `members` or `upcoming`.
    horizon_ms: i64,
    /// May include expiries that have changed since.
    upcoming: BTreeSet<(i64, Vec<u8>)>,
}

impl Hidden {
    pub(super) fn members(&self) -> &Zset {
        &self.members
    }

    pub(super) fn memory(&self, samples: usize) -> usize {
        size_of::<Self>()
            + self.members.memory(samples)
            + self.upcoming.len() * size_of::<(i64, Vec<u8>)>()
    }

    /// Adds the members of `all` that have expired at `now_ms`.
    pub(super) fn advance(&mut self, now_ms: i64, all: &Zset, ttls: &Hash, rng: &mut Rng) {
        let ahead_ms = (self.members.len() / MEMBERS_PER_MS_AHEAD) as i64;
        let mut hide = |member: &[u8]| {
            if let Some(score) = all.score(member) {
                self.members.index(rng).set(member, score);
            }
        };
        while self.upcoming.first().is_some_and(|(at, _)| *at <= now_ms)
            && let Some((at, member)) = self.upcoming.pop_first()
        {
            if ttls.get_stored(&member).and_then(|(_, expiry)| expiry) == Some(at) {
                hide(&member);
            }
        }
        if now_ms <= self.horizon_ms {
            return;
        }
        let searched_ms = std::mem::replace(&mut self.horizon_ms, now_ms + ahead_ms);
        ttls.visit_due(self.horizon_ms, |member, at| {
            if at > now_ms {
                self.upcoming.insert((at, member.to_vec()));
            } else if at > searched_ms {
                hide(member);
            }
        });
    }

    /// Notes the new TTL of a member that is not hidden.
    pub(super) fn schedule(&mut self, member: &[u8], expiry_ms: i64) {
        if expiry_ms <= self.horizon_ms {
            self.upcoming.insert((expiry_ms, member.to_vec()));
        }
    }

    pub(super) fn update_score(&mut self, member: &[u8], score: f64, rng: &mut Rng) {
        if self.members.score(member).is_some() {
            self.members.index(rng).set(member, score);
        }
    }

    /// Stops hiding a member, and drops `hidden` with the last one.
    pub(super) fn forget(hidden: &mut Option<Box<Hidden>>, member: &[u8]) {
        hidden.take_if(|hidden| {
            hidden.members.remove(member);
            hidden.members.is_empty()
        });
    }
}
