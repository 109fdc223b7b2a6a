//! The vectors of a field, by document.
//!
//! A write only stores its vectors. Queries scan them until they have been linked into the graph. Equal vectors are
//! stored once, because copies would fill each other's links and trap searches.

use std::collections::BTreeMap;

use almandine_storage::Rng;
use almandine_storage::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use almandine_storage::vector::{Probe, Rows, VectorIndex};
use roaring::RoaringBitmap;
use xxhash_rust::xxh3::xxh3_128;

use super::id_set::{IdSet, Union};
use crate::schema::VectorType;

type Digest = [u8; 16];

/// The result of a graph search.
pub(crate) struct Approximation {
    /// The distances of the vectors that were found, in ascending order.
    pub(crate) distances: Vec<f32>,
    /// Those that belong to a single document.
    pub(crate) found: Vec<(u32, f32)>,
    /// The documents of the others.
    pub(crate) sharing: RoaringBitmap,
}

pub(crate) struct Vectors {
    index: VectorIndex,
    dimensions: usize,
    /// The documents and the digest at each position of `index`.
    owners: Rows<(IdSet, Digest)>,
    by_digest: BTreeMap<Digest, u32>,
    /// The positions of each document. A JSON document can have several.
    positions: Rows<IdSet>,
    /// The documents that a graph search can miss.
    pub(crate) unlinked: RoaringBitmap,
    rng: Rng,
}

impl Vectors {
    pub(super) fn new(kind: VectorType) -> Vectors {
        Vectors {
            index: VectorIndex::new(kind.dimensions, kind.metric, kind.graph),
            dimensions: kind.dimensions,
            owners: Rows::new(1),
            by_digest: BTreeMap::new(),
            positions: Rows::new(1),
            unlinked: RoaringBitmap::new(),
            rng: Rng::new(0),
        }
    }

    pub(crate) fn linked(&self) -> usize {
        self.index.linked() as usize
    }

    /// Returns the number of vectors that wait for [`Vectors::link_next`].
    pub(crate) fn backlog(&self) -> usize {
        self.index.backlog() as usize
    }

    pub(crate) fn memory(&self) -> usize {
        self.index.memory()
    }

    fn owners(&self, position: u32) -> &IdSet {
        &self.owners.get(position)[0].0
    }

    fn positions(&self, document: u32) -> &IdSet {
        if document < self.positions.len() {
            &self.positions.get(document)[0]
        } else {
            &IdSet::Empty
        }
    }

    pub(super) fn replace(&mut self, document: u32, components: &[f32]) {
        // A removal moves only vectors from higher positions.
        for position in self.positions(document).to_vec().into_iter().rev() {
            self.positions.get_mut(document)[0].remove(position);
            self.owners.get_mut(position)[0].0.remove(document);
            if self.owners(position).is_empty() {
                self.remove(position);
            }
        }
        self.unlinked.remove(document);
        components
            .chunks(self.dimensions)
            .for_each(|vector| self.insert(document, vector));
    }

    fn insert(&mut self, document: u32, vector: &[f32]) {
        let digest =
            xxh3_128(Vec::from_iter(vector.iter().map(|it| it.to_le_bytes())).as_flattened())
                .to_le_bytes();
        let position = *self.by_digest.entry(digest).or_insert_with(|| {
            self.index.push(vector);
            self.owners.push([(IdSet::Empty, digest)]);
            self.owners.len() - 1
        });
        while self.positions.len() <= document {
            self.positions.push([IdSet::Empty]);
        }
        self.positions.get_mut(document)[0].insert(position);
        self.owners.get_mut(position)[0].0.insert(document);
        self.unlinked
            .extend((position >= self.index.linked()).then_some(document));
    }

    fn remove(&mut self, position: u32) {
        self.by_digest.remove(&self.owners.get(position)[0].1);
        for (from, to) in self.index.remove(position) {
            let (owners, digest) = std::mem::take(&mut self.owners.get_mut(from)[0]);
            for owner in owners.to_vec() {
                let positions = &mut self.positions.get_mut(owner)[0];
                positions.remove(from);
                positions.insert(to);
            }
            self.by_digest.insert(digest, to);
            self.owners.get_mut(to)[0] = (owners, digest);
        }
        self.owners.swap_remove(self.owners.len() - 1);
    }

    /// Links one vector into the graph. Returns `false` if none is waiting.
    pub(super) fn link_next(&mut self) -> bool {
        let Some(position) = self.index.link_next(&mut self.rng) else {
            return false;
        };
        let owners = self.owners(position).to_vec().into_iter();
        let complete = RoaringBitmap::from_iter(
            owners.filter(|it| self.positions(*it).last() == Some(position)),
        );
        self.unlinked -= complete;
        true
    }

    /// Returns each document that has a vector, with its smallest distance.
    pub(crate) fn distances(&self, probe: &Probe, documents: &[u32]) -> Vec<(u32, f32)> {
        let (mut positions, mut owners) = (
            Vec::with_capacity(documents.len()),
            Vec::with_capacity(documents.len()),
        );
        for &document in documents {
            self.positions(document).append_to(&mut positions);
            owners.resize(positions.len(), document);
        }
        let mut found = Vec::from_iter(
            owners
                .into_iter()
                .zip(self.index.distances(probe, &positions).map(|it| it.1)),
        );
        found.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 = kept.1.min(next.1);
            }
            next.0 == kept.0
        });
        found
    }

    /// Searches the graph for `count` vectors of the `allowed` documents. Gives up after `budget` comparisons.
    pub(crate) fn search(
        &self,
        probe: &Probe,
        count: usize,
        budget: usize,
        allowed: Option<&RoaringBitmap>,
    ) -> Option<Approximation> {
        let accepts = |position| allowed.is_none_or(|it| self.owners(position).intersects(it));
        let (mut distances, mut found, mut sharing) = (
            Vec::with_capacity(count),
            Vec::with_capacity(count),
            Union::default(),
        );
        for (position, distance) in self.index.search(probe, count, budget, &accepts)? {
            distances.push(distance);
            match self.owners(position) {
                IdSet::One(document) => found.push((*document, distance)),
                several => sharing.add(several),
            }
        }
        (distances.len() == count).then(|| Approximation {
            distances,
            found,
            sharing: sharing.finish(),
        })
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
        for ids in owners.chain(self.positions.compact_row(row, compactor)) {
            ids.compact(compactor);
        }
        false
    }
}
