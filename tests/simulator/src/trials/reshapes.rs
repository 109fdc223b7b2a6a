//! The operations of a cluster: both kinds of slot migration, and the steps of the planner.

use super::databases;
use super::host::Host;
use super::keys::moving_slot;
use super::operations::{Operation, is_replicated};
use super::trial::{Done, Persistence, Trial};
use almandine_tests::resp::Value;

/// A primary and a replica for most slots, and the same for a small second shard.
pub(super) const TWO_SHARDS: [(&str, &str); 4] = [
    ("large primary", "a"),
    ("other replica", "b"),
    ("small primary", "a"),
    ("small replica", "b"),
];

pub(super) const MIGRATION: Operation = Operation {
    name: "migration",
    applies: is_replicated,
    prepare: |it| start(it, &TWO_SHARDS, 2),
    run: |it| {
        it.insist(2, &format!("CLUSTER MIGRATION IMPORT 0 {}", moving_slot()))?;
        await_move(it)
    },
    finish: |it| {
        let is_over = |it: &mut Trial| {
            !flatten(it.nodes[0].call("CLUSTER MIGRATION STATUS ALL")).contains("end_time 0")
        };
        it.wait("the migration to end", is_over)
    },
};

/// The shard has no third node to fall back on.
pub(super) const PAIR_SWITCHOVER: Operation = Operation {
    name: "pair-switchover",
    run: |trial| {
        trial.insist(1, "CLUSTER FAILOVER")?;
        trial.wait("the switchover", |trial| trial.is_primary(1))?;
        trial.settle()
    },
    finish: |_| Ok(()),
    ..MIGRATION
};

pub(super) const KEY_MIGRATION: Operation = Operation {
    name: "key-migration",
    run: |it| {
        migrate_keys(it)?;
        await_move(it)
    },
    finish: |it| {
        let mut last = Ok(());
        let done = it.wait("the migration to be completed", |it| {
            last = migrate_keys(it);
            last.is_ok()
        });
        done.map_err(|error| format!("{error}: {last:?}"))
    },
    ..MIGRATION
};

/// Only the first of its migrations has crash points: the others repeat it.
pub(super) const SCALE_OUT: Operation = Operation {
    name: "scale-out",
    applies: is_replicated,
    prepare: |it| {
        start(
            it,
            &[TWO_SHARDS[0], TWO_SHARDS[1], ("spare", "a"), ("spare", "b")],
            1,
        )
    },
    run: |it| {
        it.insist(0, "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 1")?;
        it.wait("the new shard to own slots", |it| {
            it.nodes[0].text("CLUSTER INFO").contains("cluster_size:2")
        })
    },
    finish: |it| converge(it, "SHARDS 2 REPLICAS 1"),
};

pub(super) const SCALE_IN: Operation = Operation {
    name: "scale-in",
    run: |it| converge(it, "SHARDS 1 REPLICAS 1"),
    finish: |it| converge(it, "SHARDS 1 REPLICAS 1"),
    ..MIGRATION
};

/// A spare becomes a replica, the primary switches over, and then it leaves its shard.
pub(super) const DRAIN: Operation = Operation {
    name: "drain",
    applies: is_replicated,
    prepare: |it| {
        start(
            it,
            &[
                ("primary", "a"),
                ("replica", "b"),
                ("spare", "a"),
                ("spare", "a"),
            ],
            1,
        )?;
        converge(it, "SHARDS 1 REPLICAS 1")
    },
    run: drain,
    finish: drain,
};

/// A spare in another zone replaces a replica.
pub(super) const RELOCATION: Operation = Operation {
    name: "relocation",
    applies: is_replicated,
    prepare: |it| start(it, &[("primary", "a"), ("replica", "a"), ("spare", "b")], 1),
    run: |it| converge(it, "SHARDS 1 REPLICAS 1"),
    finish: |it| converge(it, "SHARDS 1 REPLICAS 1"),
};

