//! Lists: a single listpack while small, and a quicklist beyond `list-max-listpack-size`.
//!
//! OBJECT ENCODING changes at the same thresholds as in Redis. Quicklist nodes hold 1 KiB rather than Redis's 8 KiB,
//! because a push at the front moves the entire node.

mod nodes;

use std::collections::VecDeque;

use crate::listpack::{Listpack, Offset};
use crate::{StrRef, Thresholds};

/// Target size of a quicklist node in bytes.
const NODE_BYTES: usize = 1024;
/// Size cap in bytes for a listpack whose configured limit is an element count.
const LISTPACK_BYTES_MAX: usize = 8192;

/// A list value, two words wide.
#[derive(Debug, Clone)]
pub enum List {
    /// `listpack`
    Packed(Listpack),
    /// `quicklist`
    Quicklist(Box<Quicklist>),
}

/// The nodes of a long list; none of them is empty.
#[derive(Debug, Clone, Default)]
pub struct Quicklist {
    nodes: VecDeque<Listpack>,
    len: usize,
}

/// One end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// The limits derived from `list-max-listpack-size`.
#[derive(Debug, Clone, Copy)]
struct SizeLimit {
    bytes: usize,
    elements: usize,
}

/// An element's node and its offset within the node.
#[derive(Debug, Clone, Copy)]
struct Position {
    node: usize,
    at: Offset,
}

impl Default for List {
    fn default() -> Self {
        List::Packed(Listpack::new())
    }
}

impl List {
    pub fn len(&self) -> usize {
        match self {
            List::Packed(pack) => pack.len(),
            List::Quicklist(quicklist) => quicklist.len,
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            List::Packed(pack) => pack.is_empty(),
            List::Quicklist(quicklist) => quicklist.len == 0,
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match self {
            List::Packed(_) => "listpack",
            List::Quicklist(_) => "quicklist",
        }
    }

    /// Returns heap usage in bytes.
    pub fn memory(&self) -> usize {
        match self {
            List::Packed(pack) => pack.memory(),
            List::Quicklist(quicklist) => {
                let nodes: usize = quicklist.nodes.iter().map(Listpack::memory).sum();
                size_of::<Quicklist>() + quicklist.nodes.capacity() * size_of::<Listpack>() + nodes
            }
        }
    }

    /// Converts to a quicklist up front if pushing `elements` elements of `bytes` total bytes would exceed the limits.
    pub fn prepare_insert(&mut self, elements: usize, bytes: usize, limits: &Thresholds) {
        if let List::Packed(pack) = self {
            let size_limit = SizeLimit::from_config(limits);
            if pack.size() + bytes > size_limit.bytes || pack.len() + elements > size_limit.elements
            {
                self.convert_to_quicklist();
            }
        }
    }

    /// Pushes an element accounted for by [`List::prepare_insert`]. As in Redis, listpack overhead does not count
    /// towards the limit, but the size is capped at twice the limit because a front push moves all of it.
    #[inline]
    pub fn push_prepared(&mut self, end: End, element: &[u8], limits: &Thresholds) {
        match self {
            List::Packed(pack) if pack.size() <= SizeLimit::from_config(limits).bytes * 2 => {
                match end {
                    End::Left => pack.push_front(element),
                    End::Right => pack.push_back(element),
                }
            }
            _ => self.push(end, element, limits),
        }
    }

    /// Adds an element at one end.
    #[inline]
    pub fn push(&mut self, end: End, element: &[u8], limits: &Thresholds) {
        let size_limit = SizeLimit::from_config(limits);
        if let List::Packed(pack) = self {
            if size_limit.fits(pack, element.len()) {
                return match end {
                    End::Left => pack.push_front(element),
                    End::Right => pack.push_back(element),
                };
            }
            self.convert_to_quicklist();
        }
        if let List::Quicklist(quicklist) = self {
            quicklist.push(end, element, size_limit);
        }
    }

    /// Pops an element and passes it to `take`. Returns `None` if the list is empty.
    #[inline]
    pub fn pop<T>(
        &mut self,
        end: End,
        limits: &Thresholds,
        take: impl FnOnce(StrRef<'_>) -> T,
    ) -> Option<T> {
        let taken = match self {
            List::Packed(pack) => pop_from(pack, end, take),
            List::Quicklist(quicklist) => quicklist.pop(end, take),
        };
        self.pack_if_small(limits);
        taken
    }

    /// Returns the element at `index`, counted from the head.
    pub fn get(&self, index: usize) -> Option<StrRef<'_>> {
        let position = self.seek(index)?;
        Some(self.node(position.node)?.get(position.at))
    }

    /// Iterates from `index` towards the tail.
    pub fn iter_from(&self, index: usize) -> Iter<'_> {
        Iter {
            list: self,
            next: self.seek(index),
            backward: false,
        }
    }

