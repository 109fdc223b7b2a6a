//! Loads the entries that a command needs of a stream that is partly in the tier.

use std::ops::{ControlFlow, RangeInclusive};

use super::{Entry, Id, Stream};
use crate::keyspace::tier::{PartError, PartReads};
use crate::types::list::End;
use crate::types::node_deque::Parted;

impl Stream {
    pub(crate) fn parted(&self) -> &dyn Parted {
        &self.0.nodes
    }

    pub(crate) fn parted_mut(&mut self) -> &mut dyn Parted {
        &mut self.0.nodes
    }

    #[inline]
    pub fn has_parts(&self) -> bool {
        self.0.nodes.has_parts()
    }

    /// Loads the first `count` entries in `ids`, as an iteration towards one end meets them.
    pub fn load_range(
        &self,
        ids: RangeInclusive<Id>,
        towards: End,
        count: usize,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let nodes = &self.0.nodes;
        if !nodes.has_parts() {
            return Ok(());
        }
        let (low, high) = ids.into_inner();
        let first = nodes
            .find_span(if towards == End::Right { low } else { high })
            .unwrap_or(0);
        let mut needed = Vec::new();
        let mut found = 0;
        for (step, span) in nodes.spans(first, towards).enumerate() {
            if step > 0 && span.key > high {
                break;
            }
            // The range may start anywhere in the first span.
            if step > 0 || (low <= span.key && high == Id::MAX) {
                found += span.elements;
            }
            let is_last = found >= count || (towards == End::Left && span.key <= low);
            needed.extend(span.node().is_none().then_some(span));
            if is_last {
                break;
            }
        }
        nodes.load(needed.into_iter(), towards, request)
    }

    /// Loads the last entry, which [`Stream::push`] needs too.
    #[inline]
    pub fn load_last(&self, request: &mut PartReads) -> Result<(), PartError> {
        if !self.has_parts() {
            return Ok(());
        }
        let nodes = &self.0.nodes;
        nodes.load(
            nodes.span(nodes.index_of(End::Right)).into_iter(),
            End::Right,
            request,
        )
    }

    /// Loads what is needed to look up or delete entries.
    pub fn load_ids(
        &self,
        ids: impl IntoIterator<Item = Id>,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let nodes = &self.0.nodes;
        nodes.load(
            ids.into_iter()
                .filter_map(|id| nodes.span(nodes.find_span(id)?)),
            End::Right,
            request,
        )
    }

    /// Whether the entry exists, or would be in a part that is not loaded.
    pub fn may_contain(&self, id: Id) -> bool {
        let span = self
            .0
            .nodes
            .find_span(id)
            .and_then(|index| self.0.nodes.span(index));
        span.is_some_and(|span| span.node().is_none() || self.get(id).is_some())
    }

    /// Visits the entries from `first` on, without keeping any part in memory.
    pub fn scan(
        &self,
        first: Id,
        request: &mut PartReads,
        mut visit: impl FnMut(Entry<'_>) -> ControlFlow<()>,
    ) -> Result<(), PartError> {
        let nodes = &self.0.nodes;
        nodes.scan(
            nodes.find_span(first).unwrap_or(0),
            End::Right,
            request,
            |node| {
                node.entries()
                    .filter(|entry| entry.id >= first && !entry.is_deleted())
                    .try_for_each(&mut visit)
            },
        )
    }
}
