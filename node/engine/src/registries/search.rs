//! The search indexes, and the commands on them that are in progress.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Settings, SettingsUpdate};
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::memory;
use almandine_search::{Catalog, Chunks, Command, Error, Indexes, Source, Task};
use futures_channel::oneshot;

use crate::cluster::ClusterView;
use crate::cluster::search::{catalog_of, update_for};

/// The view that the indexes follow, as waiting tasks see it.
pub(crate) type LatestView = Rc<RefCell<Arc<ClusterView>>>;

pub struct Search {
    pub indexes: Indexes,
    /// They take turns.
    pub(crate) jobs: VecDeque<Job>,
    /// `None` outside cluster mode.
    pub(crate) view: Option<LatestView>,
    /// In a cluster, the catalog as a reader of the journal knows it.
    journalled: Catalog,
    is_journal_current: bool,
    /// Exempts the memory of queries from `maxmemory`, so that reads evict no keys.
    charge: MemoryCharge,
}

pub(crate) struct Job {
    pub(crate) task: Task,
    pub(crate) owner: Owner,
    /// A new epoch means that writes which the task has seen may be undone.
    pub(crate) ack_epoch: Option<u64>,
}

pub(crate) enum Owner {
    /// A blocked client.
    Client(u64),
    /// A client in FT.DROPINDEX DD, and the index to drop once its documents are deleted.
    Dropper(u64, Vec<u8>),
    /// A node that has asked this shard.
    Shard(oneshot::Sender<Chunks>),
    /// A node that reads a cursor.
    Cursor(oneshot::Sender<Chunks>),
}

impl Default for Search {
    fn default() -> Self {
        Search {
            indexes: Indexes::new(memory::used_by_thread),
            jobs: VecDeque::new(),
            view: None,
            journalled: Catalog::default(),
            is_journal_current: true,
            charge: MemoryCharge::new(Account::Search, 0),
        }
    }
}

impl fmt::Debug for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.indexes.summary().fmt(f)
    }
}

/// Returns the bytes that queries and cursors may hold in addition to `maxmemory`.
pub(crate) fn query_memory(params: &Params) -> usize {
    let share = if params.maxmemory == 0 {
        u64::MAX
    } else {
        (params.maxmemory / 4).max(32 << 20)
    };
    params.search_query_memory.min(share) as usize
}

fn has_catalog(view: &ClusterView) -> bool {
    view.topology.defines_search_indexes()
}

fn slots(view: &ClusterView) -> Option<&SlotSet> {
    view.own_shard().map(|it| &it.slots)
}

impl Search {
    pub(crate) fn add(&mut self, task: Task, owner: Owner, ack_epoch: Option<u64>) {
        self.jobs.push_back(Job {
            task,
            owner,
            ack_epoch,
        });
        self.indexes.wake();
    }

    /// Whether the Raft log defines the indexes. It does from a cluster's first index on.
    pub(crate) fn follows_raft(&self) -> bool {
        self.view
            .as_ref()
            .is_some_and(|it| has_catalog(&it.borrow()))
    }

    /// Returns the update that stores a catalog in the Raft log.
    pub(crate) fn update_for(&self, catalog: &Catalog, stored: &Settings) -> SettingsUpdate {
        let known = if self.follows_raft() {
            self.indexes.catalog()
        } else {
            &Catalog::default()
        };
        update_for(catalog, known, stored)
    }

    /// Returns the update that drops everything from the Raft log.
    pub(crate) fn update_for_flush(&self, stored: &Settings) -> SettingsUpdate {
        self.update_for(&Catalog::default(), stored)
    }

    pub(crate) fn update_from_journal(&self, stored: &Settings) -> SettingsUpdate {
        self.update_for(&self.journalled, stored)
    }

    /// Returns the definitions for a snapshot.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.indexes.catalog().encode()
    }

    /// Adopts the definitions of a loaded dataset, which `RdbImport` has checked.
    pub(crate) fn replace(&mut self, encoded: &[u8]) {
        let mut loaded = Catalog::default();
        loaded
            .load(encoded)
            .expect("the definitions were checked when they were read");
        (self.journalled, self.is_journal_current) = (loaded.clone(), false);
        if !self.follows_raft() {
            self.indexes.replace_catalog(loaded);
        }
    }

    /// Applies a command from the AOF or the replication stream.
    pub(crate) fn replay(&mut self, command: &Command) -> Result<(), Error> {
        if self.view.is_some() {
            // A snapshot can be ahead of the journal, so a command may refer to an index that is gone.
            let _ = self.journalled.apply(command, Source::Replay);
            self.is_journal_current = false;
        }
        match self.follows_raft() {
            true => Ok(()),
            false => self.indexes.apply(command, Source::Replay),
        }
    }

    /// Returns the commands that bring the journal up to date with the Raft log.
    pub(crate) fn take_unjournalled(&mut self) -> Vec<Command> {
        if !self.follows_raft() || std::mem::replace(&mut self.is_journal_current, true) {
            return Vec::new();
        }
        let current = self.indexes.catalog();
        current.commands_since(&std::mem::replace(&mut self.journalled, current.clone()))
    }

    /// Updates the memory accounts after a turn, and passes on what should be freed on another thread.
    pub(crate) fn settle(
        &mut self,
        discard: impl Fn((Box<dyn std::any::Any + Send>, MemoryCharge)),
    ) {
        for (value, bytes) in self.indexes.take_garbage() {
            discard((value, MemoryCharge::new(Account::Search, bytes)));
        }
        self.charge.set(self.indexes.query_memory());
    }

    /// Drops all indexes, except in a cluster.
    pub(crate) fn flush(&mut self) {
        self.replace(&[]);
    }

    /// Adopts the definitions and the slots of a view in cluster mode.
    pub(crate) fn follow(&mut self, view: &Arc<ClusterView>) {
        let before = self.view.as_ref().map(|it| it.replace(view.clone()));
        self.view
            .get_or_insert_with(|| Rc::new(view.clone().into()));
        let before = before.as_deref();
        let home = |view: &ClusterView| view.topology.databases().homes().get(0);
        if before.is_none_or(|it| (slots(it), home(it)) != (slots(view), home(view))) {
            let (owned, home) = (slots(view).cloned().unwrap_or_default(), home(view));
            self.jobs.retain(|it| !matches!(it.owner, Owner::Shard(_)));
            self.indexes.set_scope(Rc::new(move |key| {
                owned.contains(home.unwrap_or_else(|| Slot::of(key)))
            }));
        }
        let settings = view.topology.settings();
        if (has_catalog(view) || before.is_some_and(has_catalog))
            && before.is_none_or(|it| it.topology.settings() != settings)
        {
            let earlier = before
                .filter(|view| has_catalog(view))
                .map(|view| (&**view.topology.settings(), self.indexes.catalog()));
            self.indexes.replace_catalog(catalog_of(settings, earlier));
            self.is_journal_current = false;
        }
    }
}
