//! The pub/sub messages of a Redis or Valkey source.
//!
//! Keyspace channels are subscribed on every shard. An event arrives from one of them, but a PUBLISH to such a channel
//! arrives from all. The copy from the owner of the named key is delivered. Another shard's copy waits: it is dropped
//! once all shards have sent one, and otherwise it is an event of a slot that is moving.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use almandine_catalog::channels::Kind;
use almandine_cluster::id::ShardId;
use almandine_cluster::replication_ids::Id;
use almandine_cluster::slot::Slot;
use almandine_forwarding::state::Subscription;
use almandine_protocol::{Value, decode, number};
use bytes::Bytes;

use crate::Routes;

/// Bounds each list of [`Duplicates`]. Beyond it, a message can be repeated but not lost.
const ARRIVALS_MAX: usize = 1024;

/// Returns the stream that stands for a source. No owner knows it, and all its offsets are 0.
pub(crate) fn source_history() -> Id {
    Id::new(0)
}

pub(crate) struct Message {
    pub(crate) subscription: Subscription,
    pub(crate) channel: Vec<u8>,
    payload: Vec<u8>,
}

impl Message {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Message> {
        let mut words = decode(bytes).ok()??.0.elements()?;
        let kind = [Kind::Channel, Kind::Pattern, Kind::Shard]
            .into_iter()
            .find(|kind| words.first().and_then(Value::bytes) == Some(kind.message().as_bytes()))?;
        let subscription = Subscription::new(kind, words.get(1)?.bytes()?);
        let (Value::Bulk(payload), Value::Bulk(channel)) = (words.pop()?, words.pop()?) else {
            return None;
        };
        Some(Message {
            subscription,
            channel,
            payload,
        })
    }

    /// Returns the key that the message names, if it has the format of an event.
    fn key(&self) -> Option<&[u8]> {
        let (class, rest) = split(&self.channel, b'@')?;
        let (_, name) = split(rest, b':')?;
        match class {
            b"__keyspace" | b"__subkeyspace" => Some(name),
            b"__keyevent" => Some(&self.payload),
            b"__subkeyspaceitem" => Some(split(name, b'\n')?.0),
            b"__subkeyspaceevent" => Some(split(name, b'|')?.1),
            b"__subkeyevent" => {
                let (length, rest) = split(&self.payload, b':')?;
                rest.get(..usize::try_from(number::parse_u64(length)?).ok()?)
            }
            _ => None,
        }
    }
}

fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|&byte| byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

#[derive(Debug)]
struct Arrival {
    shard: ShardId,
    slot: Slot,
    digest: u64,
    expires_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Duplicates {
    delivered: VecDeque<Arrival>,
    waiting: VecDeque<(Arrival, Bytes)>,
}

impl Duplicates {
    /// Returns whether to deliver a message from `shard` now. Otherwise it waits, at most until `expires_ms`.
    pub(crate) fn admit(
        &mut self,
        shard: ShardId,
        bytes: &Bytes,
        expires_ms: u64,
        routes: &impl Routes,
    ) -> bool {
        let Some(message) = Message::parse(bytes).filter(|it| it.subscription.is_for_events())
        else {
            return true;
        };
        // Two shards also send equal events for a key that moves between them.
        if routes.layout().len() < 3 && message.key().is_some() {
            return true;
        }
        let slot = Slot::of(message.key().unwrap_or_default());
        let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(bytes);
        let arrival = Arrival {
            shard,
            slot,
            digest,
            expires_ms,
        };
        let is_from_owner = routes.owner(slot) == Some(shard);
        match is_from_owner {
            true => self.delivered.push_back(arrival),
            false => self.waiting.push_back((arrival, bytes.clone())),
        }
        self.drop_copies(digest, routes.layout().len());
        is_from_owner
    }

    /// Forgets one arrival of a message from each of the `shards`, if all have sent it.
    fn drop_copies(&mut self, digest: u64, shards: usize) -> Option<()> {
        self.waiting.front()?;
        let original = self.delivered.iter().position(|it| it.digest == digest)?;
        let owner = self.delivered[original].shard;
        let copies = self.waiting.iter().enumerate().rev();
        let copies = copies.filter(|(_, (it, _))| it.digest == digest && it.shard != owner);
        let oldest = BTreeMap::from_iter(copies.map(|(at, (it, _))| (it.shard, at)));
        if oldest.len() + 1 >= shards {
            self.delivered.remove(original);
            let mut positions = Vec::from_iter(oldest.into_values());
            positions.sort_unstable();
            for at in positions.into_iter().rev() {
                self.waiting.remove(at);
            }
        }
        Some(())
    }

    /// Takes the waiting messages that have turned out to be events.
    pub(crate) fn release(&mut self, now_ms: u64, routes: &impl Routes) -> Vec<Bytes> {
        let expired = self.delivered.partition_point(|it| it.expires_ms <= now_ms);
        self.delivered
            .drain(..expired.max(self.delivered.len().saturating_sub(ARRIVALS_MAX)));
        let excess = self.waiting.len().saturating_sub(ARRIVALS_MAX);
        let mut events = Vec::new();
        self.waiting.retain(|(it, bytes)| {
            let is_due = events.len() < excess
                || it.expires_ms <= now_ms
                || routes.owner(it.slot) == Some(it.shard);
            events.extend(is_due.then(|| bytes.clone()));
            !is_due
        });
        events
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.delivered.is_empty() && self.waiting.is_empty()
    }

    pub(crate) fn next_ms(&self) -> Option<u64> {
        self.waiting.front().map(|(it, _)| it.expires_ms)
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(|(_, bytes)| bytes.len()).sum()
    }
}
