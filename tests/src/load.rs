//! Background load for tests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crate::differential::Requests;
use crate::process::Identity;
use crate::resp::Client;

/// Random requests per batch.
const PIPELINE: usize = 50;

/// Sends random requests on all data types and several databases, including short TTLs. Stops on drop.
pub struct Load {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<usize>>,
}

impl Load {
    /// Starts the load, using only commands that `oldest` supports.
    pub fn start(address: SocketAddr, seed: u64, oldest: &Identity) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let (requests, stop_flag) = (Requests::new(seed, oldest), stop.clone());
        let thread = thread::spawn(move || work(address, requests, &stop_flag));
        Load {
            stop,
            thread: Some(thread),
        }
    }

    /// Stops the load and returns the number of replies received.
    ///
    /// # Panics
    /// If a request got no reply.
    pub fn stop(mut self) -> usize {
        self.stop.store(true, Ordering::Release);
        let thread = self.thread.take().expect("load is stopped only once");
        thread.join().expect("server replies to every request")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
    }
}

fn work(address: SocketAddr, mut requests: Requests, stop: &AtomicBool) -> usize {
    let mut client = Client::connect(address).expect("connect to the server");
    let mut count = 0;
    for round in 0_usize.. {
        let plain = requests.by_ref().filter(|request| {
            !has_unportable_number(request) && !diverges_consumer_groups(request)
        });
        let mut batch: Vec<Vec<Vec<u8>>> = plain.take(PIPELINE).collect();
        batch.extend(expiring_requests(round));
        count += client
            .pipeline(&batch)
            .expect("server replies to every request")
            .len();
        if stop.load(Ordering::Acquire) {
            break;
        }
    }
    count
}

/// Returns whether the request can make consumer groups differ between a Redis or Valkey primary and its replicas.
/// Those servers do not replicate an XREADGROUP that reads pending entries again. Redis 8 also corrects impossible
/// ENTRIESREAD or ENTRIESADDED values, which other servers may keep.
fn diverges_consumer_groups(request: &[Vec<u8>]) -> bool {
    let is = |word: &Vec<u8>, name: &[u8]| word.eq_ignore_ascii_case(name);
    let reads_again = is(&request[0], b"xreadgroup") && request.last().is_some_and(|id| id != b">");
    let counts = |word| is(word, b"entriesread") || is(word, b"entriesadded");
    reads_again || request.iter().any(counts)
}

/// Returns whether the request may contain a number that only old servers accept: a hexadecimal score, a leading space,
/// or LREM's minimum count. A newer replica would reject it and diverge.
fn has_unportable_number(request: &[Vec<u8>]) -> bool {
    let is = |name: &[u8]| request[0].eq_ignore_ascii_case(name);
    let is_unportable = |word: &Vec<u8>| {
        let number = word.strip_prefix(b"(").unwrap_or(word);
        let digits = number.strip_prefix(b"-").unwrap_or(number);
        digits.starts_with(b"0x") || number.first().is_some_and(u8::is_ascii_whitespace)
    };
    let least = i64::MIN.to_string();
    is(b"sort")
        || request.iter().any(is_unportable)
        || (is(b"lrem") && request.iter().any(|word| word == least.as_bytes()))
}

/// Returns requests that create short-lived keys and occasionally switch databases.
fn expiring_requests(round: usize) -> Vec<Vec<Vec<u8>>> {
    let number = round % 100;
    let lines = [
        format!("SET passing:{number} v PX {}", 1 + round % 70),
        format!("RPUSH fading:{number} a b c"),
        format!("PEXPIRE fading:{number} {}", 1 + round % 90),
        format!("INCR passing:{}", (round + 50) % 100),
        format!("SPOP passing-set:{}", number % 7),
        format!("SADD passing-set:{} {round} {}", number % 7, round + 1),
        format!("SELECT {}", round / 20 % 4),
    ];
    let words = |line: &String| {
        line.split(' ')
            .map(|word| word.as_bytes().to_vec())
            .collect()
    };
    lines.iter().map(words).collect()
}
