//! Lends key groups to another thread, without copying them.

use std::mem;
use std::ops::Range;

use super::{Databases, Db};
use crate::Layout;

/// Some key groups of a database, between [`Db::lend`] and [`Db::take_back`]. Can be reused.
#[derive(Debug)]
pub struct Loan {
    /// Holds the groups as database 0. Using a key of another group panics, and no blocked client is signalled.
    pub dbs: Databases,
    groups: Range<usize>,
    /// The lender's count at the start of the loan.
    no_evict_count: isize,
}

impl Default for Loan {
    fn default() -> Self {
        Loan {
            dbs: Databases::new(1, Layout::ByHash, 0),
            groups: 0..0,
            no_evict_count: 0,
        }
    }
}

impl Loan {
    pub fn groups(&self) -> Range<usize> {
        self.groups.clone()
    }
}

impl Db {
    /// Moves `groups` into `loan`, together with this database's clock and options.
    ///
    /// # Panics
    /// If a snapshot is running, because it would miss the changes.
    pub fn lend(&mut self, groups: Range<usize>, loan: &mut Loan) {
        assert!(self.walk.is_none(), "cannot lend keys during a snapshot");
        loan.dbs.set_now(self.now_ms, self.access);
        loan.dbs.set_keeps_expired(self.keeps_expired);
        loan.dbs.set_tracks_created(self.tracks_created);
        let lent = &mut loan.dbs[0];
        self.tables.move_groups(groups.clone(), &mut lent.tables);
        lent.generation = self.generation;
        lent.rdb_version = self.rdb_version;
        lent.no_evict_count = self.no_evict_count;
        lent.field_expiry = self.field_expiry.lend();
        (loan.groups, loan.no_evict_count) = (groups, self.no_evict_count);
    }

    /// Ends a loan.
    pub fn take_back(&mut self, loan: &mut Loan) {
        let lent = &mut loan.dbs[0];
        debug_assert!(!lent.has_events());
        lent.tables
            .move_groups(mem::take(&mut loan.groups), &mut self.tables);
        self.rdb_version = self.rdb_version.max(lent.rdb_version);
        self.no_evict_count += lent.no_evict_count - loan.no_evict_count;
        self.field_expiry
            .take_back(mem::take(&mut lent.field_expiry));
        self.hits += mem::take(&mut lent.hits);
        self.misses += mem::take(&mut lent.misses);
    }
}
