//! Tracks the keys that blocked clients wait for, and signals them as ready.

use std::mem;

use super::Db;

/// Waiter counts for one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Waiting {
    /// Clients waiting for the key to be created or modified.
    count: usize,
    /// How many of those clients also wake when it is deleted.
    for_loss: usize,
}

impl Db {
    /// Registers a waiter for `key`. Pair each call with [`Db::remove_waiter`].
    pub fn wait_for(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().count += 1;
    }

    /// Undoes one [`Db::add_waiter`].
    pub fn wait_no_more(&mut self, key: &[u8]) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.count -= 1;
            if waiting.count == 0 {
                self.waiting.remove(key);
            }
        }
    }

    /// Makes an existing waiter also wake when `key` is deleted. Undo with [`Db::remove_delete_waiter`] before
    /// [`Db::remove_waiter`].
    pub fn wait_for_loss(&mut self, key: &[u8]) {
        self.waiting.entry(key.to_vec()).or_default().for_loss += 1;
    }

    /// Undoes one [`Db::add_delete_waiter`].
    pub fn bear_loss(&mut self, key: &[u8]) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.for_loss -= 1;
        }
    }

    pub fn would_miss(&self, key: &[u8]) -> bool {
        let waiting = self.waiting.get(key);
        waiting.is_some_and(|waiting| waiting.for_loss > 0)
    }

    /// Returns the keys signalled as ready since the last call, in order. Includes deleted keys that have delete
    /// waiters.
    pub fn drain_ready(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.ready)
    }

    /// Signals that `key` changed in a way that may unblock its waiters.
    #[inline]
    pub fn announce_change(&mut self, key: &[u8]) {
        self.announce(key);
    }

    #[inline]
    pub(super) fn announce(&mut self, key: &[u8]) {
        if !self.waiting.is_empty() && self.waiting.contains_key(key) {
            self.ready.push(key.to_vec());
        }
    }

    /// Like [`Db::signal_ready`], for a newly created key.
    #[inline]
    pub(super) fn announce_new(&mut self, key: &[u8]) {
        if self.tells_made {
            self.made.push(key.to_vec());
        }
        self.announce(key);
    }

    /// Returns the keys created since the last call, if enabled by [`crate::Databases::set_tracks_created`].
    pub fn drain_made(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.made)
    }

    #[inline]
    pub(super) fn announce_loss(&mut self, key: &[u8]) {
        if !self.waiting.is_empty() && self.would_miss(key) {
            self.ready.push(key.to_vec());
        }
    }

    /// Signals all delete waiters after a bulk removal.
    pub(super) fn announce_losses(&mut self) {
        let keys = self.waiting.iter();
        let keys = keys.filter(|(_, waiting)| waiting.for_loss > 0);
        self.ready.extend(keys.map(|(key, _)| key.clone()));
    }

    /// Signals all waiters whose key exists, and all delete waiters.
    pub(super) fn announce_all(&mut self) {
        let keys = self.waiting.iter();
        let keys =
            keys.filter(|(key, waiting)| waiting.for_loss > 0 || self.tables.get(key).is_some());
        self.ready.extend(keys.map(|(key, _)| key.clone()));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Access, Databases, Layout, Ttl};

    #[test]
    fn only_those_who_want_to_know_are_told_that_a_key_has_gone() {
        let mut dbs = Databases::new(1, Layout::Whole, 1);
        dbs.set_now(5, Access::default());
        let db = &mut dbs[0];
        let lose: [fn(&mut crate::Db); 5] = [
            |db| assert!(db.delete(b"k")),
            |db| assert!(db.remove(b"k").is_some()),
            |db| assert!(db.take(b"k").is_some()),
            |db| drop(db.take_all()),
            |db| {
                db.set_expire_at(b"k", Some(1));
                assert!(!db.contains(b"k"));
            },
        ];
        for lose in lose {
            db.set_string(b"k", b"v", Ttl::Clear);
            db.wait_for(b"k");
            lose(db);
            assert!(db.drain_ready().is_empty());
            db.set_string(b"k", b"v", Ttl::Clear);
            assert_eq!(db.drain_ready(), [b"k".to_vec()]);
            db.wait_for_loss(b"k");
            lose(db);
            assert_eq!(db.drain_ready(), [b"k".to_vec()]);
            assert!(db.would_miss(b"k"));
            db.bear_loss(b"k");
            db.wait_no_more(b"k");
            assert!(!db.would_miss(b"k") && db.waiting.is_empty());
        }
    }
}