/// A spare quarantines the keys that it has saved, and then deletes them.
pub(super) const EMPTY_SPARE: Operation = Operation {
    name: "empty-spare",
    // DEBUG POPULATE does not write to an AOF.
    applies: |it| is_replicated(it) && it.persistence == Persistence::Snapshots,
    prepare: |it| {
        start(it, &[("primary", "a"), ("replica", "b"), ("spare", "b")], 1)?;
        it.insist(2, "DEBUG POPULATE 50 old")?;
        it.insist(2, "SAVE")
    },
    run: empty_spare,
    finish: |it| {
        empty_spare(it)?;
        let files = std::fs::read_dir(it.nodes[2].path("quarantine"))
            .into_iter()
            .flatten()
            .flatten();
        let files = files
            .map(|it| it.path())
            .filter(|it| it.extension().is_some_and(|it| it == "resp"));
        let mut texts = files.filter_map(|it| std::fs::read_to_string(it).ok());
        let has = |text: &str, n| {
            text.contains(&format!("old:{n}\r")) && text.contains(&format!("value:{n}\r"))
        };
        match texts.any(|it| (0..50).all(|n| has(&it, n))) {
            true => Ok(()),
            false => Err("the spare's keys are not in its quarantine".to_owned()),
        }
    },
};

fn empty_spare(trial: &mut Trial) -> Done {
    converge(trial, "SHARDS 1 REPLICAS 1")?;
    // The spare need not stay empty: it replaces the replica of a durable shard as soon as that one crashes.
    trial.wait("the spare to delete its keys", |it| {
        it.nodes[2].call("KEYS old:*") == Ok(Value::Array(Vec::new()))
    })
}

