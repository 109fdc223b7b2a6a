//! What a successor must match, as far as the parameters say.

use std::sync::atomic::{AtomicBool, AtomicU64};

use almandine_catalog::params::{Params, Successor, TABLE};
use almandine_health::{Capabilities, Parameter};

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
            is_default: param.is_default(params) && !params.overrides_derived(param),
            is_list: param.successor == Successor::Includes,
        };
        Some((param.name.to_owned(), parameter))
    });
    let is_durable = params.runs_raft() && params.ack_mode.is_durable();
    Capabilities {
        parameters: parameters.collect(),
        memory: (0, params.maxmemory),
        clients: (0, params.maxclients as u64),
        required_replicas: required_replicas(params, is_durable),
        ..Capabilities::default()
    }
}

/// Returns how many replicas a primary with these parameters needs to accept writes.
pub fn required_replicas(params: &Params, is_durable: bool) -> u32 {
    let in_sync = match is_durable {
        true => params
            .min_insync
            .fixed()
            .map_or(0, |nodes| nodes as u32 - 1),
        false => 0,
    };
    match params.min_replicas_max_lag {
        0 => in_sync,
        _ => in_sync.max(params.min_replicas_to_write),
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::params::layers::Layers;
    use almandine_health::{Relation, shortfalls};

    use super::*;

    /// Returns the shortfalls of a replica with 100 MiB of data and one sibling, whose primary has 100 clients.
    fn unmet(primary: &str, replica: &str) -> Vec<String> {
        let [primary, own] = [primary, replica].map(|line| {
            let mut params = Params::default();
            for pair in Vec::from_iter(line.split_whitespace()).chunks(2) {
                params.set(pair[0], &[pair[1].as_bytes()]).unwrap();
            }
            let mut it = configured(&params);
            (it.memory.0, it.clients.0, it.replicas.0) = (100 << 20, 100, 1);
            it
        });
        let found = shortfalls(&primary, &own, Relation::Replica);
        Vec::from_iter(found.into_iter().map(|it| it.text))
    }

    /// Another release marks its own defaults, so a rolling upgrade depends on this mark.
    #[test]
    fn only_a_safe_value_that_no_setting_chose_matches_any_default() {
        let is_default = |flags: &[(&str, &str)]| {
            let mut layers = Layers::new(|_| None);
            for (name, value) in flags {
                layers.flag(name, &[value.as_bytes()]).unwrap();
            }
            let (params, _) = layers.finish().unwrap();
            configured(&params).parameters["appendonly"].is_default
        };
        assert!(is_default(&[]));
        assert!(!is_default(&[("save", "")]));
        assert!(!is_default(&[("appendonly", "yes")]));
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
}
