//! Deployments whose nodes run different releases.
//!
//! Every node runs this build. One that stands for an older release announces that release's cluster version, uses no
//! newer feature, and logs an alarm for a frame or log entry that the release could not decode.
//!
//! `rolling-group` and `rolling-cluster` upgrade from version 1 and roll back, with a switchover and a kill in each
//! direction while the releases are mixed. In a third of the replicated deployments of `schedules`, nodes have random
//! versions, and change them at their next start. The files and the replication stream are always those of this build;
//! the tool `upgrade` covers those of real releases.

use almandine_cluster::version::{ClusterVersion, Feature};
use almandine_storage::Rng;

use super::operations::{Operation, is_replicated, start_with_writer};
use super::reshapes;
use super::schedule::{choose, shut_down};
use super::trial::{Done, Persistence, Trial};

/// The oldest version lacks every feature, so each check before a send has to work.
pub(super) const ROLLING_GROUP: Operation = Operation {
    name: "rolling-group",
    applies: is_replicated,
    prepare: |trial| {
        start_with_writer(trial)?;
        install_oldest(trial)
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
        install_oldest(trial)
    },
    ..ROLLING_GROUP
};

fn install_oldest(trial: &mut Trial) -> Done {
    (0..trial.nodes.len()).try_for_each(|node| install(trial, node, ClusterVersion::BASE))
}

/// Node 0 changes its release first. It is then promoted and killed, so both kinds of failover run in both directions.
fn upgrade_and_roll_back(trial: &mut Trial) -> Done {
    for release in [ClusterVersion::SUPPORTED, ClusterVersion::BASE] {
        install(trial, 0, release)?;
        promote_first_node(trial)?;
        if release == ClusterVersion::SUPPORTED {
            try_new_features(trial)?;
        }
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

/// The upgraded primary must refuse commands whose log entries would rule out the rollback.
fn try_new_features(trial: &mut Trial) -> Done {
    let mut lines = vec!["FT.CREATE new SCHEMA n NUMERIC"];
    if trial.is_cluster {
        lines.push("CLUSTER LAYOUT SET SHARDS 2 REPLICAS 1");
    }
    lines.into_iter().try_for_each(|line| {
        trial.wait(&format!("the refusal of {line}"), |trial| {
            let reply = trial.nodes[0].call(line);
            reply.is_err_and(|error| error.contains("a release without"))
        })
    })
}

/// Gives the nodes random releases. Each gets another at its next start, so the faults of a
/// schedule also upgrade and roll back nodes.
pub(super) fn mix(trial: &mut Trial, rng: &mut Rng) -> Done {
    // The promises of a trial depend on these.
    let needed = if trial.entry.is_some() {
        Feature::Endpoint
    } else if trial.is_cluster {
        Feature::SavedImports
    } else {
        Feature::Base
    };
    let versions = Feature::ALL.iter().map(|feature| feature.version());
    let older = versions.filter(|it| it.supports(needed) && *it < ClusterVersion::SUPPORTED);
    let older = Vec::from_iter(older);
    for node in 0..trial.nodes.len() {
        if rng.below(2) == 0 {
            install(trial, node, choose(rng, &older))?;
        }
        let next = [choose(rng, &older), ClusterVersion::SUPPORTED];
        trial.nodes[node].release = choose(rng, &next);
    }
    Ok(())
}
