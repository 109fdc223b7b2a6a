//! A replica has a key that its primary lacks, so it quarantines its data and resyncs.

use super::keys::{self, Promise};
use super::operations::{
    Operation, diverged_key, is_quarantined, is_replicated, start_with_writer,
};
use super::trial::{Done, Persistence, Trial};

pub(super) const HEALING: Operation = Operation {
    name: "healing",
    applies: is_replicated,
    prepare,
    run,
    finish,
};

const REPLICA: usize = 1;

fn prepare(trial: &mut Trial) -> Done {
    trial.expects_mismatch = true;
    start_with_writer(trial)?;
    let replica = &trial.nodes[REPLICA];
    replica.call("CONFIG SET replica-read-only no")?;
    keys::for_each(&mut replica.client()?, &[diverged_key()], keys::Key::write)?;
    // Of the files, only a snapshot keeps a replica's own writes.
    if trial.setting.persistence == Persistence::Snapshots {
        trial.insist(REPLICA, "SAVE")?;
    }
    trial.promise(vec![diverged_key()], Promise::Nothing);
    Ok(())
}

fn run(trial: &mut Trial) -> Done {
    trial.nodes[REPLICA].call("CONFIG SET replica-read-only yes")?;
    trial.wait("the replica to heal", |trial| {
        let replica = &trial.nodes[REPLICA];
        replica.info("replication", "replica_mismatch") == "healed"
            && !replica.path("nodes.conf.mismatch").exists()
    })
}

/// All nodes agree again, and the key is on them or in quarantine, unless the crash took its only copy.
fn finish(trial: &mut Trial) -> Done {
    let mut is_present = false;
    trial.wait("the nodes to agree", |trial| {
        let states = Vec::from_iter(trial.nodes.iter().map(|host| {
            let found = keys::find(&mut host.client().ok()?, &[diverged_key()]).ok()?;
            (host.info("replication", "replica_mismatch") != "key-counts").then_some(found[0])
        }));
        is_present = states[0] == Some(true);
        states.iter().all(|&state| state == Some(is_present))
    })?;
    let was_only_in_memory = trial.setting.persistence != Persistence::Snapshots
        && trial.crashed.contains(&REPLICA)
        && !trial.has_succeeded;
    if is_present || is_quarantined(&trial.nodes[REPLICA])? || was_only_in_memory {
        return Ok(());
    }
    Err("the replica's key is in no quarantine file".to_owned())
}
