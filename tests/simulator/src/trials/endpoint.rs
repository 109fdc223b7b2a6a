//! An application on the endpoint of a witness. While that node runs, durable mode must hide every fault from it.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_probe::{Application, Failure};

use super::host::Host;
use super::keys::TAGS;
use super::operations::Operation;
use super::reshapes::MIGRATION;
use super::trial::{Done, Mode, Persistence, Setting, Trial};
use crate::os;

const PACE: Duration = Duration::from_millis(20);
/// Enough for every kind of operation in a pipeline and alone.
const OPERATIONS: u64 = 24;

/// The primary or a replica dies at each step of forwarded writes.
pub(super) const REQUESTS: Operation = Operation {
    name: "endpoint-requests",
    applies: is_durable,
    prepare: |trial| {
        trial.start_shard()?;
        start(trial, 1)
    },
    run: |trial| await_operations(trial, OPERATIONS),
    finish,
};

pub(super) const SWITCHOVER: Operation = Operation {
    name: "endpoint-switchover",
    run: |trial| trial.switch_over(1),
    ..REQUESTS
};

pub(super) const RESHARD: Operation = Operation {
    name: "endpoint-migration",
    prepare: |trial| {
        (MIGRATION.prepare)(trial)?;
        trial.stop_writer();
        start(trial, 1)
    },
    run: MIGRATION.run,
    finish: |trial| {
        (MIGRATION.finish)(trial)?;
        finish(trial)
    },
    ..REQUESTS
};

/// Snapshots hold no receipts, and add no step to a request.
fn is_durable(setting: Setting) -> bool {
    setting.mode == Mode::Durable && setting.persistence != Persistence::Snapshots
}

/// The entry node and its clients.
pub(super) struct Entry {
    pub(super) witness: Host,
    application: Arc<Application>,
    clients: Vec<JoinHandle<Result<(), Failure>>>,
    /// Set when the witness crashes, or a disk is full or fails. A wrong reply is never allowed.
    pub(super) allows_errors: bool,
}

/// Adds the witness, and starts `clients` clients.
pub(super) fn start(trial: &mut Trial, clients: usize) -> Done {
    let mut witness = Host::for_node("other witness");
    let mode = match trial.is_cluster {
        true => ["--cluster-enabled", "yes"],
        false => ["--replication-group", "crashes"],
    };
    witness.add_args(&mode);
    witness.add_endpoint();
    let seed = trial.nodes[0].address().to_string();
    witness.add_args(&["--witness", "yes", "--cluster-seeds", &seed]);
    // A shard can be down for as long as a trial takes to repair it.
    witness.add_args(&["--endpoint-timeout", "50000"]);
    witness.start();
    trial.wait("the endpoint", |_| {
        let reply = witness.endpoint_client().map(|mut it| it.line("DBSIZE"));
        reply.is_ok_and(|reply| reply.is_ok_and(|reply| !reply.is_error()))
    })?;
    let tags = TAGS
        .iter()
        .map(|tag| tag.trim_matches(['{', '}']).to_owned());
    let application = Arc::new(Application::new(tags));
    let start_client = |number| {
        let (application, mut client) = (application.clone(), witness.endpoint_client()?);
        Ok(thread::spawn(move || {
            application.run(&mut client, number, PACE)
        }))
    };
    let clients = (0..clients)
        .map(start_client)
        .collect::<Result<_, String>>()?;
    trial.entry = Some(Entry {
        witness,
        application,
        clients,
        allows_errors: false,
    });
    Ok(())
}

fn await_operations(trial: &mut Trial, count: u64) -> Done {
    let application = trial
        .entry
        .as_ref()
        .ok_or("no entry node")?
        .application
        .clone();
    let wanted = application.operations() + count;
    trial.wait("the application", |_| {
        application.is_stopped() || application.operations() >= wanted
    })
}

/// A node that has loaded a new snapshot cannot tell whether a batch ran just before it.
fn has_lost_receipt(error: &str) -> bool {
    let log = os::log();
    let mut after_rewrite = log
        .split("Background append only file rewriting started")
        .skip(1);
    error.contains("UNCERTAIN The primary was lost")
        && (after_rewrite.any(|it| it.contains("Loading RDB"))
            || fails_over_again_to_snapshot(&log))
}

/// Whether a node took a full resync after one failover, and was promoted in the next. A request can span both.
fn fails_over_again_to_snapshot(log: &str) -> bool {
    let terms = Vec::from_iter(log.split(":  INFO Failover stage=serving"));
    terms[..terms.len() - 1].iter().skip(1).any(|term| {
        let promoted = term.rsplit(' ').next().unwrap_or_default();
        term.contains(&format!("host {promoted}:  INFO Full resync from master"))
    })
}

/// Checks that the application continues, and then stops it and checks its keys.
pub(super) fn finish(trial: &mut Trial) -> Done {
    await_operations(trial, OPERATIONS / 2)?;
    let entry = trial.entry.as_mut().ok_or("no entry node")?;
    entry.application.stop();
    for client in entry.clients.drain(..) {
        match client.join().expect("a client does not panic") {
            Err(Failure::Error(reason)) if entry.allows_errors || has_lost_receipt(&reason) => {
                os::note(entry.witness.id, &reason)
            }
            result => result.map_err(|failure| failure.to_string())?,
        }
    }
    if !trial.keeps_acknowledged {
        return Ok(());
    }
    let mut result = Ok(());
    let waited = trial.wait("the application's last read", |trial| {
        let Some(Entry {
            witness,
            application,
            ..
        }) = &trial.entry
        else {
            return false;
        };
        let client = witness.endpoint_client().map_err(Failure::Error);
        result = client.and_then(|mut client| application.verify(&mut client));
        !matches!(result, Err(Failure::Error(_)))
    });
    result.map_err(|failure| failure.to_string()).and(waited)
}
