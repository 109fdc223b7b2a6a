//! An application on the endpoint of a witness. While that node runs, durable mode must hide every fault from it.
//!
//! Where durable mode promises every acknowledged write, an application also runs on the endpoint of a witness, in the
//! schedules and in the operations `endpoint-*`. It is the one of `almandine drill --endpoint`. It must get no wrong
//! reply. It may get an error only while the witness itself is down, a disk is full or fails, or a node exceeds
//! `maxmemory`. `UNCERTAIN` for a write in doubt is excused only if a primary that has loaded a snapshot reports that
//! its receipts start after that client's batch. After an excused error a new application takes over.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_cluster::slot::Slot;
use almandine_probe::{Application, Failure};
use almandine_tests::resp::info_field;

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
    /// Each with its CLIENT ID.
    clients: Vec<(i64, JoinHandle<Result<(), Failure>>)>,
    /// The number of earlier applications, each with its own keys.
    generation: usize,
    /// Set from when the witness crashes, a disk is full or fails, or a node exceeds `maxmemory`, until [`resume`]. It
    /// excuses neither a wrong reply nor UNCERTAIN.
    pub(super) allows_errors: bool,
}

/// Adds the witness, and starts `clients` clients.
pub(super) fn start(trial: &mut Trial, clients: usize) -> Done {
    let witness = start_witness(trial, &[])?;
    trial.entry = Some(Entry::start(witness, clients, 0)?);
    Ok(())
}

pub(super) fn start_witness(trial: &mut Trial, args: &[&str]) -> Result<Host, String> {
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
    witness.add_args(args);
    witness.start();
    await_endpoint(trial, &witness)?;
    Ok(witness)
}

fn await_endpoint(trial: &mut Trial, witness: &Host) -> Done {
    trial.wait("the endpoint", |_| {
        let reply = witness.endpoint_client().map(|mut it| it.line("DBSIZE"));
        reply.is_ok_and(|reply| reply.is_ok_and(|reply| !reply.is_error()))
    })
}

impl Entry {
    fn start(witness: Host, clients: usize, generation: usize) -> Result<Entry, String> {
        let tag = |first: &String| {
            let slot = Slot::of(first.as_bytes());
            let mut tags = (0_u32..)
                .map(|it| it.to_string())
                .filter(|it| Slot::of(it.as_bytes()) == slot);
            tags.nth(generation).expect("every slot has many tags")
        };
        let application = Arc::new(Application::new(TAGS.iter().map(tag)));
        let start_client = |number| {
            let (application, mut client) = (application.clone(), witness.endpoint_client()?);
            let id = client.line("CLIENT ID").ok().and_then(|it| it.integer());
            let thread = thread::spawn(move || application.run(&mut client, number, PACE));
            Ok((id.ok_or("CLIENT ID has failed")?, thread))
        };
        let clients = (0..clients)
            .map(start_client)
            .collect::<Result<_, String>>()?;
        Ok(Entry {
            witness,
            application,
            clients,
            generation,
            allows_errors: false,
        })
    }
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

/// Whether a primary has found that its receipts start after the batch of `client` was sent, and has a reason for that:
/// it has loaded a snapshot, which holds none.
fn has_lost_receipt(client: i64) -> bool {
    let log = os::log();
    let report = format!("a forwarded write client={client} ");
    log.match_indices(&report).any(|(at, _)| {
        let start = log[..at].rfind('\n').map_or(0, |it| it + 1);
        let words = Vec::from_iter(log[start..].lines().take(1).flat_map(str::split_whitespace));
        let field = |name| {
            words
                .iter()
                .find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok())
        };
        let host = format!(" host {} ", words[2]);
        let mut earlier = log[..start].lines();
        field("receipts_from=") > field("sent_at=")
            && earlier.any(|line| line.contains(&host) && line.contains("Loading RDB"))
    })
}

/// After a fault that may have caused errors, checks the application and replaces it with one that may get none.
pub(super) fn resume(trial: &mut Trial) -> Done {
    let is_disturbed = |it: &Entry| it.allows_errors || it.application.is_stopped();
    let Some(clients) = trial
        .entry
        .as_ref()
        .filter(|it| is_disturbed(it))
        .map(|it| it.clients.len())
    else {
        return Ok(());
    };
    conclude(trial)?;
    let Entry {
        witness,
        generation,
        ..
    } = trial.entry.take().ok_or("no entry node")?;
    await_endpoint(trial, &witness)?;
    await_disk_retries(trial)?;
    trial.entry = Some(Entry::start(witness, clients, generation + 1)?);
    Ok(())
}

/// A failed snapshot or append outlasts the fault of the disk: as in Redis, writes get MISCONF until the next attempt
/// succeeds. During a backup, every node has an AOF.
fn await_disk_retries(trial: &mut Trial) -> Done {
    let retries_snapshots = trial.setting.persistence == Persistence::Snapshots;
    let has_recovered = |host: &Host| {
        let info = host.text("INFO persistence");
        let has_saved = info_field(&info, "rdb_last_bgsave_status") == Some("ok");
        let cannot_append = info_field(&info, "aof_last_write_status") == Some("err");
        (has_saved || !retries_snapshots) && !cannot_append
    };
    trial.wait("the failed writes to disk to be repeated", |trial| {
        trial.nodes.iter().all(has_recovered)
    })
}

/// Checks that the application continues, and then stops it and checks its keys.
pub(super) fn finish(trial: &mut Trial) -> Done {
    resume(trial)?;
    await_operations(trial, OPERATIONS / 2)?;
    conclude(trial)
}

fn conclude(trial: &mut Trial) -> Done {
    let entry = trial.entry.as_mut().ok_or("no entry node")?;
    entry.application.stop();
    for (id, client) in entry.clients.drain(..) {
        // A write to several shards that one of them refuses for lack of space or memory is in no doubt.
        let refusals = ["the others: MISCONF", "the others: OOM"];
        let is_in_doubt =
            |it: &str| it.contains("UNCERTAIN") && !refusals.iter().any(|text| it.contains(text));
        let is_excused = |reason: &str| match is_in_doubt(reason) {
            true => has_lost_receipt(id),
            false => entry.allows_errors,
        };
        match client.join().expect("a client does not panic") {
            Err(Failure::Error(reason)) if is_excused(&reason) => {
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
