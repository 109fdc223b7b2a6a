//! An order-statistic B+tree: inner nodes store subtree sizes, so items can be found by rank.
//!
//! The tree has no comparator. Operations take a predicate `before`, which must be true for a prefix of the sequence
//! and false for the rest, as for `slice::partition_point`.

use std::ops::Range;

use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

/// Maximum items per leaf and children per inner node. Full nodes are split.
const LEAF_MAX: usize = 64;
const INNER_MAX: usize = 64;
/// Siblings are merged if together they hold at most this many entries.
const MERGE_MAX: usize = 48;
/// Leaves grow by this many items at a time.
const LEAF_STEP: usize = 8;
/// Entries kept in the left node when an append causes a split, so that sorted input packs densely.
const APPEND_SPLIT: usize = 60;

/// An ordered sequence with logarithmic insertion, removal and rank queries.
#[derive(Debug, Clone)]
pub struct Tree<T> {
    root: Node<T>,
}

#[derive(Debug, Clone)]
enum Node<T> {
    Leaf(Vec<T>),
    Inner(Vec<Child<T>>),
}

#[derive(Debug, Clone)]
struct Child<T> {
    /// Number of items in the subtree.
    count: usize,
    /// The subtree's first item.
    first: T,
    node: Box<Node<T>>,
}

impl<T: Copy> Default for Tree<T> {
    fn default() -> Self {
        Tree {
            root: Node::Leaf(Vec::new()),
        }
    }
}

impl<T: Copy> Tree<T> {
    pub fn len(&self) -> usize {
        self.root.count()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Inserts `item` after all items that satisfy `before`.
    pub fn insert(&mut self, item: T, before: impl Fn(&T) -> bool) {
        if let Some(right) = self.root.insert(item, &before) {
            let left = std::mem::replace(&mut self.root, Node::Inner(Vec::with_capacity(4)));
            if let Node::Inner(children) = &mut self.root {
                children.extend([left, right].into_iter().filter_map(Child::from_node));
            }
        }
    }

    /// Removes the first item that does not satisfy `before`.
    pub fn remove(&mut self, before: impl Fn(&T) -> bool) -> Option<T> {
        let rank = self.rank(before);
        self.remove_at(rank)
    }

    /// Removes the item at `rank`.
    pub fn remove_at(&mut self, rank: usize) -> Option<T> {
        if rank >= self.len() {
            return None;
        }
        let item = self.root.remove(rank);
        while let Node::Inner(children) = &mut self.root {
            if children.len() > 1 {
                break;
            }
            self.root = children
                .pop()
                .map_or(Node::Leaf(Vec::new()), |only| *only.node);
        }
        Some(item)
    }

    /// Removes a range of ranks, passing each item to `removed`.
    pub fn remove_range(&mut self, range: Range<usize>, mut removed: impl FnMut(T)) {
        for _ in range.clone() {
            if let Some(item) = self.remove_at(range.start) {
                removed(item);
            }
        }
    }

    /// Counts the items that satisfy `before`.
    pub fn rank(&self, before: impl Fn(&T) -> bool) -> usize {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(items) => return rank + items.partition_point(&before),
                Node::Inner(children) => {
                    let at = children
                        .partition_point(|child| before(&child.first))
                        .saturating_sub(1);
                    rank += children[..at]
                        .iter()
                        .map(|child| child.count)
                        .sum::<usize>();
                    node = &children[at].node;
                }
            }
        }
    }

    pub fn get(&self, rank: usize) -> Option<T> {
        let (leaf, at) = self.leaf(rank)?;
        leaf.get(at).copied()
    }

    /// Iterates forwards from `rank`.
    pub fn iter_from(&self, rank: usize) -> Iter<'_, T> {
        Iter {
            tree: self,
            rank,
            leaf: self.leaf(rank),
        }
    }

    /// Iterates backwards from `rank`.
    pub fn iter_back_from(&self, rank: usize) -> RevIter<'_, T> {
        RevIter {
            tree: self,
            left: if self.is_empty() {
                0
            } else {
                rank.min(self.len() - 1) + 1
            },
            leaf: &[],
        }
    }

    /// Returns heap usage in bytes.
    pub fn memory(&self) -> usize {
        self.root.memory()
    }

    /// Returns the leaf that holds the item at `rank`, and the item's index in it.
    fn leaf(&self, mut rank: usize) -> Option<(&[T], usize)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return (rank < items.len()).then_some((items, rank)),
                Node::Inner(children) => {
                    let mut at = 0;
                    while rank >= children.get(at)?.count {
                        rank -= children[at].count;
                        at += 1;
                    }
                    node = &children[at].node;
                }
            }
        }
    }
}

