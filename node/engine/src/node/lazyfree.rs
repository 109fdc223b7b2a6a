//! Frees large values on a background thread.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};

use parking_lot::Mutex;

use super::effects::{Effect, EffectSink};

struct Job {
    value: Box<dyn Any + Send>,
    objects: u64,
    /// Called after the value is dropped.
    then: Box<dyn FnOnce() + Send>,
}

/// The sending side of the lazy-free queue. The thread is started on first use.
#[derive(Debug)]
pub struct Lazyfree {
    effects: EffectSink,
    queue: Mutex<Option<Sender<Job>>>,
    counts: Arc<Counts>,
}

/// The receiving side of the lazy-free queue.
pub struct LazyfreeWorker {
    jobs: Receiver<Job>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    pending: AtomicU64,
    freed: AtomicU64,
    pending_value_bytes: AtomicUsize,
}

impl Lazyfree {
    pub fn new(effects: EffectSink) -> Self {
        Lazyfree {
            effects,
            queue: Mutex::default(),
            counts: Arc::default(),
        }
    }

    /// Drops `value` in the background, or inline if there is no thread. It counts as `objects` in INFO.
    pub fn discard(&self, value: impl Any + Send, objects: u64) {
        self.discard_then(value, objects, || ());
    }

    /// Discards the value of one key, which takes about `bytes`.
    pub fn discard_value(&self, value: impl Any + Send, bytes: usize) {
        let counts = self.counts.clone();
        counts
            .pending_value_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        self.discard_then(value, 1, move || {
            counts
                .pending_value_bytes
                .fetch_sub(bytes, Ordering::Release);
        });
    }

    /// Returns the bytes passed to [`Lazyfree::discard_value`], until each value has been freed completely.
    pub fn pending_value_bytes(&self) -> usize {
        self.counts.pending_value_bytes.load(Ordering::Acquire)
    }

    /// Like [`Lazyfree::discard`], and then calls `then` on the thread that dropped the value.
    pub fn discard_then(
        &self,
        value: impl Any + Send,
        objects: u64,
        then: impl FnOnce() + Send + 'static,
    ) {
        self.counts.pending.fetch_add(objects, Ordering::Relaxed);
        let mut queue = self.queue.lock();
        if queue.is_none() {
            *queue = self.start_worker();
        }
        let job = Job {
            value: Box::new(value),
            objects,
            then: Box::new(then),
        };
        let unsent = match &*queue {
            Some(sender) => sender.send(job).err().map(|error| error.0),
            None => Some(job),
        };
        drop(queue);
        if let Some(job) = unsent {
            job.run(&self.counts);
        }
    }

    /// Returns the number of pending and of freed objects.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.counts.pending.load(Ordering::Relaxed),
            self.counts.freed.load(Ordering::Relaxed),
        )
    }

    fn start_worker(&self) -> Option<Sender<Job>> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let counts = self.counts.clone();
        let worker = LazyfreeWorker { jobs, counts };
        self.effects
            .emit(Effect::StartLazyfree(worker))
            .then_some(sender)
    }
}

impl LazyfreeWorker {
    /// Drops queued values until the node shuts down. Run it on a dedicated thread.
    pub fn drop_all(self) {
        for job in self.jobs {
            job.run(&self.counts);
        }
    }
}

impl fmt::Debug for LazyfreeWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyfreeWorker").finish_non_exhaustive()
    }
}

impl Job {
    fn run(self, counts: &Counts) {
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
