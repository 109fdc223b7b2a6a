//! A long list as a deque of listpacks, which is searched by index in logarithmic time.

use std::collections::VecDeque;

use super::{End, Position, SizeLimit, pop_from, remove_end};
use crate::StrRef;
use crate::cow_box::CowBox;
use crate::listpack::Listpack;

/// The nodes of a long list; none of them is empty.
#[derive(Debug, Clone)]
pub struct Quicklist {
    pub(super) nodes: VecDeque<Node>,
    pub(super) len: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) pack: CowBox<Listpack>,
    /// The number of the first element. Elements are numbered consecutively from an arbitrary origin, so a push or a pop
    /// changes only one node.
    start: i64,
}

impl Quicklist {
    pub(super) fn new(packs: impl IntoIterator<Item = Listpack>) -> Self {
        let nodes = packs
            .into_iter()
            .map(|pack| Node {
                pack: CowBox::new(pack),
                start: 0,
            })
            .collect();
        let mut quicklist = Quicklist { nodes, len: 0 };
        quicklist.renumber();
        quicklist
    }

    /// Drops empty nodes and counts the elements, after arbitrary changes to the listpacks.
    pub(super) fn renumber(&mut self) {
        self.len = 0;
        self.nodes.retain_mut(|node| {
            node.start = self.len as i64;
            self.len += node.pack.len();
            !node.pack.is_empty()
        });
    }

    /// Counts an element that the caller inserts into the returned listpack.
    pub(super) fn count_insertion(&mut self, node: usize) -> &mut Listpack {
        self.len += 1;
        // The search for the pivot has passed these nodes, so this adds little to its cost.
        self.nodes
            .range_mut(..=node)
            .for_each(|node| node.start -= 1);
        &mut self.nodes[node].pack
    }

    pub(super) fn memory(&self) -> usize {
        let packs: usize = self.nodes.iter().map(|node| node.pack.memory()).sum();
        size_of::<Self>()
            + self.nodes.capacity() * size_of::<Node>()
            + self.nodes.len() * CowBox::<Listpack>::MEMORY
            + packs
    }

    /// Returns the number of the element at `index`.
    fn number(&self, index: usize) -> i64 {
        self.nodes.front().map_or(0, |node| node.start) + index as i64
    }

    #[inline]
    pub(super) fn push(&mut self, end: End, element: &[u8], size_limit: SizeLimit) {
        let node = match end {
            End::Left => self.nodes.front_mut(),
            End::Right => self.nodes.back_mut(),
        };
        match node {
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
                match end {
                    End::Left => self.nodes.push_front(Node {
                        pack,
                        start: self.number(0) - 1,
                    }),
                    End::Right => self.nodes.push_back(Node {
                        pack,
                        start: self.number(self.len),
                    }),
                }
            }
        }
        self.len += 1;
    }

    pub(super) fn pop<T>(&mut self, end: End, take: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
        let node = match end {
            End::Left => self.nodes.front_mut()?,
            End::Right => self.nodes.back_mut()?,
        };
        let taken = pop_from(&mut node.pack, end, take)?;
        node.start += i64::from(end == End::Left);
        self.len -= 1;
        if node.pack.is_empty() {
            match end {
                End::Left => self.nodes.pop_front(),
                End::Right => self.nodes.pop_back(),
            };
        }
        Some(taken)
    }

    pub(super) fn remove_end(&mut self, end: End, mut count: usize) {
        self.len -= count;
        while count > 0 {
            let node = match end {
                End::Left => self.nodes.front_mut(),
                End::Right => self.nodes.back_mut(),
            };
            let Some(node) = node else { return };
            let node_len = node.pack.len();
            if node_len > count {
                if end == End::Left {
                    node.start += count as i64;
                }
                return remove_end(&mut node.pack, end, count);
            }
            count -= node_len;
            match end {
                End::Left => self.nodes.pop_front(),
                End::Right => self.nodes.pop_back(),
            };
        }
    }

    pub(super) fn seek(&self, index: usize) -> Option<Position> {
        if index >= self.len {
            return None;
        }
        let number = self.number(index);
        let node = self.nodes.partition_point(|node| node.start <= number) - 1;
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
        self.nodes.insert(
            node + 1,
            Node {
                pack: CowBox::new(tail),
                start,
            },
        );
    }
}
