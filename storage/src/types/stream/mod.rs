//! Streams: append-only logs of entries, with consumer groups.
//!
//! ```text
//!   Stream ──┬── nodes (node/): blocks of consecutive entries
//!            ├── groups (group.rs): consumers and pending entries
//!            └── producers (producers.rs): idempotency records
//!
//!   range.rs  iteration by ID            trim.rs           XTRIM
//!   lag.rs    consumer group lag         serialization.rs  RDB encoding
//! ```
//! Unlike other collections, an empty stream keeps its key.

mod group;
mod id;
mod lag;
mod node;
mod parts;
mod producers;
mod range;
mod requests;
mod serialization;
#[cfg(test)]
mod tests;
mod trim;

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use self::node::Node;
use crate::Thresholds;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::types::list::End;
use crate::types::node_deque::NodeDeque;

pub use group::{Consumer, ConsumerId, Group, Pending};
pub use id::Id;
pub use node::{Entry, Fields};
pub use producers::Producers;
pub use range::{Range, RevRange};
pub use trim::{Bound, References, Trim, Trimmed};

/// A stream value, one pointer wide.
#[derive(Debug, Clone, Default)]
pub struct Stream(Box<Body>);

/// Invariants: every node has a live entry; IDs increase within and across nodes; `len` counts live entries.
#[derive(Debug, Clone, Default)]
struct Body {
    nodes: NodeDeque<Node>,
    len: u64,
    last_id: Id,
    first_id: Id,
    max_deleted_id: Id,
    added: u64,
    groups: BTreeMap<Box<[u8]>, Group>,
    producers: Option<Box<Producers>>,
}

/// Hard limit in bytes for a node, regardless of configuration, and for the strings of one entry.
const NODE_BYTES_MAX: usize = 1 << 30;

/// The strings of an entry are too long for any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

impl Stream {
    pub fn len(&self) -> u64 {
        self.0.len
    }

    pub fn is_empty(&self) -> bool {
        self.0.len == 0
    }

    pub fn node_count(&self) -> usize {
        self.0.nodes.len()
    }

    /// Returns the last generated ID. New entries must have a higher one.
    pub fn last_id(&self) -> Id {
        self.0.last_id
    }

    /// Returns the ID of the first entry, or `0-0` if the stream is empty.
    pub fn first_id(&self) -> Id {
        self.0.first_id
    }

    /// Returns the highest ID deleted other than by trimming, or `0-0`.
    pub fn max_deleted_id(&self) -> Id {
        self.0.max_deleted_id
    }

    /// Returns the number of entries ever added.
    pub fn added(&self) -> u64 {
        self.0.added
    }

    /// Sets the stream's metadata, for XSETID and loading. `last_id` must not be below any entry's ID.
    pub fn set_metadata(&mut self, last_id: Id, added: Option<u64>, max_deleted_id: Option<Id>) {
        let body = &mut *self.0;
        body.last_id = last_id;
        body.added = added.unwrap_or(body.added);
        body.max_deleted_id = max_deleted_id.unwrap_or(body.max_deleted_id);
    }

    /// Returns the next auto-generated ID, or `None` if the IDs are exhausted.
    pub fn next_id(&self, now_ms: i64) -> Option<Id> {
        let last = self.0.last_id;
        match u64::try_from(now_ms) {
            Ok(ms) if ms > last.ms => Some(Id { ms, seq: 0 }),
            _ => last.next(),
        }
    }

    /// Returns the next ID in millisecond `ms`, or `None` if its sequence is exhausted or the last ID is later.
    pub fn next_id_in(&self, ms: u64) -> Option<Id> {
        let last = self.0.last_id;
        match ms.cmp(&last.ms) {
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => Some(Id {
                ms,
                seq: last.seq.checked_add(1)?,
            }),
            std::cmp::Ordering::Greater => Some(Id { ms, seq: 0 }),
        }
    }

