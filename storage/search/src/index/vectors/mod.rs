//! The vectors of a field, by document.
//!
//! A write only stores its vectors. Queries scan them until they have been linked into the graph. Equal vectors are
//! stored once, because copies would fill each other's links and trap searches.

mod digests;
mod transfer;

use std::collections::BTreeSet;

use almandine_storage::Rng;
use almandine_storage::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use almandine_storage::types::vector::{Probe, Rows, VectorIndex, Walk, WalkStep};
use roaring::RoaringBitmap;

use self::digests::{Digest, DigestMap, digest};
pub(super) use self::transfer::Import;
use self::transfer::Transfer;
use super::graphs::FileState;
use super::id_set::{IdSet, Union};
use crate::id::{DocId, DocSet};
use crate::schema::VectorType;

/// The result of a graph search.
pub(crate) struct Approximation {
    /// The estimated distances of the vectors that were found, in ascending order.
    pub(crate) distances: Vec<f32>,
    /// The documents of those that belong to a single one, in the same order.
    pub(crate) found: Vec<DocId>,
    /// The documents of the others.
    pub(crate) sharing: DocSet,
}

pub(crate) struct Vectors {
    index: VectorIndex,
    kind: VectorType,
    /// The documents and the digest at each position of `index`.
    owners: Rows<(IdSet<DocId>, Digest)>,
    by_digest: DigestMap,
    /// The positions of each document. A JSON document can have several.
    positions: Rows<IdSet<u32>>,
    /// The documents that a graph search can miss.
    pub(crate) unlinked: DocSet,
    /// The positions that an import has left with too few links, or without a document.
    unsettled: RoaringBitmap,
    /// Counts the nodes that have been linked or removed.
    pub(super) changes: u64,
    pub(super) file: FileState,
    transfer: Transfer,
    rng: Rng,
}

impl Vectors {
    pub(super) fn new(kind: VectorType) -> Vectors {
        Vectors {
            index: VectorIndex::new(kind.dimensions, kind.metric, kind.graph),
            kind,
            owners: Rows::new(1),
            by_digest: DigestMap::default(),
            positions: Rows::new(1),
            unlinked: DocSet::default(),
            unsettled: RoaringBitmap::new(),
            changes: 0,
            file: FileState::default(),
            transfer: Transfer::None,
            rng: Rng::new(0),
        }
    }

    /// Returns the number of distinct vectors.
    pub(super) fn len(&self) -> usize {
        self.owners.len() as usize
    }

    pub(crate) fn linked(&self) -> usize {
        self.index.linked() as usize
    }

    /// Returns the number of vectors that wait for [`Vectors::link_next`].
    pub(crate) fn backlog(&self) -> usize {
        if self.is_partial() {
            return self.len();
        }
        self.index.backlog() as usize + self.unsettled.len() as usize
    }

    pub(crate) fn memory(&self) -> usize {
        self.index.memory()
    }

    fn owners(&self, position: u32) -> &IdSet<DocId> {
        &self.owners.get(position)[0].0
    }

    #[inline]
    fn positions(&self, document: DocId) -> &IdSet<u32> {
        if document.0 < self.positions.len() {
            &self.positions.get(document.0)[0]
        } else {
            &IdSet::Empty
        }
    }

    pub(super) fn replace(&mut self, document: DocId, components: &[f32]) {
        let vectors = components.chunks(self.kind.dimensions);
        let digests = Vec::from_iter(vectors.clone().map(digest));
        let mut old = self.positions(document).to_vec();
        if !old.is_empty() {
            // An unchanged vector keeps its links.
            let kept = BTreeSet::from_iter(&digests);
            old.retain(|position| !kept.contains(&self.owners.get(*position)[0].1));
        }
        // A removal moves only vectors from higher positions.
        for position in old.into_iter().rev() {
            self.positions.get_mut(document.0)[0].remove(position);
            self.owners.get_mut(position)[0].0.remove(document);
            if self.owners(position).is_empty() {
                self.remove(position);
            }
        }
        for (vector, digest) in vectors.zip(digests) {
            self.insert(document, vector, digest);
        }
        if self.is_linked(document) && (self.keeps_links() || components.is_empty()) {
            self.unlinked.remove(document);
        } else {
            self.unlinked.insert(document);
        }
    }

    /// Whether all vectors of a document have their links.
    fn is_linked(&self, document: DocId) -> bool {
        let positions = self.positions(document);
        positions
            .last()
            .is_none_or(|last| last < self.index.linked() && !positions.intersects(&self.unsettled))
    }

    fn mark_as_linked(&mut self, position: u32) {
        for owner in self.owners(position).to_vec() {
            if self.is_linked(owner) {
                self.unlinked.remove(owner);
            }
        }
    }

    fn insert(&mut self, document: DocId, vector: &[f32], digest: Digest) {
        let position = *self
            .by_digest
            .table(digest)
            .entry(digest)
            .or_insert_with(|| {
                self.index.push(vector);
                self.owners.push([(IdSet::Empty, digest)]);
                self.owners.len() - 1
            });
        while self.positions.len() <= document.0 {
            self.positions.push([IdSet::Empty]);
        }
        self.positions.get_mut(document.0)[0].insert(position);
        self.owners.get_mut(position)[0].0.insert(document);
    }

