//! What a database knows about its keys as a whole, without a scan.

use crate::ValueRef;
use crate::formats::rdb;

#[derive(Debug, Clone, Copy)]
pub(super) struct Census {
    /// Number of keys exempt from eviction.
    no_evict: isize,
    /// Highest RDB version that any value has required since the database was last flushed, ignoring field TTLs.
    rdb_version: u32,
}

impl Default for Census {
    fn default() -> Self {
        Census {
            no_evict: 0,
            rdb_version: rdb::VERSION,
        }
    }
}

impl Census {
    pub(super) fn no_evict_count(self) -> usize {
        usize::try_from(self.no_evict).unwrap_or(0)
    }

    #[inline]
    pub(super) fn add_no_evict(&mut self, change: isize) {
        self.no_evict += change;
    }

    /// Returns the lowest RDB version that holds the keys, apart from their field TTLs.
    pub(super) fn rdb_version(self) -> u32 {
        match self.no_evict {
            0 => self.rdb_version,
            _ => self.rdb_version.max(rdb::VERSION_WITH_NO_EVICT),
        }
    }

    /// Notes a value that is about to be stored.
    #[inline]
    pub(super) fn record(&mut self, value: ValueRef<'_>) {
        // Field TTLs are accounted for in the `field_expiry` module.
        if let ValueRef::Array(_) | ValueRef::PathHash(_) = value {
            self.rdb_version = self.rdb_version.max(value.rdb_version());
        }
    }

    /// Adds the changes that a copy has had between `before` and `after`.
    pub(super) fn merge(&mut self, before: Census, after: Census) {
        self.rdb_version = self.rdb_version.max(after.rdb_version);
        self.no_evict += after.no_evict - before.no_evict;
    }
}
