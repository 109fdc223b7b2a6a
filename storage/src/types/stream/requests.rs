//! Encodes a stream as requests, for an AOF without an RDB preamble, a slot migration or a restore.
//!
//! No stream command can set a consumer's idle time, or create a pending entry or an idempotency record for a deleted
//! message. That state is therefore restored first, as a stream without entries, to which XADD then adds them.

use super::node::Entries;
use super::{Body, Producers, Stream};
use crate::formats::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::{EncodeCursor, StrRef, ValueRef};

impl Stream {
    /// Builds the next batch of requests. Returns `true` for the last one. `at.position` counts the nodes (blocks of
    /// entries) that are done, and `at.step` is 1 once the groups and producers are.
    pub(super) fn next_requests(
        &self,
        builder: &mut RequestBuilder<'_>,
        at: &mut EncodeCursor,
    ) -> bool {
        if std::mem::replace(&mut at.step, 1) == 0 && self.has_client_state() {
            builder.restore(ValueRef::Stream(&self.without_entries()));
            return false;
        }
        if at.position < self.node_count() as u64 {
            self.add_entries(builder, at);
            return false;
        }
        self.add_metadata(builder);
        true
    }

    fn has_client_state(&self) -> bool {
        !self.0.groups.is_empty() || self.producers().is_some_and(Producers::needs_saving)
    }

    /// Returns a copy of the groups and producers, in a stream that accepts any ID.
    fn without_entries(&self) -> Stream {
        Stream(Box::new(Body {
            // Redis refuses a group that has read more entries than were added.
            added: self.added(),
            groups: self.0.groups.clone(),
            producers: self.0.producers.clone(),
            ..Body::default()
        }))
    }

    fn add_entries(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) {
        let index = usize::try_from(at.position).unwrap_or(usize::MAX);
        let Some(node) = self.0.nodes.span(index).and_then(|span| span.node()) else {
            at.missing_node = Some(index);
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
        if self.is_empty() && !self.has_client_state() {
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
}
