//! Member TTLs of sorted sets. Expiries are Unix time in milliseconds.
//!
//! Skipping members makes ranks slower, so a lookup removes the expired ones. It hides them only on a node that may not
//! remove them, such as a replica.

use std::ops::Range;

use super::Zset;
use super::hidden::Hidden;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::{Hash, Rng, StrRef, Thresholds};

/// A sorted set and the TTLs of its members.
#[derive(Debug, Clone)]
pub struct Expiring {
    /// Never [`Zset::Expiring`].
    pub(super) members: Zset,
    /// An empty field with the same TTL for each member that has one.
    ttls: Hash,
    /// Exists from the first read that meets an expired member until all those are removed.
    hidden: Option<Box<Hidden>>,
}

impl Expiring {
    pub(super) fn memory(&self, samples: usize) -> usize {
        let hidden = self
            .hidden
            .as_ref()
            .map_or(0, |hidden| hidden.memory(samples));
        size_of::<Self>() + self.members.memory(samples) + self.ttls.memory(samples) + hidden
    }

    /// Returns the members that the last lookup has hidden.
    pub(super) fn hidden(&self) -> Option<&Zset> {
        let hidden = self.hidden.as_ref()?;
        self.ttls.has_expired().then(|| hidden.members())
    }

    pub(super) fn set(
        &mut self,
        member: &[u8],
        score: f64,
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> Option<f64> {
        if let Some(hidden) = &mut self.hidden {
            hidden.update_score(member, score, rng);
        }
        self.members.set(member, score, limits, rng)
    }

    fn persist(&mut self, member: &[u8]) -> bool {
        Hidden::forget(&mut self.hidden, member);
        self.ttls.remove(member)
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        self.persist(member);
        self.members.remove(member)
    }

    pub(super) fn remove_range(&mut self, range: Range<usize>) {
        for (member, _) in self.members.iter_from(range.start).take(range.len()) {
            let mut digits = itoa::Buffer::new();
            let member = member.bytes(&mut digits);
            Hidden::forget(&mut self.hidden, member);
            self.ttls.remove(member);
        }
        self.members.remove_range(range);
    }

    pub(super) fn freeze(&mut self) -> Zset {
        Zset::Expiring(Box::new(Expiring {
            members: self.members.freeze(),
            ttls: self.ttls.freeze(),
            hidden: None,
        }))
    }
}

impl Zset {
    /// Returns a member's expiry, `Some(None)` without a TTL, or `None` for a missing member.
    pub fn expiry(&self, member: &[u8]) -> Option<Option<i64>> {
        self.score(member)
            .map(|_| self.stored_expiry(StrRef::Bytes(member)))
    }

    /// Returns the expiry of a member that has a TTL.
    #[inline]
    pub fn stored_expiry(&self, member: StrRef<'_>) -> Option<i64> {
        self.ttls()?
            .get_stored(member.bytes(&mut itoa::Buffer::new()))?
            .1
    }

    /// Sets the expiry of a member, which must exist. Call [`crate::Db::update_field_expiry`] afterwards.
    pub fn set_expiry(
        &mut self,
        member: &[u8],
        expiry: Option<i64>,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        self.persist(member);
        let Some(time_ms) = expiry else {
            return;
        };
        if self.ttls().is_none() {
            *self = Zset::Expiring(Box::new(Expiring {
                members: std::mem::take(self),
                ttls: Hash::default(),
                hidden: None,
            }));
        }
        if let Zset::Expiring(expiring) = self {
            expiring.ttls.set(member, b"", limits, rng);
            expiring.ttls.set_expiry(member, expiry);
            if let Some(hidden) = &mut expiring.hidden {
                hidden.schedule(member, time_ms);
            }
        }
    }

    /// Makes [`Zset::live`] leave out the members that have expired at `now_ms`.
    pub(crate) fn hide_expired(&mut self, now_ms: i64, rng: &mut Rng) {
        if let Zset::Expiring(expiring) = self {
            let hidden = expiring.hidden.get_or_insert_default();
            hidden.advance(now_ms, &expiring.members, &expiring.ttls, rng);
        }
    }

    /// Removes a member's TTL. Returns whether it had one.
    #[inline]
    pub fn persist(&mut self, member: &[u8]) -> bool {
        match self {
            Zset::Expiring(expiring) => expiring.persist(member),
            _ => false,
        }
    }

    /// Returns whether any member has a TTL.
    pub fn has_ttls(&self) -> bool {
        self.ttls().is_some_and(|ttls| !ttls.is_empty())
    }

    pub(crate) fn ttls(&self) -> Option<&Hash> {
        match self {
            Zset::Expiring(it) => Some(&it.ttls),
            _ => None,
        }
    }

    /// The caller must remove the members whose fields it expires.
    pub(crate) fn ttls_mut(&mut self) -> Option<&mut Hash> {
        match self {
            Zset::Expiring(it) => Some(&mut it.ttls),
            _ => None,
        }
    }
}

impl CompactInSteps for Expiring {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        if at.stage > 0 {
            return self.ttls.compact_step(at, compactor);
        }
        let is_done = self.members.compact_step(at.inner(), compactor);
        at.advance_if(is_done)
    }
}
