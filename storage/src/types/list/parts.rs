//! Loads the elements that a command needs of a list that is partly in the tier.

use std::ops::{ControlFlow, Range};

use super::quicklist::Node;
use super::{End, List, Quicklist};
use crate::keyspace::tier::{PartError, PartReads};
use crate::types::node_deque::{Parted, Span};
use crate::{Listpack, StrRef};

impl List {
    pub(crate) fn parted(&self) -> Option<&dyn Parted> {
        match self {
            List::Packed(_) => None,
            List::Quicklist(quicklist) => Some(&quicklist.nodes),
        }
    }

    pub(crate) fn parted_mut(&mut self) -> Option<&mut dyn Parted> {
        match self {
            List::Packed(_) => None,
            List::Quicklist(quicklist) => Some(&mut quicklist.nodes),
        }
    }

    #[inline]
    pub(crate) fn with_parts(&self) -> Option<&Quicklist> {
        match self {
            List::Quicklist(quicklist) if quicklist.nodes.has_parts() => Some(quicklist),
            _ => None,
        }
    }

    /// Loads the elements in `range`.
    #[inline]
    pub fn load(&self, range: Range<usize>, request: &mut PartReads) -> Result<(), PartError> {
        self.with_parts().map_or(Ok(()), |quicklist| {
            quicklist.load(range, End::Right, request)
        })
    }

    /// Loads up to `count` elements at one end.
    #[inline]
    pub fn load_end(
        &self,
        end: End,
        count: usize,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let Some(quicklist) = self.with_parts() else {
            return Ok(());
        };
        let range = match end {
            End::Left => 0..count.min(quicklist.len),
            End::Right => quicklist.len.saturating_sub(count)..quicklist.len,
        };
        quicklist.load(range, end.opposite(), request)
    }

    /// Loads what [`List::trim`] needs: the elements next to each cut.
    pub fn load_for_trim(
        &self,
        kept: &Range<usize>,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let mut cuts = [kept.start, kept.end]
            .into_iter()
            .filter(|cut| (1..self.len()).contains(cut));
        cuts.try_for_each(|cut| self.load(cut..cut + 1, request))
    }

    /// Loads the first `limit` occurrences of `element` from one end.
    pub(super) fn load_matches(
        &self,
        from: End,
        limit: usize,
        element: &[u8],
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        let Some(Quicklist { nodes, .. }) = self.with_parts() else {
            return Ok(());
        };
        let mut digits = itoa::Buffer::new();
        let mut found = 0;
        let mut matching = Vec::new();
        nodes.scan(nodes.index_of(from), from.opposite(), request, |node| {
            let count = node
                .pack
                .iter()
                .filter(|other| other.bytes(&mut digits) == element)
                .count();
            if count > 0 {
                found += count;
                matching.extend(
                    nodes
                        .find_span(node.start)
                        .filter(|span| matching.last() != Some(span)),
                );
            }
            if found < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        nodes.load(
            matching.into_iter().filter_map(|index| nodes.span(index)),
            from.opposite(),
            request,
        )
    }

    /// Visits the elements from `index` towards one end, without keeping any part in memory.
    pub fn scan(
        &self,
        index: usize,
        towards: End,
        request: &mut PartReads,
        mut visit: impl FnMut(StrRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), PartError> {
        let Some(quicklist) = self.with_parts().filter(|_| index < self.len()) else {
            let mut elements = if towards == End::Right {
                self.iter_from(index)
            } else {
                self.iter_back_from(index)
            };
            let _: ControlFlow<()> = elements.try_for_each(visit);
            return Ok(());
        };
        let first = quicklist.number(index);
        let span = quicklist.nodes.find_span(first).unwrap_or(0);
        quicklist.nodes.scan(span, towards, request, |node| {
            let pack = &*node.pack;
            if towards == End::Right {
                return pack
                    .iter()
                    .skip((first - node.start).max(0) as usize)
                    .try_for_each(&mut visit);
            }
            let skipped = (node.start + pack.len() as i64 - 1 - first).max(0) as usize;
            let offsets = std::iter::successors(pack.last(), |at| pack.previous(*at));
            offsets.skip(skipped).try_for_each(|at| visit(pack.get(at)))
        })
    }

    /// Returns a node if it is in memory.
    pub(crate) fn loaded_node(&self, index: usize) -> Option<&Listpack> {
        match self.with_parts() {
            Some(quicklist) => Some(&quicklist.nodes.span(index)?.node()?.pack),
            None => self.node(index),
        }
    }

    /// Returns the first element of `range` that is not in memory, and the first node of its part.
    pub(crate) fn first_missing(&self, range: Range<usize>) -> Option<(usize, usize)> {
        let quicklist = self.with_parts()?;
        let span = quicklist
            .spans(range.clone())
            .find(|span| span.node().is_none())?;
        Some((
            range.start.max((span.key - quicklist.number(0)) as usize),
            span.nodes.start,
        ))
    }
}

impl Quicklist {
    fn spans(&self, range: Range<usize>) -> impl Iterator<Item = Span<'_, Node>> {
        let first = self.nodes.find_span(self.number(range.start)).unwrap_or(0);
        let end = self.number(range.end);
        self.nodes
            .spans(first, End::Right)
            .take_while(move |span| span.key < end && !range.is_empty())
    }

    fn load(
        &self,
        range: Range<usize>,
        towards: End,
        request: &mut PartReads,
    ) -> Result<(), PartError> {
        self.nodes.load(self.spans(range), towards, request)
    }
}