    /// Iterates from `index` towards the head.
    pub fn iter_back_from(&self, index: usize) -> Iter<'_> {
        Iter {
            list: self,
            next: self.seek(index),
            backward: true,
        }
    }

    /// Iterates from head to tail.
    pub fn iter(&self) -> Iter<'_> {
        self.iter_from(0)
    }

    /// Replaces the element at `index`. Returns `false` if it is out of range.
    pub fn set(&mut self, index: usize, element: &[u8], limits: &Thresholds) -> bool {
        let Some(position) = self.seek(index) else {
            return false;
        };
        let size_limit = SizeLimit::from_config(limits);
        match self {
            List::Packed(pack) => {
                pack.replace(position.at, element);
                if pack.size() > size_limit.bytes {
                    self.convert_to_quicklist();
                }
            }
            List::Quicklist(quicklist) => {
                quicklist.nodes[position.node].replace(position.at, element);
                quicklist.split_node(position.node, size_limit);
            }
        }
        self.pack_if_small(limits);
        true
    }

    /// Inserts before or after the first element equal to `pivot`. Returns `false` if there is none.
    pub fn insert(
        &mut self,
        before: bool,
        pivot: &[u8],
        element: &[u8],
        limits: &Thresholds,
    ) -> bool {
        let Some(position) = self.find(pivot) else {
            return false;
        };
        let size_limit = SizeLimit::from_config(limits);
        let mut is_full = false;
        let pack = match self {
            List::Packed(pack) => {
                is_full = !size_limit.fits(pack, element.len());
                pack
            }
            List::Quicklist(quicklist) => {
                quicklist.len += 1;
                &mut quicklist.nodes[position.node]
            }
        };
        match before {
            true => pack.insert_before(position.at, element),
            false => pack.insert_after(position.at, element),
        }
        if is_full {
            self.convert_to_quicklist();
        }
        if let List::Quicklist(quicklist) = self {
            quicklist.split_node(position.node, size_limit);
        }
        true
    }

    /// Removes up to `limit` occurrences of `element`, starting at end `from`. Returns their count.
    pub fn remove(
        &mut self,
        from: End,
        limit: usize,
        element: &[u8],
        limits: &Thresholds,
    ) -> usize {
        let mut removed = 0;
        let count = self.node_count();
        for step in 0..count {
            let node = if from == End::Left {
                step
            } else {
                count - 1 - step
            };
            let pack = match self {
                List::Packed(pack) => pack,
                List::Quicklist(quicklist) => &mut quicklist.nodes[node],
            };
            removed += remove_from(pack, from, limit - removed, element);
        }
        if let List::Quicklist(quicklist) = self {
            quicklist.len -= removed;
            quicklist.nodes.retain(|pack| !pack.is_empty());
        }
        self.pack_if_small(limits);
        removed
    }

    /// Keeps only the elements in `range`.
    pub fn trim(&mut self, range: std::ops::Range<usize>, limits: &Thresholds) {
        let tail = self.len() - range.end;
        match self {
            List::Packed(pack) => {
                remove_end(pack, End::Left, range.start);
                remove_end(pack, End::Right, tail);
            }
            List::Quicklist(quicklist) => {
                quicklist.remove_end(End::Left, range.start);
                quicklist.remove_end(End::Right, tail);
            }
        }
        self.pack_if_small(limits);
    }

    fn node_count(&self) -> usize {
        match self {
            List::Packed(_) => 1,
            List::Quicklist(quicklist) => quicklist.nodes.len(),
        }
    }

    fn node(&self, node: usize) -> Option<&Listpack> {
        match self {
            List::Packed(pack) => (node == 0).then_some(pack),
            List::Quicklist(quicklist) => quicklist.nodes.get(node),
        }
    }

    fn seek(&self, index: usize) -> Option<Position> {
        match self {
            List::Packed(pack) => pack.seek(index).map(|at| Position { node: 0, at }),
            List::Quicklist(quicklist) => quicklist.seek(index),
        }
    }

    fn find(&self, wanted: &[u8]) -> Option<Position> {
        (0..self.node_count()).find_map(|node| {
            let at = self.node(node)?.find(wanted, 1)?;
            Some(Position { node, at })
        })
    }

    fn convert_to_quicklist(&mut self) {
        if let List::Packed(pack) = self {
            let pack = std::mem::take(pack);
            let len = pack.len();
            let nodes = Some(pack).filter(|pack| !pack.is_empty());
            *self = List::Quicklist(Box::new(Quicklist {
                nodes: nodes.into_iter().collect(),
                len,
            }));
        }
    }

    /// Converts back to a listpack at half the limit. The hysteresis prevents repeated conversions.
    fn pack_if_small(&mut self, limits: &Thresholds) {
        let List::Quicklist(quicklist) = self else {
            return;
        };
        let size_limit = SizeLimit::from_config(limits);
        let max_nodes = size_limit.bytes / NODE_BYTES + 2;
        if quicklist.nodes.len() > max_nodes || quicklist.len > size_limit.elements / 2 {
            return;
        }
        let bytes: usize = quicklist.nodes.iter().map(Listpack::size).sum();
        if bytes <= size_limit.bytes / 2 {
            let mut nodes = std::mem::take(&mut quicklist.nodes).into_iter();
            let mut pack = nodes.next().unwrap_or_default();
            for element in
                nodes.flat_map(|node| node.iter().map(StrRef::to_vec).collect::<Vec<_>>())
            {
                pack.push_back(&element);
            }
            *self = List::Packed(pack);
        }
    }
}

