//! The indexes of a node, and the commands that read them.

mod cursors;
mod fusion;
mod info;
mod job;
mod part;
mod reply;
mod task;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;
use std::time::Instant;

use almandine_storage::compaction::{CompactInSteps, Compactor, Cursor};
use almandine_storage::{Db, Layout};

use self::cursors::Cursors;
pub use self::job::{Operation, Request, Shards};
pub use self::task::{Pending, Task, Turn};
use crate::index::{Host, Index, MemoryUse, QueuedBytes, Scope, Verdict};
use crate::matching::Workspace;
use crate::pace::Pace;
pub use crate::pipeline::Chunks;
use crate::schema::{Catalog, Definition};

/// All indexes of a node. They cover database 0.
pub struct Indexes {
    catalog: Catalog,
    /// In the order of the catalog.
    indexes: Vec<Rc<RefCell<Index>>>,
    prefixes: Prefixes,
    /// The index whose turn it is for background work.
    next: usize,
    space: Rc<Workspace>,
    cursors: Rc<Cursors>,
}

/// The key prefixes of each index, for use on any thread.
#[derive(Debug, Default)]
pub struct Prefixes(Vec<Vec<Vec<u8>>>);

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

impl Prefixes {
    /// Returns the positions of the indexes that cover a key.
    pub fn matching(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.0.len()).filter(move |at| {
            self.0[*at]
                .iter()
                .any(|it| it.is_empty() || key.starts_with(it))
        })
    }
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
            indexes: Vec::new(),
            prefixes: Prefixes::default(),
            next: 0,
            space: Rc::new(space),
            cursors: Rc::default(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub fn prefixes(&self) -> &Prefixes {
        &self.prefixes
    }

    /// Sets what is woken when tasks or [`Indexes::maintain`] can continue.
    pub fn set_waker(&self, waker: Waker) {
        self.space.host.waker.replace(waker);
    }

    pub fn wake(&self) {
        self.space.host.waker.borrow().wake_by_ref();
    }

    /// Suspends, fails or restarts builds. `memory` is `None` without a limit. Returns whether builds are suspended.
    pub fn check_memory(&mut self, mut memory: Option<MemoryUse>, db: &Db) -> bool {
        let mut is_suspended = false;
        for index in &mut self.indexes {
            let verdict = index.borrow_mut().check_memory(memory, db.len());
            is_suspended |= verdict == Verdict::Pause;
            if verdict == Verdict::Replace {
                if let Some(memory) = &mut memory {
                    memory.used = memory.used.saturating_sub(index.borrow().memory);
                }
                let replacement = index.borrow_mut().replace();
                *index = Rc::new(replacement.into());
            }
        }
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
        self.indexes
            .iter()
            .for_each(|it| it.borrow_mut().start_rescoping());
    }

    /// Changes the catalog, and creates, extends and drops indexes to match it.
    pub fn edit<T>(&mut self, change: impl FnOnce(&mut Catalog) -> T) -> T {
        let result = change(&mut self.catalog);
        let reused = |definition: &Rc<Definition>| {
            let index = self.index(definition.name())?;
            let known = index.borrow().definition.clone();
            if !Rc::ptr_eq(&known, definition) && known.words != definition.words {
                definition
                    .extends(&known)
                    .then(|| index.borrow_mut().extend(definition.clone()))?;
            }
            Some(index.clone())
        };
        let new = self.catalog.definitions().map(|it| {
            reused(it)
                .unwrap_or_else(|| Rc::new(Index::new(it.clone(), self.space.host.clone()).into()))
        });
        let new = new.collect();
        for old in std::mem::replace(&mut self.indexes, new) {
            if !self
                .index(old.borrow().definition.name())
                .is_some_and(|it| Rc::ptr_eq(it, &old))
            {
                old.borrow_mut().close();
            }
        }
        self.prefixes = Prefixes(
            self.catalog
                .definitions()
                .map(|it| it.prefixes().to_vec())
                .collect(),
        );
        self.wake();
        result
    }

    fn index(&self, name: &[u8]) -> Option<&Rc<RefCell<Index>>> {
        let at = self
            .indexes
            .binary_search_by(|it| it.borrow().definition.name().cmp(name))
            .ok()?;
        Some(&self.indexes[at])
    }

    /// Starts all indexes afresh, after the database has been emptied or replaced.
    pub fn rebuild(&mut self) {
        self.indexes
            .drain(..)
            .for_each(|it| it.borrow_mut().close());
        self.edit(|_| ());
        self.indexes
            .iter()
            .for_each(|index| index.borrow_mut().mark_as_rebuilt());
    }

    /// Must be called after every change to a key, its value or a TTL.
    pub fn key_changed(&self, key: &[u8], db: &Db) {
        self.prefixes
            .matching(key)
            .for_each(|at| self.indexes[at].borrow_mut().key_changed(key, db));
    }

    /// Does at least one step of background work, if there is any. Wakes the waker if more remains at `until`.
    pub fn maintain(&mut self, db: &Db, now_ms: i64, until: Instant) {
        self.space.host.now_ms.set(now_ms);
        for _ in 0..self.indexes.len() {
            self.next = (self.next + 1) % self.indexes.len();
            while self.indexes[self.next].borrow_mut().maintain(db) {
                if Instant::now() >= until {
                    return self.wake();
                }
            }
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

    pub fn summary(&self) -> Summary {
        let sum = |of: fn(&Index) -> u64| self.indexes.iter().map(|it| of(&it.borrow())).sum();
        Summary {
            indexes: self.indexes.len() as u64,
            building: sum(|it| it.backlog.is_scanning().into()),
            failed: sum(|index| index.has_failed().into()),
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
        let Some(index) = self.indexes.get(at.stage) else {
            return true;
        };
        let is_done = index
            .borrow_mut()
            .contents
            .compact_step(at.inner(), compactor);
        at.advance_if(is_done)
    }
}
