//! Client-side caching (CLIENT TRACKING): records which clients have read which keys and sends invalidations.
//!
//! ```text
//!   reads ──▶ readers: key ──▶ clients ──┐ each is notified once, then removed
//!   writes, expiry, eviction, flushes ───┤
//!             prefixes ──▶ clients ──────┘ notified at the end of the batch, all keys in one message (BCAST)
//! ```
//! As in Redis, keys are tracked without regard to the database. Invalidations caused by a client's own write follow
//! its reply.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use almandine_acl::Accounts;
use almandine_protocol::{Reply, Version};

use super::{ENTRY_MEMORY, Outgoing};
use crate::clients::{Client, Clients};

/// The invalidation channel for RESP2 clients.
pub(crate) const CHANNEL: &[u8] = almandine_forwarding::state::INVALIDATIONS;

/// The clients of a command thread that track keys.
#[derive(Debug, Default)]
pub struct Tracking {
    trackers: HashMap<u64, Tracker>,
    readers: BTreeMap<Vec<u8>, HashSet<u64>>,
    /// Number of (key, client) pairs in `readers`.
    items: usize,
    /// The key most recently evicted from the table; eviction resumes after it.
    last_evicted: Vec<u8>,
    prefixes: BTreeMap<Vec<u8>, Broadcast>,
    /// The prefixes with pending BCAST invalidations.
    pending_prefixes: BTreeSet<Vec<u8>>,
}

/// A client that tracks keys.
#[derive(Debug)]
pub struct Tracker {
    client: Arc<Client>,
    /// The client that receives the invalidations instead.
    pub redirect: Option<u64>,
    /// NOLOOP: skip invalidations for the client's own writes.
    pub no_loop: bool,
    /// The redirect target has disconnected.
    pub is_redirect_broken: bool,
    /// BCAST.
    pub broadcast: bool,
    pub prefixes: BTreeSet<Vec<u8>>,
}

#[derive(Debug, Default)]
struct Broadcast {
    listeners: BTreeSet<u64>,
    /// Changed keys with their databases, and the last client that wrote each.
    keys: BTreeMap<(Vec<u8>, usize), Option<u64>>,
}

/// Options of CLIENT TRACKING ON.
#[derive(Debug, Default)]
pub struct Options {
    /// REDIRECT
    pub redirect: Option<u64>,
    /// BCAST
    pub broadcast: bool,
    /// NOLOOP
    pub no_loop: bool,
    /// PREFIX
    pub prefixes: Vec<Vec<u8>>,
}

impl Tracking {
    pub fn is_empty(&self) -> bool {
        self.trackers.is_empty()
    }

    pub fn client_count(&self) -> usize {
        self.trackers.len()
    }

    /// Returns the number of tracked keys, (key, client) pairs and prefixes.
    pub fn counts(&self) -> (usize, usize, usize) {
        (self.readers.len(), self.items, self.prefixes.len())
    }

    pub fn get(&self, client: u64) -> Option<&Tracker> {
        self.trackers.get(&client)
    }

    /// Enables tracking for `client`. New prefixes are added to its existing ones.
    pub fn enable(&mut self, client: &Arc<Client>, options: Options) {
        let tracker = self.trackers.entry(client.id).or_insert_with(|| Tracker {
            client: client.clone(),
            redirect: None,
            no_loop: false,
            is_redirect_broken: false,
            broadcast: false,
            prefixes: BTreeSet::new(),
        });
        tracker.redirect = options.redirect;
        tracker.no_loop = options.no_loop;
        tracker.broadcast = options.broadcast;
        tracker.is_redirect_broken = false;
        let all = options.broadcast && options.prefixes.is_empty();
        for prefix in options.prefixes.into_iter().chain(all.then(Vec::new)) {
            tracker.prefixes.insert(prefix.clone());
            let broadcast = self.prefixes.entry(prefix).or_default();
            broadcast.listeners.insert(client.id);
        }
        tracker.update_profile();
    }

    /// Disables tracking for `client`.
    pub fn disable(&mut self, client: u64) {
        let Some(tracker) = self.trackers.remove(&client) else {
            return;
        };
        tracker.client.profile().tracking = None;
        for prefix in &tracker.prefixes {
            if let Some(broadcast) = self.prefixes.get_mut(prefix) {
                broadcast.listeners.remove(&client);
                if broadcast.listeners.is_empty() {
                    self.prefixes.remove(prefix);
                }
            }
        }
        if self.trackers.is_empty() {
            *self = Tracking::default();
        }
    }

