//! Deployments whose nodes run different releases.
//!
//! Every node runs this build. One that stands for the previous release announces that release's cluster version, uses no
//! newer feature, and logs an alarm for a frame or log entry that the release could not decode.
//!
//! `rolling-group` and `rolling-cluster` upgrade and roll back, with a switchover and a kill in each direction while the
//! releases are mixed. In a third of the replicated deployments of `schedules`, nodes have either version, and may change
//! it at their next start. The files and the replication stream are always those of this build; the tool `upgrade`
//! covers those of real releases.

use almandine_cluster::version::ClusterVersion;
use almandine_storage::Rng;

use super::operations::{Operation, is_replicated, start_with_writer};
use super::reshapes;
use super::schedule::{choose, shut_down};
use super::trial::{Done, Persistence, Trial};

pub(super) const ROLLING_GROUP: Operation = Operation {
    name: "rolling-group",
    applies: is_replicated,
    prepare: |trial| {
        start_with_writer(trial)?;
        install_previous(trial)
    },
    run: upgrade_and_roll_back,
    finish: |_| Ok(()),
};

pub(super) const ROLLING_CLUSTER: Operation = Operation {
    name: "rolling-cluster",
    // A crash during a restart stops both nodes of a shard.
    applies: |setting| is_replicated(setting) && setting.persistence == Persistence::Aof,
    prepare: |trial| {
        reshapes::form(trial, &reshapes::TWO_SHARDS, 2, &[])?;
        trial.store_saved_keys()?;
        trial.start_writer();
        install_previous(trial)
    },
    ..ROLLING_GROUP
};

fn install_previous(trial: &mut Trial) -> Done {
    (0..trial.nodes.len()).try_for_each(|node| install(trial, node, ClusterVersion::PREVIOUS))
}

/// Node 0 changes its release first. It is then promoted and killed, so both kinds of failover run in both directions.
fn upgrade_and_roll_back(trial: &mut Trial) -> Done {
    for release in [ClusterVersion::SUPPORTED, ClusterVersion::PREVIOUS] {
        install(trial, 0, release)?;
        promote_first_node(trial)?;
        kill_first_node(trial)?;
        (1..trial.nodes.len()).try_for_each(|node| install(trial, node, release))?;
    }
    trial.check_log()
}

/// Shuts a node down, and starts it as `release`.
fn install(trial: &mut Trial, node: usize, release: ClusterVersion) -> Done {
    // The other nodes count as settled without a crashed one. Stopping them too would lose the last copy in memory.
    if trial.has_crashed() {
        return Err("the upgrade stops, because a node has crashed".to_owned());
    }
    let host = &mut trial.nodes[node];
    shut_down(host);
    if host.exit_code().is_none() {
        return Err(format!("the node on port {} did not shut down", host.port));
    }
    // After a crash, only hosts without a process are restarted.
    host.kill();
    host.release = release;
    host.start();
    trial.settle()
}

fn promote_first_node(trial: &mut Trial) -> Done {
    if !trial.is_cluster {
        return trial.switch_over(0);
    }
    trial.wait("the switchover", |trial| {
        trial.is_primary(0)
            || (trial.nodes[0].call("CLUSTER FAILOVER").is_ok() && trial.is_primary(0))
    })?;
    trial.settle()
}

fn kill_first_node(trial: &mut Trial) -> Done {
    let shards = trial.settled_shards()?;
    let shard = shards.iter().find(|shard| shard.nodes[0] == 0);
    let replicas = &shard.ok_or("node 0 is not a primary")?.nodes[1..];
    trial.nodes[0].kill();
    trial.wait("the failover", |trial| {
        replicas.iter().any(|&node| trial.is_primary(node))
    })?;
    trial.nodes[0].start();
    trial.settle()
}

/// Gives the nodes random releases. Each gets another at its next start, so the faults of a
/// schedule also upgrade and roll back nodes.
pub(super) fn mix(trial: &mut Trial, rng: &mut Rng) -> Done {
    for node in 0..trial.nodes.len() {
        if rng.below(2) == 0 {
            install(trial, node, ClusterVersion::PREVIOUS)?;
        }
        let next = [ClusterVersion::PREVIOUS, ClusterVersion::SUPPORTED];
        trial.nodes[node].release = choose(rng, &next);
    }
    Ok(())
}