impl Quicklist {
    fn push(&mut self, end: End, element: &[u8], size_limit: SizeLimit) {
        let node = match end {
            End::Left => self.nodes.front_mut(),
            End::Right => self.nodes.back_mut(),
        };
        self.len += 1;
        match node {
            Some(node) if size_limit.for_node().fits(node, element.len()) => match end {
                End::Left => node.push_front(element),
                End::Right => node.push_back(element),
            },
            _ => {
                let mut node = Listpack::new();
                node.push_back(element);
                match end {
                    End::Left => self.nodes.push_front(node),
                    End::Right => self.nodes.push_back(node),
                }
            }
        }
    }

    fn pop<T>(&mut self, end: End, take: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
        let node = match end {
            End::Left => self.nodes.front_mut()?,
            End::Right => self.nodes.back_mut()?,
        };
        let taken = pop_from(node, end, take)?;
        self.len -= 1;
        if node.is_empty() {
            match end {
                End::Left => self.nodes.pop_front(),
                End::Right => self.nodes.pop_back(),
            };
        }
        Some(taken)
    }

    fn remove_end(&mut self, end: End, mut count: usize) {
        self.len -= count;
        while count > 0 {
            let node = match end {
                End::Left => self.nodes.front_mut(),
                End::Right => self.nodes.back_mut(),
            };
            let Some(node) = node else { return };
            let node_len = node.len();
            if node_len > count {
                return remove_end(node, end, count);
            }
            count -= node_len;
            match end {
                End::Left => self.nodes.pop_front(),
                End::Right => self.nodes.pop_back(),
            };
        }
    }

    /// Walks the nodes from the nearer end.
    fn seek(&self, index: usize) -> Option<Position> {
        if index >= self.len {
            return None;
        }
        if index <= self.len / 2 {
            let mut before = 0;
            for (node, pack) in self.nodes.iter().enumerate() {
                let count = pack.len();
                if index < before + count {
                    return pack.seek(index - before).map(|at| Position { node, at });
                }
                before += count;
            }
        } else {
            let mut after = self.len;
            for (node, pack) in self.nodes.iter().enumerate().rev() {
                after -= pack.len();
                if index >= after {
                    return pack.seek(index - after).map(|at| Position { node, at });
                }
            }
        }
        None
    }

    /// Splits a node that an insertion has made too large.
    fn split_node(&mut self, node: usize, size_limit: SizeLimit) {
        let size_limit = size_limit.for_node();
        let pack = &mut self.nodes[node];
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
        self.nodes.insert(node + 1, tail);
    }
}