    /// Records that `client` has read `key`.
    pub fn track(&mut self, client: u64, key: &[u8]) {
        let is_new = match self.readers.get_mut(key) {
            Some(readers) => readers.insert(client),
            None => {
                self.readers.insert(key.to_vec(), HashSet::from([client]));
                true
            }
        };
        self.items += usize::from(is_new);
    }

    /// Whether a change to `key` concerns any client.
    pub fn tracks(&self, key: &[u8]) -> bool {
        self.readers.contains_key(key) || self.prefixes_of(key).next().is_some()
    }

    /// Returns the BCAST prefixes that `key` starts with, longest first.
    fn prefixes_of<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = &'k [u8]> {
        let mut longest = Some(key);
        std::iter::from_fn(move || {
            loop {
                let up_to = (Bound::Unbounded, Bound::Included(longest?));
                let (below, _) = self.prefixes.range::<[u8], _>(up_to).next_back()?;
                let shared = below.iter().zip(key).take_while(|(a, b)| a == b).count();
                if shared == below.len() {
                    longest = shared.checked_sub(1).map(|length| &key[..length]);
                    return Some(&key[..shared]);
                }
                // A longer prefix of the key would lie between `below` and the bound.
                longest = Some(&key[..shared]);
            }
        })
    }

    /// Invalidates a key that was modified or deleted. `writer` is the client that requested the change, if any.
    pub fn changed(
        &mut self,
        (db, key): (usize, &[u8]),
        writer: Option<u64>,
        clients: &Clients,
        outgoing: &mut Outgoing,
    ) {
        for prefix in Vec::from_iter(self.prefixes_of(key)) {
            if let Some(broadcast) = self.prefixes.get_mut(prefix) {
                if broadcast.keys.is_empty() {
                    self.pending_prefixes.insert(prefix.to_vec());
                }
                broadcast.keys.insert((key.to_vec(), db), writer);
            }
        }
        self.invalidate(key, writer, clients, outgoing);
    }

    fn invalidate(
        &mut self,
        key: &[u8],
        writer: Option<u64>,
        clients: &Clients,
        outgoing: &mut Outgoing,
    ) {
        let Some(readers) = self.readers.remove(key) else {
            return;
        };
        self.items -= readers.len();
        for reader in readers {
            if let Some(tracker) = self.trackers.get_mut(&reader)
                && !tracker.broadcast
                && !(tracker.no_loop && writer == Some(reader))
            {
                tracker.send_invalidation(&[key], clients, outgoing);
            }
        }
    }

    /// Invalidates all keys of one client.
    pub fn flush_client(&mut self, client: u64, clients: &Clients, outgoing: &mut Outgoing) {
        if let Some(tracker) = self.trackers.get_mut(&client) {
            tracker.send(clients, outgoing, |reply| reply.null());
        }
    }

    /// Invalidates all keys after a flush.
    pub fn flushed(&mut self, clients: &Clients, outgoing: &mut Outgoing) {
        for tracker in self.trackers.values_mut() {
            tracker.send(clients, outgoing, |reply| reply.null());
        }
        self.readers.clear();
        self.items = 0;
    }

    /// Invalidates keys until at most `max_keys` are tracked. 0 means no limit.
    pub fn evict_to_limit(&mut self, max_keys: u64, clients: &Clients, outgoing: &mut Outgoing) {
        while max_keys > 0 && self.readers.len() as u64 > max_keys {
            let after = (Bound::Excluded(&self.last_evicted), Bound::Unbounded);
            let next = self.readers.range::<Vec<u8>, _>(after).next();
            let Some((key, _)) = next.or_else(|| self.readers.first_key_value()) else {
                return;
            };
            let key = key.clone();
            self.invalidate(&key, None, clients, outgoing);
            self.last_evicted = key;
        }
    }

    /// Sends pending BCAST invalidations at the end of a batch. Each client gets only the keys that its user may read.
    pub fn broadcast(&mut self, accounts: &Accounts, clients: &Clients, outgoing: &mut Outgoing) {
        if self.pending_prefixes.is_empty() {
            return;
        }
        let acl = accounts.acl();
        for prefix in mem::take(&mut self.pending_prefixes) {
            let Some(broadcast) = self.prefixes.get_mut(&prefix) else {
                continue;
            };
            let keys = mem::take(&mut broadcast.keys);
            for listener in &broadcast.listeners {
                let Some(tracker) = self.trackers.get_mut(listener) else {
                    continue;
                };
                let user = acl.user(&tracker.client.profile().user);
                let should_notify = |db: usize, key: &[u8], writer: Option<u64>| {
                    (!tracker.no_loop || writer != Some(*listener))
                        && user.is_some_and(|user| user.may_read_in(db, key))
                };
                let visible = keys
                    .iter()
                    .filter(|((key, db), writer)| should_notify(*db, key, **writer));
                let mut keys: Vec<&[u8]> = visible.map(|((key, _), _)| key.as_slice()).collect();
                keys.dedup();
                if !keys.is_empty() {
                    tracker.send_invalidation(&keys, clients, outgoing);
                }
            }
        }
    }
}

