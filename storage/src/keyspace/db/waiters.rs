//! Tracks the keys that blocked clients wait for, and signals them as ready.

use std::mem;

use foldhash::HashMap;

use super::{Entry, Tables};

/// Waiter counts for one key.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    /// Clients waiting for the key to be created or modified.
    count: usize,
    /// How many of those clients also wake when it is deleted.
    on_delete: usize,
}

/// The keys that blocked clients wait for. Unlike the database, threads can share it.
#[derive(Debug, Default)]
pub struct Waiters {
    waiting: HashMap<Vec<u8>, Counts>,
    /// Keys whose blocked clients must be woken.
    ready: Vec<Vec<u8>>,
}

impl Waiters {
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        !self.waiting.is_empty() && self.waiting.contains_key(key)
    }

    /// Registers a waiter for `key`. Pair each call with [`Waiters::remove`].
    pub fn add(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().count += 1;
    }

    /// Undoes one [`Waiters::add`].
    pub fn remove(&mut self, key: &[u8]) {
        if let Some(waiters) = self.waiting.get_mut(key) {
            waiters.count -= 1;
            if waiters.count == 0 {
                self.waiting.remove(key);
            }
        }
    }

    /// Makes an existing waiter also wake when `key` is deleted. Undo with [`Waiters::remove_delete_waiter`] before
    /// [`Waiters::remove`].
    pub fn add_delete_waiter(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().on_delete += 1;
    }

    /// Undoes one [`Waiters::add_delete_waiter`].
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
    pub fn signal_ready(&mut self, key: &[u8]) {
        if self.contains(key) {
            self.ready.push(key.to_vec());
        }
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
    pub(super) fn signal_all(&mut self, tables: &Tables<Entry>) {
        let keys = self.waiting.iter();
        let keys = keys.filter(|(key, waiters)| waiters.on_delete > 0 || tables.get(key).is_some());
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
            db.waiters.add(b"k");
            delete(db);
            assert!(db.waiters.drain_ready().is_empty());
            db.set_string(b"k", b"v", Ttl::Clear);
            assert_eq!(db.waiters.drain_ready(), [b"k".to_vec()]);
            db.waiters.add_delete_waiter(b"k");
            delete(db);
            assert_eq!(db.waiters.drain_ready(), [b"k".to_vec()]);
            assert!(db.waiters.has_delete_waiters(b"k"));
            db.waiters.remove_delete_waiter(b"k");
            db.waiters.remove(b"k");
            assert!(!db.waiters.has_delete_waiters(b"k") && db.waiters.waiting.is_empty());
        }
    }
}
