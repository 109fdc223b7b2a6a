//! ACL LOG: recent denials. A repeat within a minute increments the count of the existing entry.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Reason;

/// Number of recent entries searched for a match, as in Redis.
const GROUPING_MAX_ENTRIES: usize = 10;
/// Maximum gap between two events that share an entry.
const GROUPING_WINDOW_MS: i64 = 60_000;
/// Names are truncated to this many bytes, because clients may send large ones.
const NAME_MAX: usize = 1024;

/// Where a denied command was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Context {
    /// Directly by a client.
    TopLevel,
    /// In a transaction, either when queued or when executed.
    Multi,
    /// In a script or function.
    Lua,
}

/// A denied request or failed authentication attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// `None` for a failed authentication attempt.
    pub reason: Option<Reason>,
    pub context: Context,
    /// The command, key, channel or database.
    pub object: Vec<u8>,
    /// The client's username, or the one that it tried to authenticate as.
    pub user: Vec<u8>,
    /// The client's CLIENT LIST line.
    pub client: String,
    /// Unix time in milliseconds.
    pub at_ms: i64,
}

/// A group of similar denials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Increases with every new entry.
    pub id: u64,
    pub count: u64,
    /// Unix time of the first event, in milliseconds.
    pub created_ms: i64,
    /// The most recent event.
    pub last: Event,
}

#[derive(Debug, Default)]
pub struct Log(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    next_id: u64,
    /// Newest first.
    entries: VecDeque<Entry>,
}

impl Context {
    /// Returns the context as shown by ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Context::TopLevel => "toplevel",
            Context::Multi => "multi",
            Context::Lua => "lua",
        }
    }
}

impl Event {
    /// Returns the reason as shown by ACL LOG.
    pub fn reason_name(&self) -> &'static str {
        match self.reason {
            None => "auth",
            Some(Reason::Command) => "command",
            Some(Reason::Key) => "key",
            Some(Reason::Channel) => "channel",
            Some(Reason::Database) => "database",
        }
    }

    fn is_similar(&self, other: &Event) -> bool {
        self.reason == other.reason
            && self.context == other.context
            && self.at_ms - other.at_ms <= GROUPING_WINDOW_MS
            && self.object == other.object
            && self.user == other.user
    }
}

impl Log {
    /// Records a denial and trims the log to `max_entries`.
    pub(super) fn add(&self, mut event: Event, max_entries: usize) {
        for name in [&mut event.object, &mut event.user] {
            name.truncate(NAME_MAX);
            name.shrink_to_fit();
        }
        let mut log = self.lock();
        let mut recent = log.entries.iter().take(GROUPING_MAX_ENTRIES);
        let existing = recent.position(|entry| event.is_similar(&entry.last));
        let entry = match existing.and_then(|existing| log.entries.remove(existing)) {
            Some(entry) => Entry {
                count: entry.count + 1,
                last: event,
                ..entry
            },
            None => {
                log.next_id += 1;
                Entry {
                    id: log.next_id - 1,
                    count: 1,
                    created_ms: event.at_ms,
                    last: event,
                }
            }
        };
        log.entries.push_front(entry);
        log.entries.truncate(max_entries);
    }

    /// Returns up to `max_entries` entries, newest first.
    pub fn newest(&self, max_entries: usize) -> Vec<Entry> {
        self.lock()
            .entries
            .iter()
            .take(max_entries)
            .cloned()
            .collect()
    }

    pub fn clear(&self) {
        self.lock().entries.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(object: &str, at_ms: i64) -> Event {
        Event {
            reason: Some(Reason::Key),
            context: Context::TopLevel,
            object: object.into(),
            user: b"bob".to_vec(),
            client: String::new(),
            at_ms,
        }
    }

    #[test]
    fn groups_similar_events_within_a_minute() {
        let log = Log::default();
        for (object, at_ms) in [("a", 0), ("b", 1), ("a", 60_000), ("a", 130_000)] {
            log.add(event(object, at_ms), 128);
        }
        let entries: Vec<_> = log
            .newest(9)
            .iter()
            .map(|entry| (entry.id, entry.count))
            .collect();
        assert_eq!(entries, [(2, 1), (0, 2), (1, 1)]);
        log.clear();
        log.add(event("a", 0), 128);
        assert_eq!(log.newest(9)[0].id, 3);
    }

    #[test]
    fn bounds_entry_count_and_name_length() {
        let log = Log::default();
        for number in 0..100 {
            log.add(event(&format!("{number}{}", "x".repeat(5000)), 0), 3);
        }
        assert_eq!(log.newest(9).len(), 3);
        assert_eq!(log.newest(9)[0].last.object.len(), NAME_MAX);
        log.add(event("a", 0), 0);
        assert_eq!(log.newest(9), []);
    }
}
