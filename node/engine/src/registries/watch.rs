//! WATCH: which clients watch which keys, and whose transaction must fail.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem;

use almandine_storage::{Databases, Db};

use super::ENTRY_MEMORY;

/// Database index and key.
type Key = (usize, Vec<u8>);

/// The state of a key, as seen without removing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyState {
    Missing,
    Live,
    /// Past its expiry time, but not removed yet.
    Expired,
}

impl KeyState {
    pub fn of(db: &Db, key: &[u8], now_ms: i64) -> KeyState {
        match db.tables.stored_expire_at(key) {
            None => KeyState::Missing,
            Some(Some(at)) if at <= now_ms => KeyState::Expired,
            Some(_) => KeyState::Live,
        }
    }
}

/// The watched keys of a command thread.
#[derive(Debug, Default)]
pub struct Watches {
    /// The watching clients, each with the state in which it has seen the key.
    by_key: HashMap<Key, HashMap<u64, KeyState>>,
    by_client: HashMap<u64, Watcher>,
}

#[derive(Debug, Default)]
struct Watcher {
    keys: Vec<Key>,
    memory: usize,
    /// One of the keys has changed.
    is_dirty: bool,
}

impl Watches {
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    /// Number of clients that watch keys, and of different keys that are watched.
    pub fn counts(&self) -> (usize, usize) {
        (self.by_client.len(), self.by_key.len())
    }

    /// Adds a watch. Returns the number of keys that `client` now watches, and the bytes that they take.
    pub fn watch(&mut self, client: u64, db: usize, key: &[u8], state: KeyState) -> (usize, usize) {
        let watcher = self.by_client.entry(client).or_default();
        let clients = self.by_key.entry((db, key.to_vec())).or_default();
        if let Entry::Vacant(entry) = clients.entry(client) {
            entry.insert(state);
            watcher.keys.push((db, key.to_vec()));
            watcher.memory += ENTRY_MEMORY + 2 * key.len();
        }
        (watcher.keys.len(), watcher.memory)
    }

    /// Makes the next EXEC of `client` fail.
    pub fn invalidate(&mut self, client: u64) {
        self.by_client.entry(client).or_default().is_dirty = true;
    }

    /// Makes the next EXEC fail for the clients that watch a key which `matches`.
    pub fn invalidate_keys(&mut self, matches: impl Fn(usize, &[u8]) -> bool) {
        for watcher in self.by_client.values_mut() {
            watcher.is_dirty |= watcher.keys.iter().any(|(db, key)| matches(*db, key));
        }
    }

    /// Removes all watches of `client` and returns whether any of its keys had changed.
    pub fn unwatch(&mut self, client: u64) -> bool {
        let Some(watcher) = self.by_client.remove(&client) else {
            return false;
        };
        for key in &watcher.keys {
            if let Some(clients) = self.by_key.get_mut(key) {
                clients.remove(&client);
                if clients.is_empty() {
                    self.by_key.remove(key);
                }
            }
        }
        watcher.is_dirty
    }

    /// Marks the watchers of a changed key as dirty. Removing a key that had expired before WATCH is not a change.
    pub fn touch(&mut self, key: &Key, is_removed: impl Fn() -> bool) {
        for (client, seen) in self.by_key.get_mut(key).into_iter().flatten() {
            if *seen == KeyState::Expired && is_removed() {
                *seen = KeyState::Missing;
            } else if let Some(watcher) = self.by_client.get_mut(client) {
                watcher.is_dirty = true;
            }
        }
    }

    /// Updates the watches of `db` when its contents are replaced; `new_state` describes a key afterwards. A watch
    /// survives only if its key was absent and still is.
    pub fn replace_db(&mut self, db: usize, new_state: impl Fn(&[u8]) -> KeyState) {
        for ((_, key), clients) in self.by_key.iter_mut().filter(|(key, _)| key.0 == db) {
            let state = new_state(key);
            for (client, seen) in clients {
                let was_live = mem::replace(seen, state) == KeyState::Live;
                if let Some(watcher) = self.by_client.get_mut(client) {
                    watcher.is_dirty |= was_live || state == KeyState::Live;
                }
            }
        }
    }

    /// Whether a key has expired since `client` started to watch it, without having been removed.
    pub fn has_expired(&self, client: u64, dbs: &Databases, now_ms: i64) -> bool {
        let watcher = self.by_client.get(&client);
        watcher.iter().flat_map(|watcher| &watcher.keys).any(|key| {
            let seen = self
                .by_key
                .get(key)
                .and_then(|clients| clients.get(&client));
            seen == Some(&KeyState::Live)
                && KeyState::of(&dbs[key.0], &key.1, now_ms) == KeyState::Expired
        })
    }
}
