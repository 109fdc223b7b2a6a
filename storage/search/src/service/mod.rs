//! The indexes of a node, and the commands that read them.

mod cursors;
mod fusion;
mod gather;
mod graphs;
mod info;
mod item;
mod job;
mod part;
mod profile;
mod reply;
mod roster;
mod spelling;
mod task;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::rc::Rc;
use std::task::Waker;
use std::time::Instant;

use almandine_storage::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use almandine_storage::{Db, Layout};

use self::cursors::Cursors;
pub use self::job::{Operation, Request, Shards};
use self::roster::{OldKeys, Roster};
pub use self::task::{Pending, Task, Turn};
use crate::error::Result;
use crate::index::{Host, Index, MemoryUse, Prefixes, QueuedBytes, Scope};
use crate::matching::Workspace;
use crate::pace::Pace;
pub use crate::pipeline::Chunks;
use crate::schema::{Catalog, Entry, Source};

/// All indexes of a node. They cover database 0.
pub struct Indexes {
    catalog: Catalog,
    roster: Roster,
    space: Rc<Workspace>,
    cursors: Rc<Cursors>,
}

/// The number of indexes, and of those that are not complete.
#[derive(Debug, Clone, Copy, Default)]
pub struct Builds {
    pub indexes: u64,
    pub building: u64,
    pub failed: u64,
}

/// Figures for INFO.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    pub indexes: u64,
    pub building: u64,
    pub failed: u64,
    pub documents: u64,
    pub failures: u64,
    pub unlinked_vectors: u64,
    pub index_memory: u64,
    pub query_memory: u64,
    pub cursors: u64,
}

impl Indexes {
    /// `allocated` returns the bytes that the calling thread has allocated and not freed.
    pub fn new(allocated: fn() -> isize) -> Indexes {
        let host = Host {
            now_ms: 0.into(),
            scope: None.into(),
            lacks_memory: false.into(),
            waker: Waker::noop().clone().into(),
            allocated,
            pool: Rc::default(),
            queued: Rc::default(),
        };
        let space = Workspace {
            host: Rc::new(host),
            pace: Pace::new(),
            db: Db::new(Layout::ByHash, 0).into(),
        };
        Indexes {
            catalog: Catalog::default(),
            roster: Roster::new(space.host.clone()),
            space: Rc::new(space),
            cursors: Rc::default(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.roster.len() == 0
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub fn prefixes(&self) -> &Prefixes {
        self.roster.prefixes()
    }

    /// Sets what is woken when tasks or [`Indexes::maintain`] can continue.
    pub fn set_waker(&self, waker: Waker) {
        self.space.host.waker.replace(waker);
    }

    pub fn wake(&self) {
        self.space.host.waker.borrow().wake_by_ref();
    }

    /// Suspends, fails or restarts builds. `memory` is `None` without a limit. Returns whether builds are suspended.
    pub fn check_memory(&mut self, memory: Option<MemoryUse>, db: &Db) -> bool {
        let is_suspended = self.roster.check_memory(memory, db.len());
        self.space.host.lacks_memory.set(is_suspended);
        is_suspended
    }

    #[inline]
    pub fn queued(&self) -> &QueuedBytes {
        &self.space.host.queued
    }

    /// Hides the keys outside a scope. Running tasks that have started to read must be dropped.
    pub fn set_scope(&self, scope: Scope) {
        self.space.host.scope.replace(Some(scope));
        self.roster
            .iter()
            .for_each(|index| index.borrow_mut().start_rescoping());
        self.roster.alert_all();
    }

    /// Applies a command to the catalog, and to the index that it names.
    pub fn apply(&mut self, command: &[Vec<u8>], source: Source) -> Result<()> {
        let name = command.get(1).map_or(&[][..], Vec::as_slice);
        let aliased = self.catalog.aliases().get(name).cloned();
        self.catalog.apply(command, source)?;
        for name in [name].into_iter().chain(aliased.as_deref()) {
            let definition = self.catalog.definition(name);
            let skips_scan = definition.is_some_and(|definition| definition.skips_scan);
            self.roster.set(
                name,
                definition,
                if skips_scan {
                    OldKeys::Skip
                } else {
                    OldKeys::Read
                },
            );
        }
        self.wake();
        Ok(())
    }

    /// Creates, extends and drops indexes to match another catalog.
    pub fn replace_catalog(&mut self, catalog: Catalog) {
        for entry in catalog.entries_changed_since(&self.catalog) {
            if let Entry::Index(name) = entry {
                self.roster
                    .set(name, catalog.definition(name), OldKeys::Read);
            }
        }
        self.catalog = catalog;
        self.wake();
    }

    /// Starts all indexes afresh, after the database has been emptied or replaced.
    pub fn rebuild(&mut self) {
        self.roster.clear();
        for definition in self.catalog.definitions() {
            self.roster
                .set(definition.name(), Some(definition), OldKeys::Read);
        }
        self.roster
            .iter()
            .for_each(|index| index.borrow_mut().mark_as_rebuilt());
        self.wake();
    }

    /// Must be called after every change to a key, its value or a TTL.
    pub fn key_changed(&self, key: &[u8], db: &Db) {
        self.roster.key_changed(key, db);
    }

    /// Does at least one step of background work, if there is any. Wakes the waker if more remains at `until`.
    pub fn maintain(&mut self, db: &Db, now_ms: i64, until: Instant) {
        self.space.host.now_ms.set(now_ms);
        if self.roster.maintain(db, until) {
            self.wake();
        }
    }

    pub fn close_stale_cursors(&self) {
        self.cursors.close_stale(&self.catalog);
    }

    /// Returns the bytes that queries and cursors hold.
    pub fn query_memory(&self) -> usize {
        self.space.host.pool.used.get()
    }

    /// Returns what should be freed on another thread, with its size.
    pub fn take_garbage(&self) -> Vec<(Box<dyn Any + Send>, usize)> {
        self.space.host.pool.garbage.take()
    }

    /// Whether an index is reading the keys, or linking their vectors.
    pub fn has_running_build(&self) -> bool {
        self.roster
            .unbuilt()
            .any(|index| !index.borrow().has_failed())
    }

    /// Unlike [`Indexes::summary`], this does not visit all indexes.
    pub fn builds(&self) -> Builds {
        let mut builds = Builds {
            indexes: self.roster.len() as u64,
            ..Builds::default()
        };
        for index in self.roster.unbuilt().map(|index| index.borrow()) {
            builds.building += u64::from(index.is_scanning());
            builds.failed += u64::from(index.has_failed());
        }
        builds
    }

    pub fn summary(&self) -> Summary {
        let sum = |of: fn(&Index) -> u64| self.roster.iter().map(|index| of(&index.borrow())).sum();
        let Builds {
            indexes,
            building,
            failed,
        } = self.builds();
        Summary {
            indexes,
            building,
            failed,
            documents: sum(|it| it.contents.visible.len()),
            failures: sum(|it| it.failures.count),
            unlinked_vectors: sum(|it| it.contents.unlinked_vectors() as u64),
            index_memory: sum(|it| it.memory as u64),
            query_memory: self.query_memory() as u64,
            cursors: self.cursors.count() as u64,
        }
    }
}

impl CompactInSteps for Indexes {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(slot) = self.roster.slots().get(at.stage) else {
            return true;
        };
        let is_done = slot.as_ref().is_none_or(|index| {
            index
                .borrow_mut()
                .contents
                .compact_step(at.inner(), compactor)
        });
        at.advance_if(is_done)
    }
}
