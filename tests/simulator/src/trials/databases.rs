//! Clusters with sharded and whole databases, and the change of a database's kind.

use super::host::Host;
use super::keys::{HOME, Key, request};
use super::operations::{Operation, has_aof, is_replicated};
use super::reshapes::{self, MIGRATION};
use super::trial::{Done, OTHER_DB, SHARDED_DB, Trial};
use almandine_tests::resp::Value;

pub(super) const DATABASES: &[usize] = &[SHARDED_DB, OTHER_DB];
const EMPTY_DB: usize = 2;

/// A database with keys must stay sharded, and an empty one must become whole.
pub(super) const KIND_CHANGE: Operation = Operation {
    name: "database-kind",
    applies: |setting| is_replicated(setting) && has_aof(setting),
    run: |trial| {
        request_whole(trial, SHARDED_DB)?;
        make_second_whole(trial)
    },
    finish: |trial| {
        make_second_whole(trial)?;
        let key = Key::new("whole", 2, EMPTY_DB);
        let exists = |node: &Host| request(node.address(), key.db, &["EXISTS", &key.name]);
        trial.wait("a write that every node finds", |trial| {
            request(trial.nodes[2].address(), key.db, &["SET", &key.name, "1"]);
            let mut nodes = trial.nodes.iter();
            nodes.all(|node| exists(node) == Some(Value::Integer(1)))
        })
    },
    ..MIGRATION
};

/// Forms a cluster as [`reshapes::form`] does, with both kinds of database.
pub(super) fn form(trial: &mut Trial, nodes: &[(&'static str, &str)], shards: usize) -> Done {
    reshapes::form(trial, nodes, shards, &["--cluster-databases", "4"])?;
    trial.other_dbs = DATABASES;
    request_whole(trial, OTHER_DB)?;
    await_homes(trial, &format!("{OTHER_DB}={HOME}"))
}

/// Only the settings with an AOF get databases, so that clusters without them stay covered.
pub(super) fn form_for_setting(
    trial: &mut Trial,
    nodes: &[(&'static str, &str)],
    shards: usize,
) -> Done {
    match has_aof(trial.setting) {
        true => form(trial, nodes, shards),
        false => reshapes::form(trial, nodes, shards, &[]),
    }
}

fn make_second_whole(trial: &mut Trial) -> Done {
    request_whole(trial, EMPTY_DB)?;
    await_homes(trial, &format!("{EMPTY_DB}=2,{OTHER_DB}={HOME}"))
}

fn request_whole(trial: &mut Trial, db: usize) -> Done {
    trial.wait("a change of kind to begin", |trial| {
        let shard = trial.shards().into_iter().flatten();
        shard.filter(|it| it.has_slot(HOME)).any(|shard| {
            let primary = &trial.nodes[shard.nodes[0]];
            let id = primary.text("CLUSTER MYID");
            (primary.call(&format!("CLUSTER DATABASE WHOLE {db} {id}"))).is_ok()
        })
    })
}

fn await_homes(trial: &mut Trial, homes: &str) -> Done {
    trial.wait(&format!("the whole databases {homes}"), |trial| {
        trial.nodes.iter().all(|node| {
            node.info("cluster", "cluster_whole_databases") == homes
                && node.info("cluster", "cluster_changing_database").is_empty()
        })
    })
}