    /// Checks that an entry with these strings fits in a node.
    pub fn check_entry_size<'f>(strings: impl Iterator<Item = &'f [u8]>) -> Result<(), TooLarge> {
        match strings.map(<[u8]>::len).sum::<usize>() <= NODE_BYTES_MAX {
            true => Ok(()),
            false => Err(TooLarge),
        }
    }

    /// Appends an entry that has passed [`Stream::check_entry_size`].
    ///
    /// # Panics
    /// If `id` is not greater than the last ID.
    pub fn push<'f>(
        &mut self,
        id: Id,
        fields: impl ExactSizeIterator<Item = (&'f [u8], &'f [u8])> + Clone,
        limits: &Thresholds,
    ) {
        let body = &mut *self.0;
        assert!(id > body.last_id, "stream IDs must increase");
        let strings = fields.clone().map(|(name, value)| name.len() + value.len());
        let bytes = strings.sum::<usize>();
        let last = body.nodes.index_of(End::Right);
        if body
            .nodes
            .get(last)
            .is_some_and(|node| fits(node, bytes, limits))
        {
            body.nodes[last].push(id, fields, bytes);
        } else {
            let mut node = Node::new(id, fields.clone());
            node.push(id, fields, bytes);
            body.nodes.push(End::Right, node);
        }
        body.len += 1;
        body.added += 1;
        body.last_id = id;
        if body.len == 1 {
            body.first_id = id;
        }
    }

    /// Deletes an entry. Returns whether it existed.
    pub fn remove(&mut self, id: Id) -> bool {
        if !self.delete_entry(id) {
            return false;
        }
        let body = &mut *self.0;
        body.max_deleted_id = body.max_deleted_id.max(id);
        if id == body.first_id {
            self.update_first_id();
        }
        true
    }

    /// Deletes an entry, updating no metadata except the length.
    fn delete_entry(&mut self, id: Id) -> bool {
        let Some(index) = self.node_with(id) else {
            return false;
        };
        let mut entries = self.0.nodes[index]
            .entries()
            .skip_while(|entry| entry.id < id);
        let found = entries.next().filter(|entry| entry.id == id);
        let Some(at) = found.filter(|entry| !entry.is_deleted()) else {
            return false;
        };
        let at = at.at();
        self.delete_at(index, &[at]);
        true
    }

    /// Deletes live entries of one node.
    fn delete_at(&mut self, node: usize, offsets: &[usize]) {
        let body = &mut *self.0;
        if !body.nodes[node].delete(offsets) {
            body.nodes.remove_span(node);
        }
        body.len -= offsets.len() as u64;
    }

    /// Returns the index of the node that would hold `id`.
    fn node_of(&self, id: Id) -> Option<usize> {
        self.0.nodes.find(id)
    }

    /// Like [`Stream::node_of`], but needs no read for an ID between two parts. A command meets one after it has
    /// deleted the node that it had loaded for that ID.
    fn node_with(&self, id: Id) -> Option<usize> {
        let nodes = &self.0.nodes;
        if nodes.has_parts() && nodes.span(nodes.find_span(id)?)?.summary().last < id {
            return None;
        }
        self.node_of(id)
    }

    fn update_first_id(&mut self) {
        self.0.first_id = self
            .0
            .nodes
            .span(0)
            .map_or(Id::MIN, |span| span.summary().first_live);
    }

    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.0.groups.get(name)
    }

    pub fn group_mut(&mut self, name: &[u8]) -> Option<&mut Group> {
        self.0.groups.get_mut(name)
    }

    /// Iterates over the groups in name order.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        let groups = self.0.groups.iter();
        groups.map(|(name, group)| (&**name, group))
    }

    /// Adds a group. Returns `false` and changes nothing if the name exists.
    pub fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        let is_new = !self.0.groups.contains_key(name);
        if is_new {
            self.0.groups.insert(name.into(), group);
        }
        is_new
    }

    /// Deletes a group. Returns whether it existed.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        self.0.groups.remove(name).is_some()
    }

    /// Returns the records by which XADD IDMP detects entries that a client (a producer) resends, if it was ever used.
    pub fn producers(&self) -> Option<&Producers> {
        self.0.producers.as_deref()
    }

    /// Returns the idempotency state, creating it if needed.
    pub fn producers_mut(&mut self) -> &mut Producers {
        self.0.producers.get_or_insert_default()
    }

    /// Returns whether any group has yet to read or acknowledge the entry.
    pub fn is_referenced(&self, id: Id) -> bool {
        let mut groups = self.0.groups.values();
        groups.any(|group| group.last_id < id || group.pending(id).is_some())
    }

    /// Removes the entry from every group's PEL. Returns whether any contained it.
    pub fn drop_references(&mut self, id: Id) -> bool {
        let groups = self.0.groups.values_mut();
        let dropped = groups.filter_map(|group| group.acknowledge(id));
        dropped.count() > 0
    }

    /// Returns heap usage in bytes, estimated from at most `samples` groups (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let body = &*self.0;
        let sampled = match samples {
            0 => body.groups.len(),
            max => max.min(body.groups.len()),
        };
        let groups = body.groups.iter().take(sampled);
        let groups: usize = groups
            .map(|(name, group)| name.len() + size_of::<(Box<[u8]>, Group)>() + group.memory())
            .sum();
        let groups = (groups * body.groups.len()).checked_div(sampled);
        let producers = body
            .producers
            .as_ref()
            .map_or(0, |producers| producers.memory());
        size_of::<Body>() + body.nodes.memory() + groups.unwrap_or(0) + producers
    }
}

/// Returns whether an entry of `bytes` bytes fits in `node`. Uses Redis's rule, so node boundaries match.
fn fits(node: &Node, bytes: usize, limits: &Thresholds) -> bool {
    let max = match limits.stream_node_max_bytes {
        0 => NODE_BYTES_MAX,
        max => max.min(NODE_BYTES_MAX),
    };
    let entries = limits.stream_node_max_entries;
    node.listpack_size() + bytes < max && (entries == 0 || node.len() < entries)
}

impl CompactInSteps for Stream {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        compactor.boxed(&mut self.0);
        if at.stage == 0 {
            let is_done = self.0.nodes.compact_step(&mut at.position, compactor);
            return at.advance_if(is_done);
        }
        let groups = &mut self.0.groups;
        let after = at.name.as_deref().map_or(Unbounded, Excluded);
        let Some((name, group)) = groups.range_mut::<[u8], _>((after, Unbounded)).next() else {
            compactor.map(groups);
            return true;
        };
        group.compact(compactor);
        at.name = Some(name.to_vec());
        false
    }
}