impl<T: Copy> Node<T> {
    fn count(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.iter().map(|child| child.count).sum(),
        }
    }

    fn width(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.len(),
        }
    }

    fn first(&self) -> Option<T> {
        match self {
            Node::Leaf(items) => items.first().copied(),
            Node::Inner(children) => children.first().map(|child| child.first),
        }
    }

    /// Inserts an item. Returns the new right sibling if the node was split.
    fn insert(&mut self, item: T, before: &impl Fn(&T) -> bool) -> Option<Node<T>> {
        match self {
            Node::Leaf(items) => {
                let at = items.partition_point(before);
                let mut right = None;
                if items.len() == LEAF_MAX {
                    let half = if at == LEAF_MAX {
                        APPEND_SPLIT
                    } else {
                        LEAF_MAX / 2
                    };
                    let mut tail =
                        Vec::with_capacity((LEAF_MAX - half + 1).next_multiple_of(LEAF_STEP));
                    tail.extend(items.drain(half..));
                    if at > half {
                        tail.insert(at - half, item);
                        items.shrink_to(half.next_multiple_of(LEAF_STEP));
                        return Some(Node::Leaf(tail));
                    }
                    items.shrink_to((half + 1).next_multiple_of(LEAF_STEP));
                    right = Some(Node::Leaf(tail));
                }
                if items.len() == items.capacity() {
                    items.reserve_exact(LEAF_STEP);
                }
                items.insert(at, item);
                right
            }
            Node::Inner(children) => {
                let at = children
                    .partition_point(|child| before(&child.first))
                    .saturating_sub(1);
                let right = children[at].node.insert(item, before);
                children[at].refresh();
                if let Some(right) = right.and_then(Child::from_node) {
                    children.insert(at + 1, right);
                }
                (children.len() > INNER_MAX).then(|| {
                    let half = if at + 2 >= INNER_MAX {
                        APPEND_SPLIT
                    } else {
                        INNER_MAX / 2
                    };
                    Node::Inner(children.split_off(half))
                })
            }
        }
    }

    /// Removes the item at `rank`, which must be in range.
    fn remove(&mut self, mut rank: usize) -> T {
        match self {
            Node::Leaf(items) => items.remove(rank),
            Node::Inner(children) => {
                let mut at = 0;
                while rank >= children[at].count {
                    rank -= children[at].count;
                    at += 1;
                }
                let item = children[at].node.remove(rank);
                children[at].refresh();
                merge_underfull(children, at);
                item
            }
        }
    }

    fn memory(&self) -> usize {
        match self {
            Node::Leaf(items) => items.capacity() * size_of::<T>(),
            Node::Inner(children) => {
                let below: usize = children
                    .iter()
                    .map(|child| size_of::<Self>() + child.node.memory())
                    .sum();
                children.capacity() * size_of::<Child<T>>() + below
            }
        }
    }

    fn append(&mut self, right: Node<T>) {
        match (self, right) {
            (Node::Leaf(items), Node::Leaf(more)) => {
                items.reserve_exact(more.len().next_multiple_of(LEAF_STEP));
                items.extend(more);
            }
            (Node::Inner(children), Node::Inner(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

/// Removes an empty child, or merges an underfull one with a sibling.
fn merge_underfull<T: Copy>(children: &mut Vec<Child<T>>, at: usize) {
    if children[at].count == 0 {
        children.remove(at);
        return;
    }
    for left in [at, at.wrapping_sub(1)] {
        let Some([a, b]) = left.checked_add(2).and_then(|end| children.get(left..end)) else {
            continue;
        };
        if a.node.width() + b.node.width() <= MERGE_MAX {
            let right = children.remove(left + 1);
            children[left].node.append(*right.node);
            children[left].refresh();
            return;
        }
    }
}

impl<T: Copy> Child<T> {
    fn from_node(node: Node<T>) -> Option<Self> {
        Some(Child {
            count: node.count(),
            first: node.first()?,
            node: Box::new(node),
        })
    }

    fn refresh(&mut self) {
        self.count = self.node.count();
        if let Some(first) = self.node.first() {
            self.first = first;
        }
    }
}

/// See [`Tree::iter_from`].
#[derive(Debug)]
pub struct Iter<'a, T> {
    tree: &'a Tree<T>,
    rank: usize,
    leaf: Option<(&'a [T], usize)>,
}

impl<T: Copy> Iterator for Iter<'_, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        let (leaf, at) = self.leaf?;
        let item = leaf[at];
        self.rank += 1;
        self.leaf = if at + 1 < leaf.len() {
            Some((leaf, at + 1))
        } else {
            self.tree.leaf(self.rank)
        };
        Some(item)
    }
}

/// See [`Tree::iter_back_from`].
#[derive(Debug)]
pub struct RevIter<'a, T> {
    tree: &'a Tree<T>,
    /// Number of items remaining.
    left: usize,
    /// The remaining items of the current leaf.
    leaf: &'a [T],
}

impl<T: Copy> Iterator for RevIter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        if self.leaf.is_empty() {
            let (leaf, at) = self.tree.leaf(self.left.checked_sub(1)?)?;
            self.leaf = &leaf[..=at];
        }
        let (last, rest) = self.leaf.split_last()?;
        (self.leaf, self.left) = (rest, self.left - 1);
        Some(*last)
    }
}

