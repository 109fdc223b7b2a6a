//! The server-side cache for TLS session resumption.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::server::StoresServerSessions;

/// A session cache bounded by entry count and age.
pub(crate) struct Memory {
    most: usize,
    lifetime: Duration,
    kept: Mutex<CachedSessions>,
}

#[derive(Default)]
struct CachedSessions {
    sessions: HashMap<Vec<u8>, (Instant, Vec<u8>)>,
    /// Insertion order, oldest first. May include sessions that were already removed.
    order: VecDeque<(Instant, Vec<u8>)>,
}

impl Memory {
    pub(crate) fn new(most: usize, lifetime: Duration) -> Self {
        Memory {
            most,
            lifetime,
            kept: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CachedSessions> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CachedSessions {
    /// Evicts expired sessions, and the oldest ones in excess of `capacity`.
    fn trim(&mut self, most: usize, lifetime: Duration, now: Instant) {
        while let Some((since, _)) = self.order.front() {
            if self.order.len() <= most && now.duration_since(*since) < lifetime {
                break;
            }
            if let Some((since, key)) = self.order.pop_front()
                && self.sessions.get(&key).is_some_and(|(at, _)| *at == since)
            {
                self.sessions.remove(&key);
            }
        }
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Memory({} sessions)", self.lock().sessions.len())
    }
}

impl StoresServerSessions for Memory {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        let (now, mut kept) = (Instant::now(), self.lock());
        kept.order.push_back((now, key.clone()));
        kept.sessions.insert(key, (now, value));
        kept.trim(self.most, self.lifetime, now);
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let kept = self.lock();
        let (since, value) = kept.sessions.get(key)?;
        (since.elapsed() < self.lifetime).then(|| value.clone())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (since, value) = self.lock().sessions.remove(key)?;
        (since.elapsed() < self.lifetime).then_some(value)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_are_kept_for_a_while() {
        let memory = Memory::new(2, Duration::from_secs(60));
        for key in 0..4_u8 {
            assert!(memory.put(vec![key], vec![key; 9]));
        }
        assert_eq!((memory.get(&[0]), memory.get(&[1])), (None, None));
        assert_eq!(memory.get(&[3]), Some(vec![3; 9]));
        assert_eq!(memory.take(&[3]), Some(vec![3; 9]));
        assert_eq!(memory.take(&[3]), None, "once only");
        let short = Memory::new(2, Duration::ZERO);
        short.put(vec![1], vec![1]);
        assert_eq!(short.get(&[1]), None);
        assert!(short.lock().sessions.is_empty());
    }

    #[test]
    fn a_session_that_is_put_again_stays() {
        let memory = Memory::new(2, Duration::from_secs(60));
        for value in 0..9_u8 {
            memory.put(vec![1], vec![value]);
        }
        assert_eq!(memory.get(&[1]), Some(vec![8]));
        assert!(memory.lock().order.len() <= 2);
    }
}
