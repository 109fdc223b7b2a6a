//! The queue from all threads to the writer. It merges repeats, bounds its memory, and counts what it loses.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::{Event, Outcome, Record, Via};

/// Repeats are merged within windows of this length.
const WINDOW_MS: i64 = 60_000;
/// The logins or denials of one source that a window records individually.
const BURST: u64 = 100;
/// Further sources of a window count as one, so that many addresses are no way around the merging.
const SOURCES_MAX: usize = 1024;
/// The same for all sources together: the failed logins and denials that a window records individually.
const FAILURES_MAX: u64 = 2000;
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// What the records of one merged record have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    event: Event,
    result: Outcome,
    user: Option<String>,
    host: Option<String>,
    via: Option<Via>,
    /// Only for an inspection.
    command: Option<&'static str>,
}

#[derive(Debug, Default)]
struct Repeats {
    recorded: u64,
    /// The last record that was held back, with the count of all.
    merged: Option<Record>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub written: u64,
    pub dropped: u64,
    /// The Unix time of the last record that was lost.
    pub last_loss_ms: Option<i64>,
}

#[derive(Debug, Default)]
struct State {
    queue: Vec<Record>,
    queued_bytes: usize,
    window_start_ms: i64,
    sources: BTreeMap<Source, Repeats>,
    failures: u64,
    counts: Counts,
    /// The part of `counts.dropped` that no record in the output mentions yet.
    unreported: u64,
    is_closed: bool,
}

/// The lock is never held during I/O.
#[derive(Debug, Default)]
pub struct AuditLog {
    state: Mutex<State>,
    has_work: Condvar,
}

impl AuditLog {
    pub fn add(&self, record: Record) {
        let mut state = self.state.lock();
        state.advance(record.at_ms);
        if let Some(record) = state.merge(record) {
            state.push(record);
            self.has_work.notify_one();
        }
    }

    /// Waits up to `timeout` for a record. Returns `false` once the log is closed.
    pub fn wait(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        if state.queue.is_empty() && !state.is_closed {
            self.has_work.wait_for(&mut state, timeout);
        }
        !state.is_closed
    }

    /// Takes the records that are due at the Unix time `now_ms`. Each must then be passed to [`AuditLog::settle`].
    pub fn take(&self, now_ms: i64) -> Vec<Record> {
        let mut state = self.state.lock();
        state.advance(now_ms);
        let count = std::mem::take(&mut state.unreported);
        state.queue.extend((count > 0).then(|| Record {
            at_ms: now_ms,
            event: Event::Dropped,
            result: Outcome::Error,
            count: Some(count),
            ..Record::default()
        }));
        state.queued_bytes = 0;
        std::mem::take(&mut state.queue)
    }

    /// Counts a record that the writer has written, or has lost.
    pub fn settle(&self, record: &Record, is_written: bool) {
        let mut state = self.state.lock();
        match record.event {
            _ if is_written => state.counts.written += 1,
            Event::Dropped => {
                state.unreported += record.count.unwrap_or(0);
                state.counts.last_loss_ms = Some(record.at_ms);
            }
            _ => state.lose(record),
        }
    }

    /// Releases the merged records, and makes the writer stop after them.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.end_window();
        state.is_closed = true;
        self.has_work.notify_one();
    }

    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }
}

impl State {
    fn advance(&mut self, now_ms: i64) {
        // Threads read the clock at slightly different times, so only a large step back ends the window.
        if now_ms.abs_diff(self.window_start_ms) >= WINDOW_MS.unsigned_abs() {
            self.end_window();
            self.window_start_ms = now_ms;
        }
    }

    fn end_window(&mut self) {
        self.failures = 0;
        for repeats in std::mem::take(&mut self.sources).into_values() {
            repeats.merged.into_iter().for_each(|it| self.push(it));
        }
    }

    /// Returns the record, unless it is held back as a repeat.
    fn merge(&mut self, mut record: Record) -> Option<Record> {
        let is_inspection = record.event == Event::Inspection;
        if !is_inspection && !matches!(record.event, Event::Login | Event::Denial) {
            return Some(record);
        }
        let host = |client: &str| client.rsplit_once(':').map(|it| it.0.to_owned());
        let mut source = Source {
            event: record.event,
            result: record.result,
            user: record.user.clone(),
            host: record.client.as_deref().and_then(host),
            via: record.via,
            command: record.command.filter(|_| is_inspection),
        };
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(&source) {
            source.host = None;
        }
        let is_failure = record.result == Outcome::Denied;
        let burst = match is_inspection {
            _ if is_failure && self.failures >= FAILURES_MAX => 0,
            true => 1,
            false => BURST,
        };
        let has_host = source.host.is_some();
        let repeats = self.sources.entry(source).or_default();
        if repeats.recorded < burst {
            repeats.recorded += 1;
            self.failures += u64::from(is_failure);
            return Some(record);
        }
        let earlier = repeats.merged.as_ref().and_then(|it| it.count);
        record.count = Some(earlier.unwrap_or(0) + 1);
        record.client.take_if(|_| !has_host);
        repeats.merged = Some(record);
        None
    }

    fn push(&mut self, record: Record) {
        // Data commands leave half of the queue to the rarer events.
        let limit = QUEUED_BYTES_MAX >> u8::from(record.event == Event::Data);
        if self.queued_bytes >= limit {
            return self.lose(&record);
        }
        self.queued_bytes += record.memory();
        self.queue.push(record);
    }

    fn lose(&mut self, record: &Record) {
        let count = record.count.unwrap_or(1);
        self.counts.dropped += count;
        self.unreported += count;
        self.counts.last_loss_ms = Some(record.at_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed_login(host: usize, at_ms: i64) -> Record {
        Record {
            at_ms,
            event: Event::Login,
            result: Outcome::Denied,
            client: Some(format!("host-{host}:{at_ms}")),
            ..Record::default()
        }
    }

    fn total(records: &[Record]) -> u64 {
        records.iter().map(|it| it.count.unwrap_or(1)).sum()
    }

    #[test]
    fn a_flood_of_failed_logins_is_merged_and_keeps_its_count() {
        for (hosts, records_max) in [(1, BURST as usize + 1), (50_000, 3100)] {
            let log = AuditLog::default();
            (0..50_000).for_each(|i| log.add(failed_login(i % hosts, i as i64)));
            let records = log.take(WINDOW_MS);
            assert!(records.len() <= records_max, "{}", records.len());
            assert_eq!(total(&records), 50_000);
            log.add(failed_login(0, WINDOW_MS));
            assert_eq!(log.take(WINDOW_MS), [failed_login(0, WINDOW_MS)]);
        }
    }

    #[test]
    fn a_full_queue_drops_data_commands_first_and_reports_them() {
        let log = AuditLog::default();
        (0..100_000).for_each(|_| log.add(Record::default()));
        log.add(failed_login(0, 0));
        let records = log.take(0);
        let [.., login, dropped] = &records[..] else {
            panic!("too few records");
        };
        assert_eq!((login.event, dropped.event), (Event::Login, Event::Dropped));
        assert_eq!(dropped.count, Some(log.counts().dropped));
        assert_eq!(total(&records), 100_001);
    }

    #[test]
    fn a_loss_is_reported_until_the_report_is_written() {
        let log = AuditLog::default();
        log.add(Record::default());
        for is_written in [false, false, true] {
            let records = log.take(0);
            assert_eq!(total(&records), 1);
            log.settle(&records[0], is_written);
        }
        assert_eq!(log.take(0), []);
        assert_eq!((log.counts().written, log.counts().dropped), (1, 1));
    }
}
