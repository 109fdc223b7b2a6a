//! What a replica must match to take the place of its primary.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use almandine_catalog::params::{Params, Policy};
use almandine_cluster::defect::{Defect, DefectKind};
use almandine_cluster::health::is_nearly_full;

/// The state of the search indexes, as far as it decides whether a node is fit for promotion.
#[derive(Debug, Default)]
pub struct IndexStatus {
    /// Whether those of a loaded dataset are still being built.
    pub is_rebuilding: AtomicBool,
    /// Whether any is being built, also a new one.
    pub is_building: AtomicBool,
}

/// A node's reply to `REPLCONF rehearse`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demands {
    maxmemory: u64,
    /// How many replicas the node needs to accept writes.
    replicas: u32,
    /// How many of its users the asking node would refuse or restrict differently.
    pub lacking_users: usize,
    /// Whether it evicts keys at `maxmemory`.
    evicts: bool,
    databases: usize,
    maxclients: usize,
    pub clients: usize,
    pub builds_indexes: bool,
}

impl Demands {
    pub fn of(params: &Params) -> Demands {
        let in_sync = match params.ack_mode {
            "durable" => params.min_insync.saturating_sub(1),
            _ => 0,
        };
        Demands {
            maxmemory: params.maxmemory,
            replicas: in_sync.max(params.min_replicas_to_write),
            lacking_users: 0,
            evicts: params.maxmemory_policy != Policy::NoEviction,
            databases: if params.cluster_enabled {
                1
            } else {
                params.databases
            },
            maxclients: params.maxclients,
            clients: 0,
            builds_indexes: false,
        }
    }

    /// A later release may add words.
    pub fn parse(text: &str) -> Option<Demands> {
        let mut words = text.split(' ');
        Some(Demands {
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

    /// Returns a defect if a replica is still building a new index that its primary has finished. A rebuild after
    /// loading is reported without a rehearsal.
    pub fn unmet_by_indexes(self, replica: &IndexStatus) -> Option<Defect> {
        let is_behind = replica.is_building.load(Ordering::Relaxed)
            && !replica.is_rebuilding.load(Ordering::Relaxed)
            && !self.builds_indexes;
        is_behind.then(|| Defect::new(DefectKind::Indexes, "is still building a search index"))
    }

    /// Compares a replica with these demands of its primary. It uses `used` bytes, and has `siblings` other replicas.
    pub fn unmet(self, params: &Params, used: u64, siblings: usize) -> Vec<Defect> {
        let own = Demands::of(params);
        let is_smaller = self.maxmemory == 0 || own.maxmemory < self.maxmemory;
        let is_full = !params.has_tier() && is_nearly_full((used, own.maxmemory));
        let has_few_slots = is_nearly_full((self.clients as u64, own.maxclients as u64));
        let limits = [
            (
                is_full && is_smaller,
                "has a smaller maxmemory than its primary and would evict keys or refuse writes",
            ),
            (
                is_full && self.evicts && !own.evicts,
                "would refuse writes at maxmemory where its primary evicts keys",
            ),
            (
                has_few_slots && own.maxclients < self.maxclients,
                "has too small a maxclients for the clients of its primary",
            ),
            (
                own.databases < self.databases,
                "has fewer databases than its primary",
            ),
        ];
        let exceeded = limits.into_iter().filter(|(applies, _)| *applies);
        let mut defects =
            Vec::from_iter(exceeded.map(|(_, text)| Defect::new(DefectKind::Limits, text)));
        if own.replicas > self.replicas && own.replicas as usize > siblings {
            let text = format!("would need {} replica(s) to accept writes", own.replicas);
            defects.push(Defect::new(DefectKind::Limits, text));
        }
        if self.lacking_users > 0 {
            let text = format!(
                "has other passwords or ACL rules than its primary for {} user(s)",
                self.lacking_users
            );
            defects.push(Defect::new(DefectKind::Users, text));
        }
        defects
    }
}

impl fmt::Display for Demands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Demands {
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
    use super::*;

    fn unmet(primary: &str, replica: &str) -> Vec<String> {
        let [primary, replica] = [primary, replica].map(|line| {
            let mut params = Params::default();
            for pair in Vec::from_iter(line.split_whitespace()).chunks(2) {
                params.set(pair[0], &[pair[1].as_bytes()]).unwrap();
            }
            params
        });
        let demands = Demands {
            clients: 100,
            ..Demands::of(&primary)
        };
        assert_eq!(Demands::parse(&format!("{demands} later")), Some(demands));
        Vec::from_iter(
            demands
                .unmet(&replica, 100 << 20, 1)
                .into_iter()
                .map(|it| it.text),
        )
    }

    #[test]
    fn a_new_index_is_a_defect_only_once_the_primary_has_built_it() {
        let (mut demands, replica) = (Demands::of(&Params::default()), IndexStatus::default());
        assert_eq!(demands.unmet_by_indexes(&replica), None);
        replica.is_building.store(true, Ordering::Relaxed);
        assert!(demands.unmet_by_indexes(&replica).is_some());
        demands.builds_indexes = true;
        assert_eq!(demands.unmet_by_indexes(&replica), None);
    }

    #[test]
    fn a_lower_limit_counts_only_if_the_replica_would_reach_it() {
        let cache = "maxmemory 100mb maxmemory-policy allkeys-lru";
        for (primary, replica, text) in [
            ("", "maxmemory 100mb", "smaller maxmemory"),
            (cache, "maxmemory 100mb", "would refuse writes"),
            ("", "maxclients 100", "maxclients"),
            ("", "databases 4", "fewer databases"),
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
}
