//! Pub/sub subscriptions. Does no I/O: messages are delivered through a closure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use almandine_acl::User;
use almandine_catalog::channels::Kind;
use almandine_forwarding::patterns::PatternIndex;
use almandine_protocol::{Reply, Version};

use super::ENTRY_MEMORY;
use crate::clients::{Client, Payload};

type Name = Arc<[u8]>;
/// By client ID.
type Recipients = BTreeMap<u64, (Arc<Client>, Version)>;

/// All subscriptions of the node.
#[derive(Debug, Default)]
pub struct Subscriptions {
    channels: BTreeMap<Name, Recipients>,
    patterns: BTreeMap<Name, Recipients>,
    /// Has the same names as `patterns`.
    pattern_index: PatternIndex,
    shard_channels: BTreeMap<Name, Recipients>,
    subscribers: HashMap<u64, Subscriber>,
}

#[derive(Debug)]
struct Subscriber {
    client: Arc<Client>,
    channels: Names,
    patterns: Names,
    shard_channels: Names,
}

/// A client's subscriptions and the user that made each, since the client may have re-authenticated.
type Names = BTreeMap<Name, Arc<User>>;

impl Subscriptions {
    /// Adds a subscription and returns whether it is new.
    pub fn subscribe(
        &mut self,
        client: &Arc<Client>,
        user: &Arc<User>,
        version: Version,
        kind: Kind,
        name: &[u8],
    ) -> bool {
        let name: Name = name.into();
        let subscriber = self
            .subscribers
            .entry(client.id)
            .or_insert_with(|| Subscriber {
                client: client.clone(),
                channels: Names::new(),
                patterns: Names::new(),
                shard_channels: Names::new(),
            });
        let names = subscriber.names_mut(kind);
        let is_new = names.insert(name.clone(), user.clone()).is_none();
        if is_new {
            client.profile().subscription_memory += subscription_memory(kind, &name);
        }
        if kind == Kind::Pattern && !self.patterns.contains_key(&name) {
            self.pattern_index.insert(&name);
        }
        let listeners = self.listeners_mut(kind).entry(name).or_default();
        listeners.insert(client.id, (client.clone(), version));
        is_new
    }

    /// Removes a subscription and returns whether it existed.
    pub fn unsubscribe(&mut self, client: u64, kind: Kind, name: &[u8]) -> bool {
        let Some(subscriber) = self.subscribers.get_mut(&client) else {
            return false;
        };
        if subscriber.names_mut(kind).remove(name).is_none() {
            return false;
        }
        subscriber.client.profile().subscription_memory -= subscription_memory(kind, name);
        if subscriber.is_idle() {
            self.subscribers.remove(&client);
        }
        self.remove_listener(client, kind, name);
        true
    }

    /// The names a client has subscribed to.
    pub fn names(&self, client: u64, kind: Kind) -> Vec<Name> {
        self.subscribers
            .get(&client)
            .map(|s| s.names(kind).keys().cloned().collect())
            .unwrap_or_default()
    }

