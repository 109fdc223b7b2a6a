//! Lends key groups to another thread, without copying them.

use std::mem;
use std::ops::Range;

use super::{Census, Databases, Db};

/// Some key groups of a database, between [`Db::lend`] and [`Db::take_back`].
#[derive(Debug, Default)]
pub struct Loan {
    groups: Range<usize>,
    /// The lender's, at the start of the loan.
    census: Census,
}

impl Loan {
    pub fn groups(&self) -> Range<usize> {
        self.groups.clone()
    }
}

impl Db {
    /// Moves `groups` into database 0 of `borrower`, together with the clock and the options. There, using a key of
    /// another group panics, and no blocked client is signalled.
    ///
    /// # Panics
    /// If a snapshot is running, because it would miss the changes.
    pub fn lend(&mut self, groups: Range<usize>, borrower: &mut Databases) -> Loan {
        assert!(
            !self.snapshot.is_running(),
            "cannot lend keys during a snapshot"
        );
        borrower.set_now(self.mode.now_ms, self.mode.access);
        borrower.set_keeps_expired(self.mode.keeps_expired);
        borrower.set_tracks_created(self.tracks_created);
        borrower.set_lazy_causes(self.mode.lazy);
        // The gauge stays here, and would not notice a value that grows.
        let may_expand = self.mode.expands_hot_values && !self.gauge.follows_writes();
        borrower.set_expands_hot_values(may_expand);
        let lent = &mut borrower[0];
        lent.disposal = self.disposal.clone();
        self.tables.move_groups(groups.clone(), &mut lent.tables);
        lent.snapshot.adopt(&mut lent.tables, &self.snapshot);
        lent.census = self.census;
        lent.field_expiry = self.field_expiry.lend();
        lent.labels.defer_updates();
        Loan {
            groups,
            census: self.census,
        }
    }

    /// Ends a loan.
    pub fn take_back(&mut self, loan: Loan, borrower: &mut Databases) {
        let lent = &mut borrower[0];
        debug_assert!(!lent.events.are_pending());
        lent.tables.move_groups(loan.groups, &mut self.tables);
        self.census.merge(loan.census, lent.census);
        self.field_expiry
            .take_back(mem::take(&mut lent.field_expiry));
        lent.expansions.clear();
        self.labels.take_back(&mut lent.labels);
        self.hits += mem::take(&mut lent.hits);
        self.misses += mem::take(&mut lent.misses);
    }
}
