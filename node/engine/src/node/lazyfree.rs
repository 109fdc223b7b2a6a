//! What would take long to drop is dropped elsewhere: UNLINK, FLUSHALL.

use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError};

use super::orders::{Order, Orders};

struct Parcel {
    value: Box<dyn Any + Send>,
    objects: u64,
    /// What is to be done when it is dropped.
    then: Box<dyn FnOnce() + Send>,
}

/// See the module. A thread for it is asked for with the first thing that is to be dropped.
#[derive(Debug)]
pub struct Lazyfree {
    orders: Orders,
    queue: Mutex<Option<Sender<Parcel>>>,
    counts: Arc<Counts>,
}

/// Everything that is to be dropped from now on.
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
    /// Nothing is to be dropped yet; `orders` will find a thread for it.
    pub fn new(orders: Orders) -> Self {
        Lazyfree {
            orders,
            queue: Mutex::default(),
            counts: Arc::default(),
        }
    }

    /// Drops `value`, which counts as `objects` in INFO, on the thread; here and now if there can be no thread.
    pub fn discard(&self, value: impl Any + Send, objects: u64) {
        self.discard_then(value, objects, || ());
    }

    /// The same; `then` is called after it, on the same thread.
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

    /// Objects that wait to be dropped, and objects that were.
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
    /// Drops what there is and what will come, as long as the node lives: to be called on a thread of its own.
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
