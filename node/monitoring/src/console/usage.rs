//! The load, memory and keys of one node, as the console shows them.

use std::collections::BTreeMap;

use almandine_engine::report::CommandThreadReport;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Load {
    pub(super) clients: u64,
    pub(super) clients_max: u64,
    pub(super) blocked: u64,
    pub(super) bytes_in: u64,
    pub(super) bytes_out: u64,
    /// Keyspace hit ratio since startup, or `None` if there were no lookups.
    pub(super) hits: Option<f64>,
    pub(super) errors: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    pub(super) used: u64,
    pub(super) peak: u64,
    /// `maxmemory`, or `None` if unlimited.
    pub(super) limit: Option<u64>,
    pub(super) resident: u64,
    /// Physical memory of the host.
    pub(super) machine: u64,
    /// What the compression of values saves, or `None` if no value is compressed.
    pub(super) saved: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Keys {
    pub(super) all: u64,
    pub(super) expiring: u64,
    pub(super) evicted: u64,
}

pub(super) fn load(shard: &CommandThreadReport) -> Load {
    let (clients, counters) = (&shard.clients, &shard.counters);
    let (hits, misses) = (counters.keyspace.hits, counters.keyspace.misses);
    let bytes = |kilobytes: f64| (kilobytes * 1024.0).round() as u64;
    Load {
        clients: clients.connected,
        clients_max: clients.limit,
        blocked: clients.blocked,
        bytes_in: bytes(counters.rates.kilobytes_in()),
        bytes_out: bytes(counters.rates.kilobytes_out()),
        hits: (hits + misses > 0).then(|| hits as f64 / (hits + misses) as f64),
        errors: counters.errors,
    }
}

pub(super) fn memory(shard: &CommandThreadReport) -> Memory {
    let memory = &shard.memory;
    Memory {
        used: memory.used,
        peak: memory.peak,
        limit: Some(memory.limit).filter(|limit| *limit > 0),
        resident: memory.resident,
        machine: memory.system_total,
        saved: (memory.compression.values > 0).then(|| memory.compression.saved_bytes() as u64),
    }
}

pub(super) fn keys(shard: &CommandThreadReport) -> Keys {
    let databases = &shard.keyspace.0;
    Keys {
        all: databases.iter().map(|db| db.keys).sum(),
        expiring: databases.iter().map(|db| db.expires).sum(),
        evicted: shard.counters.keyspace.evicted,
    }
}

/// A database, as far as it concerns one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Database {
    number: usize,
    /// The slot of a whole database of a cluster.
    home: Option<usize>,
    keys: u64,
    requests_per_s: u64,
    bytes: u64,
    /// This node's share of the limit, or 0.
    limit: u64,
    evicted: u64,
    hits: u64,
    misses: u64,
}

/// Lists those that are whole or in use, unless that is only database 0. The limit keeps a summary within one message.
pub(super) fn databases(shard: &CommandThreadReport) -> Vec<Database> {
    let mut all = BTreeMap::<usize, Database>::new();
    for usage in &shard.usages.all {
        let db = all.entry(usage.number).or_default();
        (db.bytes, db.limit) = (usage.bytes, usage.limit);
        db.requests_per_s = usage.activity.requests_per_second;
        db.evicted = usage.activity.evicted;
        (db.hits, db.misses) = (usage.activity.hits, usage.activity.misses);
    }
    for it in &shard.keyspace.0 {
        all.entry(it.number).or_default().keys = it.keys;
    }
    if let Some(databases) = &shard.databases {
        for number in 0..databases.count {
            let home = databases.homes.get(number).map(|slot| slot.index());
            let requests_per_s = databases.activity.get(number).requests_per_second;
            if home.is_some() || requests_per_s > 0 {
                let db = all.entry(number).or_default();
                (db.home, db.requests_per_s) = (home, requests_per_s);
            }
        }
    } else if all.iter().all(|(number, db)| *number == 0 && db.limit == 0) {
        return Vec::new();
    }
    let numbered = all
        .into_iter()
        .map(|(number, db)| Database { number, ..db });
    numbered.take(256).collect()
}
