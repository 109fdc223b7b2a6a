//! Frozen copies of a table: read-only, with buckets of their own that point to the original's records.
//!
//! While a frozen copy exists, the original neither changes nor frees a shared record. It *retires* the record and
//! continues with a clone. Retired records are freed with the last frozen copy.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::mem;
use std::ptr::{self, NonNull};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::bucket::{Bucket, CELLS};
use super::segments::{allocate, block_capacity, size_of_segment};
use super::{Record, Table};

/// What a table does about frozen copies. `()` is for tables that never have any, and costs nothing.
pub trait Sharing<R>: Default {
    /// Makes `record` safe to change or free.
    fn unshare(&mut self, _record: &mut R) {}

    /// Notes a new record, which no frozen copy has.
    fn inserted(&mut self, _record: &R) {}

    /// Like [`Sharing::unshare`], for a record that has left the table.
    fn removed(&mut self, _record: &mut R) {}

    /// Disposes of records of a table that is being dropped.
    fn release(&mut self, _records: impl Iterator<Item = R>) {}

    /// Whether another table may read the records.
    fn has_frozen_copy(&self) -> bool {
        false
    }

    /// Whether the records belong to another table.
    fn is_frozen(&self) -> bool {
        false
    }
}

impl<R> Sharing<R> for () {}

/// The [`Sharing`] of tables that can be frozen.
#[derive(Debug)]
pub struct Shareable<R>(Side<R>);

#[derive(Debug)]
enum Side<R> {
    Original(Weak<Mutex<Retired<R>>>),
    Frozen { _retired: Arc<Mutex<Retired<R>>> },
}

#[derive(Debug)]
struct Retired<R> {
    records: Vec<R>,
    /// The keys of the original's records that are newer than the latest freeze, and so not shared.
    keys: BTreeSet<Box<[u8]>>,
}

impl<R> Default for Shareable<R> {
    fn default() -> Self {
        Shareable(Side::Original(Weak::new()))
    }
}

impl<R> Shareable<R> {
    /// Returns `None` unless a frozen copy exists.
    #[inline]
    fn retired(&self) -> Option<Arc<Mutex<Retired<R>>>> {
        match &self.0 {
            Side::Original(retired) => retired.upgrade(),
            Side::Frozen { .. } => unreachable!("a frozen table is read-only"),
        }
    }
}

#[cold]
fn with<R>(retired: &Mutex<Retired<R>>, change: impl FnOnce(&mut Retired<R>)) {
    change(&mut retired.lock().unwrap_or_else(PoisonError::into_inner));
}

impl<R: Record + Clone> Sharing<R> for Shareable<R> {
    #[inline]
    fn unshare(&mut self, record: &mut R) {
        if let Some(retired) = self.retired() {
            with(&retired, |it| {
                if it.keys.insert(record.key().into()) {
                    it.records.push(mem::replace(record, record.clone()));
                }
            });
        }
    }

    #[inline]
    fn inserted(&mut self, record: &R) {
        if let Some(retired) = self.retired() {
            with(&retired, |it| it.keys.extend([record.key().into()]));
        }
    }

    #[inline]
    fn removed(&mut self, record: &mut R) {
        if let Some(retired) = self.retired() {
            with(&retired, |it| {
                if !it.keys.remove(record.key()) {
                    it.records.push(mem::replace(record, record.clone()));
                }
            });
        }
    }

    fn release(&mut self, records: impl Iterator<Item = R>) {
        if let Some(retired) = self.retired() {
            with(&retired, |it| it.records.extend(records));
        }
    }

    #[inline]
    fn has_frozen_copy(&self) -> bool {
        matches!(&self.0, Side::Original(retired) if retired.strong_count() > 0)
    }

    fn is_frozen(&self) -> bool {
        matches!(self.0, Side::Frozen { .. })
    }
}

