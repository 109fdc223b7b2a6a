//! Forward and reverse iteration over an ID range, skipping deleted entries.
//!
//! A stream stores its entries in "nodes", which are blocks of consecutive entries.

use std::ops::RangeInclusive;

use super::node::{Entries, Entry};
use super::{Id, Stream};

/// See [`Stream::range`].
#[derive(Debug, Clone)]
pub struct Range<'a> {
    stream: &'a Stream,
    /// The node after the one that is being read.
    next: usize,
    entries: Option<Entries<'a>>,
    ids: RangeInclusive<Id>,
}

/// See [`Stream::range_back`].
#[derive(Debug, Clone)]
pub struct RevRange<'a> {
    stream: &'a Stream,
    /// Nodes before the one that is being read.
    left: usize,
    entries: Option<Entries<'a>>,
    ids: RangeInclusive<Id>,
}

impl Stream {
    /// Iterates over the entries in `ids` in ascending order.
    pub fn range(&self, ids: RangeInclusive<Id>) -> Range<'_> {
        Range {
            next: self.node_of(*ids.start()).unwrap_or(0),
            stream: self,
            entries: None,
            ids,
        }
    }

    /// Iterates over the entries in `ids` in descending order.
    pub fn range_back(&self, ids: RangeInclusive<Id>) -> RevRange<'_> {
        RevRange {
            left: self.node_of(*ids.end()).map_or(0, |node| node + 1),
            stream: self,
            entries: None,
            ids,
        }
    }

    pub fn get(&self, id: Id) -> Option<Entry<'_>> {
        self.range(id..=id).next()
    }

    pub fn last(&self) -> Option<Entry<'_>> {
        self.range_back(Id::MIN..=Id::MAX).next()
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some(entries) = &mut self.entries else {
                // A node beyond the range may not be loaded.
                self.stream
                    .0
                    .nodes
                    .key(self.next)
                    .filter(|key| key <= self.ids.end())?;
                let node = &self.stream.0.nodes[self.next];
                self.next += 1;
                self.entries
                    .insert(node.entries())
                    .skip_before(*self.ids.start());
                continue;
            };
            match entries.next() {
                None => self.entries = None,
                Some(entry) if entry.id > *self.ids.end() => return None,
                Some(entry) if entry.is_deleted() => {}
                Some(entry) => return Some(entry),
            }
        }
    }
}

impl<'a> Iterator for RevRange<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some(entries) = &mut self.entries else {
                self.left = self.left.checked_sub(1)?;
                self.entries = Some(self.stream.0.nodes[self.left].entries());
                continue;
            };
            match entries.next_back() {
                None if self.stream.0.nodes[self.left].id <= *self.ids.start() => return None,
                None => self.entries = None,
                Some(entry) if entry.id < *self.ids.start() => return None,
                Some(entry) if entry.is_deleted() || entry.id > *self.ids.end() => {}
                Some(entry) => return Some(entry),
            }
        }
    }
}
