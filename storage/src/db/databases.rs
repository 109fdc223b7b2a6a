//! The numbered databases of a shard.

use std::mem;

use super::{Db, Removed};
use crate::access::Access;
use crate::rdb;
use crate::tables::Layout;

/// The numbered databases of a shard.
#[derive(Debug)]
pub struct Databases {
    dbs: Vec<Db>,
    now_ms: i64,
    access: Access,
    touches: bool,
    keeps_expired: bool,
    tells_made: bool,
    /// Bitmap of the databases borrowed mutably since [`Databases::take_borrowed`]. Bit 63 covers all databases from 63
    /// up.
    lent: u64,
}

impl Databases {
    /// Creates `count` empty databases. `seed` protects against hash flooding.
    pub fn new(count: usize, layout: Layout, seed: u64) -> Self {
        let dbs = (0..count as u64)
            .map(|n| Db::new(layout, seed.wrapping_add(n)))
            .collect();
        Databases {
            dbs,
            now_ms: 0,
            access: Access::default(),
            touches: true,
            keeps_expired: false,
            tells_made: false,
            lent: 0,
        }
    }

    pub fn count(&self) -> usize {
        self.dbs.len()
    }

    /// Sets the clock (Unix time in milliseconds) and the access policy for subsequent lookups.
    pub fn set_now(&mut self, now_ms: i64, access: Access) {
        (self.now_ms, self.access) = (now_ms, access);
    }

    /// Sets whether lookups update the access clock (CLIENT NO-TOUCH).
    pub fn set_touches(&mut self, touches: bool) {
        self.touches = touches;
    }

    /// Returns whether a borrowed database may have events to drain. Has a fast path for the common case of one
    /// borrowed database with none.
    #[inline]
    pub fn may_have_expired(&mut self) -> bool {
        let db = self.lent.trailing_zeros() as usize;
        if db < 63 && self.lent == 1 << db && !self.dbs[db].has_expired() {
            self.lent = 0;
        }
        self.lent != 0
    }

    /// Sets whether expired keys are hidden instead of removed.
    pub fn set_keeps_expired(&mut self, keeps_expired: bool) {
        self.keeps_expired = keeps_expired;
    }

    /// Sets whether newly created keys are collected for [`Db::drain_created`].
    pub fn set_tells_made(&mut self, tells_made: bool) {
        if self.tells_made != tells_made {
            self.tells_made = tells_made;
            self.dbs
                .iter_mut()
                .for_each(|db| db.tells_made = tells_made);
        }
    }

    /// Replaces the contents with those of `copy` and returns the old data. Waiters stay registered and are signalled
    /// for keys that now exist. `copy` must have the same layout, and any extra databases in it must be empty.
    pub fn adopt(&mut self, copy: Databases) -> Vec<Removed> {
        let old: Vec<Removed> = self.iter_mut().map(Db::take_all).collect();
        for (db, other) in self.iter_mut().zip(copy.dbs) {
            db.adopt(other);
        }
        old
    }

    /// Returns the indexes of the databases borrowed mutably since the last call.
    #[inline]
    pub fn take_lent(&mut self) -> impl Iterator<Item = usize> + use<> {
        let (mut lent, count, mut next) = (mem::take(&mut self.lent), self.dbs.len(), 0);
        std::iter::from_fn(move || {
            if lent == 0 {
                return None;
            }
            // Bit 63 is never cleared: it covers all remaining databases.
            let lowest = lent.trailing_zeros() as usize;
            if lowest < 63 {
                lent &= lent - 1;
                next = lowest;
            } else {
                next = lowest.max(next + 1);
            }
            (next < count).then_some(next)
        })
    }

    /// Caches the hash of a key that will be looked up repeatedly. The cache is keyed by address, so clear it before
    /// the key's memory is reused.
    #[inline]
    pub fn remember_hash(&mut self, db: usize, key: &[u8], hash: u64) {
        self.dbs[db].remember_hash(key, hash);
    }

    /// Clears the hash stored by [`Databases::cache_hash`].
    #[inline]
    pub fn forget_hash(&mut self, db: usize) {
        self.dbs[db].forget_hash();
    }

    /// Swaps the contents of two databases. Waiters stay with their database index and are signalled for keys that now
    /// exist.
    pub fn swap(&mut self, a: usize, b: usize) {
        if a == b {
            return;
        }
        self.dbs.swap(a, b);
        let [left, right] = self
            .dbs
            .get_disjoint_mut([a, b])
            .expect("two databases that were just exchanged");
        mem::swap(&mut left.waiting, &mut right.waiting);
        mem::swap(&mut left.ready, &mut right.ready);
        left.announce_all();
        right.announce_all();
    }

    /// Returns the lowest RDB version that can hold the dataset, for compatibility with older servers. A deleted value
    /// may still count until its database is empty.
    pub fn rdb_version(&self) -> u32 {
        let needed = self.dbs.iter().filter(|db| !db.is_empty()).map(|db| {
            let is_timed = !db.timed.is_empty();
            let timed = is_timed.then_some(rdb::VERSION_WITH_TIMES);
            let kept = (db.kept != 0).then_some(rdb::VERSION_WITH_KEPT_KEYS);
            let needed = [Some(db.rdb_version), timed, kept];
            needed.into_iter().flatten().max().unwrap_or(rdb::VERSION)
        });
        needed.max().unwrap_or(rdb::VERSION)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Db> {
        self.dbs.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Db> {
        let (now_ms, access, touches) = (self.now_ms, self.access, self.touches);
        self.lent = u64::MAX;
        for db in &mut self.dbs {
            (db.now_ms, db.access, db.touches) = (now_ms, access, touches);
            db.keeps_expired = self.keeps_expired;
        }
        self.dbs.iter_mut()
    }
}

impl std::ops::Index<usize> for Databases {
    type Output = Db;
    fn index(&self, db: usize) -> &Db {
        &self.dbs[db]
    }
}

impl std::ops::IndexMut<usize> for Databases {
    #[inline]
    fn index_mut(&mut self, db: usize) -> &mut Db {
        self.lent |= 1 << db.min(63);
        let lent = &mut self.dbs[db];
        (lent.now_ms, lent.access, lent.touches) = (self.now_ms, self.access, self.touches);
        lent.keeps_expired = self.keeps_expired;
        lent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ttl;

    #[test]
    fn only_databases_that_were_lent_are_named_and_those_above_62_together() {
        let mut dbs = Databases::new(66, Layout::Whole, 1);
        let lent = |dbs: &mut Databases| dbs.take_lent().collect::<Vec<_>>();
        assert_eq!(lent(&mut dbs), []);
        for db in [7, 0, 62] {
            dbs[db].set_string(b"k", b"v", Ttl::Clear);
        }
        assert_eq!(lent(&mut dbs), [0, 7, 62]);
        assert_eq!(lent(&mut dbs), [], "they are named once");
        dbs[64].set_string(b"k", b"v", Ttl::Clear);
        assert_eq!(lent(&mut dbs), [63, 64, 65]);
        dbs[62].set_string(b"k", b"v", Ttl::Clear);
        dbs[65].set_string(b"k", b"v", Ttl::Clear);
        assert_eq!(lent(&mut dbs), [62, 63, 64, 65]);
        assert!(dbs.iter_mut().all(|db| db.len() <= 1));
        assert_eq!(lent(&mut dbs), (0..66).collect::<Vec<_>>());
        let mut few = Databases::new(2, Layout::Whole, 1);
        assert_eq!(few.iter_mut().count(), 2);
        assert_eq!(lent(&mut few), [0, 1]);
    }
}
