//! Stream trimming (XTRIM).
//!
//! A stream stores its entries in "nodes", which are blocks of consecutive entries.

use super::{Id, Stream};

/// How far to trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// MAXLEN: keep at most this many entries.
    MaxLen(u64),
    /// MINID: keep the entries at or above this ID.
    MinId(Id),
}

/// How deletion treats entries that consumer groups still reference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: delete the entry but keep its PEL records.
    #[default]
    Keep,
    /// DELREF: delete the entry and its PEL records.
    Drop,
    /// ACKED: keep the entry until every group has read and acknowledged it.
    Acked,
}

/// Options for [`Stream::trim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trim {
    pub to: Bound,
    /// Removes only entire nodes (`~`), which is cheaper but may keep extra entries.
    pub approximate: bool,
    /// Maximum number of entries to delete; `None` means unlimited.
    pub limit: Option<u64>,
    pub references: References,
}

/// The result of [`Stream::trim`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trimmed {
    pub count: u64,
    /// The last entry that was deleted by itself instead of with its node, as all are under [`References::Acked`].
    pub last_single: Option<Id>,
}

impl Stream {
    /// Deletes entries from the front.
    pub fn trim(&mut self, trim: &Trim) -> Trimmed {
        let mut last_single = None;
        let (mut deleted, mut index) = (0, 0);
        while !self.is_max_len_met(trim.to) && index < self.0.nodes.len() {
            let live = self.0.nodes[index].live() as u64;
            if trim.limit.is_some_and(|limit| deleted + live > limit) {
                break;
            }
            let covers_node = self.covers_node(index, trim.to);
            if covers_node && trim.references == References::Keep {
                self.0.nodes.remove(index);
                self.0.len -= live;
                deleted += live;
                continue;
            }
            if trim.approximate && !covers_node {
                break;
            }
            let nodes = self.0.nodes.len();
            let ids = self.trim_within(index, trim);
            deleted += ids.len() as u64;
            last_single = ids.last().copied().or(last_single);
            // Advance only if the node still exists.
            index += usize::from(self.0.nodes.len() == nodes);
            if !covers_node {
                break;
            }
        }
        if deleted > 0 {
            self.update_first_id();
        }
        Trimmed {
            count: deleted,
            last_single,
        }
    }

    /// Returns whether a MAXLEN bound is already met.
    fn is_max_len_met(&self, to: Bound) -> bool {
        matches!(to, Bound::MaxLen(limit) if self.0.len <= limit)
    }

    /// Returns whether all entries of a node fall outside the bound.
    fn covers_node(&self, index: usize, to: Bound) -> bool {
        let node = &self.0.nodes[index];
        match to {
            Bound::MaxLen(limit) => self.0.len - node.live() as u64 >= limit,
            Bound::MinId(first) => {
                let last = node.entries().next_back();
                last.is_some_and(|entry| entry.id < first)
            }
        }
    }

    /// Trims entries within one node and returns their IDs.
    fn trim_within(&mut self, index: usize, trim: &Trim) -> Vec<Id> {
        let limit = match trim.to {
            Bound::MaxLen(limit) => self.0.len - limit,
            Bound::MinId(_) => u64::MAX,
        };
        let entries = self.0.nodes[index].entries();
        let entries = entries.filter(|entry| !entry.is_deleted());
        let entries = entries
            .take_while(|entry| !matches!(trim.to, Bound::MinId(first) if entry.id >= first))
            .filter(|entry| trim.references != References::Acked || !self.is_referenced(entry.id));
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let chosen = entries.take(limit).map(|entry| (entry.id, entry.at()));
        let (ids, offsets): (Vec<Id>, Vec<usize>) = chosen.unzip();
        if trim.references == References::Drop {
            for &id in &ids {
                self.drop_references(id);
            }
        }
        self.delete_at(index, &offsets);
        ids
    }
}
