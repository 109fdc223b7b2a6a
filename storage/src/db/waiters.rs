//! Tracks the keys that blocked clients wait for, and signals them as ready.

use std::mem;

use foldhash::HashMap;

use super::Db;

/// Waiter counts for one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Waiters {
    /// Clients waiting for the key to be created or modified.
    count: usize,
    /// How many of those clients also wake when it is deleted.
    on_delete: usize,
}

/// The keys of a database that blocked clients wait for. Unlike the database, threads can share it.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedKeys<'a>(&'a HashMap<Vec<u8>, Waiters>);

impl AwaitedKeys<'_> {
    #[inline]
    pub fn contains(self, key: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains_key(key)
    }
}

impl Db {
    pub fn awaited_keys(&self) -> AwaitedKeys<'_> {
        AwaitedKeys(&self.waiting)
    }

    /// Registers a waiter for `key`. Pair each call with [`Db::remove_waiter`].
    pub fn add_waiter(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().count += 1;
    }

    /// Undoes one [`Db::add_waiter`].
    pub fn remove_waiter(&mut self, key: &[u8]) {
        if let Some(waiters) = self.waiting.get_mut(key) {
            waiters.count -= 1;
            if waiters.count == 0 {
                self.waiting.remove(key);
            }
        }
    }

    /// Makes an existing waiter also wake when `key` is deleted. Undo with [`Db::remove_delete_waiter`] before
    /// [`Db::remove_waiter`].
    pub fn add_delete_waiter(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().on_delete += 1;
    }

    /// Undoes one [`Db::add_delete_waiter`].
    pub fn remove_delete_waiter(&mut self, key: &[u8]) {
        if let Some(waiters) = self.waiting.get_mut(key) {
            waiters.on_delete -= 1;
        }
    }

    pub fn has_delete_waiters(&self, key: &[u8]) -> bool {
        let waiters = self.waiting.get(key);
        waiters.is_some_and(|waiters| waiters.on_delete > 0)
    }

    /// Returns the keys signalled as ready since the last call, in order. Includes deleted keys that have delete
    /// waiters.
    pub fn drain_ready(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.ready)
    }

    /// Signals that `key` changed in a way that may unblock its waiters.
    #[inline]
    pub fn signal_key_ready(&mut self, key: &[u8]) {
        self.signal_ready(key);
    }

    #[inline]
    pub(super) fn signal_ready(&mut self, key: &[u8]) {
        if !self.waiting.is_empty() && self.waiting.contains_key(key) {
            self.ready.push(key.to_vec());
        }
    }

    /// Like [`Db::signal_ready`], for a newly created key.
    #[inline]
    pub(super) fn signal_created(&mut self, key: &[u8]) {
        if self.tracks_created {
            self.created.push(key.to_vec());
        }
        self.signal_ready(key);
    }

    /// Returns the keys created since the last call, if enabled by [`crate::Databases::set_tracks_created`].
    pub fn drain_created(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.created)
    }

    #[inline]
    pub(super) fn signal_deleted(&mut self, key: &[u8]) {
        if !self.waiting.is_empty() && self.has_delete_waiters(key) {
            self.ready.push(key.to_vec());
        }
    }

    /// Signals all delete waiters after a bulk removal.
    pub(super) fn signal_flushed(&mut self) {
        let keys = self.waiting.iter();
        let keys = keys.filter(|(_, waiters)| waiters.on_delete > 0);
        self.ready.extend(keys.map(|(key, _)| key.clone()));
    }

    /// Signals all waiters whose key exists, and all delete waiters.
    pub(super) fn signal_all(&mut self) {
        let keys = self.waiting.iter();
        let keys =
            keys.filter(|(key, waiters)| waiters.on_delete > 0 || self.tables.get(key).is_some());
        self.ready.extend(keys.map(|(key, _)| key.clone()));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Access, Databases, Layout, Ttl};

    #[test]
    fn deletion_signals_only_delete_waiters() {
        let mut dbs = Databases::new(1, Layout::ByHash, 1);
        dbs.set_now(5, Access::default());
        let db = &mut dbs[0];
        let delete: [fn(&mut crate::Db); 5] = [
            |db| assert!(db.delete(b"k")),
            |db| assert!(db.remove(b"k").is_some()),
            |db| assert!(db.take(b"k").is_some()),
            |db| drop(db.take_all()),
            |db| {
                db.set_expire_at(b"k", Some(1));
                assert!(!db.contains(b"k"));
            },
        ];
        for delete in delete {
            db.set_string(b"k", b"v", Ttl::Clear);
            db.add_waiter(b"k");
            delete(db);
            assert!(db.drain_ready().is_empty());
            db.set_string(b"k", b"v", Ttl::Clear);
            assert_eq!(db.drain_ready(), [b"k".to_vec()]);
            db.add_delete_waiter(b"k");
            delete(db);
            assert_eq!(db.drain_ready(), [b"k".to_vec()]);
            assert!(db.has_delete_waiters(b"k"));
            db.remove_delete_waiter(b"k");
            db.remove_waiter(b"k");
            assert!(!db.has_delete_waiters(b"k") && db.waiting.is_empty());
        }
    }
}
