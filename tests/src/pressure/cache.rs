//! Writes evictable values of all sizes and monitors memory use.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::writer::Tally;
use crate::process::resident_bytes;
use crate::resp::{Client, Value, info_field};

/// Size of the key range.
const KEYS: usize = 200_000;
/// The range of value sizes, as powers of two.
const POWERS: (usize, usize) = (4, 21);
/// A connection switches to another value size after this many bytes or this much time, so that large values displace
/// small ones.
const PHASE: (usize, Duration) = (20 << 20, Duration::from_millis(500));
/// Maximum bytes per pipeline, unless a single value is larger.
const TOGETHER: usize = 64 << 10;

/// Peak memory above `maxmemory`, as a fraction of it. Negative if memory stayed below.
#[derive(Debug)]
pub struct Watch {
    /// Based on the memory that counts towards eviction.
    pub most: f64,
    /// Based on RSS.
    pub resident: f64,
}

impl Default for Watch {
    fn default() -> Self {
        Watch {
            most: -1.0,
            resident: -1.0,
        }
    }
}

impl Watch {
    pub(super) fn add(&mut self, other: &Watch) {
        self.most = self.most.max(other.most);
        self.resident = self.resident.max(other.resident);
    }
}

/// Writes until `stop` is set.
pub(super) fn fill_cache(
    address: SocketAddr,
    mut dice: Rng,
    is_over: &AtomicBool,
) -> Result<Tally, String> {
    let mut tally = Tally::default();
    let Ok(mut client) = Client::connect(address) else {
        return Ok(tally);
    };
    let value = vec![b'x'; 1 << POWERS.1];
    while !is_over.load(Ordering::Acquire) {
        let power = POWERS.0 + dice.below(POWERS.1 - POWERS.0);
        let (mut left, phase) = (PHASE.0, Instant::now());
        while left > 0 && phase.elapsed() < PHASE.1 && !is_over.load(Ordering::Acquire) {
            let length = (1 << power) + dice.below(1 << power);
            let count = (TOGETHER / length).clamp(1, 100);
            let sets = (0..count).map(|_| {
                let key = format!("cache{}", dice.below(KEYS));
                let words: [&[u8]; 5] = [b"SET", key.as_bytes(), &value[..length], b"EX", b"1000"];
                words.map(<[u8]>::to_vec).to_vec()
            });
            let sets: Vec<_> = sets.collect();
            let began = Instant::now();
            let Ok(replies) = client.pipeline(&sets) else {
                return Ok(tally);
            };
            tally.took(began.elapsed());
            for reply in replies {
                match reply {
                    Value::Simple(_) => {}
                    Value::Error(text) if super::writer::is_refusal(&text) => tally.refused += 1,
                    Value::Error(text) if text.starts_with(b"UNCERTAIN") => tally.uncertain += 1,
                    other => return Err(format!("SET is answered by {other:?}")),
                }
            }
            left = left.saturating_sub(length * count);
        }
    }
    Ok(tally)
}

/// Samples memory use until `stop` is set.
pub(super) fn watch(
    address: SocketAddr,
    pid: u32,
    grace: Duration,
    is_over: &AtomicBool,
) -> Result<Watch, String> {
    let (mut seen, mut known) = (Watch::default(), (0, Instant::now()));
    let Ok(mut client) = Client::connect(address) else {
        return Ok(seen);
    };
    while !is_over.load(Ordering::Acquire) {
        let Ok(info) = client.call(&["INFO", "memory"]) else {
            break;
        };
        let info = info.text().ok_or("INFO is a text")?;
        let field = |name: &str| {
            let value = info_field(&info, name).and_then(|text| text.parse::<u64>().ok());
            value.ok_or(format!("no {name} in {info}"))
        };
        let limit = field("maxmemory")?;
        if limit != known.0 {
            known = (limit, Instant::now());
        }
        if known.1.elapsed() > grace {
            let used = field("used_memory")?.saturating_sub(field("mem_not_counted_for_evict")?);
            let above = |bytes: u64| bytes as f64 / limit as f64 - 1.0;
            seen.add(&Watch {
                most: above(used),
                resident: resident_bytes(pid).map_or(-1.0, above),
            });
        }
    }
    Ok(seen)
}
