//! The latest pub/sub messages. After a failover, publishers can reach the new primary before the subscribers do.

use std::collections::VecDeque;

use almandine_catalog::channels::Kind;
use almandine_cluster::replication_ids::Id;
use almandine_protocol::Reply;
use foldhash::HashSet;

use crate::patterns::PatternIndex;
use crate::state::Subscription;
use crate::wire::Position;

const BYTES_MAX: usize = 4 << 20;
const MESSAGE_BYTES: usize = 256;

/// Returns the stream that a subscriber names when it comes from a Redis or Valkey source at the switch.
pub fn switch_history() -> Id {
    Id::new(1)
}

/// Returns the position that a subscriber names to get all messages of a shard that has just received its first slots.
pub fn start_of_shard() -> Position {
    Position {
        history: Id::new(2),
        offset: 0,
    }
}

#[derive(Debug, Default)]
pub struct RecentMessages {
    messages: VecDeque<Message>,
    bytes: usize,
    /// It has every message from this journal offset on.
    complete_from: u64,
}

#[derive(Debug)]
struct Message {
    /// A journal offset within the batch that published it.
    offset: u64,
    kind: Kind,
    channel: Box<[u8]>,
    payload: Box<[u8]>,
}

impl RecentMessages {
    pub fn push(&mut self, offset: u64, kind: Kind, channel: &[u8], payload: &[u8]) {
        let size = MESSAGE_BYTES + channel.len() + payload.len();
        if size > BYTES_MAX {
            return self.skip(offset);
        }
        self.bytes += size;
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.messages.pop_front()
        {
            self.bytes -= MESSAGE_BYTES + oldest.channel.len() + oldest.payload.len();
            self.skip(oldest.offset);
        }
        self.messages.push_back(Message {
            offset,
            kind,
            channel: channel.into(),
            payload: payload.into(),
        });
    }

    /// Records that it lacks a message at `offset`.
    pub fn skip(&mut self, offset: u64) {
        self.start_at(offset.saturating_add(1));
    }

    /// Records that it may lack the messages before `offset`.
    pub fn start_at(&mut self, offset: u64) {
        self.complete_from = self.complete_from.max(offset);
    }

    /// Writes the messages from the offset `from` on that `subscriptions` would have received.
    pub fn replay(&self, from: u64, subscriptions: &[Subscription], reply: &mut Reply<'_>) {
        let names = |wanted| {
            subscriptions
                .iter()
                .map(Subscription::parts)
                .filter(move |(kind, _)| *kind == wanted)
                .map(|(_, name)| name)
        };
        let channels: HashSet<&[u8]> = names(Kind::Channel).collect();
        let shard_channels: HashSet<&[u8]> = names(Kind::Shard).collect();
        let mut patterns = PatternIndex::default();
        for name in names(Kind::Pattern) {
            patterns.insert(name);
        }
        let mut write = |words: &[&[u8]]| {
            reply.push(words.len());
            words.iter().for_each(|word| reply.bulk(word));
        };
        let first = self
            .messages
            .partition_point(|message| message.offset < from);
        for Message {
            kind,
            channel,
            payload,
            ..
        } in self.messages.range(first..)
        {
            let exact = if *kind == Kind::Shard {
                &shard_channels
            } else {
                &channels
            };
            if exact.contains(&**channel) {
                write(&[kind.message().as_bytes(), channel, payload]);
            }
            if *kind == Kind::Channel {
                patterns.for_each_match(channel, |pattern| {
                    write(&[
                        Kind::Pattern.message().as_bytes(),
                        pattern,
                        channel,
                        payload,
                    ]);
                });
            }
        }
    }

    /// Whether it has every message from the offset `from` on.
    pub fn is_complete(&self, from: u64) -> bool {
        self.complete_from <= from
    }

    pub fn memory(&self) -> usize {
        self.bytes
    }
}
