//! The nodes of a long list or a stream, of which those between the ends may be in the tier.
//!
//! ```text
//!   head: nodes in memory | part | part | ... | part | tail: nodes in memory
//! ```
//! A *part* is a run of nodes with one record. Spilling and loading never change a node's index. A command calls
//! [`NodeDeque::load`] for the nodes that it needs before it changes anything, because only that call can fail.

mod loading;
mod part;
mod spilling;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::{Index, IndexMut, Range};

use self::part::Part;
pub(crate) use self::spilling::{Ends, Parted};
use crate::Kind;
use crate::primitives::compaction::{Compact, Compactor};
use crate::types::list::End;

/// A block of consecutive elements.
pub(crate) trait Node: Clone + Debug + Compact {
    const KIND: Kind;
    /// It increases from node to node.
    type Key: Copy + Ord + Debug;
    /// What the collection must know of a run of nodes without reading it.
    type Summary: Copy + Debug;

    fn key(&self) -> Self::Key;
    fn key_mut(&mut self) -> &mut Self::Key;
    fn elements(&self) -> usize;
    fn memory(&self) -> usize;
    fn summarize(nodes: &[Self]) -> Self::Summary;
    /// Summarizes a node in memory, which may leave out what is slow to compute.
    fn summary(&self) -> Self::Summary {
        Self::summarize(std::slice::from_ref(self))
    }
    fn encode(&self, out: &mut Vec<u8>);
    /// Decodes the node that follows `before` elements in a part whose key is `first`.
    fn decode(bytes: &[u8], first: Self::Key, before: usize) -> Option<Self>;
}

#[derive(Debug, Clone)]
pub(crate) struct NodeDeque<N: Node> {
    spilled: Option<Box<Spilled<N>>>,
    /// Without parts, these are all nodes.
    tail: VecDeque<N>,
}

#[derive(Debug, Clone)]
struct Spilled<N: Node> {
    head: VecDeque<N>,
    /// Never empty.
    parts: VecDeque<Part<N>>,
    /// The serial numbers of the parts that are loaded or read ahead, oldest first.
    resident: RefCell<VecDeque<i64>>,
}

/// A node in memory, or a part that is not.
#[derive(Debug, Clone)]
pub(crate) struct Span<'a, N: Node> {
    pub(crate) nodes: Range<usize>,
    pub(crate) key: N::Key,
    pub(crate) elements: usize,
    contents: Contents<'a, N>,
}

#[derive(Debug, Clone)]
enum Contents<'a, N: Node> {
    Node(&'a N),
    /// A part and its index.
    Cold(&'a Part<N>, usize),
}

enum Location {
    Head(usize),
    /// The index of a part, and of a node in it.
    Part(usize, usize),
    Tail(usize),
}

impl<'a, N: Node> Span<'a, N> {
    pub(crate) fn node(&self) -> Option<&'a N> {
        match self.contents {
            Contents::Node(node) => Some(node),
            Contents::Cold(..) => None,
        }
    }

    pub(crate) fn summary(&self) -> N::Summary {
        match self.contents {
            Contents::Node(node) => node.summary(),
            Contents::Cold(part, _) => part.summary,
        }
    }
}

impl<N: Node> Spilled<N> {
    /// Returns the indexes of a part's nodes.
    fn nodes_of(&self, part: usize) -> Range<usize> {
        let start = self.head.len() + (self.parts[part].first - self.parts[0].first) as usize;
        start..start + self.parts[part].count
    }

    fn len(&self) -> usize {
        self.nodes_of(self.parts.len() - 1).end
    }

    fn locate(&self, index: usize) -> Location {
        let Some(within) = index.checked_sub(self.head.len()) else {
            return Location::Head(index);
        };
        if index >= self.len() {
            return Location::Tail(index - self.len());
        }
        let number = self.parts[0].first + within as i64;
        let part = self.parts.partition_point(|part| part.first <= number) - 1;
        Location::Part(part, (number - self.parts[part].first) as usize)
    }

    /// Records that a part has gained or lost nodes, and removes it if it has none.
    fn resize(&mut self, at: usize, change: isize) {
        if at < self.parts.len() / 2 {
            self.parts
                .range_mut(..=at)
                .for_each(|part| part.first -= change as i64);
        } else {
            self.parts
                .range_mut(at + 1..)
                .for_each(|part| part.first += change as i64);
        }
        let part = &mut self.parts[at];
        part.count = part.count.saturating_add_signed(change);
        if part.count == 0 {
            if part.is_listed.get() {
                self.resident
                    .get_mut()
                    .retain(|serial| *serial != part.serial);
            }
            self.parts.remove(at);
        }
    }

    fn list_as_resident(&self, part: &Part<N>) {
        if !part.is_listed.replace(true) {
            self.resident.borrow_mut().push_back(part.serial);
        }
    }

