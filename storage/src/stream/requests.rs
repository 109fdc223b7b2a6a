//! Encodes a stream as AOF requests: entries, metadata, groups with their PELs, and producers.
//!
//! As in Redis, PEL records of deleted entries are lost, because no command can recreate them.
//!
//! A "producer" is a client name given to an idempotent XADD (IDMP); the stream remembers its recent idempotency IDs
//! (IIDs).

use super::node::Entries;
use super::{ConsumerId, Group, Id, Pending, Producers, Stream};
use crate::StrRef;
use crate::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::db::EncodeCursor;

/// Producers written per step.
const PRODUCER_BATCH: usize = 1000;

/// The steps that follow the entries.
const METADATA: u64 = 0;
const GROUPS: u64 = 1;

impl Stream {
    /// Builds the next batch of requests. Returns `true` for the last one. `at` records where to continue: its
    /// `position` counts through the nodes (blocks of entries), the metadata, the groups and the producers.
    pub(super) fn next_requests(
        &self,
        builder: &mut RequestBuilder<'_>,
        at: &mut EncodeCursor,
    ) -> bool {
        let nodes = self.node_count() as u64;
        if at.position < nodes {
            self.add_entries(builder, at);
            return false;
        }
        let groups = self.groups().len() as u64;
        match at.position - nodes {
            METADATA => self.add_metadata(builder),
            step if step - GROUPS < groups => {
                let index = usize::try_from(step - GROUPS).unwrap_or(usize::MAX);
                let is_done = self
                    .groups()
                    .nth(index)
                    .is_none_or(|(name, group)| add_group(name, group, builder, at));
                if !is_done {
                    return false;
                }
            }
            _ => return self.add_producers(builder, at),
        }
        at.position += 1;
        at.position - nodes - GROUPS >= groups && self.producers().is_none()
    }

    fn add_entries(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) {
        let index = usize::try_from(at.position).unwrap_or(usize::MAX);
        let Some(node) = self.0.nodes.get(index) else {
            return;
        };
        let mut entries = match at.offset {
            0 => node.entries(),
            offset => Entries::from(node, offset),
        };
        for entry in entries.by_ref().take(ELEMENTS_PER_REQUEST) {
            if entry.is_deleted() {
                continue;
            }
            builder.begin(&[b"XADD"]);
            builder.add_display(entry.id);
            for (name, value) in entry.fields() {
                builder.add(name);
                builder.add(value);
            }
        }
        at.offset = entries.front();
        if entries.next().is_none() {
            (at.position, at.offset) = (at.position + 1, 0);
        }
    }

    fn add_metadata(&self, builder: &mut RequestBuilder<'_>) {
        if self.is_empty() {
            // Create an empty stream by adding an entry and trimming it.
            builder.begin(&[b"XADD"]);
            for arg in [b"MAXLEN".as_slice(), b"0", b"0-1", b"x", b"y"] {
                builder.add(StrRef::Bytes(arg));
            }
        }
        builder.begin(&[b"XSETID"]);
        builder.add_display(self.last_id());
        builder.add(StrRef::Bytes(b"ENTRIESADDED"));
        builder.add_display(self.added());
        builder.add(StrRef::Bytes(b"MAXDELETEDID"));
        builder.add_display(self.max_deleted_id());
    }

    /// Adds the idempotency limits and the next batch of producers. Returns `true` when done.
    fn add_producers(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let Some(producers) = self.producers() else {
            return true;
        };
        let default = Producers::default();
        if at.step == 0
            && (producers.duration_s, producers.max_size) != (default.duration_s, default.max_size)
        {
            builder.begin(&[b"XCFGSET"]);
            builder.add(StrRef::Bytes(b"IDMP-DURATION"));
            builder.add_display(producers.duration_s);
            builder.add(StrRef::Bytes(b"IDMP-MAXSIZE"));
            builder.add_display(producers.max_size);
        }
        for (producer, iids) in producers.iter().skip(at.step).take(PRODUCER_BATCH) {
            // XIDMPRECORD requires the entry to exist.
            for (iid, id) in iids.iter().filter(|(_, id)| self.get(*id).is_some()) {
                builder.begin(&[b"XIDMPRECORD"]);
                builder.add(StrRef::Bytes(producer));
                builder.add(StrRef::Bytes(iid));
                builder.add_display(id);
            }
        }
        at.step += PRODUCER_BATCH;
        at.step >= producers.iter().len()
    }
}

/// Continues encoding a group, its consumers and its PEL. Returns `true` when done.
fn add_group(
    name: &[u8],
    group: &Group,
    builder: &mut RequestBuilder<'_>,
    at: &mut EncodeCursor,
) -> bool {
    let name = StrRef::Bytes(name);
    if at.step == 0 {
        builder.begin(&[b"XGROUP", b"CREATE"]);
        builder.add(name);
        builder.add_display(group.last_id);
        builder.add(StrRef::Bytes(b"ENTRIESREAD"));
        match group.entries_read {
            Some(read) => builder.add_display(read),
            None => builder.add(StrRef::Int(-1)),
        }
        at.step = 1;
    }
    for consumer in group
        .consumers()
        .skip(at.step - 1)
        .take(ELEMENTS_PER_REQUEST)
    {
        builder.begin(&[b"XGROUP", b"CREATECONSUMER"]);
        builder.add(name);
        builder.add(StrRef::Bytes(&consumer.name));
        at.step += 1;
    }
    if at.step <= group.consumer_count() {
        return false;
    }
    let first = at.after.map_or(Id::MIN, |id| id.next().unwrap_or(Id::MAX));
    for (id, pending) in group.pending_in(first..=Id::MAX, None) {
        if builder.requests() > ELEMENTS_PER_REQUEST {
            return false;
        }
        match pending.owner {
            Some(owner) => add_claim(group, name, (id, pending), owner, builder),
            None => add_release(name, (id, pending), builder),
        }
        at.after = Some(id);
    }
    (at.step, at.after) = (0, None);
    true
}

fn add_claim(
    group: &Group,
    name: StrRef<'_>,
    (id, pending): (Id, Pending),
    owner: ConsumerId,
    builder: &mut RequestBuilder<'_>,
) {
    let Some(consumer) = group.consumer(owner) else {
        return;
    };
    builder.begin(&[b"XCLAIM"]);
    builder.add(name);
    builder.add(StrRef::Bytes(&consumer.name));
    builder.add(StrRef::Int(0));
    builder.add_display(id);
    builder.add(StrRef::Bytes(b"TIME"));
    builder.add_display(pending.delivered_ms);
    builder.add(StrRef::Bytes(b"RETRYCOUNT"));
    builder.add_display(pending.deliveries);
    builder.add(StrRef::Bytes(b"JUSTID"));
    builder.add(StrRef::Bytes(b"FORCE"));
}

/// Recreates a pending entry that no consumer owns, because XNACK released it.
fn add_release(name: StrRef<'_>, (id, pending): (Id, Pending), builder: &mut RequestBuilder<'_>) {
    builder.begin(&[b"XNACK"]);
    builder.add(name);
    for arg in [b"FAIL".as_slice(), b"IDS", b"1"] {
        builder.add(StrRef::Bytes(arg));
    }
    builder.add_display(id);
    builder.add(StrRef::Bytes(b"RETRYCOUNT"));
    builder.add_display(pending.deliveries);
    builder.add(StrRef::Bytes(b"FORCE"));
}
