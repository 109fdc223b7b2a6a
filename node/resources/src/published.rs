//! State that one thread changes, and every thread reads without a lock.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};

/// The latest immutable snapshot of its owner's state.
#[derive(Debug, Default)]
pub struct Published<T>(ArcSwap<T>);

impl<T: Clone> Published<T> {
    pub fn get(&self) -> Guard<Arc<T>> {
        self.0.load()
    }

    /// Publishes a changed copy. Only the owner may call this; overlapping calls panic, because one would be lost.
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let current = self.0.load_full();
        let mut next = T::clone(&current);
        let result = change(&mut next);
        let replaced = self.0.swap(Arc::new(next));
        assert!(Arc::ptr_eq(&replaced, &current), "two writers");
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_keeps_its_snapshot_and_does_not_block_the_owner() {
        let state = Published::<u8>::default();
        let before = state.get();
        state.update(|value| *value = 1);
        assert_eq!((**before, **state.get()), (0, 1));
    }

    #[test]
    #[should_panic(expected = "two writers")]
    fn overlapping_updates_panic() {
        let state = Published::<u8>::default();
        state.update(|_| state.update(|value| *value = 1));
    }
}