impl Tracker {
    fn send_invalidation(&mut self, keys: &[&[u8]], clients: &Clients, outgoing: &mut Outgoing) {
        self.send(clients, outgoing, |reply| {
            reply.array(keys.len());
            for key in keys {
                reply.bulk(key);
            }
        });
    }

    fn send(&mut self, clients: &Clients, outgoing: &mut Outgoing, write: impl Fn(&mut Reply<'_>)) {
        let receiver = match self.redirect {
            None => self.client.clone(),
            Some(id) => match clients.get(id) {
                Some(receiver) => receiver,
                None => return self.redirect_broken(id, outgoing),
            },
        };
        let (version, is_subscribed) = {
            let profile = receiver.profile();
            (profile.version(), profile.is_subscribed())
        };
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, version);
        // RESP2 has no push messages outside pub/sub.
        if version == Version::Resp2 && !(self.redirect.is_some() && is_subscribed) {
            return;
        }
        start_invalidation(&mut reply);
        write(&mut reply);
        outgoing.push(&receiver, &bytes);
    }

    /// Marks the redirect as broken and notifies the client if it uses RESP3.
    fn redirect_broken(&mut self, target: u64, outgoing: &mut Outgoing) {
        if !mem::replace(&mut self.is_redirect_broken, true) {
            self.update_profile();
        }
        let version = self.client.profile().version();
        if version == Version::Resp3 {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(&mut bytes, version);
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(target as i64);
            outgoing.push(&self.client, &bytes);
        }
    }

    /// Copies the tracking state to the client's profile, for CLIENT LIST.
    fn update_profile(&self) {
        self.client.profile().tracking = Some(crate::clients::Tracking {
            redirect: self.redirect.unwrap_or(0),
            broadcast: self.broadcast,
            is_redirect_broken: self.is_redirect_broken,
            prefix_memory: self
                .prefixes
                .iter()
                .map(|prefix| ENTRY_MEMORY + 2 * prefix.len())
                .sum(),
        });
    }
}

/// Writes an invalidation up to its keys.
pub(crate) fn start_invalidation(reply: &mut Reply<'_>) {
    match reply.version() {
        Version::Resp3 => {
            reply.push(2);
            reply.bulk(b"invalidate");
        }
        Version::Resp2 => {
            reply.push(3);
            reply.bulk(b"message");
            reply.bulk(CHANNEL);
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn search_finds_every_prefix_of_a_key() {
        let mut rng = Rng::new(1);
        let mut word = || {
            let length = rng.below(6);
            Vec::from_iter((0..length).map(|_| b"abc"[rng.below(3)]))
        };
        for size in 0..1000 {
            let tracking = Tracking {
                prefixes: (0..size % 50)
                    .map(|_| (word(), Broadcast::default()))
                    .collect(),
                ..Tracking::default()
            };
            let key = word();
            let all = tracking.prefixes.keys().rev().map(Vec::as_slice);
            let expected = Vec::from_iter(all.filter(|prefix| key.starts_with(prefix)));
            assert_eq!(Vec::from_iter(tracking.prefixes_of(&key)), expected);
        }
    }
}
