//! Stream trimming (XTRIM).
//!
//! A stream stores its entries in "nodes", which are blocks of consecutive entries.

use super::node::Node;
use super::{Id, Stream};
use crate::keyspace::tier::{PartError, PartReads};
use crate::types::list::End;
use crate::types::node_deque::Span;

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

impl Trim {
    /// Whether the trim may go on after a span, of which up to `kept` entries stay.
    fn passes(&self, span: &Span<'_, Node>, length: u64, deleted: u64, kept: u64) -> bool {
        covers(span, length + kept, self.to)
            && self
                .limit
                .is_none_or(|limit| deleted + span.elements as u64 - kept <= limit)
    }
}

/// The result of [`Stream::trim`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trimmed {
    pub count: u64,
    /// Under [`References::Acked`], the ID up to which all unreferenced entries have been deleted.
    pub reached: Option<Id>,
}

impl Stream {
    /// Deletes entries from the front.
    pub fn trim(&mut self, trim: &Trim) -> Trimmed {
        let mut reached = None;
        let (mut deleted, mut index) = (0, 0);
        let horizon = self.horizon(trim);
        while !self.is_max_len_met(trim.to)
            && let Some(span) = self.0.nodes.span(index).filter(|span| span.key <= horizon)
        {
            if let Some(largest) = self.as_entirely_kept(&span, trim) {
                if !trim.passes(&largest, self.0.len, deleted, 0) {
                    break;
                }
                index = span.nodes.end;
                continue;
            }
            let live = span.elements as u64;
            if trim.limit.is_some_and(|limit| deleted + live > limit) {
                break;
            }
            let covers_node = covers(&span, self.0.len, trim.to);
            if covers_node && self.is_unreferenced(&span, trim) {
                if trim.references == References::Acked {
                    // After XSETID, a deleted entry may have a higher ID than later ones.
                    let before_next = self.0.nodes.key(span.nodes.end).and_then(Id::previous);
                    reached = Some(span.summary().last.min(before_next.unwrap_or(Id::MAX)));
                }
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
            reached = ids.last().copied().or(reached);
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
            reached,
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

    /// Whether the trim can delete a span without looking at its entries.
    fn is_unreferenced(&self, span: &Span<'_, Node>, trim: &Trim) -> bool {
        trim.references == References::Keep
            || (span.summary().last <= self.horizon(trim)
                && self.pending_ids(span).next().is_none())
    }

    /// If all entries of a cold part stay, returns it with the size of its largest node, which decides whether the trim ends.
    fn as_entirely_kept<'a>(&self, span: &Span<'a, Node>, trim: &Trim) -> Option<Span<'a, Node>> {
        let bounds = (trim.references == References::Acked).then(|| span.summary())?;
        let live = bounds.live?;
        let mut pending = self
            .groups()
            .map(|(_, group)| group.pending_in(bounds.first_live..=bounds.last, None));
        pending
            .any(|entries| live.are(entries.map(|(id, _)| id)))
            .then(|| {
                let mut largest = span.clone();
                largest.elements = live.most_per_node;
                largest
            })
    }

    /// Iterates over the IDs that are pending in a span, once for each group.
    fn pending_ids(&self, span: &Span<'_, Node>) -> impl Iterator<Item = Id> {
        let ids = span.key..=span.summary().last;
        self.groups()
            .flat_map(move |(_, group)| group.pending_in(ids.clone(), None))
            .map(|(id, _)| id)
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
        let horizon = self.horizon(trim);
        // The bounds of the number of deleted entries. Those that stay make the trim reach further.
        let (mut fewest, mut most) = (0, 0);
        let mut needed = Vec::new();
        for span in nodes
            .spans(0, End::Right)
            .take_while(|span| span.key <= horizon)
        {
            match self.as_entirely_kept(&span, trim) {
                Some(largest) if trim.passes(&largest, length - fewest, fewest, 0) => continue,
                Some(_) => break,
                None => {}
            }
            let is_dropped =
                trim.passes(&span, length - most, most, 0) && self.is_unreferenced(&span, trim);
            let kept = match trim.references {
                References::Acked => self.pending_ids(&span).take(span.elements).count() as u64,
                References::Keep | References::Drop => 0,
            };
            let is_last = !trim.passes(&span, length - fewest, fewest, kept);
            most += span.elements as u64;
            fewest += span.elements as u64 - kept;
            if span.node().is_none() && !is_dropped {
                needed.push(span);
            }
            if is_last {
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