    /// Returns whether `is_allowed` holds for each of the client's subscriptions and the user that made it.
    pub fn all(&self, client: u64, mut is_allowed: impl FnMut(&User, Kind, &[u8]) -> bool) -> bool {
        let subscriber = self.subscribers.get(&client);
        subscriber.is_none_or(|subscriber| {
            let mut kinds = [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter();
            kinds.all(|kind| {
                let mut names = subscriber.names(kind).iter();
                names.all(|(name, user)| is_allowed(user, kind, name))
            })
        })
    }

    /// Returns the client's number of channel, pattern and shard channel subscriptions.
    pub fn counts(&self, client: u64) -> [usize; 3] {
        self.subscribers.get(&client).map_or([0; 3], |s| {
            [s.channels.len(), s.patterns.len(), s.shard_channels.len()]
        })
    }

    /// Updates the RESP version of a client's messages after HELLO.
    pub fn set_version(&mut self, client: u64, version: Version) {
        for kind in [Kind::Channel, Kind::Pattern, Kind::Shard] {
            for name in self.names(client, kind) {
                let listeners = self.listeners_mut(kind).get_mut(&name);
                if let Some(recipient) = listeners.and_then(|it| it.get_mut(&client)) {
                    recipient.1 = version;
                }
            }
        }
    }

    /// Removes all subscriptions of a client, on disconnect or RESET.
    pub fn drop_client(&mut self, client: u64) {
        for kind in [Kind::Channel, Kind::Pattern, Kind::Shard] {
            for name in self.names(client, kind) {
                self.unsubscribe(client, kind, &name);
            }
        }
    }

    /// Delivers a message and returns the number of receivers. `kind` is `Channel` for PUBLISH and `Shard` for
    /// SPUBLISH.
    pub fn publish(
        &self,
        kind: Kind,
        channel: &[u8],
        message: &[u8],
        deliver: &mut dyn FnMut(&Arc<Client>, &Payload),
    ) -> usize {
        let mut receivers = 0;
        if let Some(listeners) = self.listeners(kind).get(channel) {
            receivers += Self::deliver(listeners, deliver, &mut |reply| {
                reply.push(3);
                reply.bulk(kind.message().as_bytes());
                reply.bulk(channel);
                reply.bulk(message);
            });
        }
        if kind == Kind::Channel {
            self.pattern_index.for_each_match(channel, |pattern| {
                receivers += Self::deliver(&self.patterns[pattern], deliver, &mut |reply| {
                    reply.push(4);
                    reply.bulk(Kind::Pattern.message().as_bytes());
                    reply.bulk(pattern);
                    reply.bulk(channel);
                    reply.bulk(message);
                });
            });
        }
        receivers
    }

    /// Unsubscribes and notifies all subscribers of a shard channel that this node no longer serves.
    pub fn close_shard_channel(
        &mut self,
        channel: &[u8],
        deliver: &mut dyn FnMut(&Arc<Client>, &[u8]),
    ) {
        let clients = self.shard_channels.get(channel).cloned();
        for (id, (client, version)) in clients.unwrap_or_default() {
            // Its entry node has subscribed on every shard.
            if client.is_forwarded {
                continue;
            }
            self.unsubscribe(id, Kind::Shard, channel);
            let counts = self.counts(id);
            client.profile().subscriptions = counts;
            let mut bytes = Vec::new();
            let mut reply = Reply::new(&mut bytes, version);
            reply.push(3);
            reply.bulk(b"sunsubscribe");
            reply.bulk(channel);
            reply.length(counts[2]);
            deliver(&client, &bytes);
        }
    }

    /// Returns whether there are no subscribers, in which case keyspace notifications can be skipped.
    pub fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// Returns the channels or shard channels with at least one subscriber, sorted.
    pub fn active(&self, kind: Kind) -> impl Iterator<Item = &[u8]> {
        self.listeners(kind).keys().map(|name| &**name)
    }

    /// Returns the number of subscribers of `name`.
    pub fn listener_count(&self, kind: Kind, name: &[u8]) -> usize {
        self.listeners(kind).get(name).map_or(0, Recipients::len)
    }

    /// Returns the clients with a channel or a pattern, in the order of their IDs.
    pub fn global_subscribers(&self) -> impl Iterator<Item = &Arc<Client>> {
        let listeners = self.channels.values().chain(self.patterns.values());
        let clients = listeners.flatten().map(|(id, (client, _))| (id, client));
        BTreeMap::from_iter(clients).into_values()
    }

    /// Number of distinct patterns.
    pub fn pattern_count(&self) -> usize {
        self.patterns.len()
    }

    /// Number of clients with at least one subscription.
    pub fn subscriber_count(&self) -> usize {
        self.subscribers.len()
    }

    fn deliver(
        recipients: &Recipients,
        deliver: &mut dyn FnMut(&Arc<Client>, &Payload),
        write: &mut dyn FnMut(&mut Reply<'_>),
    ) -> usize {
        let mut encoded: [Option<Payload>; 2] = Default::default();
        for (client, version) in recipients.values() {
            let message =
                encoded[usize::from(*version == Version::Resp3)].get_or_insert_with(|| {
                    let mut bytes = Vec::new();
                    write(&mut Reply::new(&mut bytes, *version));
                    Payload::broadcast(bytes)
                });
            deliver(client, message);
        }
        recipients.len()
    }

    fn listeners(&self, kind: Kind) -> &BTreeMap<Name, Recipients> {
        match kind {
            Kind::Channel => &self.channels,
            Kind::Pattern => &self.patterns,
            Kind::Shard => &self.shard_channels,
        }
    }

    fn listeners_mut(&mut self, kind: Kind) -> &mut BTreeMap<Name, Recipients> {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shard_channels,
        }
    }

    fn remove_listener(&mut self, client: u64, kind: Kind, name: &[u8]) {
        let listeners = self.listeners_mut(kind);
        if let Some(clients) = listeners.get_mut(name) {
            clients.remove(&client);
            if clients.is_empty() {
                listeners.remove(name);
                if kind == Kind::Pattern {
                    self.pattern_index.remove(name);
                }
            }
        }
    }
}

impl Subscriber {
    fn names(&self, kind: Kind) -> &Names {
        match kind {
            Kind::Channel => &self.channels,
            Kind::Pattern => &self.patterns,
            Kind::Shard => &self.shard_channels,
        }
    }

    fn names_mut(&mut self, kind: Kind) -> &mut Names {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shard_channels,
        }
    }

    fn is_idle(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty() && self.shard_channels.is_empty()
    }
}

/// Estimates the bytes of one subscription. The index stores a pattern three more times.
fn subscription_memory(kind: Kind, name: &[u8]) -> usize {
    let copies = if kind == Kind::Pattern { 4 } else { 1 };
    ENTRY_MEMORY + copies * name.len()
}
