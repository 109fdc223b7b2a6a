//! A long list as a deque of listpacks, which is searched by index in logarithmic time.

use super::{End, Position, SizeLimit, pop_from, remove_end};
use crate::primitives::compaction::{Compact, Compactor};
use crate::primitives::cow_box::CowBox;
use crate::types::listpack::Listpack;
use crate::types::node_deque::{self, NodeDeque};
use crate::{Kind, StrRef};

/// The nodes of a long list; none of them is empty.
#[derive(Debug, Clone, Default)]
pub struct Quicklist {
    pub(super) nodes: NodeDeque<Node>,
    pub(super) len: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) pack: CowBox<Listpack>,
    /// The number of the first element. Elements are numbered consecutively from an arbitrary origin, so a push or a pop
    /// changes only one node.
    pub(super) start: i64,
}

impl node_deque::Node for Node {
    const KIND: Kind = Kind::List;
    type Key = i64;
    /// The size of the listpacks.
    type Summary = usize;

    #[inline]
    fn key(&self) -> i64 {
        self.start
    }

    fn key_mut(&mut self) -> &mut i64 {
        &mut self.start
    }

    #[inline]
    fn elements(&self) -> usize {
        self.pack.len()
    }

    fn memory(&self) -> usize {
        CowBox::<Listpack>::MEMORY + self.pack.memory()
    }

    #[inline]
    fn summarize(nodes: &[Node]) -> usize {
        nodes.iter().map(|node| node.pack.size()).sum()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.pack.contents());
    }

    fn decode(bytes: &[u8], first: i64, before: usize) -> Option<Node> {
        Some(Node {
            pack: CowBox::new(Listpack::from_contents(bytes)),
            start: first + before as i64,
        })
    }
}

impl Compact for Node {
    fn compact(&mut self, compactor: &mut Compactor) {
        self.pack.compact(compactor);
    }
}

impl Quicklist {
    /// Appends a node, unless it is empty.
    pub(super) fn append(&mut self, pack: Listpack) {
        if !pack.is_empty() {
            let start = self.number(self.len);
            self.len += pack.len();
            self.nodes.push(
                End::Right,
                Node {
                    pack: CowBox::new(pack),
                    start,
                },
            );
        }
    }

    /// Drops empty nodes and counts the elements, after arbitrary changes to the listpacks.
    pub(super) fn renumber(&mut self) {
        self.len = 0;
        self.nodes.remove_empty();
        self.nodes.keys_mut().for_each(|(elements, start)| {
            *start = self.len as i64;
            self.len += elements;
        });
    }

    /// Counts an element that the caller inserts into the returned listpack.
    pub(super) fn count_insertion(&mut self, node: usize) -> &mut Listpack {
        self.len += 1;
        // The search for the pivot has passed these nodes, so this adds little to its cost.
        let last = self.nodes[node].start;
        self.nodes
            .keys_mut()
            .take_while(|(_, start)| **start <= last)
            .for_each(|(_, start)| *start -= 1);
        &mut self.nodes[node].pack
    }

    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.nodes.memory()
    }

    /// Returns the number of the element at `index`.
    pub(super) fn number(&self, index: usize) -> i64 {
        self.nodes.key(0).unwrap_or(0) + index as i64
    }

    #[inline]
    pub(super) fn push(&mut self, end: End, element: &[u8], size_limit: SizeLimit) {
        match self.nodes.open_end(end) {
            Some(node) if size_limit.for_node().fits(&node.pack, element.len()) => match end {
                End::Left => {
                    node.pack.push_front(element);
                    node.start -= 1;
                }
                End::Right => node.pack.push_back(element),
            },
            _ => {
                let mut pack = Listpack::new();
                pack.push_back(element);
                let pack = CowBox::new(pack);
                let start = match end {
                    End::Left => self.number(0) - 1,
                    End::Right => self.number(self.len),
                };
                self.nodes.push(end, Node { pack, start });
            }
        }
        self.len += 1;
    }

    pub(super) fn pop<T>(&mut self, end: End, take: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
        let index = self.nodes.index_of(end);
        let node = self.nodes.get_mut(index)?;
        let taken = pop_from(&mut node.pack, end, take)?;
        node.start += i64::from(end == End::Left);
        self.len -= 1;
        if node.pack.is_empty() {
            self.nodes.remove_span(index);
        }
        Some(taken)
    }

    pub(super) fn remove_end(&mut self, end: End, mut count: usize) {
        self.len -= count;
        while count > 0 {
            let index = self.nodes.index_of(end);
            let Some(span) = self.nodes.span(index) else {
                return;
            };
            if span.elements <= count {
                count -= span.elements;
                self.nodes.remove_span(index);
            } else if self.nodes[index].pack.len() > count {
                let node = &mut self.nodes[index];
                if end == End::Left {
                    node.start += count as i64;
                }
                return remove_end(&mut node.pack, end, count);
            }
        }
    }

    pub(super) fn seek(&self, index: usize) -> Option<Position> {
        if index >= self.len {
            return None;
        }
        let number = self.number(index);
        let node = self.nodes.find(number)?;
        let Node { pack, start } = &self.nodes[node];
        pack.seek((number - start) as usize)
            .map(|at| Position { node, at })
    }

    /// Splits a node that an insertion has made too large.
    pub(super) fn split_node(&mut self, node: usize, size_limit: SizeLimit) {
        let size_limit = size_limit.for_node();
        let Node { pack, start } = &mut self.nodes[node];
        let count = pack.len();
        if count < 2 || (pack.size() <= size_limit.bytes * 2 && count <= size_limit.elements) {
            return;
        }
        let half = count / 2;
        let Some(at) = pack.seek(half) else { return };
        let mut tail = Listpack::new();
        let mut next = Some(at);
        while let Some(here) = next {
            tail.push_back(&pack.get(here).to_vec());
            next = pack.next(here);
        }
        pack.remove(at, count - half);
        let start = *start + half as i64;
        self.nodes.insert_after(
            node,
            Node {
                pack: CowBox::new(tail),
                start,
            },
        );
    }
}
