//! A counted B-tree of the entries of an array or object.
//!
//! The text of an entry is `,value` or `,"name":value`. A change splits a leaf around the entry and then merges all
//! neighbours that fit in one node, so nodes are at least half full on average.

use std::ops::Range;
use std::{mem, slice};

use super::text::{PackedEntries, Window};
use super::{Json, JsonRef, PACKED_MAX};

/// Maximum number of nodes in a branch.
const FANOUT: usize = 32;

/// An element or a member.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    /// Quoted; empty in an array.
    pub(super) name: Box<[u8]>,
    pub(super) value: Json,
}

/// Sibling nodes, in order.
#[derive(Debug, Clone, Default)]
pub(super) struct Rope(Vec<Node>);

#[derive(Debug, Clone)]
pub(super) struct Node {
    entries: u32,
    text_len: u32,
    /// Heap usage in bytes, cached so that measuring a document does not walk it.
    memory: usize,
    content: Content,
}

#[derive(Debug, Clone)]
enum Content {
    /// The text of consecutive entries, at most [`PACKED_MAX`] bytes.
    Run(Box<[u8]>),
    /// An entry that is too long for a run.
    Long(Entry),
    Branch(Rope),
}

impl Entry {
    /// Returns the text before the value.
    fn prefix(&self) -> [&[u8]; 3] {
        [
            b",",
            &self.name,
            if self.name.is_empty() { b"" } else { b":" },
        ]
    }
}

impl From<Entry> for Node {
    fn from(entry: Entry) -> Node {
        let ([comma, name, colon], value) = (entry.prefix(), entry.value.view());
        let text_len = comma.len() + name.len() + colon.len() + value.text_len();
        if text_len <= PACKED_MAX {
            return Node::run(1, [comma, name, colon, &value.text()].concat().into());
        }
        Node {
            entries: 1,
            text_len: text_len as u32,
            memory: name.len() + value.memory(),
            content: Content::Long(entry),
        }
    }
}

impl Node {
    pub(super) fn run(entries: usize, text: Box<[u8]>) -> Node {
        Node {
            entries: entries as u32,
            text_len: text.len() as u32,
            memory: text.len(),
            content: Content::Run(text),
        }
    }

    fn branch(rope: Rope) -> Node {
        Node {
            entries: rope.len() as u32,
            text_len: rope.text_len() as u32,
            memory: rope.memory(),
            content: Content::Branch(rope),
        }
    }

    /// Appends the contents of `next`, if they fit.
    fn absorb(&mut self, next: &mut Node) -> bool {
        *self = match (&mut self.content, &mut next.content) {
            (Content::Run(left), Content::Run(right)) if left.len() + right.len() <= PACKED_MAX => {
                Node::run(
                    (self.entries + next.entries) as usize,
                    [&left[..], right].concat().into(),
                )
            }
            (Content::Branch(left), Content::Branch(right))
                if left.0.len() + right.0.len() <= FANOUT =>
            {
                left.0.append(&mut right.0);
                left.merge_neighbours();
                Node::branch(mem::take(left))
            }
            _ => return false,
        };
        true
    }

    /// Returns the nodes that replace this one after [`Rope::replace`].
    fn replace(self, position: usize, with: impl FnOnce(Entry) -> Vec<Entry>) -> Vec<Node> {
        let leaves = |entries: Vec<Entry>| entries.into_iter().map(Node::from);
        match self.content {
            Content::Branch(mut rope) => {
                rope.replace_below(position, with);
                rope.into_branches()
            }
            Content::Long(entry) => leaves(with(entry)).collect(),
            Content::Run(text) => {
                let (before, rest) = split_run(&text, position);
                let mut rest = PackedEntries(rest);
                let (name, value) = rest.next().expect("position is in the run");
                let entry = Entry {
                    name: name.into(),
                    value: Json::packed(value),
                };
                let before = Node::run(position, before.into());
                let after = Node::run(self.entries as usize - position - 1, rest.0.into());
                [before]
                    .into_iter()
                    .chain(leaves(with(entry)))
                    .chain([after])
                    .collect()
            }
        }
    }
}

/// Splits a run after `count` entries.
fn split_run(text: &[u8], count: usize) -> (&[u8], &[u8]) {
    let mut rest = PackedEntries(text);
    rest.by_ref().take(count).for_each(drop);
    text.split_at(text.len() - rest.0.len())
}

