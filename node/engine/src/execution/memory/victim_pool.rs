//! Chooses keys to evict by sampling, as the policy of their database requires.

use std::collections::BTreeMap;

use almandine_catalog::params::{Params, Policy};
use almandine_storage::{Candidate, Databases, Db, Rng};

use crate::clients::restore::RestoreLock;

/// Number of candidates that are kept between evictions.
const POOL_SIZE: usize = 16;

/// The databases whose keys compete for eviction. The ranks of different policies cannot be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::execution) enum Scope {
    /// All that have this policy.
    Policy(Policy),
    Database(usize, Policy),
}

/// The keys from which one victim is chosen.
#[derive(Clone, Copy)]
pub(in crate::execution) struct Eligible<'a> {
    pub(in crate::execution) scope: Scope,
    pub(in crate::execution) params: &'a Params,
    /// A recorded command has its original effect only if no key of its database is evicted.
    pub(in crate::execution) restore: &'a RestoreLock,
}

impl Eligible<'_> {
    fn policy(self) -> Policy {
        let (Scope::Policy(policy) | Scope::Database(_, policy)) = self.scope;
        policy
    }

    fn includes(self, db: usize) -> bool {
        let is_in_scope = match self.scope {
            Scope::Policy(policy) => self.params.policy_of(db) == policy,
            Scope::Database(only, _) => db == only,
        };
        is_in_scope && !self.restore.locks(db)
    }

    /// Returns its databases that have keys.
    fn databases(self, dbs: &Databases) -> impl Iterator<Item = (usize, &Db)> {
        let numbers = match self.scope {
            Scope::Policy(_) => 0..dbs.count(),
            Scope::Database(db, _) => db..db + 1,
        };
        let all = numbers.map(|db| (db, &dbs[db]));
        all.filter(move |(db, keys)| !keys.is_empty() && self.includes(*db))
    }
}

/// Returns the number of keys that `policy` chooses from.
pub(in crate::execution) fn evictable_keys(db: &Db, policy: Policy) -> usize {
    match policy {
        Policy::NoEviction => 0,
        policy if policy.only_volatile() => db.expires(),
        _ => db.tables.visible_len(),
    }
}

pub(in crate::execution) fn all_evictable_keys(dbs: &Databases, params: &Params) -> usize {
    let used = dbs.iter().enumerate().filter(|(_, keys)| !keys.is_empty());
    used.map(|(db, keys)| evictable_keys(keys, params.policy_of(db)))
        .sum()
}

/// Returns the policies that have keys to evict, in the order in which to try them. Each comes first in proportion to
/// its keys, so that all lose the same share.
pub(super) fn policies_in_turn(dbs: &Databases, rng: &mut Rng, params: &Params) -> Vec<Policy> {
    let (mut policies, mut total) = (Vec::new(), 0);
    for (db, keys) in dbs.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
        let policy = params.policy_of(db);
        let count = evictable_keys(keys, policy);
        total += count;
        if count > 0 && rng.below(total) < count {
            policies.retain(|other| *other != policy);
            policies.insert(0, policy);
        } else if count > 0 && !policies.contains(&policy) {
            policies.push(policy);
        }
    }
    policies
}

#[derive(Debug, Default)]
pub(in crate::execution) struct VictimPools(BTreeMap<Scope, VictimPool>);

impl VictimPools {
    /// Returns the database and the key to evict next, or `None` if the policy allows none.
    pub(in crate::execution) fn next(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        eligible: Eligible<'_>,
    ) -> Option<(usize, Vec<u8>)> {
        let pool = self.0.entry(eligible.scope).or_default();
        match eligible.policy() {
            Policy::NoEviction => None,
            Policy::AllkeysRandom | Policy::VolatileRandom => {
                pool.random_victim(dbs, rng, eligible)
            }
            _ => pool.pooled_victim(dbs, rng, eligible),
        }
    }

    /// Forgets the candidates whose keys `keeps` rejects.
    pub(in crate::execution) fn retain(&mut self, keeps: impl Fn(&[u8]) -> bool) {
        for it in self.0.values_mut() {
            it.pool.retain(|victim| keeps(&victim.key));
        }
    }
}

/// The best eviction candidates of earlier samples.
#[derive(Debug, Default)]
struct VictimPool {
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
    fn random_victim(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        eligible: Eligible<'_>,
    ) -> Option<(usize, Vec<u8>)> {
        let (count, only_volatile) = (dbs.count(), eligible.policy().only_volatile());
        for _ in 0..count {
            self.next_db = (self.next_db + 1) % count;
            let db = self.next_db;
            if eligible.includes(db)
                && let Some(candidate) = dbs[db].sampler().candidate(rng, only_volatile)
            {
                return Some((db, candidate.key().to_vec()));
            }
        }
        None
    }

    /// Samples the databases into the pool, and takes the best key out of it.
    fn pooled_victim(
        &mut self,
        dbs: &mut Databases,
        rng: &mut Rng,
        eligible: Eligible<'_>,
    ) -> Option<(usize, Vec<u8>)> {
        let policy = eligible.policy();
        while self.fill_pool(dbs, rng, eligible) {
            while let Some(Victim { db, key, .. }) = self.pool.pop() {
                // Since it was sampled, the key may have lost its TTL, been protected by the BLESS command, or been
                // hidden from clients because its slot has migrated to another shard. Its database may have got another policy.
                let keys = &mut dbs[db];
                if keys.tables.hides_key(&key) || !eligible.includes(db) {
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
    fn fill_pool(&mut self, dbs: &Databases, rng: &mut Rng, eligible: Eligible<'_>) -> bool {
        let policy = eligible.policy();
        let (only_volatile, mut has_any) = (policy.only_volatile(), false);
        for (db, keys) in eligible.databases(dbs) {
            let mut left = eligible.params.maxmemory_samples;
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
pub(in crate::execution) fn warm_victim(
    dbs: &Databases,
    rng: &mut Rng,
    eligible: Eligible<'_>,
) -> Option<(usize, Vec<u8>)> {
    const DRAWS_MAX: usize = 1024;
    let policy = eligible.policy();
    let mut found = Vec::new();
    for (db, keys) in eligible.databases(dbs) {
        let drawn =
            (0..DRAWS_MAX).map_while(|_| keys.sampler().candidate(rng, policy.only_volatile()));
        let warm = drawn.filter(|candidate| !keys.tables.cold_keys().contains(candidate.key()));
        found.extend(
            warm.take(eligible.params.maxmemory_samples)
                .map(|candidate| (db, candidate)),
        );
    }
    let (db, best) = found
        .into_iter()
        .max_by_key(|(_, candidate)| rank(policy, candidate))?;
    Some((db, best.key().to_vec()))
}
