//! What a successor must match, as far as the parameters say, and the reply in which releases up to 0.8.4 exchange it.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64};

use almandine_catalog::params::{Params, Policy, Successor, TABLE};
use almandine_health::{Capabilities, Parameter, UserLogins};

/// More users that an earlier release has counted are reported as this many.
const COUNTED_USERS_MAX: usize = 10_000;

/// The state of the search indexes, as far as it decides whether a node is fit for promotion.
#[derive(Debug, Default)]
pub struct IndexStatus {
    /// Whether those of a loaded dataset are still being built.
    pub is_rebuilding: AtomicBool,
    /// Whether any is being built, also a new one.
    pub is_building: AtomicBool,
    /// Whether any does not fit into memory, and refuses its queries.
    pub has_failed: AtomicBool,
    pub count: AtomicU64,
    /// Their memory, about a second ago. A snapshot does not hold it.
    pub bytes: AtomicU64,
}

/// Returns the capabilities of an empty node with these parameters.
pub fn configured(params: &Params) -> Capabilities {
    let parameters = TABLE.iter().filter_map(|param| {
        let parameter = Parameter {
            sizes: param.successor_sizes(params)?,
            text: param.successor_text(params),
            is_default: param.is_default(params),
            is_list: param.successor == Successor::Includes,
        };
        Some((param.name.to_owned(), parameter))
    });
    Capabilities {
        parameters: parameters.collect(),
        memory: (0, params.maxmemory),
        clients: (0, params.maxclients as u64),
        required_replicas: required_replicas(params, params.ack_mode.is_durable()),
        ..Capabilities::default()
    }
}

/// Returns how many replicas a primary with these parameters needs to accept writes.
pub fn required_replicas(params: &Params, is_durable: bool) -> u32 {
    let in_sync = match is_durable {
        true => params.min_insync.saturating_sub(1),
        false => 0,
    };
    match params.min_replicas_max_lag {
        0 => in_sync,
        _ => in_sync.max(params.min_replicas_to_write),
    }
}

/// The reply to `REPLCONF rehearse` if either node runs a release without [`Capabilities`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaRequirements {
    maxmemory: u64,
    /// How many replicas the node needs to accept writes.
    replicas: u32,
    /// How many of its users the asking node would refuse or restrict differently.
    lacking_users: usize,
    /// Whether it evicts keys at `maxmemory`.
    evicts: bool,
    databases: usize,
    maxclients: u64,
    clients: u64,
    builds_indexes: bool,
}

impl ReplicaRequirements {
    /// `own` has only the users that the asking node lacks.
    pub fn new(params: &Params, own: &Capabilities) -> ReplicaRequirements {
        ReplicaRequirements {
            maxmemory: params.maxmemory,
            replicas: own.required_replicas,
            lacking_users: own.users.len(),
            evicts: params.maxmemory_policy != Policy::NoEviction,
            databases: if params.cluster_enabled {
                1
            } else {
                params.databases
            },
            maxclients: own.clients.1,
            clients: own.clients.0,
            builds_indexes: own.builds_indexes,
        }
    }

    pub fn parse(text: &str) -> Option<ReplicaRequirements> {
        let mut words = text.split(' ');
        Some(ReplicaRequirements {
            maxmemory: words.next()?.parse().ok()?,
            replicas: words.next()?.parse().ok()?,
            lacking_users: words.next()?.parse().ok()?,
            evicts: words.next()?.parse().ok()?,
            databases: words.next()?.parse().ok()?,
            maxclients: words.next()?.parse().ok()?,
            clients: words.next()?.parse().ok()?,
            builds_indexes: words.next()?.parse().ok()?,
        })
    }

    /// Returns the capabilities of the primary that has sent these requirements. What it does not report is taken to be as
    /// on this replica, which has `params` and the capabilities `own`.
    pub fn complete(self, params: &Params, own: &Capabilities) -> Capabilities {
        let assumed = Params {
            databases: self.databases,
            maxmemory: self.maxmemory,
            maxmemory_policy: match (self.evicts, params.maxmemory_policy) {
                (false, _) => Policy::NoEviction,
                (true, Policy::NoEviction) => Policy::AllkeysLru,
                (true, policy) => policy,
            },
            ..params.clone()
        };
        Capabilities {
            parameters: configured(&assumed).parameters,
            memory: (own.memory.0.min(self.maxmemory), self.maxmemory),
            clients: (self.clients, self.maxclients),
            required_replicas: self.replicas,
            users: vec![UserLogins::default(); self.lacking_users.min(COUNTED_USERS_MAX)],
            builds_indexes: self.builds_indexes,
            ..own.clone()
        }
    }
}

impl fmt::Display for ReplicaRequirements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ReplicaRequirements {
            maxmemory,
            replicas,
            lacking_users,
            evicts,
            databases,
            maxclients,
            clients,
            builds_indexes,
        } = self;
        write!(
            f,
            "{maxmemory} {replicas} {lacking_users} {evicts} {databases} {maxclients} {clients} {builds_indexes}"
        )
    }
}

#[cfg(test)]
mod tests {
    use almandine_health::{Relation, shortfalls};

    use super::*;

    /// Returns the shortfalls of a replica with 100 MiB of data and one sibling, whose primary has 100 clients. They
    /// must be as many if the primary runs an earlier release.
    fn unmet(primary: &str, replica: &str) -> Vec<String> {
        let [(params, primary), (own_params, own)] = [primary, replica].map(|line| {
            let mut params = Params::default();
            for pair in Vec::from_iter(line.split_whitespace()).chunks(2) {
                params.set(pair[0], &[pair[1].as_bytes()]).unwrap();
            }
            let mut it = configured(&params);
            (it.memory.0, it.clients.0, it.replicas.0) = (100 << 20, 100, 1);
            (params, it)
        });
        let requirements = ReplicaRequirements::new(&params, &primary);
        assert_eq!(
            ReplicaRequirements::parse(&format!("{requirements} later")),
            Some(requirements)
        );
        let [found, by_requirements] = [primary, requirements.complete(&own_params, &own)]
            .map(|primary| shortfalls(&primary, &own, Relation::Replica));
        assert_eq!(found, by_requirements);
        Vec::from_iter(found.into_iter().map(|it| it.text))
    }

    #[test]
    fn a_lower_limit_counts_only_if_the_replica_would_reach_it() {
        let cache = "maxmemory 100mb maxmemory-policy allkeys-lru";
        for (primary, replica, text) in [
            ("", "maxmemory 100mb", "smaller maxmemory"),
            (cache, "maxmemory 100mb", "maxmemory-policy 'noeviction'"),
            ("", "maxclients 100", "maxclients"),
            ("", "databases 4", "databases '4'"),
            ("", "min-replicas-to-write 2", "2 replica(s)"),
        ] {
            assert!(
                matches!(&unmet(primary, replica)[..], [it] if it.contains(text)),
                "{replica}"
            );
            assert!(unmet(replica, replica).is_empty(), "{replica}");
        }
        let roomy = "maxmemory 1gb maxclients 500 databases 32 min-replicas-to-write 1";
        assert!(unmet("", roomy).is_empty() && unmet(cache, cache).is_empty());
    }

    #[test]
    fn the_reply_for_earlier_releases_keeps_its_words() {
        let params = Params::default();
        let requirements = ReplicaRequirements::new(&params, &configured(&params));
        assert_eq!(requirements.to_string(), "0 0 0 false 16 10000 0 false");
    }
}
