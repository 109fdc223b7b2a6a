//! A minimal DNS server: A records over UDP only. Like CoreDNS, it caches both addresses and unknown names.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const HEADER_LEN: usize = 12;
const TYPE_A: u16 = 1;
const CLASS_IN: u16 = 1;
const NXDOMAIN: u8 = 3;
/// How often the server thread checks whether the table was dropped.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The DNS suffix of the `default` namespace.
pub(super) const DOMAIN: &str = "default.svc.cluster.local";

/// Repeats the result of a lookup until its TTL has passed.
struct Cache {
    ttl: Duration,
    entries: BTreeMap<String, (Instant, Option<Ipv4Addr>)>,
}

/// Maps names to addresses. The server stops when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub(super) struct NameTable(Arc<Mutex<BTreeMap<String, Ipv4Addr>>>);

impl NameTable {
    /// Serves DNS on `address` in the calling thread's network namespace.
    ///
    /// # Errors
    /// Fails if the port cannot be bound.
    pub(super) fn serve(address: Ipv4Addr, ttl: Duration) -> io::Result<NameTable> {
        let socket = UdpSocket::bind((address, 53))?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let names = NameTable::default();
        let known = Arc::downgrade(&names.0);
        std::thread::spawn(move || {
            let (mut message, mut cache) = ([0; 512], Cache::new(ttl));
            while let Some(table) = known.upgrade() {
                if let Ok((length, from)) = socket.recv_from(&mut message)
                    && let Some(response) = cache.response(&NameTable(table), &message[..length])
                {
                    // The resolver retries if the response is lost.
                    let _ = socket.send_to(&response, from);
                }
            }
        });
        Ok(names)
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<String, Ipv4Addr>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, name: &str, address: Ipv4Addr) {
        self.table().insert(name.to_owned(), address);
    }

    pub(super) fn remove(&self, name: &str) {
        self.table().remove(name);
    }
}

impl Cache {
    fn new(ttl: Duration) -> Cache {
        Cache {
            ttl,
            entries: BTreeMap::new(),
        }
    }

    fn lookup(&mut self, names: &NameTable, name: String) -> Option<Ipv4Addr> {
        self.entries
            .retain(|_, (since, _)| since.elapsed() < self.ttl);
        let current = names.table().get(&name).copied();
        self.entries
            .entry(name)
            .or_insert((Instant::now(), current))
            .1
    }

    /// Builds the response to a query, or returns `None` if the query is malformed.
    fn response(&mut self, names: &NameTable, message: &[u8]) -> Option<Vec<u8>> {
        let (name, end) = name(message)?;
        let number = |at: usize| {
            Some(u16::from_be_bytes([
                *message.get(at)?,
                *message.get(at + 1)?,
            ]))
        };
        let (kind, class) = (number(end)?, number(end + 2)?);
        let found = self.lookup(names, name);
        let address = found.filter(|_| (kind, class) == (TYPE_A, CLASS_IN));
        let error = if found.is_none() { NXDOMAIN } else { 0 };
        // Header: authoritative response, one question.
        let mut response = message[..2].to_vec();
        response.extend([
            0x85,
            0x80 | error,
            0,
            1,
            0,
            u8::from(address.is_some()),
            0,
            0,
            0,
            0,
        ]);
        response.extend(&message[HEADER_LEN..end + 4]);
        if let Some(address) = address {
            // A pointer to the name in the question, with a TTL of 0.
            response.extend([0xc0, HEADER_LEN as u8, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            response.extend(address.octets());
        }
        Some(response)
    }
}

/// Parses the queried name and returns it with its end offset.
fn name(message: &[u8]) -> Option<(String, usize)> {
    let (mut labels, mut at) = (Vec::new(), HEADER_LEN);
    loop {
        let length = usize::from(*message.get(at)?);
        at += 1;
        if length == 0 {
            return Some((labels.join("."), at));
        }
        let label = message.get(at..at + length)?;
        labels.push(String::from_utf8_lossy(label).to_lowercase());
        at += length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(kind: u8) -> Vec<u8> {
        let mut message = vec![7, 8, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        message.extend(b"\x05Pod-0\x01a\0");
        message.extend([0, kind, 0, 1]);
        message
    }

    #[test]
    fn cache_hides_changed_and_new_names() {
        let (names, mut cache) = (NameTable::default(), Cache::new(Duration::MAX));
        let mut lookup = || ["old", "new"].map(|name| cache.lookup(&names, name.to_owned()));
        names.set("old", Ipv4Addr::LOCALHOST);
        assert_eq!(lookup(), [Some(Ipv4Addr::LOCALHOST), None]);
        names.remove("old");
        names.set("new", Ipv4Addr::LOCALHOST);
        assert_eq!(lookup(), [Some(Ipv4Addr::LOCALHOST), None]);
    }

    #[test]
    fn resolves_only_known_names() {
        let names = NameTable::default();
        let mut cache = Cache::new(Duration::ZERO);
        let unknown = cache.response(&names, &question(1)).expect("valid query");
        assert_eq!((unknown[3] & 15, unknown[7]), (NXDOMAIN, 0));
        names.set("pod-0.a", Ipv4Addr::new(10, 0, 0, 9));
        let known = cache.response(&names, &question(1)).expect("valid query");
        assert_eq!((known[3] & 15, known[7]), (0, 1));
        assert!(known.ends_with(&[0, 4, 10, 0, 0, 9]));
        let aaaa = cache.response(&names, &question(28)).expect("valid query");
        assert_eq!((aaaa[3] & 15, aaaa[7]), (0, 0));
        for end in 0..question(1).len() {
            assert_eq!(cache.response(&names, &question(1)[..end]), None, "{end}");
        }
    }
}