impl<T> CompactInSteps for Tree<T> {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let mut rank = at.position as usize;
        let mut node = &mut self.root;
        loop {
            let children = match node {
                Node::Inner(children) => children,
                Node::Leaf(items) => {
                    compactor.vec(items);
                    at.position += items.len().saturating_sub(rank) as u64;
                    return rank >= items.len();
                }
            };
            if rank == 0 {
                compactor.vec(children);
            }
            let holds_rank = |child: &&mut Child<T>| {
                rank.checked_sub(child.count)
                    .inspect(|rest| rank = *rest)
                    .is_none()
            };
            let Some(child) = children.iter_mut().find(holds_rank) else {
                return true;
            };
            compactor.boxed(&mut child.node);
            node = &mut child.node;
        }
    }
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn matches_sorted_vec() {
        for seed in 0..8 {
            let (mut rng, mut tree, mut model) =
                (Rng::new(seed), Tree::default(), Vec::<u64>::new());
            for step in 0..20_000 {
                let growing = (step / 5_000) % 2 == 0;
                let value = if seed == 0 {
                    step as u64
                } else {
                    rng.bits() % 10_000
                };
                if (rng.below(10) < 8) == growing {
                    let at = model.partition_point(|other| *other < value);
                    tree.insert(value, |other| *other < value);
                    model.insert(at, value);
                } else if !model.is_empty() {
                    let at = rng.below(model.len());
                    assert_eq!(
                        tree.remove_at(at),
                        Some(model.remove(at)),
                        "seed {seed} step {step}"
                    );
                }
                assert_eq!(tree.len(), model.len());
                if step % 500 == 0 {
                    check(&tree, &model, &mut rng);
                }
            }
            let range = model.len() / 4..model.len() / 2;
            let mut removed = Vec::new();
            tree.remove_range(range.clone(), |item| removed.push(item));
            assert_eq!(removed, model.drain(range).collect::<Vec<_>>());
            check(&tree, &model, &mut rng);
        }
    }

    fn check(tree: &Tree<u64>, model: &[u64], rng: &mut Rng) {
        let rank = rng.below(model.len() + 1);
        assert_eq!(tree.get(rank), model.get(rank).copied());
        assert!(tree.iter_from(rank).eq(model[rank..].iter().copied()));
        let value = rng.bits() % 10_000;
        assert_eq!(
            tree.rank(|other| *other < value),
            model.partition_point(|other| *other < value)
        );
        if rank < model.len() {
            assert!(
                tree.iter_back_from(rank)
                    .eq(model[..=rank].iter().rev().copied())
            );
        }
    }

    #[test]
    fn sorted_and_random_input_fill_the_leaves_well() {
        let (mut rng, mut random, mut sorted) = (Rng::new(5), Tree::default(), Tree::default());
        for n in 0..100_000_u64 {
            let value = rng.bits();
            random.insert(value, |other| *other < value);
            sorted.insert(n, |other| *other < n);
        }
        assert!(
            random.memory() < 100_000 * 8 * 15 / 10,
            "{}",
            random.memory()
        );
        assert!(
            sorted.memory() < 100_000 * 8 * 13 / 10,
            "{}",
            sorted.memory()
        );
    }
}
