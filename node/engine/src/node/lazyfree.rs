//! Frees large values on a background thread, for UNLINK and FLUSHALL.

use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError};

use super::orders::{Order, Orders};

struct Parcel {
    value: Box<dyn Any + Send>,
    objects: u64,
    /// Called after the value is dropped.
    then: Box<dyn FnOnce() + Send>,
}

/// The sending side of the lazy-free queue. The thread is started on first use.
#[derive(Debug)]
pub struct Lazyfree {
    orders: Orders,
    queue: Mutex<Option<Sender<Parcel>>>,
    counts: Arc<Counts>,
}

/// The receiving side of the lazy-free queue.
pub struct Garbage {
    parcels: Receiver<Parcel>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    pending: AtomicU64,
    freed: AtomicU64,
}

impl Lazyfree {
    pub fn new(orders: Orders) -> Self {
        Lazyfree {
            orders,
            queue: Mutex::default(),
            counts: Arc::default(),
        }
    }

    /// Drops `value` in the background, or inline if there is no thread. It counts as `objects` in INFO.
    pub fn discard(&self, value: impl Any + Send, objects: u64) {
        self.discard_then(value, objects, || ());
    }

    /// Like [`Lazyfree::discard`], and then calls `then` on the thread that dropped the value.
    pub fn discard_then(
        &self,
        value: impl Any + Send,
        objects: u64,
        then: impl FnOnce() + Send + 'static,
    ) {
        self.counts.pending.fetch_add(objects, Ordering::Relaxed);
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.is_none() {
            *queue = self.begin();
        }
        let parcel = Parcel {
            value: Box::new(value),
            objects,
            then: Box::new(then),
        };
        let unsent = match &*queue {
            Some(sender) => sender.send(parcel).err().map(|error| error.0),
            None => Some(parcel),
        };
        drop(queue);
        if let Some(parcel) = unsent {
            parcel.open(&self.counts);
        }
    }

    /// Returns the number of pending and of freed objects.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.counts.pending.load(Ordering::Relaxed),
            self.counts.freed.load(Ordering::Relaxed),
        )
    }

    fn begin(&self) -> Option<Sender<Parcel>> {
        let (sender, parcels) = mpsc::channel::<Parcel>();
        let counts = self.counts.clone();
        let garbage = Garbage { parcels, counts };
        self.orders.give(Order::Free(garbage)).then_some(sender)
    }
}

impl Garbage {
    /// Drops queued values until the node shuts down. Run it on a dedicated thread.
    pub fn drop_all(self) {
        for parcel in self.parcels {
            parcel.open(&self.counts);
        }
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Garbage").finish_non_exhaustive()
    }
}

impl Parcel {
    fn open(self, counts: &Counts) {
        drop(self.value);
        counts.finish(self.objects);
        (self.then)();
    }
}

impl Counts {
    fn finish(&self, objects: u64) {
        self.pending.fetch_sub(objects, Ordering::Relaxed);
        self.freed.fetch_add(objects, Ordering::Relaxed);
    }
}
