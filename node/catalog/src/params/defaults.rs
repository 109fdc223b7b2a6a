//! The defaults that decide whether an acknowledged write can be lost.
//!
//! The table has those of a node that loses none. A cache, a witness and a node under Redis's name have others.

use crate::params::{AckMode, Fsync, Param, Params, TwoNodePolicy};

/// The parameters that [`Params::derive_defaults`] decides.
const DERIVED: [&str; 5] = [
    "appendonly",
    "appendfsync",
    "ack-mode",
    "cluster-return-timeout",
    "two-node-policy",
];

/// The default of `cluster-return-timeout` where serving matters more than the last writes.
const RETURN_TIMEOUT_MS: u64 = 60_000;

/// Has Redis's defaults, so that code which is not a running node waits for no file and no replica.
impl Default for Params {
    fn default() -> Self {
        let mut params = Params {
            has_redis_defaults: true,
            ..Params::from_table()
        };
        params.derive_defaults();
        params
    }
}

impl Params {
    /// Gives the parameters that have not been set the defaults of this kind of node. Only startup calls this, so a
    /// change of `save` or `maxmemory-policy` on a running node never weakens its promise.
    pub fn derive_defaults(&mut self) {
        // Redis's files do not hold every acknowledged write. Durable mode could not trust them after a restart, and
        // would wait where the replaced server kept serving, so the name selects async mode too.
        let may_lose_writes = self.has_redis_defaults || self.is_cache();
        let (fsync, mode, timeout_ms, policy) = match may_lose_writes {
            true => (
                Fsync::EverySecond,
                AckMode::Async,
                RETURN_TIMEOUT_MS,
                TwoNodePolicy::PrimarySurvives,
            ),
            false => (
                Fsync::Always,
                AckMode::Durable,
                0,
                TwoNodePolicy::Consistent,
            ),
        };
        if !self.explicit.contains("appendonly") {
            self.appendonly = !may_lose_writes && !self.witness;
        }
        if !self.explicit.contains("appendfsync") {
            self.appendfsync = fsync;
        }
        if !self.explicit.contains("ack-mode") {
            self.ack_mode = mode;
        }
        if !self.explicit.contains("cluster-return-timeout") {
            self.cluster_return_timeout = timeout_ms;
        }
        if !self.explicit.contains("two-node-policy") {
            self.two_node_policy = policy;
        }
    }

    /// Whether the configuration says that keys may vanish, and does not turn the AOF on.
    fn is_cache(&self) -> bool {
        // A witness has nothing to save, so `save ""` says nothing about its deployment. As the Raft leader, it must not
        // give up on the writes of the data nodes.
        let saves_nothing = self.save.is_empty() && !self.witness;
        let evicts_any_key = !self.maxmemory_policy.only_volatile();
        let wants_aof = self.appendonly && self.explicit.contains("appendonly");
        (saves_nothing || evicts_any_key) && !wants_aof
    }

    /// Whether the operator has set `param`, although it has a derived default.
    pub fn overrides_derived(&self, param: &Param) -> bool {
        DERIVED.contains(&param.name) && self.explicit.contains(param.name)
    }