    fn remove(&mut self, position: u32) {
        if position < self.index.linked() {
            match &mut self.transfer {
                Transfer::None => {}
                Transfer::Export { rest, vacated } => {
                    let changed = [position, self.index.linked() - 1].into_iter();
                    vacated.extend(changed.filter(|changed| *changed < rest.start));
                }
                Transfer::Preparation | Transfer::Import | Transfer::Rollback => {
                    self.unsettled.insert(position);
                    return;
                }
            }
            self.changes += 1;
        }
        self.unsettled.remove(position);
        self.by_digest.remove(self.owners.get(position)[0].1);
        for (from, to) in self.index.remove(position) {
            let (owners, digest) = std::mem::take(&mut self.owners.get_mut(from)[0]);
            for owner in owners.to_vec() {
                let positions = &mut self.positions.get_mut(owner.0)[0];
                positions.remove(from);
                positions.insert(to);
            }
            if self.unsettled.remove(from) {
                self.unsettled.insert(to);
            }
            self.by_digest.insert(digest, to);
            self.owners.get_mut(to)[0] = (owners, digest);
        }
        self.owners.swap_remove(self.owners.len() - 1);
    }

    /// Takes one step towards a complete graph. Returns `false` if there is none to take at present.
    pub(super) fn link_next(&mut self) -> bool {
        if self.is_importing() {
            return false;
        } else if self.is_partial() {
            self.clear_graph();
        } else if let Some(position) = self.unsettled.min() {
            self.unsettled.remove(position);
            if self.owners(position).is_empty() {
                self.remove(position);
            } else if position < self.index.linked() {
                self.index.relink(position);
                self.mark_as_linked(position);
            }
        } else if let Some(position) = self.index.link_next(&mut self.rng) {
            self.mark_as_linked(position);
        } else {
            return false;
        }
        self.changes += 1;
        true
    }

    /// Returns each document that has a vector within `limit`, with its smallest distance.
    pub(crate) fn distances(
        &self,
        probe: &Probe,
        documents: &[DocId],
        limit: f32,
    ) -> Vec<(DocId, f32)> {
        let (mut positions, mut owners) = (
            Vec::with_capacity(documents.len()),
            Vec::with_capacity(documents.len()),
        );
        for &document in documents {
            match self.positions(document) {
                IdSet::One(position) => {
                    positions.push(*position);
                    owners.push(document);
                }
                other => {
                    other.append_to(&mut positions);
                    owners.resize(positions.len(), document);
                }
            }
        }
        let mut found = Vec::new();
        for (at, (_, distance)) in self.index.distances(probe, &positions, limit).enumerate() {
            if distance <= limit {
                found.push((owners[at], distance));
            }
        }
        found.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 = kept.1.min(next.1);
            }
            next.0 == kept.0
        });
        found
    }

    /// Starts to search the graph for `count` vectors, unless it is empty or partial.
    pub(crate) fn start_walk(&self, probe: &Probe, count: usize) -> Option<Walk> {
        (!self.is_partial()).then(|| self.index.start_walk(probe, count))?
    }

    /// Makes about `comparisons` more in a search for vectors of the `allowed` documents.
    pub(crate) fn continue_walk(
        &self,
        walk: Walk,
        probe: &Probe,
        comparisons: usize,
        allowed: Option<&DocSet>,
    ) -> WalkStep<Approximation> {
        let accepts =
            |position| allowed.is_none_or(|allowed| self.owners(position).intersects(&allowed.0));
        match self.index.continue_walk(walk, probe, comparisons, &accepts) {
            WalkStep::Paused(walk) => WalkStep::Paused(walk),
            WalkStep::Done(nearest) => WalkStep::Done(self.with_owners(nearest)),
            WalkStep::Lost => WalkStep::Lost,
        }
    }

    fn with_owners(&self, nearest: Vec<(u32, f32)>) -> Approximation {
        let mut distances = Vec::with_capacity(nearest.len());
        let mut found = Vec::with_capacity(nearest.len());
        let mut sharing = Union::default();
        for (position, distance) in nearest {
            distances.push(distance);
            match self.owners(position) {
                IdSet::One(document) => found.push(*document),
                several => sharing.add(several),
            }
        }
        Approximation {
            distances,
            found,
            sharing: sharing.finish(),
        }
    }
}

impl CompactInSteps for Vectors {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(row) = at.next_index(self.owners.len().max(self.positions.len())) else {
            return true;
        };
        self.index.compact_row(row, compactor);
        let owners = self
            .owners
            .compact_row(row, compactor)
            .iter_mut()
            .map(|(ids, _)| ids);
        owners.for_each(|ids| ids.compact(compactor));
        for ids in self.positions.compact_row(row, compactor) {
            ids.compact(compactor);
        }
        false
    }
}
