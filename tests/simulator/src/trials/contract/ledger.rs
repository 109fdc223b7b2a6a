//! A client that appends numbers to one list, and records when each was acknowledged.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use super::super::keys::{TAGS, request};

const PACE: Duration = Duration::from_millis(100);
/// How the client's writes start in the replication stream.
pub(super) const WRITE_PREFIX: &[u8] = b"*3\r\n$5\r\nRPUSH";

#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    number: u64,
    pub(super) sent_at: Instant,
    pub(super) acknowledged_at: Instant,
}

#[derive(Clone, Default)]
pub(super) struct Ledger {
    writes: Arc<Mutex<Vec<Write>>>,
    is_stopped: Arc<AtomicBool>,
}

fn key() -> String {
    format!("{}ledger", TAGS[1])
}

impl Ledger {
    /// Starts writing to whichever node accepts it.
    pub(super) fn start(nodes: Vec<SocketAddr>) -> Ledger {
        let ledger = Ledger::default();
        let shared = ledger.clone();
        thread::spawn(move || {
            let mut node = 0;
            for number in (0..u64::MAX).take_while(|_| !shared.is_stopped.load(Ordering::Relaxed)) {
                let sent_at = Instant::now();
                match request(nodes[node], 0, &["RPUSH", &key(), &number.to_string()]) {
                    Some(_) => shared.writes().push(Write {
                        number,
                        sent_at,
                        acknowledged_at: Instant::now(),
                    }),
                    None => node = (node + 1) % nodes.len(),
                }
                thread::sleep(PACE);
            }
        });
        ledger
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.writes.lock().expect("a panic ends the process")
    }

    /// Whether a write that was sent after `time` has been acknowledged.
    pub(super) fn is_served_since(&self, time: Instant) -> bool {
        self.writes().last().is_some_and(|it| it.sent_at > time)
    }

    /// Returns the acknowledged writes that a primary lacks, oldest first, or `None` if it does not reply.
    pub(super) fn lost_on(&self, primary: SocketAddr) -> Option<Vec<Write>> {
        let mut writes = self.writes().clone();
        let list = request(primary, 0, &["LRANGE", &key(), "0", "-1"])?.elements()?;
        let numbers = list.iter().filter_map(|it| it.text()?.parse::<u64>().ok());
        let present = BTreeSet::from_iter(numbers);
        assert_eq!(present.len(), list.len(), "a write was applied twice");
        writes.retain(|it| !present.contains(&it.number));
        Some(writes)
    }

    /// Accepts the loss of writes that the contract does not cover.
    pub(super) fn write_off(&self, lost: &[Write]) {
        let lost = BTreeSet::from_iter(lost.iter().map(|it| it.number));
        self.writes().retain(|it| !lost.contains(&it.number));
    }
}