impl Rope {
    pub(super) fn new(leaves: Vec<Node>) -> Rope {
        let mut rope = Rope(leaves);
        rope.merge_neighbours();
        rope.adjust_height();
        rope
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|node| node.entries as usize).sum()
    }

    pub(super) fn text_len(&self) -> usize {
        self.0.iter().map(|node| node.text_len as usize).sum()
    }

    pub(super) fn memory(&self) -> usize {
        self.0
            .iter()
            .map(|node| size_of::<Node>() + node.memory)
            .sum()
    }

    /// Returns the index of the node that holds `position`, and the position within it.
    fn locate(&self, mut position: usize) -> Option<(usize, usize)> {
        for (index, node) in self.0.iter().enumerate() {
            match position.checked_sub(node.entries as usize) {
                Some(rest) => position = rest,
                None => return Some((index, position)),
            }
        }
        None
    }

    /// Returns an entry's name and value.
    pub(super) fn get(&self, position: usize) -> Option<(&[u8], JsonRef<'_>)> {
        let (index, position) = self.locate(position)?;
        match &self.0[index].content {
            Content::Run(text) => Entries::packed(text, position).next(),
            Content::Long(entry) => Some((&entry.name, entry.value.view())),
            Content::Branch(rope) => rope.get(position),
        }
    }

    pub(super) fn entries_from(&self, mut position: usize) -> Entries<'_> {
        let (mut entries, mut rope) = (Entries::default(), self);
        while let Some((index, within)) = rope.locate(position) {
            entries.branches.push(rope.0[index + 1..].iter());
            match &rope.0[index].content {
                Content::Branch(below) => {
                    (rope, position) = (below, within);
                    continue;
                }
                Content::Run(text) => entries.run = PackedEntries(split_run(text, within).1),
                Content::Long(_) => entries.branches.push(rope.0[index..=index].iter()),
            }
            break;
        }
        entries
    }

    /// Replaces an existing entry with any number of entries.
    pub(super) fn replace(&mut self, position: usize, with: impl FnOnce(Entry) -> Vec<Entry>) {
        self.replace_below(position, with);
        self.adjust_height();
    }

    fn replace_below(&mut self, position: usize, with: impl FnOnce(Entry) -> Vec<Entry>) {
        let (index, position) = self.locate(position).expect("entry exists");
        let nodes = self.0.remove(index).replace(position, with);
        self.0.splice(index..index, nodes);
        self.merge_neighbours();
    }

    /// Inserts entries so that the first is at `position`.
    pub(super) fn insert(&mut self, position: usize, mut entries: Vec<Entry>) {
        if self.0.is_empty() {
            *self = Rope::new(entries.into_iter().map(Node::from).collect());
            return;
        }
        self.replace(position.saturating_sub(1), |neighbour| {
            entries.insert(if position == 0 { entries.len() } else { 0 }, neighbour);
            entries
        });
    }

    /// Removes the entries outside `range`.
    pub(super) fn retain(&mut self, range: Range<usize>) {
        self.retain_below(range);
        self.adjust_height();
    }

    fn retain_below(&mut self, mut range: Range<usize>) {
        for node in mem::take(&mut self.0) {
            let len = node.entries as usize;
            let kept = range.start..range.end.min(len);
            range = range.start.saturating_sub(len)..range.end.saturating_sub(len);
            self.0.push(match node.content {
                _ if kept.is_empty() => continue,
                Content::Run(text) if kept.len() < len => {
                    let (_, rest) = split_run(&text, kept.start);
                    Node::run(kept.len(), split_run(rest, kept.len()).0.into())
                }
                Content::Branch(mut rope) if kept.len() < len => {
                    rope.retain_below(kept);
                    Node::branch(rope)
                }
                _ => node,
            });
        }
        self.merge_neighbours();
    }

    pub(super) fn write(&self, window: &mut Window<'_>) {
        for node in &self.0 {
            match &node.content {
                _ if window.take == 0 => return,
                _ if window.skip >= node.text_len as usize => window.skip -= node.text_len as usize,
                Content::Run(text) => window.push(text),
                Content::Long(entry) => {
                    entry.prefix().iter().for_each(|text| window.push(text));
                    entry.value.view().write_window(window);
                }
                Content::Branch(rope) => rope.write(window),
            }
        }
    }

    fn merge_neighbours(&mut self) {
        self.0.retain(|node| node.entries > 0);
        self.0.dedup_by(|next, node| node.absorb(next));
        self.0.shrink_to_fit();
    }

    /// Distributes the nodes evenly over as few branches as possible.
    fn into_branches(self) -> Vec<Node> {
        if self.0.len() <= FANOUT {
            return vec![Node::branch(self)];
        }
        let mut nodes = self.0.into_iter();
        let branches = (1..=nodes.len().div_ceil(FANOUT)).rev().map(|left| {
            let count = nodes.len() / left;
            Node::branch(Rope(nodes.by_ref().take(count).collect()))
        });
        branches.collect()
    }

    /// Adds or removes levels at the root, which keeps all leaves at the same depth.
    fn adjust_height(&mut self) {
        while self.0.len() > FANOUT {
            self.0 = mem::take(self).into_branches();
        }
        while let [only] = &mut self.0[..]
            && let Content::Branch(rope) = &mut only.content
        {
            *self = mem::take(rope);
        }
    }
}

/// Iterates over the names and values of a rope or of packed text.
#[derive(Default)]
pub(super) struct Entries<'a> {
    run: PackedEntries<'a>,
    /// The unvisited nodes at each level.
    branches: Vec<slice::Iter<'a, Node>>,
}

impl<'a> Entries<'a> {
    pub(super) fn packed(text: &'a [u8], position: usize) -> Self {
        Entries {
            run: PackedEntries(split_run(text, position).1),
            branches: Vec::new(),
        }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a [u8], JsonRef<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((name, value)) = self.run.next() {
                return Some((name, JsonRef::packed(value)));
            }
            match self.branches.last_mut()?.next().map(|node| &node.content) {
                Some(Content::Run(text)) => self.run = PackedEntries(text),
                Some(Content::Long(entry)) => return Some((&entry.name, entry.value.view())),
                Some(Content::Branch(rope)) => self.branches.push(rope.0.iter()),
                None => drop(self.branches.pop()),
            }
        }
    }
}
