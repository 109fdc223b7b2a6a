//! Chooses keys to evict by sampling, as `maxmemory-policy` requires.

use almandine_catalog::params::{Params, Policy};
use almandine_storage::{Candidate, Databases, Rng};

/// Number of candidates that are kept between evictions.
const POOL_SIZE: usize = 16;

/// The best eviction candidates of earlier samples.
#[derive(Debug, Default)]
pub(super) struct VictimPool {
    /// Round-robin position of the random policies.
    next_db: usize,
    /// Sorted, with the best candidate last.
    pool: Vec<Victim>,
}

#[derive(Debug, Clone)]
struct Victim {
    db: usize,
    key: Vec<u8>,
    /// The policy's score; the highest is evicted first.
    idleness: u64,
}

impl VictimPool {
    /// Returns the database and the key to evict next, or `None` if the policy allows none.
    pub(super) fn next(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        params: &Params,
    ) -> Option<(usize, Vec<u8>)> {
        match params.maxmemory_policy {
            Policy::NoEviction => None,
            policy @ (Policy::AllkeysRandom | Policy::VolatileRandom) => {
                self.random_victim(dbs, rng, policy.only_volatile())
            }
            _ => self.pooled_victim(dbs, rng, params),
        }
    }

    /// Forgets the candidates whose keys `keeps` rejects.
    pub(super) fn retain(&mut self, keeps: impl Fn(&[u8]) -> bool) {
        self.pool.retain(|victim| keeps(&victim.key));
    }

    fn random_victim(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        only_volatile: bool,
    ) -> Option<(usize, Vec<u8>)> {
        let count = dbs.count();
        for _ in 0..count {
            self.next_db = (self.next_db + 1) % count;
            let db = self.next_db;
            if let Some(candidate) = dbs[db].sampler().candidate(rng, only_volatile) {
                return Some((db, candidate.key().to_vec()));
            }
        }
        None
    }

    /// Samples every database into the pool, and takes the best key out of it.
    fn pooled_victim(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        params: &Params,
    ) -> Option<(usize, Vec<u8>)> {
        let policy = params.maxmemory_policy;
        while self.fill_pool(dbs, rng, params) {
            while let Some(Victim { db, key, .. }) = self.pool.pop() {
                // Since it was sampled, the key may have lost its TTL, been protected by the BLESS command, or been
                // hidden from clients because its slot has migrated to another shard.
                let keys = &mut dbs[db];
                if keys.tables.hides_key(&key) {
                    continue;
                }
                let is_evictable = !policy.only_volatile() || keys.expire_at(&key) != Some(None);
                if is_evictable && keys.is_no_evict(&key) != Some(true) {
                    return Some((db, key));
                }
            }
        }
        self.pool.clear();
        None
    }

    /// Samples candidates into the pool. Returns false if there are none.
    fn fill_pool(&mut self, dbs: &Databases, rng: &mut Rng, params: &Params) -> bool {
        let policy = params.maxmemory_policy;
        let (only_volatile, mut has_any) = (policy.only_volatile(), false);
        for (db, keys) in dbs.iter().enumerate() {
            if keys.is_empty() {
                continue;
            }
            let mut left = params.maxmemory_samples;
            while left > 0 {
                let before = left;
                for candidate in keys.sampler().candidates(rng, only_volatile).take(left) {
                    self.consider(db, &candidate, rank(policy, &candidate));
                    left -= 1;
                }
                if left == before {
                    break;
                }
                has_any = true;
            }
        }
        has_any
    }

    /// Adds the candidate if the pool is not full or holds a worse one.
    fn consider(&mut self, db: usize, candidate: &Candidate<'_>, idleness: u64) {
        let pool = &mut self.pool;
        let is_full = pool.len() >= POOL_SIZE;
        if is_full && pool[0].idleness >= idleness {
            return;
        }
        let key = candidate.key();
        if pool
            .iter()
            .any(|victim| victim.key == key && victim.db == db)
        {
            return;
        }
        if is_full {
            pool.remove(0);
        }
        let index = pool.partition_point(|victim| victim.idleness < idleness);
        let key = key.to_vec();
        pool.insert(index, Victim { db, key, idleness });
    }
}

/// The candidate with the highest rank is evicted first.
fn rank(policy: Policy, candidate: &Candidate<'_>) -> u64 {
    match policy {
        Policy::VolatileTtl => (i64::MAX - candidate.expire_at().unwrap_or(i64::MAX).max(0)) as u64,
        _ => candidate.idleness,
    }
}

/// Samples the keys whose values are in memory. The pool is no help, because cold keys are idler and fill it.
pub(super) fn warm_victim(
    dbs: &Databases,
    rng: &mut Rng,
    params: &Params,
) -> Option<(usize, Vec<u8>)> {
    const DRAWS_MAX: usize = 1024;
    let policy = params.maxmemory_policy;
    let mut found = Vec::new();
    for (db, keys) in dbs.iter().enumerate() {
        let drawn =
            (0..DRAWS_MAX).map_while(|_| keys.sampler().candidate(rng, policy.only_volatile()));
        let warm = drawn.filter(|candidate| !keys.tables.cold_keys().contains(candidate.key()));
        found.extend(
            warm.take(params.maxmemory_samples)
                .map(|candidate| (db, candidate)),
        );
    }
    let (db, best) = found
        .into_iter()
        .max_by_key(|(_, candidate)| rank(policy, candidate))?;
    Some((db, best.key().to_vec()))
}
