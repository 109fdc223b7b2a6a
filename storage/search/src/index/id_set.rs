//! Sets of document numbers. Most terms occur in few documents, for which a bitmap is too large.

use almandine_storage::primitives::compaction::{Compact, Compactor};
use roaring::RoaringBitmap;

use crate::id::{DocId, DocSet, Id};

const FEW_MAX: usize = 256;

#[derive(Default)]
pub(crate) enum IdSet<I> {
    #[default]
    Empty,
    One(I),
    /// Sorted.
    Few(Vec<I>),
    Many(Box<RoaringBitmap>),
}

impl<I: Id> IdSet<I> {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, IdSet::Empty)
    }

    pub(super) fn insert(&mut self, id: I) {
        match self {
            IdSet::Empty => *self = IdSet::One(id),
            IdSet::One(only) if *only == id => {}
            IdSet::One(only) => *self = IdSet::Few(vec![id.min(*only), id.max(*only)]),
            IdSet::Few(ids) if ids.len() == FEW_MAX => {
                *self = IdSet::Many(Box::new(
                    ids.iter().copied().chain([id]).map(I::number).collect(),
                ))
            }
            IdSet::Few(ids) if ids.last() < Some(&id) => ids.push(id),
            IdSet::Few(ids) => {
                if let Err(at) = ids.binary_search(&id) {
                    ids.insert(at, id);
                }
            }
            IdSet::Many(ids) => drop(ids.try_push(id.number()).is_ok() || ids.insert(id.number())),
        }
    }

    pub(super) fn remove(&mut self, id: I) {
        match self {
            IdSet::One(only) if *only == id => *self = IdSet::Empty,
            IdSet::Empty | IdSet::One(_) => {}
            IdSet::Few(ids) => {
                if let Ok(at) = ids.binary_search(&id) {
                    ids.remove(at);
                }
                match ids[..] {
                    [only] => *self = IdSet::One(only),
                    _ if ids.len() * 3 < ids.capacity() => {
                        ids.shrink_to(ids.len().next_power_of_two())
                    }
                    _ => {}
                }
            }
            IdSet::Many(ids) => {
                if ids.remove(id.number()) && ids.len() <= FEW_MAX as u64 / 2 {
                    *self = IdSet::Few(ids.iter().map(I::new).collect());
                }
            }
        }
    }

    #[inline]
    pub(super) fn append_to(&self, out: &mut Vec<I>) {
        match self {
            IdSet::Empty => {}
            IdSet::One(id) => out.push(*id),
            IdSet::Few(ids) => out.extend_from_slice(ids),
            IdSet::Many(ids) => out.extend(ids.iter().map(I::new)),
        }
    }

    pub(super) fn to_vec(&self) -> Vec<I> {
        let mut ids = Vec::new();
        self.append_to(&mut ids);
        ids
    }

    pub(super) fn last(&self) -> Option<I> {
        match self {
            IdSet::Empty => None,
            IdSet::One(id) => Some(*id),
            IdSet::Few(ids) => ids.last().copied(),
            IdSet::Many(ids) => ids.max().map(I::new),
        }
    }

    #[inline]
    pub(crate) fn intersects(&self, other: &RoaringBitmap) -> bool {
        match self {
            IdSet::Empty => false,
            IdSet::One(id) => other.contains(id.number()),
            IdSet::Few(ids) => ids.iter().any(|id| other.contains(id.number())),
            IdSet::Many(ids) => !ids.is_disjoint(other),
        }
    }
}

/// Builds a bitmap from numbers in any order.
#[derive(Default)]
pub(crate) struct Union {
    merged: RoaringBitmap,
    loose: Vec<DocId>,
}

impl Union {
    const LOOSE_MAX: usize = 1 << 14;

    pub(crate) fn add(&mut self, set: &IdSet<DocId>) {
        match set {
            IdSet::Many(ids) if self.merged.is_empty() || ids.len() >= Union::LOOSE_MAX as u64 => {
                self.merged |= &**ids
            }
            _ => set.append_to(&mut self.loose),
        }
        self.extend([]);
    }

    pub(crate) fn extend(&mut self, ids: impl IntoIterator<Item = DocId>) {
        self.loose.extend(ids);
        if self.loose.len() >= Union::LOOSE_MAX {
            self.merge();
        }
    }

    fn merge(&mut self) {
        // The documents of a single term are in order.
        if self.merged.is_empty() && self.loose.is_sorted_by(|one, next| one < next) {
            self.merged
                .append(self.loose.drain(..).map(Id::number))
                .expect("the numbers ascend");
            return;
        }
        let size = self
            .loose
            .iter()
            .max()
            .map_or(0, |id| id.0 as usize / 8 + 1);
        // Setting bits is faster than sorting, unless they are sparse.
        if size < 64 * self.loose.len() {
            let mut bytes = vec![0_u8; size];
            self.loose
                .drain(..)
                .for_each(|DocId(id)| bytes[id as usize / 8] |= 1 << (id % 8));
            self.merged |= RoaringBitmap::from_lsb0_bytes(0, &bytes);
        } else {
            self.loose.sort_unstable();
            self.merged |= RoaringBitmap::from_iter(self.loose.drain(..).map(Id::number));
        }
    }

    pub(crate) fn finish(mut self) -> DocSet {
        self.merge();
        DocSet(self.merged)
    }
}

impl<I> Compact for IdSet<I> {
    fn compact(&mut self, compactor: &mut Compactor) {
        match self {
            IdSet::Few(ids) => compactor.vec(ids),
            // A bitmap does not show where its containers are, so they move with it.
            IdSet::Many(ids) if compactor.should_move(&**ids) => *self = IdSet::Many(ids.clone()),
            IdSet::Empty | IdSet::One(_) | IdSet::Many(_) => {}
        }
    }
}