fn start(trial: &mut Trial, nodes: &[(&'static str, &str)], shards: usize) -> Done {
    databases::form_for_setting(trial, nodes, shards)?;
    trial.store_saved_keys()?;
    trial.start_writer();
    Ok(())
}

/// Forms a cluster of nodes with these roles and zones. The first `shards` pairs become shards.
pub(super) fn form(
    trial: &mut Trial,
    nodes: &[(&'static str, &str)],
    shards: usize,
    args: &[&str],
) -> Done {
    for (role, zone) in nodes {
        let own = ["--cluster-enabled", "yes", "--availability-zone", zone];
        trial.add(role, &[&own, args].concat());
    }
    trial.set_seeds(nodes.len());
    trial.nodes.iter().for_each(Host::start);
    trial.wait("the nodes to join", |it| {
        it.nodes
            .iter()
            .all(|node| node.text("CLUSTER NODES").lines().count() == nodes.len())
    })?;
    let ranges: &[&str] = match shards {
        1 => &["0 16383"],
        2 => &["0 16283", "16284 16383"],
        _ => &["0 7999", "8000 16283", "16284 16383"],
    };
    for (shard, range) in ranges.iter().enumerate() {
        // A request that has timed out may still be committed.
        trial.wait("the slots to be assigned", |it| {
            let added = it.nodes[2 * shard].call(&format!("CLUSTER ADDSLOTSRANGE {range}"));
            added
                .err()
                .is_none_or(|error| error.contains("already busy"))
        })?;
        let primary = trial.nodes[2 * shard].text("CLUSTER MYID");
        trial.insist(2 * shard + 1, &format!("CLUSTER REPLICATE {primary}"))?;
    }
    trial.wait("the replicas", |it| {
        it.shards()
            .is_some_and(|shards| shards.iter().all(|it| it.nodes.len() == 2))
    })
}

fn flatten(reply: Result<Value, String>) -> String {
    reply
        .map(almandine_tests::golden::flatten)
        .unwrap_or_default()
}

/// Waits until the slot has moved and the source has deleted its copies.
fn await_move(trial: &mut Trial) -> Done {
    let count = format!("CLUSTER COUNTKEYSINSLOT {}", moving_slot());
    trial.wait("the slot to move", |it| {
        let is_moved = it.shards().is_some_and(|shards| {
            shards
                .iter()
                .any(|shard| shard.nodes.contains(&2) && shard.has_slot(moving_slot()))
        });
        is_moved
            && it.nodes[..2]
                .iter()
                .all(|node| node.call(&count) == Ok(Value::Integer(0)))
    })
}

/// Moves the slot as `redis-cli --cluster reshard` does, and completes a move that was interrupted.
fn migrate_keys(trial: &mut Trial) -> Done {
    let (slot, shards) = (moving_slot(), trial.settled_shards()?);
    let shard_of = |node| {
        shards
            .iter()
            .find(|it| it.nodes.contains(&node))
            .ok_or("a shard is gone")
    };
    let (source, target) = (
        &trial.nodes[shard_of(0)?.nodes[0]],
        &trial.nodes[shard_of(2)?.nodes[0]],
    );
    let (source_id, target_id) = (source.text("CLUSTER MYID"), target.text("CLUSTER MYID"));
    let is_assigned = shard_of(2)?.has_slot(slot);
    if is_assigned {
        // With snapshots only, the source may have restarted with keys that the target had not saved. It keeps them, and
        // `redis-cli --cluster fix` moves them in this way.
        source.call(&format!("CLUSTER SETSLOT {slot} IMPORTING {target_id}"))?;
    } else {
        target.call(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"))?;
        source.call(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"))?;
    }
    for db in trial.dbs() {
        while migrate_some(source, target, db)? {
            // The periodic fsync may come at the worst moment.
            if trial.setting.persistence == Persistence::Aof {
                source.sync_aof();
            }
        }
    }
    if is_assigned {
        return source
            .call(&format!("CLUSTER SETSLOT {slot} STABLE"))
            .map(drop);
    }
    target.call(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"))?;
    source
        .call(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"))
        .map(drop)
}

/// Returns whether `db` had any keys in the slot.
fn migrate_some(source: &Host, target: &Host, db: usize) -> Result<bool, String> {
    let (mut client, slot, port) = (source.client()?, moving_slot(), target.port);
    let mut call = |line: String| match client.call(&Vec::from_iter(line.split(' '))) {
        Ok(reply) if !reply.is_error() => Ok(almandine_tests::golden::flatten(reply)),
        other => Err(format!("{line}: {other:?}")),
    };
    call(format!("SELECT {db}"))?;
    let keys = call(format!("CLUSTER GETKEYSINSLOT {slot} 15"))?;
    if !keys.is_empty() {
        // The two spaces enclose an empty key.
        call(format!(
            "MIGRATE 127.0.0.1 {port}  {db} 20000 REPLACE KEYS {keys}"
        ))?;
    }
    Ok(!keys.is_empty())
}

fn converge(trial: &mut Trial, layout: &str) -> Done {
    trial.insist(0, &format!("CLUSTER LAYOUT SET {layout}"))?;
    await_layout(trial, "state:converged")
}

fn await_layout(trial: &mut Trial, text: &str) -> Done {
    let layout = |it: &Trial, node: usize| it.nodes[node].text("CLUSTER LAYOUT SHOW");
    let done = trial.wait(text, |it| {
        (0..it.nodes.len()).all(|node| layout(it, node).contains(text))
    });
    done.map_err(|error| format!("{error}: {:?}", layout(trial, 0)))
}

fn drain(trial: &mut Trial) -> Done {
    let primary = trial.nodes[0].text("CLUSTER MYID");
    trial.insist(1, &format!("CLUSTER LAYOUT DRAIN {primary}"))?;
    trial.wait("the node to leave its shard", |it| {
        it.shards()
            .is_some_and(|shards| !shards[0].nodes.contains(&0))
    })?;
    await_layout(trial, "state:converged")
}
