//! Encodes a stream as AOF requests: entries, metadata, groups with their PELs, and producers.
//!
//! As in Redis, PEL records of deleted entries are lost, because no command can recreate them.

use super::node::Entries;
use super::{ConsumerId, Group, Id, Pending, Producers, Stream};
use crate::StrRef;
use crate::aof::{ELEMENTS, Words};
use crate::db::Position;

/// Producers written per step.
const PRODUCERS: usize = 1000;

/// The steps that follow the entries.
const NUMBERS: u64 = 0;
const GROUPS: u64 = 1;

impl Stream {
    /// Builds the next batch of requests. Returns `true` for the last one.
    pub(super) fn next_requests(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        let nodes = self.node_count() as u64;
        if at.unit < nodes {
            self.add_entries(words, at);
            return false;
        }
        let groups = self.groups().len() as u64;
        match at.unit - nodes {
            NUMBERS => self.add_numbers(words),
            piece if piece - GROUPS < groups => {
                let index = usize::try_from(piece - GROUPS).unwrap_or(usize::MAX);
                let is_whole = self
                    .groups()
                    .nth(index)
                    .is_none_or(|(name, group)| add_group(name, group, words, at));
                if !is_whole {
                    return false;
                }
            }
            _ => return self.add_producers(words, at),
        }
        at.unit += 1;
        at.unit - nodes - GROUPS >= groups && self.producers().is_none()
    }

    fn add_entries(&self, words: &mut Words<'_>, at: &mut Position) {
        let index = usize::try_from(at.unit).unwrap_or(usize::MAX);
        let Some(node) = self.0.nodes.get(index) else {
            return;
        };
        let mut entries = match at.offset {
            0 => node.entries(),
            offset => Entries::from(node, offset),
        };
        for entry in entries.by_ref().take(ELEMENTS) {
            if entry.is_deleted() {
                continue;
            }
            words.begin(&[b"XADD"]);
            words.print(entry.id);
            for (name, value) in entry.fields() {
                words.add(name);
                words.add(value);
            }
        }
        at.offset = entries.front();
        if entries.next().is_none() {
            (at.unit, at.offset) = (at.unit + 1, 0);
        }
    }

    fn add_numbers(&self, words: &mut Words<'_>) {
        if self.is_empty() {
            // Create an empty stream by adding an entry and trimming it.
            words.begin(&[b"XADD"]);
            for word in [b"MAXLEN".as_slice(), b"0", b"0-1", b"x", b"y"] {
                words.add(StrRef::Bytes(word));
            }
        }
        words.begin(&[b"XSETID"]);
        words.print(self.last_id());
        words.add(StrRef::Bytes(b"ENTRIESADDED"));
        words.print(self.added());
        words.add(StrRef::Bytes(b"MAXDELETEDID"));
        words.print(self.max_deleted_id());
    }

    /// Adds the idempotency limits and the next batch of producers. Returns `true` when done.
    fn add_producers(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        let Some(known) = self.producers() else {
            return true;
        };
        let default = Producers::default();
        if at.skip == 0 && (known.duration_s, known.most) != (default.duration_s, default.most) {
            words.begin(&[b"XCFGSET"]);
            words.add(StrRef::Bytes(b"IDMP-DURATION"));
            words.print(known.duration_s);
            words.add(StrRef::Bytes(b"IDMP-MAXSIZE"));
            words.print(known.most);
        }
        for (producer, names) in known.iter().skip(at.skip).take(PRODUCERS) {
            // XIDMPRECORD requires the entry to exist.
            for (name, id) in names.iter().filter(|(_, id)| self.get(*id).is_some()) {
                words.begin(&[b"XIDMPRECORD"]);
                words.add(StrRef::Bytes(producer));
                words.add(StrRef::Bytes(name));
                words.print(id);
            }
        }
        at.skip += PRODUCERS;
        at.skip >= known.iter().len()
    }
}

/// Continues encoding a group, its consumers and its PEL. Returns `true` when done.
fn add_group(name: &[u8], group: &Group, words: &mut Words<'_>, at: &mut Position) -> bool {
    let name = StrRef::Bytes(name);
    if at.skip == 0 {
        words.begin(&[b"XGROUP", b"CREATE"]);
        words.add(name);
        words.print(group.last_id);
        words.add(StrRef::Bytes(b"ENTRIESREAD"));
        match group.entries_read {
            Some(read) => words.print(read),
            None => words.add(StrRef::Int(-1)),
        }
        at.skip = 1;
    }
    for consumer in group.consumers().skip(at.skip - 1).take(ELEMENTS) {
        words.begin(&[b"XGROUP", b"CREATECONSUMER"]);
        words.add(name);
        words.add(StrRef::Bytes(&consumer.name));
        at.skip += 1;
    }
    if at.skip <= group.consumer_count() {
        return false;
    }
    let first = at.after.map_or(Id::MIN, |id| id.next().unwrap_or(Id::MAX));
    for (id, pending) in group.pending_in(first..=Id::MAX, None) {
        if words.requests() > ELEMENTS {
            return false;
        }
        match pending.owner {
            Some(owner) => add_claim(group, name, (id, pending), owner, words),
            None => add_release(name, (id, pending), words),
        }
        at.after = Some(id);
    }
    (at.skip, at.after) = (0, None);
    true
}

fn add_claim(
    group: &Group,
    name: StrRef<'_>,
    (id, pending): (Id, Pending),
    owner: ConsumerId,
    words: &mut Words<'_>,
) {
    let Some(consumer) = group.consumer(owner) else {
        return;
    };
    words.begin(&[b"XCLAIM"]);
    words.add(name);
    words.add(StrRef::Bytes(&consumer.name));
    words.add(StrRef::Int(0));
    words.print(id);
    words.add(StrRef::Bytes(b"TIME"));
    words.print(pending.delivered_ms);
    words.add(StrRef::Bytes(b"RETRYCOUNT"));
    words.print(pending.deliveries);
    words.add(StrRef::Bytes(b"JUSTID"));
    words.add(StrRef::Bytes(b"FORCE"));
}

fn add_release(name: StrRef<'_>, (id, pending): (Id, Pending), words: &mut Words<'_>) {
    words.begin(&[b"XNACK"]);
    words.add(name);
    for word in [b"FAIL".as_slice(), b"IDS", b"1"] {
        words.add(StrRef::Bytes(word));
    }
    words.print(id);
    words.add(StrRef::Bytes(b"RETRYCOUNT"));
    words.print(pending.deliveries);
    words.add(StrRef::Bytes(b"FORCE"));
}
