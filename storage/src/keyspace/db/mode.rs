//! The clock and the options of lookups, which [`super::Databases`] passes to a database with each mutable borrow.

use super::LazyCauses;
use crate::{Access, Kind};

#[derive(Debug, Clone, Copy, Default)]
pub struct LookupMode {
    pub(super) now_ms: i64,
    pub(super) access: Access,
    /// Whether lookups leave the access clock alone (CLIENT NO-TOUCH).
    pub(super) no_touch: bool,
    /// Hide expired keys instead of removing them. Set on replicas, which wait for the primary to delete them.
    pub(super) keeps_expired: bool,
    /// See [`super::Databases::set_writing`].
    pub(super) is_writing: bool,
    /// See [`super::Databases::set_expands_hot_values`].
    pub(super) expands_hot_values: bool,
    pub(super) lazy: LazyCauses,
}

impl LookupMode {
    /// Returns the mode for a borrowed database, in which a writing command removes expired keys.
    #[inline]
    pub(super) fn effective(mut self) -> Self {
        self.keeps_expired &= !self.is_writing;
        self
    }

    /// Returns whether a read must change nothing, as on a replica or during a pause.
    pub fn keeps_expired(&self) -> bool {
        self.keeps_expired
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Whether keys have an LFU counter instead of a clock.
    pub fn is_lfu(&self) -> bool {
        matches!(self.access, Access::Lfu { .. })
    }

    /// Overrides [`super::Databases::set_updates_lru_lfu`] for this borrow.
    pub fn force_lru_lfu_updates(&mut self) {
        self.no_touch = false;
    }

    /// Returns the access bits after a write.
    #[inline]
    pub(super) fn touch(&self, bits: u32) -> u32 {
        if self.no_touch {
            bits
        } else {
            self.access.touch(bits)
        }
    }

    /// Returns the time up to which lookups hide expired fields.
    #[inline]
    pub(super) fn field_clock(&self) -> i64 {
        if self.is_writing { 0 } else { self.now_ms }
    }

    /// Hashes and sets hide their expired fields from readers by themselves.
    #[inline]
    pub(super) fn must_settle(&self, kind: Kind) -> bool {
        kind == Kind::Zset || (self.is_writing && matches!(kind, Kind::Hash | Kind::Set))
    }
}
