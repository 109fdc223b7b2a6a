//! Nodes that exceed `maxmemory`.
//!
//! All hosts share one count of allocated bytes, so no limit fits the data of one node. A limit of one byte is exact: the
//! node evicts every key with a TTL, and then refuses writes. The promised keys have no TTL.

use std::thread;
use std::time::Duration;

use super::keys::{Promise, request};
use super::operations::{Operation, is_replicated};
use super::trial::{Done, Trial};
use crate::os;

pub(super) const LIMIT: &str = "CONFIG SET maxmemory-policy volatile-lru maxmemory 1";
pub(super) const NO_LIMIT: &str = "CONFIG SET maxmemory 0";
/// A year, which no jump of a clock reaches.
const TTL_SECONDS: &str = "31536000";
/// Longer than a lease and the pause that follows its loss, which would stop eviction too.
const LEASE_LOSS: Duration = Duration::from_secs(2);

pub(super) const EVICTION: Operation = Operation {
    name: "eviction",
    applies: |_| true,
    prepare: |trial| {
        trial.start_shard()?;
        store_cache(trial)?;
        trial.start_writer();
        Ok(())
    },
    run: |trial| {
        on_all_nodes(trial, LIMIT)?;
        await_eviction(trial)
    },
    finish: |trial| on_all_nodes(trial, NO_LIMIT),
};

/// A primary without a lease may have been replaced, so its deletions could make it diverge.
pub(super) const WITHOUT_LEASE: Operation = Operation {
    name: "leaseless-eviction",
    applies: is_replicated,
    run: exceed_without_lease,
    ..EVICTION
};

/// Stores keys that may be evicted.
pub(super) fn store_cache(trial: &mut Trial) -> Done {
    let cache = trial.keys("cache", 20);
    trial.store(&cache)?;
    trial.on_owners(&cache, |key| vec!["EXPIRE", &key.name, TTL_SECONDS])?;
    trial.promise(cache, Promise::Nothing);
    trial.save(trial.setting.persistence)
}

fn on_all_nodes(trial: &mut Trial, line: &str) -> Done {
    (0..trial.nodes.len()).try_for_each(|node| trial.insist(node, line))
}

/// Replicas do not evict, so they lose their keys only through their primary.
fn await_eviction(trial: &mut Trial) -> Done {
    trial.wait("the keys to be evicted on all nodes", |trial| {
        trial.nodes.iter().all(|node| {
            let keyspace = node.text("INFO keyspace");
            !keyspace.is_empty()
                && keyspace.matches("expires=").count() == keyspace.matches("expires=0,").count()
        })
    })
}

fn exceed_without_lease(trial: &mut Trial) -> Done {
    trial.nodes.iter().for_each(|node| os::isolate(node.id));
    thread::sleep(LEASE_LOSS);
    on_all_nodes(trial, LIMIT)?;
    // A write evicts before it is refused, and a timer evicts without one.
    let primary = &trial.nodes[0];
    request(primary.address(), 0, &["SET", "refused", "1"]);
    thread::sleep(Duration::from_millis(300));
    let evicted = primary.info("stats", "evicted_keys");
    if evicted != "0" {
        return Err(format!(
            "a primary without a lease has evicted {evicted} keys"
        ));
    }
    trial.nodes.iter().for_each(|node| os::reconnect(node.id));
    await_eviction(trial)
}
