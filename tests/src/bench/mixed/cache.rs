//! A cache at `maxmemory`: clients read Zipf-distributed keys, and store each missing one with a TTL.

use almandine_storage::Rng;

use super::{CLIENTS, Workload};
use crate::bench::Failure;
use crate::bench::case::value;
use crate::bench::waves::{Batch, call, wave};
use crate::bench::zipf::Zipf;
use crate::process::ServerProcess;
use crate::resp::{Client, info_field};

const KEYS: usize = 1_000_000;
const MIN_VALUE: usize = 100;
const MAX_VALUE: usize = 1000;
const PIPELINE: usize = 16;
const WAVES: usize = 200;
/// Enough to write the cache's capacity about twice.
const WARM_UP_ROUNDS: usize = 6;

pub(super) struct Cache {
    clients: Vec<Client>,
    zipf: Zipf,
    rng: Rng,
    lookups: usize,
    misses: usize,
}

impl Cache {
    /// Looks up a batch of keys on each connection, and stores those that are missing.
    fn look_up(&mut self, filler: &[u8]) -> Result<(), Failure> {
        let name = |key: usize| format!("page:{key:08}");
        let keys = [(); CLIENTS].map(|()| [(); PIPELINE].map(|()| self.zipf.rank(&mut self.rng)));
        let reads = keys.map(|keys| {
            let mut batch = Batch::default();
            for key in keys {
                batch.push(&["GET", &name(key)]);
            }
            batch
        });
        let mut writes = Vec::new();
        for (keys, replies) in keys.into_iter().zip(wave(&mut self.clients, &reads)?) {
            let mut batch = Batch::default();
            for (key, reply) in keys.into_iter().zip(replies) {
                // The prime factor makes the size independent of the popularity.
                let value = &filler[..MIN_VALUE + key * 7919 % (MAX_VALUE - MIN_VALUE)];
                if reply.is_null() {
                    let ttl: &[u8] = if key % 10 == 0 { b"1" } else { b"3600" };
                    batch.push(&[b"SET", name(key).as_bytes(), value, b"EX", ttl]);
                    self.misses += 1;
                } else if reply.bytes() != Some(value) {
                    return Err(format!("{} has the wrong value", name(key)).into());
                }
                self.lookups += 1;
            }
            writes.push(batch);
        }
        wave(&mut self.clients, &writes).map(drop)
    }
}

impl Workload for Cache {
    const TITLE: &str = "Cache, per lookup";

    fn start(server: &ServerProcess, seed: u64) -> Result<Cache, Failure> {
        for (name, value) in [("maxmemory", "32mb"), ("maxmemory-policy", "allkeys-lru")] {
            call(&mut server.client(), &["CONFIG", "SET", name, value])?;
        }
        let mut cache = Cache {
            clients: (0..CLIENTS).map(|_| server.client()).collect(),
            zipf: Zipf::new(KEYS),
            rng: Rng::new(seed),
            lookups: 0,
            misses: 0,
        };
        for _ in 0..WARM_UP_ROUNDS {
            cache.round()?;
        }
        (cache.lookups, cache.misses) = (0, 0);
        Ok(cache)
    }

    fn round(&mut self) -> Result<usize, Failure> {
        let filler = value(MAX_VALUE);
        for _ in 0..WAVES {
            self.look_up(&filler)?;
        }
        Ok(WAVES * CLIENTS * PIPELINE)
    }

    fn outcome(&self, server: &ServerProcess) -> Result<String, Failure> {
        let mut client = server.client();
        let stats = call(&mut client, &["INFO", "stats"])?
            .text()
            .unwrap_or_default();
        if info_field(&stats, "evicted_keys").is_none_or(|count| count == "0") {
            return Err("the cache did not reach maxmemory".into());
        }
        let keys = call(&mut client, &["DBSIZE"])?
            .integer()
            .ok_or("DBSIZE is not an integer")?;
        let hits = 100.0 - self.misses as f64 * 100.0 / self.lookups as f64;
        Ok(format!("{hits:.1} % hits, {keys} keys"))
    }
}
