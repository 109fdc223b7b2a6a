//! The server-side cache for TLS session resumption.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::server::StoresServerSessions;

/// A session cache bounded by entry count and age.
pub(crate) struct SessionCache {
    capacity: usize,
    lifetime: Duration,
    entries: Mutex<CachedSessions>,
}

#[derive(Default)]
struct CachedSessions {
    sessions: HashMap<Vec<u8>, (Instant, Vec<u8>)>,
    /// Insertion order, oldest first. May include sessions that were already removed.
    order: VecDeque<(Instant, Vec<u8>)>,
}

impl SessionCache {
    pub(crate) fn new(capacity: usize, lifetime: Duration) -> Self {
        SessionCache {
            capacity,
            lifetime,
            entries: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CachedSessions> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CachedSessions {
    /// Evicts expired sessions, and the oldest ones in excess of `capacity`.
    fn trim(&mut self, capacity: usize, lifetime: Duration, now: Instant) {
        while let Some((inserted_at, _)) = self.order.front() {
            if self.order.len() <= capacity && now.duration_since(*inserted_at) < lifetime {
                break;
            }
            if let Some((inserted_at, key)) = self.order.pop_front()
                && self
                    .sessions
                    .get(&key)
                    .is_some_and(|(at, _)| *at == inserted_at)
            {
                self.sessions.remove(&key);
            }
        }
    }
}

impl fmt::Debug for SessionCache {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "SessionCache({} sessions)", self.lock().sessions.len())
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        let (now, mut entries) = (Instant::now(), self.lock());
        entries.order.push_back((now, key.clone()));
        entries.sessions.insert(key, (now, value));
        entries.trim(self.capacity, self.lifetime, now);
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let entries = self.lock();
        let (inserted_at, value) = entries.sessions.get(key)?;
        (inserted_at.elapsed() < self.lifetime).then(|| value.clone())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (inserted_at, value) = self.lock().sessions.remove(key)?;
        (inserted_at.elapsed() < self.lifetime).then_some(value)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_by_count_and_age() {
        let cache = SessionCache::new(2, Duration::from_secs(60));
        for key in 0..4_u8 {
            assert!(cache.put(vec![key], vec![key; 9]));
        }
        assert_eq!((cache.get(&[0]), cache.get(&[1])), (None, None));
        assert_eq!(cache.get(&[3]), Some(vec![3; 9]));
        assert_eq!(cache.take(&[3]), Some(vec![3; 9]));
        assert_eq!(cache.take(&[3]), None, "a session can be taken only once");
        let short = SessionCache::new(2, Duration::ZERO);
        short.put(vec![1], vec![1]);
        assert_eq!(short.get(&[1]), None);
        assert!(short.lock().sessions.is_empty());
    }

    #[test]
    fn reinserted_session_is_kept() {
        let cache = SessionCache::new(2, Duration::from_secs(60));
        for value in 0..9_u8 {
            cache.put(vec![1], vec![value]);
        }
        assert_eq!(cache.get(&[1]), Some(vec![8]));
        assert!(cache.lock().order.len() <= 2);
    }
}