impl SizeLimit {
    fn from_config(limits: &Thresholds) -> Self {
        match limits.list_max_listpack_size {
            size if size < 0 => SizeLimit {
                bytes: 4096 << (-(size.max(-5)) - 1),
                elements: usize::MAX,
            },
            size => SizeLimit {
                bytes: LISTPACK_BYTES_MAX,
                elements: (size as usize).max(1),
            },
        }
    }

    fn for_node(self) -> Self {
        SizeLimit {
            bytes: self.bytes.min(NODE_BYTES),
            ..self
        }
    }

    /// Returns whether one more element of `length` bytes fits, by Redis's accounting.
    fn fits(self, pack: &Listpack, length: usize) -> bool {
        pack.size() + length <= self.bytes
            && (self.elements == usize::MAX || pack.len() < self.elements)
    }
}

fn pop_from<T>(pack: &mut Listpack, end: End, take: impl FnOnce(StrRef<'_>) -> T) -> Option<T> {
    let at = match end {
        End::Left => pack.first()?,
        End::Right => pack.last()?,
    };
    let taken = take(pack.get(at));
    pack.remove(at, 1);
    Some(taken)
}

fn remove_end(pack: &mut Listpack, end: End, count: usize) {
    let at = match end {
        End::Left => pack.first(),
        End::Right => pack.seek(pack.len() - count),
    };
    if let (Some(at), 1..) = (at, count) {
        pack.remove(at, count);
    }
}

fn remove_from(pack: &mut Listpack, from: End, limit: usize, element: &[u8]) -> usize {
    let (mut removed, mut digits) = (0, itoa::Buffer::new());
    let mut next = if from == End::Left {
        pack.first()
    } else {
        pack.last()
    };
    while let Some(at) = next.filter(|_| removed < limit) {
        if pack.get(at).bytes(&mut digits) != element {
            next = if from == End::Left {
                pack.next(at)
            } else {
                pack.previous(at)
            };
            continue;
        }
        // Offsets before `at` stay valid, and the following element moves to `at`.
        next = if from == End::Left {
            None
        } else {
            pack.previous(at)
        };
        pack.remove(at, 1);
        removed += 1;
        if from == End::Left {
            next = pack.has_element_at(at).then_some(at);
        }
    }
    removed
}

/// See [`List::iter_from`].
#[derive(Debug)]
pub struct Iter<'a> {
    list: &'a List,
    next: Option<Position>,
    backward: bool,
}

impl<'a> Iterator for Iter<'a> {
    type Item = StrRef<'a>;

