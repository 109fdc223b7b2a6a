//! Decides whether a value that has left the database is freed at once or on another thread.

use std::fmt;
use std::sync::Arc;

use super::Removed;
use crate::keyspace::entry::Entry;
use crate::types::value::{Shape, ValueRef};

/// Freeing up to this many elements takes at most a fifth of a millisecond, and usually less than waking a thread.
const INLINE_ELEMENTS_MAX: usize = 1024;
/// The elements from which the size of a value is estimated.
const SIZE_SAMPLES: usize = 8;

/// Why a value leaves the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// DEL.
    Deletion,
    /// Any other command has replaced or deleted the key.
    SideEffect,
    Expiry,
    /// The caller needs the memory now.
    Eviction,
}

/// The causes for which large values are freed on another thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct LazyCauses {
    pub deletion: bool,
    pub side_effect: bool,
    pub expiry: bool,
}

/// Hands large values to the thread that frees them. The default has no such thread.
#[derive(Clone, Default)]
pub struct Disposal(Option<Arc<dyn Fn(Removed, usize) + Send + Sync>>);

impl fmt::Debug for Disposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disposal").finish_non_exhaustive()
    }
}

impl Disposal {
    /// `free_lazily` also gets an estimate of the value's bytes.
    pub fn new(free_lazily: impl Fn(Removed, usize) + Send + Sync + 'static) -> Disposal {
        Disposal(Some(Arc::new(free_lazily)))
    }

    #[inline]
    pub(super) fn free(&self, entry: Entry, cause: Cause, lazy: LazyCauses) {
        if let Some(Shape::Collection(value)) = entry.value().map(ValueRef::shape)
            && value.size() > INLINE_ELEMENTS_MAX
        {
            self.free_large(entry, cause, lazy);
        }
    }

    #[cold]
    fn free_large(&self, entry: Entry, cause: Cause, lazy: LazyCauses) {
        let is_lazy = match cause {
            Cause::Deletion => lazy.deletion,
            Cause::SideEffect => lazy.side_effect,
            Cause::Expiry => lazy.expiry,
            Cause::Eviction => false,
        };
        if let Some(free_lazily) = self.0.as_ref().filter(|_| is_lazy) {
            let bytes = entry.heap_memory(SIZE_SAMPLES);
            let removed = Removed {
                entries: vec![entry],
                ..Removed::default()
            };
            free_lazily(removed, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::formats::rdb::{Compression, RdbKeyEncoder, SaveUsage};
    use crate::types::list::End;
    use crate::{Access, Databases, Layout, List, Thresholds, Ttl, Value};

    type Step<'a> = &'a dyn Fn(&mut Databases);

    fn list(length: usize) -> Value {
        let mut list = List::default();
        (0..length).for_each(|_| list.push(End::Right, b"item", &Thresholds::default()));
        Value::List(list)
    }

    #[test]
    fn each_way_to_lose_a_large_value_frees_it_lazily_if_its_cause_is_enabled() {
        let expire = |dbs: &mut Databases| dbs.set_now(200, Access::default());
        let ways: [(Cause, Step<'_>); 7] = [
            (Cause::Deletion, &|dbs| {
                assert!(dbs[0].delete_for(b"k", Cause::Deletion))
            }),
            (Cause::SideEffect, &|dbs| assert!(dbs[0].delete(b"k"))),
            (Cause::SideEffect, &|dbs| dbs[0].insert(b"k", list(1), None)),
            (Cause::SideEffect, &|dbs| {
                dbs[0].set_string(b"k", b"v", Ttl::Clear)
            }),
            (Cause::SideEffect, &|dbs| {
                let encoder = RdbKeyEncoder::new(Compression::None, SaveUsage::No);
                dbs[0].start_snapshot(0, Box::new(encoder), 1 << 20);
                while !dbs[0].advance_snapshot(1 << 20) {}
                dbs[0].delete(b"k");
            }),
            (Cause::Expiry, &|dbs| {
                expire(dbs);
                assert!(!dbs[0].contains(b"k"));
            }),
            (Cause::Expiry, &|dbs| {
                expire(dbs);
                while dbs[0].expire_some(64) == 0 {}
            }),
        ];
        for (number, (cause, lose)) in ways.into_iter().enumerate() {
            for enabled in [Cause::Deletion, Cause::SideEffect, Cause::Expiry] {
                for length in [INLINE_ELEMENTS_MAX, INLINE_ELEMENTS_MAX + 1] {
                    let count = Arc::new(AtomicUsize::new(0));
                    let mut dbs = Databases::new(1, Layout::ByHash, 1);
                    let counter = count.clone();
                    dbs.set_disposal(Disposal::new(move |_, _| {
                        counter.fetch_add(1, Ordering::Relaxed);
                    }));
                    dbs.set_lazy_causes(LazyCauses {
                        deletion: enabled == Cause::Deletion,
                        side_effect: enabled == Cause::SideEffect,
                        expiry: enabled == Cause::Expiry,
                    });
                    dbs[0].insert(b"k", list(length), Some(100));
                    lose(&mut dbs);
                    let is_lazy = cause == enabled && length > INLINE_ELEMENTS_MAX;
                    assert_eq!(
                        count.load(Ordering::Relaxed),
                        usize::from(is_lazy),
                        "way {number}"
                    );
                }
            }
        }
    }
}
