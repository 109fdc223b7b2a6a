//! Checks that acknowledged writes are visible to later reads, except where their loss is permitted.

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::id::ShardId;

use super::invariants::GenerationId;

/// A fault up to `AFTER_MS` after a write, or `BEFORE_MS` before it, may keep it from reaching a replica.
const AFTER_MS: u64 = 150;
const BEFORE_MS: u64 = 500;

/// An acknowledged write.
#[derive(Debug)]
pub(crate) struct Acked {
    pub(crate) at: u64,
    /// The host that acknowledged it.
    pub(crate) by: usize,
    pub(crate) generation: GenerationId,
    /// If set, only an operator's forced failover may lose the write.
    pub(crate) is_durable: bool,
    /// The replicas connected at the time.
    pub(crate) replicas: BTreeSet<usize>,
}

/// The host that serves a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServingPrimary {
    pub(crate) host: usize,
    pub(crate) generation: GenerationId,
    pub(crate) epoch: u64,
}

/// Tracks acknowledged writes and the faults that may excuse their loss.
#[derive(Debug, Default)]
pub(crate) struct DurabilityChecker {
    shards: BTreeMap<ShardId, BTreeMap<u64, Acked>>,
    /// Shards in which a TAKEOVER was run, which permits loss.
    forced: BTreeSet<ShardId>,
    /// The intervals in which each host or its links had a fault.
    faults: BTreeMap<usize, Vec<(u64, u64)>>,
    /// Each shard's last serving primary, and its read count.
    last_primaries: BTreeMap<ShardId, (ServingPrimary, u64)>,
    pub(crate) acknowledged: u64,
    pub(crate) lost: u64,
}

impl DurabilityChecker {
    pub(crate) fn acknowledge(&mut self, shard: ShardId, write: u64, acked: Acked) {
        self.acknowledged += 1;
        self.shards.entry(shard).or_default().insert(write, acked);
    }

    /// Returns how many shards have acknowledged a write after `time`.
    pub(crate) fn shards_written_after(&self, time: u64) -> usize {
        let latest = self.shards.values().filter_map(|it| it.last_key_value());
        latest.filter(|(_, acked)| acked.at > time).count()
    }

    /// Returns whether a TAKEOVER was run in any shard.
    pub(crate) fn has_takeovers(&self) -> bool {
        !self.forced.is_empty()
    }

    /// Records a TAKEOVER.
    pub(crate) fn force(&mut self, shard: ShardId) {
        self.forced.insert(shard);
    }

    /// Marks the shard's acknowledged writes as non-durable.
    pub(crate) fn downgrade(&mut self, shard: ShardId) {
        for acked in self.shards.entry(shard).or_default().values_mut() {
            acked.is_durable = false;
        }
    }

    /// Records that a host lost `writes` in a power failure. Only durable mode guarantees that they survive.
    pub(crate) fn record_unsynced(&mut self, shard: ShardId, writes: &[u64]) {
        let acked = self.shards.entry(shard).or_default();
        for write in writes {
            acked
                .entry(*write)
                .and_modify(|acked| acked.replicas.clear());
        }
    }

    pub(crate) fn record_fault(&mut self, host: usize, from: u64, to: u64) {
        self.faults.entry(host).or_default().push((from, to));
    }

    fn had_fault(&self, host: usize, at: u64) -> bool {
        let mut faults = self.faults.get(&host).into_iter().flatten();
        faults.any(|&(from, to)| from <= at + AFTER_MS && at <= to + BEFORE_MS)
    }

    /// Returns whether `server` may lack a non-durable write.
    fn is_loss_permitted(&self, acked: &Acked, server: ServingPrimary) -> bool {
        acked.generation != server.generation
            || !acked.replicas.contains(&server.host)
            || [acked.by, server.host]
                .iter()
                .any(|&host| self.had_fault(host, acked.at))
    }

    /// Checks a read from `server`, which holds `log`. `descends_from` tests whether its generation contains everything
    /// committed in another.
    pub(crate) fn check(
        &mut self,
        shard: ShardId,
        server: ServingPrimary,
        log: &[u64],
        descends_from: impl Fn(GenerationId) -> bool,
    ) -> Result<(), String> {
        let (last, count) = self.last_primaries.entry(shard).or_insert((server, 0));
        *count += 1;
        // An unchanged server keeps its writes, so check only every 16th read.
        if *last == server && *count % 16 != 1 {
            return Ok(());
        }
        *last = server;
        let mut stored = log.iter().copied().peekable();
        let mut is_missing = |write: u64| {
            while stored.next_if(|&next| next < write).is_some() {}
            stored.peek() != Some(&write)
        };
        let acked = self.shards.entry(shard).or_default().keys().copied();
        let missing: Vec<u64> = acked.filter(|&write| is_missing(write)).collect();
        for write in missing {
            let acked = self.shards.get(&shard).and_then(|acked| acked.get(&write));
            let Some(acked) = acked else { continue };
            if acked.generation > server.generation {
                // This server has not learned of the newer generation yet.
                continue;
            }
            // Generations forced on opposite sides of a partition are independent.
            let is_forced = self.forced.contains(&shard) || !descends_from(acked.generation);
            let is_loss_permitted = !acked.is_durable && self.is_loss_permitted(acked, server);
            if !is_forced && !is_loss_permitted {
                return Err(format!(
                    "serves shard {shard} without write {write}: {acked:?}, {server:?}"
                ));
            }
            self.lost += 1;
            self.shards.entry(shard).or_default().remove(&write);
        }
        Ok(())
    }

    /// Returns whether `log` contains every acknowledged write that is still tracked.
    pub(crate) fn has_all(&self, shard: ShardId, log: &[u64]) -> bool {
        let mut acked = self.shards.get(&shard).into_iter().flatten();
        acked.all(|(write, _)| log.binary_search(write).is_ok())
    }
}
