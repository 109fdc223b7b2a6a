//! The vectors of a field, by document.
//!
//! A write only stores its vectors. Queries scan them until they have been linked into the graph.

use almandine_storage::Rng;
use almandine_storage::vector::{Probe, Rows, VectorIndex};
use roaring::RoaringBitmap;

use super::id_set::IdSet;
use crate::schema::VectorType;

pub(crate) struct Vectors {
    index: VectorIndex,
    dimensions: usize,
    /// The document at each position of `index`.
    owners: Rows<u32>,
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

    fn owner(&self, position: u32) -> u32 {
        self.owners.get(position)[0]
    }

    fn positions_of(&self, documents: &[u32]) -> Vec<u32> {
        let mut positions = Vec::with_capacity(documents.len());
        for &document in documents.iter().filter(|it| **it < self.positions.len()) {
            self.positions.get(document)[0].append_to(&mut positions);
        }
        positions
    }

    pub(super) fn replace(&mut self, document: u32, components: &[f32]) {
        // A removal moves only vectors from higher positions.
        for position in self.positions_of(&[document]).into_iter().rev() {
            self.positions.get_mut(document)[0].remove(position);
            for (from, to) in self.index.remove(position) {
                let owner = self.owner(from);
                self.owners.get_mut(to)[0] = owner;
                let positions = &mut self.positions.get_mut(owner)[0];
                positions.remove(from);
                positions.insert(to);
            }
            self.owners.swap_remove(self.owners.len() - 1);
        }
        self.unlinked.remove(document);
        for vector in components.chunks(self.dimensions) {
            while self.positions.len() <= document {
                self.positions.push([IdSet::Empty]);
            }
            self.positions.get_mut(document)[0].insert(self.owners.len());
            self.owners.push([document]);
            self.index.push(vector);
            self.unlinked.insert(document);
        }
    }

    /// Links one vector into the graph. Returns `false` if none is waiting.
    pub(super) fn link_next(&mut self) -> bool {
        let Some(position) = self.index.link_next(&mut self.rng) else {
            return false;
        };
        let document = self.owner(position);
        if self.positions_of(&[document]).last() == Some(&position) {
            self.unlinked.remove(document);
        }
        true
    }

    /// Returns each document that has a vector, with its smallest distance.
    pub(crate) fn distances(&self, probe: &Probe, documents: &[u32]) -> Vec<(u32, f32)> {
        let distances = self.index.distances(probe, &self.positions_of(documents));
        let mut found =
            Vec::from_iter(distances.map(|(position, distance)| (self.owner(position), distance)));
        found.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 = kept.1.min(next.1);
            }
            next.0 == kept.0
        });
        found
    }

    /// Searches the graph for `count` vectors of the `allowed` documents, nearest first. Gives up after `budget` comparisons.
    pub(crate) fn search(
        &self,
        probe: &Probe,
        count: usize,
        budget: usize,
        allowed: Option<&RoaringBitmap>,
    ) -> Option<Vec<(u32, f32)>> {
        let found = self.index.search(probe, count, budget, &|position| {
            allowed.is_none_or(|it| it.contains(self.owner(position)))
        })?;
        Some(
            found
                .map(|(position, distance)| (self.owner(position), distance))
                .collect(),
        )
    }
}
