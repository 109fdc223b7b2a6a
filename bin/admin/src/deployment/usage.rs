//! The size, the settings and the counters of each database, from INFO databases.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;

use super::{Deployment, Node, POLL_INTERVAL};
use crate::client::{Connector, Fields, in_parallel};

/// How long a node may measure its keys. After that, it extrapolates from those that it has seen.
const SCAN_TIME: Duration = Duration::from_secs(20);

/// One database, on one primary or on all.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// The part that no policy may evict, taking keys with and without a TTL to be equally large.
    #[serde(skip)]
    pub(crate) unevictable_bytes: u64,
    pub(crate) evicted_keys: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, other: &Usage) {
        self.bytes += other.bytes;
        self.unevictable_bytes += other.unevictable_bytes;
        self.evicted_keys += other.evicted_keys;
        self.hits += other.hits;
        self.misses += other.misses;
    }
}

/// The databases in use, added up over the reachable primaries.
#[derive(Debug, Default)]
pub(crate) struct Usages(pub(super) BTreeMap<usize, Usage>);

impl Usages {
    pub(crate) fn read(connector: &Connector, deployment: &Deployment) -> Result<Usages> {
        Usages::read_within(connector, deployment, SCAN_TIME)
    }

    /// Like [`Usages::read`], but does not wait for the sizes to be measured.
    pub(crate) fn read_counters(connector: &Connector, deployment: &Deployment) -> Result<Usages> {
        Usages::read_within(connector, deployment, Duration::ZERO)
    }

    fn read_within(
        connector: &Connector,
        deployment: &Deployment,
        time: Duration,
    ) -> Result<Usages> {
        let primaries = deployment.primaries().filter(|it| it.info.is_ok());
        let mut all = Usages::default();
        for usages in in_parallel(primaries, |node| read_node(connector, node, time)) {
            for (db, usage) in usages? {
                all.0.entry(db).or_default().add(&usage);
            }
        }
        Ok(all)
    }

    pub(crate) fn get(&self, db: usize) -> Usage {
        self.0.get(&db).cloned().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &Usage)> {
        self.0.iter().map(|(db, usage)| (*db, usage))
    }
}

fn read_node(connector: &Connector, node: &Node, time: Duration) -> Result<BTreeMap<usize, Usage>> {
    let (mut connection, began) = (connector.connect(&node.address)?, Instant::now());
    let info = loop {
        let info = connection.fields(&["INFO", "databases"])?;
        if info.get("database_scan_in_progress") != Some("1") || began.elapsed() >= time {
            break info;
        }
        thread::sleep(POLL_INTERVAL);
    };
    let counts = node.info.iter().flat_map(|it| it.numbered("db"));
    let counts = BTreeMap::from_iter(counts);
    let lines = info.numbered("database_");
    let usages = lines.map(|(db, line)| (db as usize, usage(&line, counts.get(&db))));
    Ok(usages.collect())
}

fn usage(line: &Fields, counts: Option<&Fields>) -> Usage {
    let number = |name| line.number(name).unwrap_or(0);
    let count = |name| counts.and_then(|it| it.number(name)).unwrap_or(0);
    let (bytes, keys) = (number("used_memory"), count("keys"));
    let policy = line.get("maxmemory_policy").unwrap_or_default();
    let unevictable_bytes = match policy.split_once('-') {
        Some(("allkeys", _)) => 0,
        Some(("volatile", _)) => bytes / keys.max(1) * keys.saturating_sub(count("expires")),
        _ => bytes,
    };
    Usage {
        bytes,
        unevictable_bytes,
        evicted_keys: number("evicted_keys"),
        hits: number("keyspace_hits"),
        misses: number("keyspace_misses"),
    }
}
