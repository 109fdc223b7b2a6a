//! A run of nodes that has one record in the tier. The record is a series of `[length u32][node]`.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use super::{Node, elements_and_key};
use crate::keyspace::tier::{Cold, PartRecord, Reads, Tier, Unreadable};

/// It has its nodes, a record, or both.
#[derive(Debug, Clone)]
pub(super) struct Part<N: Node> {
    /// Increases from part to part, and never changes.
    pub(super) serial: i64,
    /// The number of the first node, from an arbitrary origin.
    pub(super) first: i64,
    pub(super) count: usize,
    /// These three describe the nodes while they are not loaded.
    key: N::Key,
    pub(super) elements: usize,
    pub(super) summary: N::Summary,
    nodes: OnceCell<Vec<N>>,
    /// `None` once the nodes have changed.
    pub(super) record: Option<PartRecord>,
    /// The read that has started because a neighbour was loaded.
    pub(super) ahead: RefCell<Reads>,
    /// Whether the part is in the deque's list of resident parts.
    pub(super) is_listed: Cell<bool>,
}

impl<N: Node> Part<N> {
    pub(super) fn new(serial: i64, first: i64, nodes: Vec<N>) -> Self {
        Part {
            serial,
            first,
            count: nodes.len(),
            key: nodes[0].key(),
            elements: nodes.iter().map(N::elements).sum(),
            summary: N::summarize(&nodes),
            nodes: nodes.into(),
            record: None,
            ahead: RefCell::default(),
            is_listed: false.into(),
        }
    }

    pub(super) fn key(&self) -> N::Key {
        self.loaded().map_or(self.key, |nodes| nodes[0].key())
    }

    pub(super) fn loaded(&self) -> Option<&[N]> {
        self.nodes.get().map(Vec::as_slice)
    }

    /// Returns the record if the nodes are only there.
    pub(super) fn cold_record(&self) -> Option<&PartRecord> {
        self.record.as_ref().filter(|_| self.loaded().is_none())
    }

    pub(super) fn nodes_mut(&mut self) -> &mut Vec<N> {
        self.record = None;
        self.nodes.get_mut().expect("the part is loaded")
    }

    pub(super) fn keys_mut(&mut self) -> impl Iterator<Item = (usize, &mut N::Key)> {
        let own = self
            .nodes
            .get()
            .is_none()
            .then_some((self.elements, &mut self.key));
        self.nodes
            .get_mut()
            .into_iter()
            .flatten()
            .map(elements_and_key)
            .chain(own)
    }

    pub(super) fn memory(&self) -> usize {
        let nodes = self.loaded().unwrap_or_default();
        PartRecord::MEMORY + size_of_val(nodes) + nodes.iter().map(N::memory).sum::<usize>()
    }

    /// Decodes the nodes of a part that is not loaded. `reads` has finished reading `location`.
    pub(super) fn decode(&self, location: &Cold, reads: &Reads) -> Result<Vec<N>, Unreadable> {
        let record = self
            .record
            .as_ref()
            .expect("a part without nodes has a record");
        let mut rest = record.body(location, reads)?;
        let mut before = 0;
        let nodes = (0..self.count).map(|_| {
            let (length, after) = rest.split_first_chunk()?;
            let (bytes, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            N::decode(bytes, self.key, before).inspect(|node| before += node.elements())
        });
        nodes
            .collect::<Option<_>>()
            .ok_or_else(|| Unreadable::new("invalid encoding"))
    }

    pub(super) fn keep(&self, nodes: Vec<N>) {
        self.nodes.get_or_init(|| nodes);
    }

    /// Writes the nodes if they have no record, and are not too large for one.
    pub(super) fn write(&mut self, tier: &Arc<Tier>) {
        let size = self.memory();
        let Some(nodes) = self
            .nodes
            .get()
            .filter(|_| self.record.is_none() && size <= tier.record_max())
        else {
            return;
        };
        self.record = Some(PartRecord::write(tier, N::KIND, |out| {
            out.reserve(size);
            for node in nodes {
                let start = out.len();
                out.extend([0; 4]);
                node.encode(out);
                let length = (out.len() - start - 4) as u32;
                out[start..start + 4].copy_from_slice(&length.to_le_bytes());
            }
        }));
    }

    /// Frees the nodes if they have a record. The caller takes the part off the list of resident parts.
    pub(super) fn release(&mut self) {
        self.ahead.take();
        self.is_listed.set(false);
        if self.record.is_some()
            && let Some(nodes) = self.nodes.take()
        {
            self.key = nodes[0].key();
            self.elements = nodes.iter().map(N::elements).sum();
            self.summary = N::summarize(&nodes);
        }
    }
}
