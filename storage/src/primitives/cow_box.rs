//! A box whose clones share the contents until one of them is changed.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::primitives::compaction::{Compact, Compactor};

/// Holds one node of a large collection, so that cloning the collection copies only pointers.
#[derive(Debug, Clone, Default)]
pub(crate) struct CowBox<T>(Arc<T>);

impl<T: Clone> CowBox<T> {
    /// Heap usage in bytes, excluding what the contents point to.
    pub(crate) const MEMORY: usize = 2 * size_of::<usize>() + size_of::<T>();

    pub(crate) fn new(contents: T) -> Self {
        CowBox(Arc::new(contents))
    }
}

impl<T> Deref for CowBox<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for CowBox<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

impl<T: Clone + Compact> Compact for CowBox<T> {
    fn compact(&mut self, compactor: &mut Compactor) {
        let Some(contents) = Arc::get_mut(&mut self.0) else {
            return;
        };
        if compactor.should_move(contents) {
            self.0 = Arc::new(contents.clone());
        } else {
            contents.compact(compactor);
        }
    }
}
