//! Network counters. Each worker thread has separate counters, so counting is a plain addition.

use std::sync::atomic::{AtomicU64, Ordering};

use super::bump;

#[derive(Debug)]
pub struct Traffic {
    cells: Box<[ThreadCounters]>,
    /// Accepted and rejected connections, counted by the listener.
    pub listeners: ConnectionCounters,
    /// Commands executed since the last reset, as last published by the command thread for threads that must not
    /// wait for it.
    pub commands: AtomicU64,
}

/// The counters of one thread, which is their only writer. Aligned to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ThreadCounters {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    reads: AtomicU64,
    writes: AtomicU64,
    protocol_errors: AtomicU64,
    query_limit: AtomicU64,
    output_limit: AtomicU64,
}

/// Counts accepted and refused connections.
#[derive(Debug, Default)]
pub struct ConnectionCounters {
    accepted: AtomicU64,
    refused: AtomicU64,
}

/// A snapshot of all counters, or the difference between two snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Bytes read.
    pub bytes_in: u64,
    /// Bytes written.
    pub bytes_out: u64,
    /// Socket reads that returned data.
    pub reads: u64,
    /// Socket writes.
    pub writes: u64,
    /// Reads on worker threads other than the first.
    pub threaded_reads: u64,
    /// Writes on worker threads other than the first.
    pub threaded_writes: u64,
    /// Requests that could not be parsed.
    pub protocol_errors: u64,
    /// Connections closed for exceeding the query buffer limit.
    pub query_limit: u64,
    /// Connections closed for exceeding the output buffer limit.
    pub output_limit: u64,
    /// Connections accepted.
    pub accepted: u64,
    /// Connections refused.
    pub refused: u64,
}

impl Traffic {
    /// Creates counters for `threads` worker threads.
    pub fn new(threads: usize) -> Self {
        let cells = std::iter::repeat_with(ThreadCounters::default).take(threads.max(1));
        Traffic {
            cells: cells.collect(),
            listeners: ConnectionCounters::default(),
            commands: AtomicU64::default(),
        }
    }

    /// Returns the counters of thread `worker`. Only that thread may update them.
    pub fn for_worker(&self, worker: usize) -> &ThreadCounters {
        &self.cells[worker % self.cells.len()]
    }

    /// Sums the counters of all threads.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for (worker, cell) in self.cells.iter().enumerate() {
            let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let (reads, writes) = (read(&cell.reads), read(&cell.writes));
            totals.bytes_in += read(&cell.bytes_in);
            totals.bytes_out += read(&cell.bytes_out);
            totals.reads += reads;
            totals.writes += writes;
            if worker > 0 {
                totals.threaded_reads += reads;
                totals.threaded_writes += writes;
            }
            totals.protocol_errors += read(&cell.protocol_errors);
            totals.query_limit += read(&cell.query_limit);
            totals.output_limit += read(&cell.output_limit);
        }
        totals.accepted = self.listeners.accepted.load(Ordering::Relaxed);
        totals.refused = self.listeners.refused.load(Ordering::Relaxed);
        totals
    }
}

impl ThreadCounters {
    /// Counts a socket read.
    #[inline]
    pub fn read(&self, bytes: u64) {
        bump(&self.bytes_in, bytes);
        bump(&self.reads, 1);
    }

    /// Counts a socket write.
    #[inline]
    pub fn wrote(&self, bytes: u64) {
        bump(&self.bytes_out, bytes);
        bump(&self.writes, 1);
    }

    /// Counts a request that could not be parsed.
    pub fn protocol_error(&self) {
        bump(&self.protocol_errors, 1);
    }

    /// Counts a disconnect for the query buffer limit.
    pub fn query_too_long(&self) {
        bump(&self.query_limit, 1);
    }

    /// Counts a disconnect for the output buffer limit.
    pub fn output_too_long(&self) {
        bump(&self.output_limit, 1);
    }
}

impl ConnectionCounters {
    pub fn accept(&self) {
        self.accepted.fetch_add(1, Ordering::Relaxed);
    }

    pub fn refuse(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }
}

impl Totals {
    /// Returns the difference from `earlier`.
    pub fn since(self, earlier: Totals) -> Totals {
        Totals {
            bytes_in: self.bytes_in - earlier.bytes_in,
            bytes_out: self.bytes_out - earlier.bytes_out,
            reads: self.reads - earlier.reads,
            writes: self.writes - earlier.writes,
            threaded_reads: self.threaded_reads - earlier.threaded_reads,
            threaded_writes: self.threaded_writes - earlier.threaded_writes,
            protocol_errors: self.protocol_errors - earlier.protocol_errors,
            query_limit: self.query_limit - earlier.query_limit,
            output_limit: self.output_limit - earlier.output_limit,
            accepted: self.accepted - earlier.accepted,
            refused: self.refused - earlier.refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_sum_all_threads() {
        let traffic = Traffic::new(2);
        traffic.for_worker(0).read(100);
        traffic.for_worker(1).read(20);
        traffic.for_worker(1).wrote(7);
        traffic.listeners.accept();
        let totals = traffic.totals();
        assert_eq!((totals.bytes_in, totals.reads), (120, 2));
        assert_eq!((totals.threaded_reads, totals.threaded_writes), (1, 1));
        traffic.for_worker(0).read(1);
        let delta = traffic.totals().since(totals);
        assert_eq!((delta.bytes_in, delta.bytes_out, delta.accepted), (1, 0, 0));
    }
}
