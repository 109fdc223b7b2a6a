//! Divides a query into time slices. A query is a future that yields when its slice is over.

use std::cell::Cell;
use std::task::Poll;
use std::time::Instant;

/// The work between two readings of the clock. A unit is about a nanosecond.
pub(crate) const WORK_UNTIMED: usize = 20_000;

pub(crate) struct Pace {
    pub(crate) slice_end: Cell<Instant>,
    work: Cell<usize>,
}

impl Pace {
    pub(crate) fn new() -> Pace {
        Pace {
            slice_end: Cell::new(Instant::now()),
            work: Cell::new(0),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.work.set(0);
        Instant::now() >= self.slice_end.get()
    }

    /// Like [`Pace::is_over`], for steps that are too short to time.
    #[inline]
    pub(crate) fn is_over_after(&self, work: usize) -> bool {
        self.work.update(|it| it + work);
        self.work.get() >= WORK_UNTIMED && self.is_over()
    }

    /// Like [`Pace::pause`], for steps that are too short to time.
    pub(crate) fn pause_after(&self, work: usize) -> impl Future<Output = ()> + use<> {
        yield_if(self.is_over_after(work))
    }

    /// Yields if the slice is over. Keys and indexes may change meanwhile.
    pub(crate) fn pause(&self) -> impl Future<Output = ()> + use<> {
        yield_if(self.is_over())
    }
}

pub(crate) fn yield_if(mut yields: bool) -> impl Future<Output = ()> {
    std::future::poll_fn(move |task| {
        if !std::mem::take(&mut yields) {
            return Poll::Ready(());
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
}
