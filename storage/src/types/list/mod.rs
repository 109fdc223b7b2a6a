//! Lists: a single listpack while small, and a quicklist beyond `list-max-listpack-size`.
//!
//! OBJECT ENCODING changes at the same thresholds as in Redis. Quicklist nodes hold 1 KiB rather than Redis's 8 KiB,
//! because a push at the front moves the entire node.

mod nodes;
mod parts;
mod quicklist;

pub(crate) use self::nodes::ListBuilder;
pub use self::quicklist::Quicklist;
use crate::keyspace::tier::{PartError, PartReads, Waiting};
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::types::listpack::{Listpack, Offset};
use crate::types::node_deque::Parted;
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

/// One end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

impl End {
    #[must_use]
    pub fn opposite(self) -> End {
        match self {
            End::Left => End::Right,
            End::Right => End::Left,
        }
    }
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
            List::Quicklist(quicklist) => quicklist.memory(),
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
            next: self
                .seek(index)
                .map(|position| (position.node, Some(position.at))),
            backward: false,
        }
    }

    /// Iterates from `index` towards the head.
    pub fn iter_back_from(&self, index: usize) -> Iter<'_> {
        Iter {
            list: self,
            next: self
                .seek(index)
                .map(|position| (position.node, Some(position.at))),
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
                quicklist.nodes[position.node]
                    .pack
                    .replace(position.at, element);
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
        request: &mut PartReads,
    ) -> Result<bool, PartError> {
        self.load_matches(End::Left, 1, pivot, request)?;
        let Some(position) = self.find(pivot) else {
            return Ok(false);
        };
        let size_limit = SizeLimit::from_config(limits);
        let mut is_full = false;
        let pack = match self {
            List::Packed(pack) => {
                is_full = !size_limit.fits(pack, element.len());
                pack
            }
            List::Quicklist(quicklist) => quicklist.count_insertion(position.node),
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
        Ok(true)
    }

    /// Removes up to `limit` occurrences of `element`, starting at end `from`. Returns their count.
    pub fn remove(
        &mut self,
        from: End,
        limit: usize,
        element: &[u8],
        limits: &Thresholds,
        request: &mut PartReads,
    ) -> Result<usize, PartError> {
        self.load_matches(from, limit, element, request)?;
        let quicklist = match self {
            List::Packed(pack) => return Ok(remove_from(pack, from, limit, element)),
            List::Quicklist(quicklist) => quicklist,
        };
        let nodes = &mut quicklist.nodes;
        let mut removed = 0;
        let mut next = Some(nodes.index_of(from));
        while removed < limit
            && let Some(span) = next.and_then(|index| nodes.span(index))
        {
            next = span.following(from.opposite());
            // Borrowing a shared node mutably copies it.
            if span
                .node()
                .is_some_and(|node| node.pack.find(element, 1).is_some())
            {
                let index = span.nodes.start;
                removed += remove_from(&mut nodes[index].pack, from, limit - removed, element);
            }
        }
        quicklist.renumber();
        self.pack_if_small(limits);
        Ok(removed)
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

    #[inline]
    fn node(&self, node: usize) -> Option<&Listpack> {
        match self {
            List::Packed(pack) => (node == 0).then_some(pack),
            List::Quicklist(quicklist) => quicklist.nodes.get(node).map(|node| &*node.pack),
        }
    }

    fn seek(&self, index: usize) -> Option<Position> {
        match self {
            List::Packed(pack) => pack.seek(index).map(|at| Position { node: 0, at }),
            List::Quicklist(quicklist) => quicklist.seek(index),
        }
    }

    /// Searches the nodes that are in memory.
    fn find(&self, wanted: &[u8]) -> Option<Position> {
        match self {
            List::Packed(pack) => pack.find(wanted, 1).map(|at| Position { node: 0, at }),
            List::Quicklist(quicklist) => quicklist.nodes.spans(0, End::Right).find_map(|span| {
                let at = span.node()?.pack.find(wanted, 1)?;
                Some(Position {
                    node: span.nodes.start,
                    at,
                })
            }),
        }
    }

    pub(crate) fn convert_to_quicklist(&mut self) {
        if let List::Packed(pack) = self {
            let mut quicklist = Box::<Quicklist>::default();
            quicklist.append(std::mem::take(pack));
            *self = List::Quicklist(quicklist);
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
        let bytes: usize = quicklist
            .nodes
            .spans(0, End::Right)
            .map(|span| span.summary())
            .sum();
        if bytes <= size_limit.bytes / 2
            && quicklist
                .nodes
                .load_all(&mut PartReads::new(Waiting::Blocks))
                .is_ok()
        {
            let mut pack = Listpack::new();
            let mut digits = itoa::Buffer::new();
            self.iter()
                .for_each(|element| pack.push_back(element.bytes(&mut digits)));
            *self = List::Packed(pack);
        }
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

    #[inline]
    fn for_node(self) -> Self {
        SizeLimit {
            bytes: self.bytes.min(NODE_BYTES),
            ..self
        }
    }

    /// Returns whether one more element of `length` bytes fits, by Redis's accounting.
    #[inline]
    fn fits(self, pack: &Listpack, length: usize) -> bool {
        pack.size() + length <= self.bytes
            && (self.elements == usize::MAX || pack.len() < self.elements)
    }
}

#[inline]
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
    /// A node, and an offset unless it is the node's outermost. A node is not touched before its turn, since it may
    /// not be loaded.
    next: Option<(usize, Option<Offset>)>,
    backward: bool,
}

impl<'a> Iterator for Iter<'a> {
    type Item = StrRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<StrRef<'a>> {
        let (node, at) = self.next?;
        let pack = self.list.node(node)?;
        let at = at.or_else(|| {
            if self.backward {
                pack.last()
            } else {
                pack.first()
            }
        })?;
        self.next = match if self.backward {
            pack.previous(at)
        } else {
            pack.next(at)
        } {
            Some(at) => Some((node, Some(at))),
            None if self.backward => node.checked_sub(1).map(|node| (node, None)),
            None => Some((node + 1, None)),
        };
        Some(pack.get(at))
    }
}

impl CompactInSteps for List {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match self {
            List::Packed(pack) => {
                pack.compact(compactor);
                true
            }
            List::Quicklist(quicklist) => {
                compactor.boxed(quicklist);
                quicklist.nodes.compact_step(&mut at.position, compactor)
            }
        }
    }
}
#[cfg(test)]
mod tests;