    fn next(&mut self) -> Option<StrRef<'a>> {
        let Position { node, at } = self.next?;
        let pack = self.list.node(node)?;
        self.next = if self.backward {
            pack.previous(at)
                .map(|at| Position { node, at })
                .or_else(|| {
                    let node = node.checked_sub(1)?;
                    let at = self.list.node(node)?.last()?;
                    Some(Position { node, at })
                })
        } else {
            pack.next(at).map(|at| Position { node, at }).or_else(|| {
                let node = node + 1;
                let at = self.list.node(node)?.first()?;
                Some(Position { node, at })
            })
        };
        Some(pack.get(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    fn contents(list: &List) -> Vec<Vec<u8>> {
        list.iter().map(StrRef::to_vec).collect()
    }

    /// Runs random operations against a `VecDeque`.
    #[expect(clippy::too_many_lines, reason = "one match arm per operation")]
    fn compare(seed: u64, limits: &Thresholds, growth: usize) {
        let (mut rng, mut list, mut model) =
            (Rng::new(seed), List::default(), VecDeque::<Vec<u8>>::new());
        for step in 0..6_000 {
            let element = match rng.below(4) {
                0 => rng.below(50).to_string().into_bytes(),
                1 => vec![b'x'; rng.below(200)],
                2 if rng.below(50) == 0 => vec![b'y'; 20_000],
                _ => format!("element {}", rng.below(30)).into_bytes(),
            };
            let end = if rng.below(2) == 0 {
                End::Left
            } else {
                End::Right
            };
            let index = rng.below(model.len() + 1);
            match rng.below(14 + growth) {
                0..4 => {
                    let popped = list.pop(end, limits, |element| element.to_vec());
                    assert_eq!(
                        popped,
                        if end == End::Left {
                            model.pop_front()
                        } else {
                            model.pop_back()
                        }
                    );
                }
                4 => {
                    let set = list.set(index, &element, limits);
                    assert_eq!(set, index < model.len());
                    if let Some(old) = model.get_mut(index) {
                        *old = element;
                    }
                }
                5 => {
                    let pivot = model.get(index).cloned().unwrap_or_default();
                    let at = model.iter().position(|other| *other == pivot);
                    assert_eq!(
                        list.insert(end == End::Left, &pivot, &element, limits),
                        at.is_some()
                    );
                    at.into_iter().for_each(|at| {
                        model.insert(at + usize::from(end == End::Right), element.clone())
                    });
                }
                6 => {
                    let limit = rng.below(3) + 1;
                    let removed = list.remove(end, limit, &element, limits);
                    let mut at: Vec<usize> =
                        (0..model.len()).filter(|i| model[*i] == element).collect();
                    if end == End::Right {
                        at.reverse();
                    }
                    at.truncate(limit);
                    assert_eq!(removed, at.len());
                    at.sort_unstable_by(|a, b| b.cmp(a));
                    at.into_iter().for_each(|i| drop(model.remove(i)));
                }
                7 if rng.below(40) == 0 => {
                    let end = index + rng.below(model.len() - index + 1);
                    list.trim(index..end, limits);
                    model = model.range(index..end).cloned().collect();
                }
                8 => {
                    assert_eq!(
                        list.get(index).map(StrRef::to_vec),
                        model.get(index).cloned()
                    );
                    let back: Vec<_> = list.iter_back_from(index).map(StrRef::to_vec).collect();
                    let expected: Vec<_> = model.iter().take(index + 1).rev().cloned().collect();
                    assert_eq!(
                        back,
                        if index < model.len() {
                            expected
                        } else {
                            Vec::new()
                        }
                    );
                }
                _ => {
                    list.push(end, &element, limits);
                    match end {
                        End::Left => model.push_front(element),
                        End::Right => model.push_back(element),
                    }
                }
            }
            assert_eq!(
                (list.len(), list.is_empty()),
                (model.len(), model.is_empty()),
                "seed {seed} step {step}"
            );
        }
        assert_eq!(contents(&list), Vec::from(model), "seed {seed}");
    }

    #[test]
    fn matches_deque_in_every_encoding() {
        for seed in 0..6 {
            compare(seed, &Thresholds::default(), seed as usize);
            compare(
                seed,
                &Thresholds {
                    list_max_listpack_size: 4,
                    ..Thresholds::default()
                },
                3,
            );
            compare(
                seed,
                &Thresholds {
                    list_max_listpack_size: -1,
                    ..Thresholds::default()
                },
                6,
            );
        }
    }

    #[test]
    fn converting_empty_list_leaves_no_empty_node() {
        for end in [End::Left, End::Right] {
            let (mut list, limits) = (List::default(), Thresholds::default());
            list.prepare_insert(2, 12_000, &limits);
            list.push(End::Right, &[b'x'; 6_000], &limits);
            list.push(End::Right, &[b'y'; 6_000], &limits);
            let length = list.pop(end, &limits, |element| element.to_vec().len());
            assert_eq!((length, list.len()), (Some(6_000), 1));
        }
    }

    #[test]
    fn prepared_push_ignores_overhead_up_to_a_cap() {
        let limits = Thresholds::default();
        for (element, count, encoding) in [
            ([b'x'; 100].as_slice(), 81, "listpack"),
            (&[b'x'; 100], 82, "quicklist"),
            (b"", 9_000, "quicklist"),
        ] {
            let mut list = List::default();
            list.prepare_insert(count, count * element.len(), &limits);
            (0..count).for_each(|_| list.push_prepared(End::Left, element, &limits));
            assert_eq!((list.len(), list.encoding()), (count, encoding));
        }
    }

    #[test]
    fn converts_at_limit_and_back_at_half() {
        let limits = Thresholds {
            list_max_listpack_size: 4,
            ..Thresholds::default()
        };
        let mut list = List::default();
        (0..4).for_each(|n| list.push(End::Right, n.to_string().as_bytes(), &limits));
        assert_eq!(list.encoding(), "listpack");
        list.push(End::Right, b"4", &limits);
        assert_eq!(list.encoding(), "quicklist");
        (0..2).for_each(|_| drop(list.pop(End::Left, &limits, |element| element.to_vec())));
        assert_eq!(list.encoding(), "quicklist");
        list.pop(End::Left, &limits, |element| element.to_vec());
        assert_eq!(list.encoding(), "listpack");
    }
}
