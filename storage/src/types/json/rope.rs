//! A counted B-tree of the entries of an array or object.
//!
//! The text of an entry is `,value` or `,"name":value`. A change splits a leaf around the entry and then merges all
//! neighbours that fit in one node, so nodes are at least half full on average.

use std::ops::Range;
use std::{mem, slice};

use super::text::{self, PackedEntries, Window, split_entries};
use super::view::Child;
use super::{Json, JsonRef, PACKED_MAX};
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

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

/// A leaf that is being changed.
pub(super) enum Leaf<'a> {
    /// The text may take any length. `entries` must be kept up to date.
    Run {
        text: &'a mut Vec<u8>,
        entries: &'a mut u32,
    },
    /// The value of a long entry.
    Long(&'a mut Json),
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

    /// Changes a leaf. `change` also gets the offset at which the [`Leaf`] starts in this node.
    fn change(&mut self, change: impl FnOnce(Leaf<'_>, usize)) -> Vec<Node> {
        match mem::replace(&mut self.content, Content::Run(Box::default())) {
            Content::Run(text) => {
                let mut text = text.into_vec();
                change(
                    Leaf::Run {
                        text: &mut text,
                        entries: &mut self.entries,
                    },
                    0,
                );
                if text.len() > PACKED_MAX {
                    self.entries = 0;
                    return leaves(&text);
                }
                *self = Node::run(self.entries as usize, text.into());
            }
            Content::Long(mut entry) => {
                let start = self.text_len as usize - entry.value.view().text_len();
                change(Leaf::Long(&mut entry.value), start);
                *self = entry.into();
            }
            Content::Branch(_) => unreachable!("only leaves are changed"),
        }
        Vec::new()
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
                let (before, rest) = split_entries(&text, position);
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

/// Splits the entries at the start of `text`, which is a container or a run of any length.
pub(super) fn leaves(text: &[u8]) -> Vec<Node> {
    let is_end = |at: usize| matches!(text.get(at), None | Some(b']' | b'}'));
    // The first entry follows a bracket, but needs a comma like the rest.
    let leaf = |count, run: Range<usize>| Node::run(count, [b",", &text[run][1..]].concat().into());
    let (mut leaves, mut run, mut count) = (Vec::new(), 0..0, 0);
    while !is_end(run.end) && !is_end(run.end + 1) {
        let (name, value) = text::split_name(&text[run.end + 1..]);
        let value_start = text.len() - value.len();
        let end = text::packed_len(value).map_or(usize::MAX, |len| value_start + len);
        if count > 0 && end - run.start > PACKED_MAX {
            leaves.push(leaf(count, run.clone()));
            (run.start, count) = (run.end, 0);
        }
        if end - run.start <= PACKED_MAX {
            (run.end, count) = (end, count + 1);
        } else {
            let (name, value) = (name.into(), Json::from_canonical(value));
            let end = value_start + value.view().text_len();
            leaves.push(Entry { name, value }.into());
            run = end..end;
        }
    }
    if count > 0 {
        leaves.push(leaf(count, run));
    }
    leaves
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

    /// Returns the index of the node that covers `offset`, and the offset at which it starts.
    fn locate_offset(&self, offset: usize) -> (usize, usize) {
        let (mut index, mut start) = (0, 0);
        while start + self.0[index].text_len as usize <= offset {
            (index, start) = (index + 1, start + self.0[index].text_len as usize);
        }
        (index, start)
    }

    /// Returns the number of entries before the leaf that covers `offset`.
    pub(super) fn entries_before_leaf(&self, offset: usize) -> usize {
        let (index, start) = self.locate_offset(offset);
        let before: usize = self.0[..index].iter().map(|it| it.entries as usize).sum();
        match &self.0[index].content {
            Content::Branch(rope) => before + rope.entries_before_leaf(offset - start),
            Content::Run(_) | Content::Long(_) => before,
        }
    }

    pub(super) fn estimate_values(&self) -> usize {
        let counts = self.0.iter().map(|node| match &node.content {
            Content::Run(text) => text::count_separators(text),
            Content::Long(entry) => entry.value.view().estimate_values(),
            Content::Branch(rope) => rope.estimate_values(),
        });
        counts.sum()
    }

    pub(super) fn get(&self, position: usize) -> Option<Child<'_>> {
        self.entries_from(position).next()
    }

    pub(super) fn entries_from(&self, mut position: usize) -> Entries<'_> {
        let (mut entries, mut rope) = (
            Entries {
                position,
                ..Entries::default()
            },
            self,
        );
        while let Some((index, within)) = rope.locate(position) {
            entries.offset += rope.0[..index]
                .iter()
                .map(|it| it.text_len as usize)
                .sum::<usize>();
            entries.branches.push(rope.0[index + 1..].iter());
            match &rope.0[index].content {
                Content::Branch(below) => {
                    (rope, position) = (below, within);
                    continue;
                }
                Content::Run(text) => entries.enter_run(text, within),
                Content::Long(_) => entries.branches.push(rope.0[index..=index].iter()),
            }
            break;
        }
        entries
    }

    /// Changes the leaf that covers `offset`. `change` also gets the offset at which the [`Leaf`] starts.
    pub(super) fn change_leaf(&mut self, offset: usize, change: impl FnOnce(Leaf<'_>, usize)) {
        self.visit_leaf(offset, |node, within| {
            node.change(|leaf, start| change(leaf, offset - within + start))
        });
        self.adjust_height();
    }

    /// Calls `visit` with the leaf that covers `offset` and the offset within it, and inserts the result after it.
    fn visit_leaf(&mut self, offset: usize, visit: impl FnOnce(&mut Node, usize) -> Vec<Node>) {
        let (index, start) = self.locate_offset(offset);
        let node = &mut self.0[index];
        let old_len = node.text_len;
        let following = if let Content::Branch(rope) = &mut node.content {
            rope.visit_leaf(offset - start, visit);
            let mut branches = mem::take(rope).into_branches();
            *node = branches.remove(0);
            branches
        } else {
            visit(node, offset - start)
        };
        if node.text_len < old_len || !following.is_empty() {
            self.0.splice(index + 1..index + 1, following);
            self.merge_neighbours();
        }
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
        if position == self.len() {
            self.visit_leaf(self.text_len() - 1, |last, _| {
                let mut nodes = entries.into_iter().map(Node::from).peekable();
                while nodes.peek_mut().is_some_and(|next| last.absorb(next)) {
                    nodes.next();
                }
                nodes.collect()
            });
            return self.adjust_height();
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
                    let (_, rest) = split_entries(&text, kept.start);
                    Node::run(kept.len(), split_entries(rest, kept.len()).0.into())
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

/// Iterates over the entries of a rope or of packed text.
#[derive(Default)]
pub(super) struct Entries<'a> {
    run: PackedEntries<'a>,
    /// The unvisited nodes at each level.
    branches: Vec<slice::Iter<'a, Node>>,
    /// The position and the offset of the next entry.
    position: usize,
    offset: usize,
}

impl<'a> Entries<'a> {
    pub(super) fn packed(text: &'a [u8], position: usize) -> Self {
        let mut entries = Entries {
            position,
            ..Entries::default()
        };
        entries.enter_run(text, position);
        entries
    }

    fn enter_run(&mut self, text: &'a [u8], skipped: usize) {
        let (before, rest) = split_entries(text, skipped);
        self.offset += before.len();
        self.run = PackedEntries(rest);
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Child<'a>;

    #[inline]
    fn next(&mut self) -> Option<Child<'a>> {
        let (name, value) = loop {
            if let Some((name, value)) = self.run.next() {
                break (name, JsonRef::packed(value));
            }
            match self.branches.last_mut()?.next().map(|node| &node.content) {
                Some(Content::Run(text)) => self.run = PackedEntries(text),
                Some(Content::Long(entry)) => break (&entry.name[..], entry.value.view()),
                Some(Content::Branch(rope)) => self.branches.push(rope.0.iter()),
                None => drop(self.branches.pop()),
            }
        };
        let (position, offset) = (
            self.position,
            self.offset + 1 + name.len() + usize::from(!name.is_empty()),
        );
        (self.position, self.offset) = (position + 1, offset + value.text_len());
        Some(Child {
            position,
            offset,
            name,
            value,
        })
    }
}

impl CompactInSteps for Rope {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(node) = self.0.get_mut(at.stage) else {
            compactor.vec(&mut self.0);
            return true;
        };
        let is_done = match &mut node.content {
            Content::Run(bytes) => {
                compactor.slice(bytes);
                true
            }
            Content::Long(entry) => {
                compactor.slice(&mut entry.name);
                entry.value.compact_step(at.inner(), compactor)
            }
            Content::Branch(rope) => rope.compact_step(at.inner(), compactor),
        };
        at.advance_if(is_done)
    }
}
