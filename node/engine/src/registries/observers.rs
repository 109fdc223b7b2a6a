//! The one point that every change to a key passes: [`ClientRegistries::observe`].

use std::ops::Range;

use almandine_datatypes::Changes;
use almandine_datatypes::Origin;
use almandine_search::Prefixes;
use almandine_storage::Databases;

use super::local_ttls::LocalTtls;
use super::search::Search;
use super::watch::KeyState;
use super::{ClientRegistries, Outgoing, Tracking, Watches};
use crate::clients::Clients;

/// Database index and key.
type Key = (usize, Vec<u8>);

/// A change that has been applied to the databases.
pub(crate) enum KeyChange<'a> {
    /// A key was written, deleted, expired or evicted. `writer` is the client that requested it, if any.
    Key {
        key: &'a Key,
        writer: Option<u64>,
    },
    /// A slot migration wrote a key, which is still hidden from clients.
    Imported(&'a Key),
    Emptied(Range<usize>),
    Swapped {
        dbs: [usize; 2],
        now_ms: i64,
    },
    /// All databases were loaded from files or from a primary.
    Replaced,
    /// DEBUG RELOAD read the same dataset back.
    Reloaded,
}

/// What an observer may use.
pub(crate) struct Context<'a> {
    dbs: &'a Databases,
    clients: &'a Clients,
    outgoing: &'a mut Outgoing,
}

/// Lets the partitions of a round drop the keys that no observer needs.
pub(crate) trait KeyFilter: Sync {
    fn covers(&self, key: &Key) -> bool;
}

trait KeyObserver {
    /// Changed keys are collected only while some observer is active.
    fn is_active(&self) -> bool;

    fn filter(&self) -> &dyn KeyFilter;

    fn observe(&mut self, change: &KeyChange<'_>, context: &mut Context<'_>);
}

macro_rules! observers {
    ($($field:ident),+) => {
        impl ClientRegistries {
            #[inline]
            pub(crate) fn needs_touched_keys(&self) -> bool {
                $(self.$field.is_active())||+
            }

            pub(crate) fn key_filters(&self) -> impl Iterator<Item = &dyn KeyFilter> {
                [$(&self.$field as &dyn KeyObserver),+].into_iter().filter(|it| it.is_active()).map(|it| it.filter())
            }

            pub(crate) fn observe(&mut self, change: &KeyChange<'_>, dbs: &Databases, clients: &Clients) {
                let context = &mut Context { dbs, clients, outgoing: &mut self.outgoing };
                $(self.$field.observe(change, context);)+
            }
        }
    };
}

observers!(tracking, local_ttls, watches, search);

impl ClientRegistries {
    /// Drains the changed keys into the observers.
    pub(crate) fn signal_touched_keys(
        &mut self,
        changes: &mut Changes,
        origin: Origin,
        dbs: &Databases,
        clients: &Clients,
    ) {
        let mut unrequested = changes.unrequested.drain(..).peekable();
        for (i, ref key) in changes.touched.drain(..).enumerate() {
            let is_requested = unrequested.next_if_eq(&i).is_none();
            let writer = self.outgoing.current_client().filter(|_| is_requested);
            match origin {
                Origin::Migration => self.observe(&KeyChange::Imported(key), dbs, clients),
                _ => self.observe(&KeyChange::Key { key, writer }, dbs, clients),
            }
        }
    }
}

impl KeyFilter for Tracking {
    fn covers(&self, (_, key): &Key) -> bool {
        self.tracks(key)
    }
}

impl KeyObserver for Tracking {
    fn is_active(&self) -> bool {
        !self.is_empty()
    }

    fn filter(&self) -> &dyn KeyFilter {
        self
    }

    fn observe(&mut self, change: &KeyChange<'_>, it: &mut Context<'_>) {
        match *change {
            KeyChange::Key { key, writer } => {
                self.changed((key.0, &key.1), writer, it.clients, it.outgoing)
            }
            KeyChange::Emptied(_) | KeyChange::Replaced | KeyChange::Reloaded => {
                self.flushed(it.clients, it.outgoing)
            }
            // As in Redis, tracking does not distinguish databases.
            KeyChange::Swapped { .. } | KeyChange::Imported(_) => {}
        }
    }
}

impl KeyFilter for LocalTtls {
    fn covers(&self, _: &Key) -> bool {
        true
    }
}

impl KeyObserver for LocalTtls {
    fn filter(&self) -> &dyn KeyFilter {
        self
    }

    fn is_active(&self) -> bool {
        self.is_recording || !self.is_empty()
    }

    fn observe(&mut self, change: &KeyChange<'_>, it: &mut Context<'_>) {
        match change {
            KeyChange::Key { key, .. } | KeyChange::Imported(key) => {
                self.changed(it.dbs, key.0, &key.1)
            }
            KeyChange::Emptied(dbs) => dbs.clone().for_each(|db| self.clear_db(db)),
            KeyChange::Swapped { dbs, .. } => self.swap(dbs[0], dbs[1]),
            KeyChange::Replaced => self.clear(),
            KeyChange::Reloaded => {}
        }
    }
}

impl KeyFilter for Watches {
    fn covers(&self, key: &Key) -> bool {
        self.contains(key)
    }
}

impl KeyObserver for Watches {
    fn is_active(&self) -> bool {
        !self.is_empty()
    }

    fn filter(&self) -> &dyn KeyFilter {
        self
    }

    fn observe(&mut self, change: &KeyChange<'_>, it: &mut Context<'_>) {
        let (dbs, state) = match *change {
            KeyChange::Key { key, .. } => {
                return self.touch(key, || {
                    it.dbs[key.0].tables.stored_expire_at(&key.1).is_none()
                });
            }
            KeyChange::Swapped { dbs, now_ms } => {
                let swap = |db| self.replace_db(db, |key| KeyState::of(&it.dbs[db], key, now_ms));
                return dbs.into_iter().for_each(swap);
            }
            KeyChange::Imported(_) => return,
            KeyChange::Emptied(ref dbs) => (dbs.clone(), KeyState::Missing),
            // Any key may have been written and deleted in a part of the stream that was skipped.
            KeyChange::Replaced | KeyChange::Reloaded => (0..it.dbs.count(), KeyState::Live),
        };
        dbs.for_each(|db| self.replace_db(db, |_| state));
    }
}

impl KeyFilter for Prefixes {
    fn covers(&self, (db, key): &Key) -> bool {
        *db == 0 && self.matching(key).next().is_some()
    }
}

impl KeyObserver for Search {
    fn is_active(&self) -> bool {
        !self.indexes.catalog().is_empty()
    }

    fn filter(&self) -> &dyn KeyFilter {
        self.indexes.prefixes()
    }

    fn observe(&mut self, change: &KeyChange<'_>, it: &mut Context<'_>) {
        match change {
            KeyChange::Key { key: (0, key), .. } | KeyChange::Imported((0, key)) => {
                self.indexes.key_changed(key, &it.dbs[0])
            }
            KeyChange::Emptied(Range { start: 0, .. }) => {
                self.flush();
                self.indexes.rebuild();
            }
            KeyChange::Swapped {
                dbs: [0, _] | [_, 0],
                ..
            }
            | KeyChange::Replaced
            | KeyChange::Reloaded => self.indexes.rebuild(),
            KeyChange::Key { .. }
            | KeyChange::Imported(_)
            | KeyChange::Emptied(_)
            | KeyChange::Swapped { .. } => {}
        }
    }
}