    /// Returns the value that each parameter would have after a restart, if a rewritten file omitted it.
    pub(super) fn defaults(&self) -> Params {
        let mut restarted = Params {
            has_redis_defaults: self.has_redis_defaults,
            witness: self.witness,
            save: self.save.clone(),
            maxmemory_policy: self.maxmemory_policy,
            ..Params::from_table()
        };
        restarted.derive_defaults();
        let appendonly = restarted.appendonly;
        if self.appendonly != appendonly || self.explicit.contains("appendonly") {
            // The file gets this line, on which the other defaults depend.
            restarted.choose_aof(self.appendonly);
            restarted.derive_defaults();
        }
        // These have no effect on a standalone node, whose file should stay readable for Redis.
        let member = if self.runs_raft() { &restarted } else { self };
        let mut defaults = Params {
            appendonly,
            appendfsync: restarted.appendfsync,
            ack_mode: member.ack_mode,
            cluster_return_timeout: member.cluster_return_timeout,
            two_node_policy: member.two_node_policy,
            ..Params::from_table()
        };
        defaults.set_implied_tls(self.is_tls_only());
        defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::params::conf;
    use crate::params::layers::Layers;
    use crate::params::rewrite::{Accounts, RewriteScope, rewritten};

    const SAFE: &str = "yes always durable 0 consistent";
    const FAST: &str = "no everysec async 60000 primary-survives";

    fn start_as(has_redis_name: bool, file: &str) -> Params {
        let mut layers = Layers::new(crate::testing::lookup_command);
        if has_redis_name {
            layers.use_redis_defaults();
        }
        let directives = conf::directives(file.as_bytes()).unwrap();
        layers.directives(directives).unwrap();
        layers.finish().unwrap().0
    }

    fn start(file: &str) -> Params {
        start_as(false, file)
    }

    fn derived(params: &Params) -> String {
        let text = |name| String::from_utf8(params.get(name).unwrap()).unwrap();
        DERIVED.map(text).join(" ")
    }

    fn rewrite(file: &str, params: &Params) -> String {
        let scope = RewriteScope::Changed;
        String::from_utf8(rewritten(file.as_bytes(), params, &Accounts::NONE, scope)).unwrap()
    }

    #[test]
    fn the_table_has_the_defaults_of_a_node_without_settings() {
        assert_eq!(derived(&Params::from_table()), SAFE);
        assert_eq!(derived(&start("")), SAFE);
        assert!(!start("").has_explicit_ack_mode());
        assert!(start("ack-mode durable").has_explicit_ack_mode());
    }

    #[test]
    fn only_a_cache_has_defaults_that_lose_writes() {
        let without_aof = "no always durable 0 consistent";
        for (file, expected) in [
            ("save ''", FAST),
            ("maxmemory-policy allkeys-lfu", FAST),
            ("save ''\nappendonly no", FAST),
            ("save ''\nappendonly yes", SAFE),
            ("appendonly yes\nmaxmemory-policy allkeys-lru", SAFE),
            ("maxmemory-policy volatile-lru", SAFE),
            ("save ''\nsave 60 1", SAFE),
            ("appendonly no", without_aof),
            ("witness yes", without_aof),
            ("witness yes\nsave ''", without_aof),
            ("witness yes\nmaxmemory-policy allkeys-lru", FAST),
        ] {
            assert_eq!(derived(&start(file)), expected, "{file}");
        }
    }

    #[test]
    fn the_name_of_redis_selects_its_defaults() {
        assert_eq!(derived(&start_as(true, "")), FAST);
        let with_aof = start_as(true, "appendonly yes");
        assert_eq!(derived(&with_aof), FAST.replace("no", "yes"));
    }

    #[test]
    fn an_explicit_value_always_wins() {
        for values in [SAFE, FAST] {
            let lines = DERIVED.iter().zip(values.split(' '));
            let file = String::from_iter(lines.map(|(name, value)| format!("{name} {value}\n")));
            for (has_redis_name, rest) in [(false, ""), (false, "save ''"), (true, "")] {
                let params = start_as(has_redis_name, &format!("{file}{rest}"));
                assert_eq!(derived(&params), values, "{rest}");
            }
        }
    }

    #[test]
    fn a_rewrite_and_a_restart_keep_the_promise() {
        let changes = [
            ("save", ""),
            ("save", "60 1"),
            ("maxmemory-policy", "allkeys-lru"),
            ("maxmemory-policy", "noeviction"),
            ("appendonly", "yes"),
            ("appendonly", "no"),
        ];
        for kind in [
            "",
            "save ''",
            "maxmemory-policy allkeys-lru",
            "appendonly no",
            "witness yes",
        ] {
            let file = format!("replication-group g\n{kind}\n");
            let started = start(&file);
            for (first, second) in changes.iter().flat_map(|a| changes.map(|b| (*a, b))) {
                let mut params = started.clone();
                for (name, value) in [first, second] {
                    params.set(name, &[value.as_bytes()]).unwrap();
                }
                let text = rewrite(&file, &params);
                assert_eq!(derived(&start(&text)), derived(&params), "{text}");
            }
        }
    }

    #[test]
    fn a_rewrite_writes_a_chosen_value_and_no_derived_one() {
        for file in ["replication-group g\n", "replication-group g\nsave ''\n"] {
            let mut params = start(file);
            let text = rewrite(file, &params);
            assert!(DERIVED.iter().all(|it| !text.contains(it)), "{text}");
            params.set("ack-mode", &[b"durable"]).unwrap();
            assert!(start(&rewrite(file, &params)).has_explicit_ack_mode());
        }
    }
}