impl<R: Record<Sharing = Shareable<R>> + Sync> Table<R> {
    /// Returns a frozen copy. Its buckets are laid out as this table's are, so a scan can continue in it.
    pub(crate) fn freeze(&mut self) -> Self {
        let retired = self.sharing.retired().unwrap_or_else(|| {
            Arc::new(Mutex::new(Retired {
                records: Vec::new(),
                keys: BTreeSet::new(),
            }))
        });
        with(&retired, |it| it.keys.clear());
        self.sharing = Shareable(Side::Original(Arc::downgrade(&retired)));
        let segments = self.segments.iter().enumerate();
        let segments = segments.map(|(segment, buckets)| match buckets.is_null() {
            true => ptr::null_mut(),
            false => allocate(size_of_segment(segment)).as_ptr(),
        });
        let frozen = Table {
            block: allocate(block_capacity(self.buckets())),
            segments: segments.collect(),
            sharing: Shareable(Side::Frozen { _retired: retired }),
            owns: PhantomData,
            ..*self
        };
        for index in 0..self.buckets() {
            // SAFETY: both tables have this bucket, and that of `frozen` is empty. `frozen` never changes or drops a
            // record, and `self` keeps them intact for as long as `frozen` holds `retired`.
            unsafe { copy_chain(self.bucket(index), frozen.bucket(index)) };
        }
        frozen
    }
}

/// Copies a bucket and its children, but not the records that they point to.
///
/// # Safety
/// Both buckets must be valid and distinct, and only one of them may drop the records.
unsafe fn copy_chain<R>(mut from: NonNull<Bucket<R>>, mut to: NonNull<Bucket<R>>) {
    loop {
        // SAFETY: the caller vouches for the first pair, and each later one is a child and a new bucket.
        unsafe {
            to.copy_from_nonoverlapping(from, 1);
            let Some(child) = from.as_ref().child() else {
                return;
            };
            let copy = allocate(1);
            to.as_mut().cells[CELLS - 1].child = copy.as_ptr();
            (from, to) = (child, copy);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::primitives::table::tests::SHRINK;
    use crate::{Pair, Rng, Table};

    fn contents(table: &Table<Pair>) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let pairs = table.iter();
        pairs
            .map(|it| (it.key().to_vec(), it.value().to_vec()))
            .collect()
    }

    #[test]
    #[should_panic(expected = "duplicate key")]
    fn a_duplicate_key_is_refused_while_a_copy_exists() {
        let mut table = Table::<Pair>::new(1);
        table.insert(Pair::new(b"key", b"old"));
        let _copy = table.freeze();
        assert!(super::Sharing::<Pair>::has_frozen_copy(&table.sharing));
        table.insert_new(table.hash(b"key"), Pair::new(b"key", b"new"));
    }

    #[test]
    fn frozen_copies_outlast_changes_each_other_and_the_original() {
        for seed in 0..8_u64.div_ceil(SHRINK) {
            eprintln!("seed {seed}");
            let (mut rng, mut table) = (Rng::new(seed), Table::<Pair>::new(seed));
            let (mut model, mut copies) = (BTreeMap::new(), Vec::new());
            for step in 0..40_000 / SHRINK {
                let key = rng.below(200 << seed).to_string().into_bytes();
                let value = vec![step as u8; rng.below(40)];
                match (rng.below(3), table.get_mut(&key)) {
                    (0, _) => {
                        assert_eq!(table.remove(&key).is_some(), model.remove(&key).is_some())
                    }
                    (_, found) => {
                        match found {
                            Some(pair) => pair.set_value(&value),
                            None => drop(table.insert(Pair::new(&key, &value))),
                        }
                        model.insert(key, value);
                    }
                }
                if step % (3000 / SHRINK) == 0 {
                    copies.retain(|(copy, expected)| {
                        assert_eq!(&contents(copy), expected);
                        rng.below(2) == 0
                    });
                    copies.push((table.freeze(), model.clone()));
                }
            }
            assert_eq!(contents(&table), model);
            drop(table);
            for (copy, expected) in copies {
                assert_eq!(contents(&copy), expected);
            }
        }
    }
}
