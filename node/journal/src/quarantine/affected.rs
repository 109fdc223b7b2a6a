//! The keys that quarantined writes have changed.

use std::collections::BTreeSet;

use almandine_catalog::Args;
use almandine_catalog::databases::destination;

/// Further keys are left out, so their states are not saved.
const KEYS_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct AffectedKeys {
    /// Returns the positions of the keys that a request writes.
    positions: fn(Args<'_>) -> Vec<usize>,
    db: usize,
    written: BTreeSet<(usize, Vec<u8>)>,
    /// Those that the node has expired, evicted or migrated after a write.
    removed: BTreeSet<(usize, Vec<u8>)>,
    /// After SWAPDB, the keys are no longer where they were written.
    is_swapped: bool,
}

impl AffectedKeys {
    pub fn new(positions: fn(Args<'_>) -> Vec<usize>) -> AffectedKeys {
        AffectedKeys {
            positions,
            db: 0,
            written: BTreeSet::new(),
            removed: BTreeSet::new(),
            is_swapped: false,
        }
    }

    pub(super) fn select(&mut self, db: usize) {
        self.db = db;
    }

    pub(super) fn note_write(&mut self, args: Args<'_>) {
        self.is_swapped |= args.is(0, "swapdb");
        if args.is(0, "select") {
            self.db = args.integer(1).map_or(0, |db| db as usize);
        }
        let keys = (self.positions)(args).into_iter().map(|at| (self.db, at));
        for (db, at) in keys.chain(destination(args)) {
            if self.written.len() < KEYS_MAX {
                self.written.insert((db, args.at(at).to_vec()));
            }
        }
    }

    pub(super) fn note_removal<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        let keys = keys.map(|key| (self.db, key.to_vec()));
        self.removed
            .extend(keys.filter(|key| self.written.contains(key)));
    }

    /// Returns each key with its database, and whether the node itself has removed it at some point.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &[u8], bool)> {
        let keys = self.written.iter().filter(|_| !self.is_swapped);
        keys.map(|it| (it.0, &it.1[..], self.removed.contains(it)))
    }
}