    fn nodes_mut(&mut self, part: usize) -> &mut Vec<N> {
        self.nodes(part);
        self.list_as_resident(&self.parts[part]);
        self.parts[part].nodes_mut()
    }
}

impl<N: Node> Default for NodeDeque<N> {
    fn default() -> Self {
        NodeDeque {
            spilled: None,
            tail: VecDeque::new(),
        }
    }
}

impl<N: Node> NodeDeque<N> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.spilled.as_ref().map_or(0, |spilled| spilled.len()) + self.tail.len()
    }

    #[inline]
    pub(crate) fn has_parts(&self) -> bool {
        self.spilled.is_some()
    }

    /// Returns a node that is in memory or has been loaded.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&N> {
        let Some(spilled) = &self.spilled else {
            return self.tail.get(index);
        };
        match spilled.locate(index) {
            Location::Head(at) => spilled.head.get(at),
            Location::Part(part, at) => spilled.nodes(part).get(at),
            Location::Tail(at) => self.tail.get(at),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut N> {
        let Some(spilled) = &mut self.spilled else {
            return self.tail.get_mut(index);
        };
        match spilled.locate(index) {
            Location::Head(at) => spilled.head.get_mut(at),
            Location::Part(part, at) => spilled.nodes_mut(part).get_mut(at),
            Location::Tail(at) => self.tail.get_mut(at),
        }
    }

    /// Returns the index of the node at one end, or 0 if there is none.
    #[inline]
    pub(crate) fn index_of(&self, end: End) -> usize {
        match end {
            End::Left => 0,
            End::Right => self.len().saturating_sub(1),
        }
    }

    /// Returns the node at one end, unless it belongs to a part.
    #[inline]
    pub(crate) fn open_end(&mut self, end: End) -> Option<&mut N> {
        match (end, &mut self.spilled) {
            (End::Left, Some(spilled)) => spilled.head.front_mut(),
            (End::Left, None) => self.tail.front_mut(),
            (End::Right, _) => self.tail.back_mut(),
        }
    }

    pub(crate) fn push(&mut self, end: End, node: N) {
        match (end, &mut self.spilled) {
            (End::Left, Some(spilled)) => spilled.head.push_front(node),
            (End::Left, None) => self.tail.push_front(node),
            (End::Right, _) => self.tail.push_back(node),
        }
    }

    pub(crate) fn insert_after(&mut self, index: usize, node: N) {
        let Some(spilled) = &mut self.spilled else {
            return self.tail.insert(index + 1, node);
        };
        match spilled.locate(index) {
            Location::Head(at) => spilled.head.insert(at + 1, node),
            Location::Part(part, at) => {
                spilled.nodes_mut(part).insert(at + 1, node);
                spilled.resize(part, 1);
            }
            Location::Tail(at) => self.tail.insert(at + 1, node),
        }
    }

    /// Removes the [`Span`] that includes a node.
    #[inline]
    pub(crate) fn remove_span(&mut self, index: usize) {
        let Some(spilled) = &mut self.spilled else {
            return drop(self.tail.remove(index));
        };
        match spilled.locate(index) {
            Location::Head(at) => drop(spilled.head.remove(at)),
            Location::Part(part, at) if spilled.parts[part].loaded().is_some() => {
                spilled.nodes_mut(part).remove(at);
                spilled.resize(part, -1);
            }
            Location::Part(part, _) => {
                spilled.resize(part, -spilled.parts[part].count.cast_signed())
            }
            Location::Tail(at) => drop(self.tail.remove(at)),
        }
        self.join_if_no_parts();
    }

    fn join_if_no_parts(&mut self) {
        let Some(spilled) = self.spilled.take_if(|spilled| spilled.parts.is_empty()) else {
            return;
        };
        let mut head = spilled.head;
        if head.len() > self.tail.len() {
            head.append(&mut self.tail);
            self.tail = head;
        } else {
            head.into_iter()
                .rev()
                .for_each(|node| self.tail.push_front(node));
        }
    }

    /// Removes the nodes without elements.
    pub(crate) fn remove_empty(&mut self) {
        let has_elements = |node: &N| node.elements() > 0;
        self.tail.retain(has_elements);
        let Some(spilled) = &mut self.spilled else {
            return;
        };
        spilled.head.retain(has_elements);
        for part in (0..spilled.parts.len()).rev() {
            let nodes = spilled.parts[part].loaded().unwrap_or_default();
            let empty = nodes.iter().filter(|node| !has_elements(node)).count();
            if empty > 0 {
                spilled.nodes_mut(part).retain(has_elements);
                spilled.resize(part, -empty.cast_signed());
            }
        }
        self.join_if_no_parts();
    }

    /// Iterates over the key and the number of elements of each span. Records stay valid when keys change.
    pub(crate) fn keys_mut(&mut self) -> impl Iterator<Item = (usize, &mut N::Key)> {
        let spilled = self.spilled.iter_mut().flat_map(|spilled| {
            let parts = spilled.parts.iter_mut().flat_map(Part::keys_mut);
            spilled.head.iter_mut().map(elements_and_key).chain(parts)
        });
        spilled.chain(self.tail.iter_mut().map(elements_and_key))
    }

    /// Returns the span that includes a node.
    pub(crate) fn span(&self, index: usize) -> Option<Span<'_, N>> {
        if let Some(spilled) = &self.spilled
            && let Location::Part(at, _) = spilled.locate(index)
            && let part = &spilled.parts[at]
            && part.loaded().is_none()
        {
            return Some(Span {
                nodes: spilled.nodes_of(at),
                key: part.key(),
                elements: part.elements,
                contents: Contents::Cold(part, at),
            });
        }
        let node = self.get(index)?;
        Some(Span {
            nodes: index..index + 1,
            key: node.key(),
            elements: node.elements(),
            contents: Contents::Node(node),
        })
    }

    /// Returns the key of the span that includes a node.
    #[inline]
    pub(crate) fn key(&self, index: usize) -> Option<N::Key> {
        if self.has_parts() {
            self.span(index).map(|span| span.key)
        } else {
            self.tail.get(index).map(N::key)
        }
    }

    /// Iterates from the span that includes a node towards one end.
    pub(crate) fn spans(&self, first: usize, towards: End) -> impl Iterator<Item = Span<'_, N>> {
        std::iter::successors(self.span(first), move |span| {
            self.span(span.following(towards)?)
        })
    }

    /// Returns the first node of the last span whose key is at most `key`.
    #[inline]
    pub(crate) fn find_span(&self, key: N::Key) -> Option<usize> {
        let is_before = |node: &N| node.key() <= key;
        let in_tail = self.tail.partition_point(is_before).checked_sub(1);
        let Some(spilled) = &self.spilled else {
            return in_tail;
        };
        if let Some(at) = in_tail {
            return Some(spilled.len() + at);
        }
        let Some(part) = spilled
            .parts
            .partition_point(|part| part.key() <= key)
            .checked_sub(1)
        else {
            return spilled.head.partition_point(is_before).checked_sub(1);
        };
        let nodes = spilled.parts[part].loaded();
        Some(
            spilled.nodes_of(part).start
                + nodes.map_or(0, |nodes| nodes.partition_point(is_before) - 1),
        )
    }

    /// Returns the last node whose key is at most `key`. It must have been loaded.
    #[inline]
    pub(crate) fn find(&self, key: N::Key) -> Option<usize> {
        if self.has_parts() {
            self.get(self.find_span(key)?);
        }
        self.find_span(key)
    }

    /// Returns heap usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        let spilled = self.spilled.as_ref().map_or(0, |spilled| {
            spilled
                .head
                .iter()
                .map(N::memory)
                .chain(spilled.parts.iter().map(Part::memory))
                .sum()
        });
        self.index_memory() + spilled + self.tail.iter().map(N::memory).sum::<usize>()
    }

    /// Returns the bytes that a clone does not share.
    pub(crate) fn index_memory(&self) -> usize {
        let spilled = self.spilled.as_ref().map_or(0, |spilled| {
            size_of::<Spilled<N>>()
                + spilled.head.capacity() * size_of::<N>()
                + spilled.parts.capacity() * size_of::<Part<N>>()
        });
        spilled + self.tail.capacity() * size_of::<N>()
    }

    /// Compacts the node at `position` of the head and the tail, and advances it. Returns whether all are done.
    pub(crate) fn compact_step(&mut self, position: &mut u64, compactor: &mut Compactor) -> bool {
        let head = self.spilled.as_mut().map(|spilled| &mut spilled.head);
        let mut index = *position as usize;
        *position += 1;
        for nodes in head.into_iter().chain([&mut self.tail]) {
            if index == 0 {
                compactor.deque(nodes);
            }
            if let Some(node) = nodes.get_mut(index) {
                node.compact(compactor);
                return false;
            }
            index -= nodes.len();
        }
        true
    }
}

impl<N: Node> Span<'_, N> {
    /// Returns the index of the adjacent node, which may not exist.
    pub(crate) fn following(&self, towards: End) -> Option<usize> {
        match towards {
            End::Left => self.nodes.start.checked_sub(1),
            End::Right => Some(self.nodes.end),
        }
    }
}

fn elements_and_key<N: Node>(node: &mut N) -> (usize, &mut N::Key) {
    (node.elements(), node.key_mut())
}

impl<N: Node> Index<usize> for NodeDeque<N> {
    type Output = N;

    #[inline]
    fn index(&self, index: usize) -> &N {
        self.get(index).expect("the node exists")
    }
}

impl<N: Node> IndexMut<usize> for NodeDeque<N> {
    #[inline]
    fn index_mut(&mut self, index: usize) -> &mut N {
        self.get_mut(index).expect("the node exists")
    }
}
