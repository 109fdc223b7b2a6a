//! Bounds the memory of running queries and open cursors, and keeps large deallocations off the calling thread.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use crate::error::{Error, Result};

/// Smaller values are freed on the spot.
const GARBAGE_MIN: usize = 1 << 20;

/// The memory that all queries share.
#[derive(Default)]
pub(crate) struct Pool {
    pub(crate) used: Cell<usize>,
    pub(crate) limit: Cell<usize>,
    /// Values for another thread to drop, with their sizes.
    pub(crate) garbage: RefCell<Vec<(Box<dyn Any + Send>, usize)>>,
}

impl Pool {
    /// Fails unless `bytes` more fit.
    pub(crate) fn check(&self, bytes: usize) -> Result<()> {
        if self.used.get().saturating_add(bytes) > self.limit.get() {
            return Err(Error::QueryMemory(self.limit.get()));
        }
        Ok(())
    }

    pub(crate) fn discard(&self, value: impl Any + Send, bytes: usize) {
        if bytes >= GARBAGE_MIN {
            self.garbage.borrow_mut().push((Box::new(value), bytes));
        }
    }
}

/// A collection whose contents are charged to a [`Pool`].
pub(crate) struct Held<T: Any + Send + Default> {
    value: T,
    bytes: usize,
    pool: Rc<Pool>,
}

impl<T: Any + Send + Default> Held<T> {
    pub(crate) fn new(pool: &Rc<Pool>) -> Self {
        Held {
            value: T::default(),
            bytes: 0,
            pool: pool.clone(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn charge(&mut self, bytes: usize) -> Result<()> {
        self.pool.check(bytes)?;
        self.bytes += bytes;
        self.pool.used.update(|used| used + bytes);
        Ok(())
    }

    pub(crate) fn refund(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.pool.used.update(|used| used - bytes);
    }
}

impl<T: Any + Send + Default> Deref for Held<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Any + Send + Default> DerefMut for Held<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: Any + Send + Default> Drop for Held<T> {
    fn drop(&mut self) {
        self.pool
            .discard(std::mem::take(&mut self.value), self.bytes);
        self.refund(self.bytes);
    }
}
