//! Stream trimming (XTRIM).
//!
//! A stream stores its entries in "nodes", which are blocks of consecutive entries.

use super::node::Node;
use super::{Id, Stream};
use crate::list::End;
use crate::node_deque::Span;
use crate::tier::{PartError, PartReads};

/// How far to trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// MAXLEN: keep at most this many entries.
    MaxLen(u64),
    /// MINID: keep the entries at or above this ID.
    MinId(Id),
}

/// How deletion treats entries that consumer groups still reference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: delete the entry but keep its PEL records.
    #[default]
    Keep,
    /// DELREF: delete the entry and its PEL records.
    Drop,
    /// ACKED: keep the entry until every group has read and acknowledged it.
    Acked,
}

/// Options for [`Stream::trim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trim {
    pub to: Bound,
    /// Removes only entire nodes (`~`), which is cheaper but may keep extra entries.
    pub approximate: bool,
    /// Maximum number of entries to delete; `None` means unlimited.
    pub limit: Option<u64>,
    pub references: References,
}

/// The result of [`Stream::trim`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trimmed {
    pub count: u64,
    /// The last entry that was deleted by itself instead of with its node, as all are under [`References::Acked`].
    pub last_single: Option<Id>,
}

impl Stream {
    /// Deletes entries from the front.
    pub fn trim(&mut self, trim: &Trim) -> Trimmed {
        let mut last_single = None;
        let (mut deleted, mut index) = (0, 0);
        let horizon = self.horizon(trim);
        while !self.is_max_len_met(trim.to)
            && let Some(span) = self.0.nodes.span(index).filter(|span| span.key <= horizon)
        {
            let live = span.elements as u64;
            if trim.limit.is_some_and(|limit| deleted + live > limit) {
                break;
            }
            let covers_node = covers(&span, self.0.len, trim.to);
            if covers_node && trim.references == References::Keep {
                self.0.nodes.remove_span(index);
                self.0.len -= live;
                deleted += live;
                continue;
            }
            if trim.approximate && !covers_node {
                break;
            }
            let nodes = self.0.nodes.len();
            let ids = self.trim_within(index, trim);
            deleted += ids.len() as u64;
            last_single = ids.last().copied().or(last_single);
            // Advance only if the node still exists.
            index += usize::from(self.0.nodes.len() == nodes);
            if !covers_node {
                break;
            }
        }
        if deleted > 0 {
            self.update_first_id();
        }
        Trimmed {
            count: deleted,
            last_single,
        }
    }

    /// Returns whether a MAXLEN bound is already met.
    fn is_max_len_met(&self, to: Bound) -> bool {
        matches!(to, Bound::MaxLen(limit) if self.0.len <= limit)
    }

    /// Returns the highest ID that the trim may delete.
    fn horizon(&self, trim: &Trim) -> Id {
        if trim.references != References::Acked {
            return Id::MAX;
        }
        self.groups()
            .map(|(_, group)| group.last_id)
            .min()
            .unwrap_or(Id::MAX)
    }

    /// Loads what [`Stream::trim`] will need after `added` more entries. Parts that are deleted entirely are not read.
    pub fn load_for_trim(
        &self,
        trim: &Trim,
        added: u64,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let nodes = &self.0.nodes;
        let length = self.0.len + added;
        if !nodes.has_parts() || matches!(trim.to, Bound::MaxLen(limit) if length <= limit) {
            return Ok(());
        }
        // Entries that stay make the trim reach further.
        let kept = match trim.references {
            References::Acked => self
                .groups()
                .map(|(_, group)| group.pending_count() as u64)
                .sum(),
            References::Keep | References::Drop => 0,
        };
        let horizon = self.horizon(trim);
        let mut passed = 0_u64;
        let mut needed = Vec::new();
        for span in nodes
            .spans(0, End::Right)
            .take_while(|span| span.key <= horizon)
        {
            let remaining = length + kept - passed;
            passed += span.elements as u64;
            let is_passed = covers(&span, remaining, trim.to)
                && trim
                    .limit
                    .is_none_or(|limit| passed.saturating_sub(kept) <= limit);
            if span.node().is_none() && (!is_passed || trim.references != References::Keep) {
                needed.push(span);
            }
            if !is_passed {
                break;
            }
        }
        nodes.load(needed.into_iter(), End::Right, request)
    }

    /// Trims entries within one node and returns their IDs.
    fn trim_within(&mut self, index: usize, trim: &Trim) -> Vec<Id> {
        let limit = match trim.to {
            Bound::MaxLen(limit) => self.0.len - limit,
            Bound::MinId(_) => u64::MAX,
        };
        let entries = self.0.nodes[index].entries();
        let entries = entries.filter(|entry| !entry.is_deleted());
        let entries = entries
            .take_while(|entry| !matches!(trim.to, Bound::MinId(first) if entry.id >= first))
            .filter(|entry| trim.references != References::Acked || !self.is_referenced(entry.id));
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let chosen = entries.take(limit).map(|entry| (entry.id, entry.at()));
        let (ids, offsets): (Vec<Id>, Vec<usize>) = chosen.unzip();
        if trim.references == References::Drop {
            for &id in &ids {
                self.drop_references(id);
            }
        }
        // A part that is borrowed for a change must be written again.
        if !offsets.is_empty() {
            self.delete_at(index, &offsets);
        }
        ids
    }
}

/// Returns whether all entries of a span fall outside the bound, in a stream of `length` entries.
fn covers(span: &Span<'_, Node>, length: u64, to: Bound) -> bool {
    match to {
        Bound::MaxLen(limit) => length - span.elements as u64 >= limit,
        Bound::MinId(first) => span.summary().last < first,
    }
}
