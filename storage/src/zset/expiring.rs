//! Member TTLs of sorted sets. Expiries are Unix time in milliseconds.
//!
//! Ranks cannot skip members, so expired ones are not hidden as in a hash. [`crate::Db::expire_members`] removes them
//! before each lookup instead.

use std::ops::Range;

use super::Zset;
use crate::{Hash, Rng, StrRef, Thresholds};

/// A sorted set and the TTLs of its members.
#[derive(Debug, Clone)]
pub struct Expiring {
    /// Never [`Zset::Expiring`].
    pub(super) members: Zset,
    /// An empty field with the same TTL for each member that has one.
    ttls: Hash,
}

impl Expiring {
    pub(super) fn memory(&self, samples: usize) -> usize {
        size_of::<Self>() + self.members.memory(samples) + self.ttls.memory(samples)
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        self.ttls.remove(member);
        self.members.remove(member)
    }

    pub(super) fn remove_range(&mut self, range: Range<usize>) {
        for (member, _) in self.members.iter_from(range.start).take(range.len()) {
            self.ttls.remove(member.bytes(&mut itoa::Buffer::new()));
        }
        self.members.remove_range(range);
    }

    pub(super) fn freeze(&mut self) -> Zset {
        Zset::Expiring(Box::new(Expiring {
            members: self.members.freeze(),
            ttls: self.ttls.freeze(),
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
        if expiry.is_none() {
            return;
        }
        if self.ttls().is_none() {
            *self = Zset::Expiring(Box::new(Expiring {
                members: std::mem::take(self),
                ttls: Hash::default(),
            }));
        }
        if let Some(ttls) = self.ttls_mut() {
            ttls.set(member, b"", limits, rng);
            ttls.set_expiry(member, expiry);
        }
    }

    /// Removes a member's TTL. Returns whether it had one.
    #[inline]
    pub fn persist(&mut self, member: &[u8]) -> bool {
        self.ttls_mut().is_some_and(|ttls| ttls.remove(member))
    }

    pub(crate) fn has_ttls(&self) -> bool {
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
