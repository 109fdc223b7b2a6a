//! The table of operations, and those that concern one shard.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::host::Host;
use super::keys::{self, Key, Promise};
use super::trial::{Done, Mode, OTHER_DB, Persistence, Setting, Trial};
use super::tripwire;
use super::tripwire::Fault;
use super::{
    addresses, clocks, databases, endpoint, eviction, healing, releases, reshapes, search,
};
use crate::os;
use almandine_storage::formats::aof::unpadded_length;
use almandine_storage::formats::disk::RealDisk;
use almandine_tests::golden::{self, Release};

pub(super) struct Operation {
    pub(super) name: &'static str,
    pub(super) applies: fn(Setting) -> bool,
    /// Starts the nodes and stores the keys. Its steps are not crash points.
    pub(super) prepare: fn(&mut Trial) -> Done,
    /// Returns when the operation is complete, or with an error after the crash.
    pub(super) run: fn(&mut Trial) -> Done,
    /// After the restart: what an operator would do to complete the operation, and its particular checks.
    pub(super) finish: fn(&mut Trial) -> Done,
}

/// An operation on a shard that has the saved keys and a writer.
const fn on_shard(
    name: &'static str,
    applies: fn(Setting) -> bool,
    run: fn(&mut Trial) -> Done,
) -> Operation {
    Operation {
        name,
        applies,
        prepare: start_with_writer,
        run,
        finish: |_| Ok(()),
    }
}

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        prepare: prepare_enable_aof,
        ..on_shard("enable-aof", always, enable_aof)
    },
    on_shard("rewrite-aof", has_aof, rewrite_aof),
    Operation {
        prepare: prepare_load,
        ..on_shard("load", has_files, start_first_node)
    },
    Operation {
        prepare: prepare_import,
        ..on_shard("import-snapshot", has_snapshots, start_first_node)
    },
    on_shard("snapshot", always, |it| it.nodes[0].call("SAVE").map(drop)),
    Operation {
        prepare: Trial::start_shard,
        finish: check_flush,
        ..on_shard("flushall", always, flush)
    },
    Operation {
        prepare: prepare_full_resync,
        ..on_shard("full-resync", is_replicated, full_resync)
    },
    on_shard("partial-resync", is_replicated, partial_resync),
    Operation {
        prepare: diverge,
        finish: check_quarantine,
        ..on_shard("quarantine", is_replicated, rejoin)
    },
    healing::HEALING,
    on_shard("promotion", is_replicated, promote),
    on_shard("switchover", is_replicated, |it| it.switch_over(1)),
    Operation {
        finish: check_backup,
        ..on_shard("backup", always, back_up)
    },
    on_shard(
        "sealed-backup",
        |it| it.mode == Mode::Standalone,
        seal_backup,
    ),
    Operation {
        prepare: prepare_restore,
        finish: finish_restore,
        ..on_shard("restore", always, restore)
    },
    Operation {
        prepare: prepare_upgrade,
        finish: check_upgrade,
        ..on_shard("upgrade", |it| has_aof(it) && is_replicated(it), upgrade)
    },
    releases::ROLLING_GROUP,
    releases::ROLLING_CLUSTER,
    reshapes::PAIR_SWITCHOVER,
    reshapes::MIGRATION,
    reshapes::KEY_MIGRATION,
    databases::KIND_CHANGE,
    reshapes::SCALE_OUT,
    reshapes::SCALE_IN,
    reshapes::DRAIN,
    reshapes::RELOCATION,
    reshapes::EMPTY_SPARE,
    addresses::ADDRESS_CHANGE,
    eviction::EVICTION,
    eviction::WITHOUT_LEASE,
    clocks::JUMPS,
    search::DROP_INDEX,
    endpoint::REQUESTS,
    endpoint::SWITCHOVER,
    endpoint::RESHARD,
];

fn always(_: Setting) -> bool {
    true
}

pub(super) fn has_aof(setting: Setting) -> bool {
    setting.persistence == Persistence::Aof
}

fn has_snapshots(setting: Setting) -> bool {
    setting.persistence == Persistence::Snapshots
}

pub(super) fn has_files(setting: Setting) -> bool {
    setting.persistence != Persistence::None
}

pub(super) fn is_replicated(setting: Setting) -> bool {
    setting.mode != Mode::Standalone
}

pub(super) fn start_with_writer(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    trial.start_writer();
    Ok(())
}

/// With an AOF, turns it off and saves later keys in a snapshot, so that the files on disk disagree.
fn prepare_enable_aof(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    if has_aof(trial.setting) {
        trial.nodes[0].call("CONFIG SET appendonly no")?;
        trial.wait("the AOF to close", |it| {
            it.nodes[0]
                .info("persistence", "aof_current_size")
                .is_empty()
        })?;
        let later = trial.keys("later", 6);
        trial.store(&later)?;
        trial.promise(later, Promise::Present);
        trial.settle()?;
        (1..trial.nodes.len()).try_for_each(|node| trial.fsync_aof(node))?;
        trial.insist(0, "SAVE")?;
        trial.keeps_acknowledged &= is_replicated(trial.setting);
    }
    trial.nodes[0].add_args(&["--appendonly", "yes"]);
    trial.start_writer();
    Ok(())
}

fn enable_aof(trial: &mut Trial) -> Done {
    await_rewrite(trial, "CONFIG SET appendonly yes")
}

fn rewrite_aof(trial: &mut Trial) -> Done {
    await_rewrite(trial, "BGREWRITEAOF")
}

fn await_rewrite(trial: &mut Trial, command: &str) -> Done {
    let field = |it: &Trial, name| it.nodes[0].info("persistence", name);
    let before = field(trial, "aof_rewrites");
    trial.nodes[0].call(command)?;
    trial.wait("the rewrite", |it| {
        let count = field(it, "aof_rewrites");
        !count.is_empty() && count != before && field(it, "aof_rewrite_in_progress") == "0"
    })
}

/// Kills the primary. An AOF is left with a partial command.
fn prepare_load(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    if has_aof(trial.setting) {
        rewrite_aof(trial)?;
    }
    trial.nodes[0].kill();
    if has_aof(trial.setting) {
        let manifest =
            fs::read_to_string(trial.nodes[0].path("appendonlydir/appendonly.aof.manifest"));
        let manifest = manifest.map_err(|error| error.to_string())?;
        let last = manifest
            .split(' ')
            .rfind(|it| it.ends_with(".incr.aof"))
            .ok_or("no increment")?;
        let path = trial.nodes[0].path("appendonlydir").join(last);
        let torn = unpadded_length(&RealDisk, &path).and_then(|end| {
            let file = File::options().write(true).open(&path)?;
            file.write_all_at(b"*3\r\n$3\r\nSET\r\n$1", end)
        });
        torn.map_err(|error| error.to_string())?;
    }
    if is_replicated(trial.setting) {
        trial.settle()?;
    }
    trial.start_writer();
    Ok(())
}

fn prepare_import(trial: &mut Trial) -> Done {
    prepare_load(trial)?;
    trial.nodes[0].add_args(&["--appendonly", "yes"]);
    Ok(())
}

fn start_first_node(trial: &mut Trial) -> Done {
    trial.nodes[0].start();
    trial.settle()
}

fn flush(trial: &mut Trial) -> Done {
    trial.nodes[0].call("FLUSHALL")?;
    trial.has_succeeded = true;
    trial.settle()
}

/// FLUSHALL removes all keys or none, and all once it is acknowledged.
fn check_flush(trial: &mut Trial) -> Done {
    let setting = trial.setting;
    // With save points the primary writes an empty snapshot before it replies.
    let is_durable = setting.keeps_acknowledged(trial.fault)
        || (has_snapshots(setting) && trial.fault != Fault::Kill);
    let primary = trial.settled_shards()?[0].nodes[0];
    let is_empty = !trial.nodes[primary].text("INFO keyspace").contains("keys=");
    if is_empty || (trial.has_succeeded && is_durable) {
        trial
            .promises
            .iter_mut()
            .for_each(|(_, promise)| *promise = Promise::Absent);
    }
    Ok(())
}

/// Stops a replica, and writes until neither the primary's backlog nor its AOF reaches back to that replica's offset.
fn prepare_full_resync(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    trial.nodes[1].kill();
    trial.nodes[0].call("CONFIG SET repl-backlog-size 16kb")?;
    trial.settle()?;
    let later = trial.keys("later", 2000);
    trial.store(&later)?;
    trial.promise(
        later,
        Promise::Present.or_nothing(trial.setting.keeps_saved(trial.fault)),
    );
    trial.save(trial.setting.persistence)?;
    if has_aof(trial.setting) {
        // The files of the previous rewrite are kept for an absent replica.
        (0..2).try_for_each(|_| rewrite_aof(trial))?;
    }
    trial.start_writer();
    Ok(())
}

fn full_resync(trial: &mut Trial) -> Done {
    await_syncs(trial, "sync_full", |trial| {
        trial.nodes[1].start();
        Ok(())
    })?;
    trial.wait("the replica to save", |it| {
        it.nodes[1].info("persistence", "rdb_bgsave_in_progress") == "0"
    })
}

fn partial_resync(trial: &mut Trial) -> Done {
    await_syncs(trial, "sync_partial_ok", |it| {
        it.nodes[0].call("CLIENT KILL TYPE replica").map(drop)
    })
}

fn await_syncs(trial: &mut Trial, counter: &str, cause: fn(&mut Trial) -> Done) -> Done {
    let before = trial.nodes[0].info("stats", counter);
    cause(trial)?;
    trial.wait(counter, |it| it.nodes[0].info("stats", counter) != before)?;
    trial.settle()
}

pub(super) fn diverged_key() -> Key {
    Key::new("diverged", 0, OTHER_DB)
}

/// Gives the primary a write that no replica receives, and freezes it until it has been replaced.
fn diverge(trial: &mut Trial) -> Done {
    trial.start_shard()?;
    // The stream selects the database here, so the diverging write follows no further SELECT.
    let before = vec![Key::new("before", 0, OTHER_DB)];
    trial.store(&before)?;
    trial.promise(before, Promise::Nothing);
    trial.settle()?;
    os::isolate(trial.nodes[0].id);
    let offset = |trial: &Trial| trial.nodes[0].info("replication", "master_repl_offset");
    let before = offset(trial);
    let mut client = trial.nodes[0].client()?;
    client
        .line(&format!("SELECT {OTHER_DB}"))
        .map_err(|error| error.to_string())?;
    // In durable mode there is no reply.
    client
        .send(&diverged_key().write())
        .map_err(|error| error.to_string())?;
    trial.wait("the write", |it| offset(it) != before)?;
    match trial.setting.persistence {
        Persistence::None => {}
        Persistence::Snapshots => {
            let saves = |it: &Trial| it.nodes[0].info("persistence", "rdb_saves");
            let before = saves(trial);
            trial.nodes[0].call("BGSAVE")?;
            trial.wait("the snapshot", |it| {
                saves(it) != before
                    && it.nodes[0].info("persistence", "rdb_bgsave_in_progress") == "0"
            })?;
        }
        Persistence::Aof => trial.fsync_aof(0)?,
    }
    os::freeze(trial.nodes[0].id);
    trial.wait("a failover", |it| {
        (1..3).any(|node| it.nodes[node].info("replication", "connected_slaves") == "1")
    })?;
    client.timeout(Duration::from_millis(1));
    let is_acknowledged = client.receive().is_ok_and(|reply| !reply.is_error());
    let must_survive = is_acknowledged && trial.setting.mode == Mode::Durable;
    trial.promise(
        vec![diverged_key()],
        if must_survive {
            Promise::Present
        } else {
            Promise::Absent
        },
    );
    trial.start_writer();
    Ok(())
}

fn rejoin(trial: &mut Trial) -> Done {
    os::reconnect(trial.nodes[0].id);
    os::thaw(trial.nodes[0].id);
    trial.settle()
}

/// Uses a node's quarantine files as the manual says. Returns whether they bring back the diverged key, in its database.
pub(super) fn is_quarantined(host: &Host) -> Result<bool, String> {
    let key = diverged_key();
    let elsewhere = Key {
        db: 0,
        ..key.clone()
    };
    let promises = [
        (key.clone(), Promise::Nothing),
        (elsewhere, Promise::Absent),
    ];
    let mut is_found = false;
    for entry in fs::read_dir(host.path("quarantine"))
        .into_iter()
        .flatten()
        .flatten()
    {
        let path = entry.path();
        let node = Host::for_node("scratch");
        match path.extension().and_then(|it| it.to_str()) {
            Some("rdb") => {
                fs::copy(&path, node.path("dump.rdb")).map_err(|error| error.to_string())?;
                node.start_and_connect()?;
            }
            Some("resp") => {
                let bytes = fs::read(&path).map_err(|error| error.to_string())?;
                let mut client = node.start_and_connect()?;
                client
                    .send_raw(&[&bytes, &b"QUIT\r\n"[..]].concat())
                    .map_err(|error| error.to_string())?;
                let replies = client.until_closed().map_err(|error| error.to_string())?;
                if let Some(error) = replies.iter().find(|it| it.is_error()) {
                    return Err(format!("replaying {} fails: {error:?}", path.display()));
                }
            }
            _ => continue,
        }
        let found = keys::check(&mut node.client()?, &promises);
        is_found |=
            found.map_err(|error| format!("after replaying the quarantine file, {error}"))?[0];
    }
    Ok(is_found)
}

fn check_quarantine(trial: &mut Trial) -> Done {
    let key = diverged_key();
    let mut is_found = is_quarantined(&trial.nodes[0])?;
    // If the former primary has the latest snapshot when all nodes restart, its write is part of the dataset again.
    let primary = trial.settled_shards()?[0].nodes[0];
    if primary == 0 && has_snapshots(trial.setting) {
        trial.promises.retain(|(it, _)| it.name != key.name);
        is_found |= keys::find(&mut trial.nodes[0].client()?, &[key])?[0];
    }
    if is_found || (!has_files(trial.setting) && trial.crashed.contains(&0)) {
        return Ok(());
    }
    Err("the unreplicated write is in no quarantine file".to_owned())
}

fn promote(trial: &mut Trial) -> Done {
    trial.nodes[0].kill();
    trial.settle()
}

pub(super) fn run_tool(trial: &mut Trial, args: &[&str], port: u16) -> Done {
    start_tool(trial, args, port);
    await_tool(trial)
}

pub(super) fn start_tool(trial: &mut Trial, args: &[&str], port: u16) {
    trial.tool.args.clear();
    trial.tool.add_args(args);
    trial.tool.add_args(&["--node", &port.to_string()]);
    trial.tool.start();
}

fn await_tool(trial: &mut Trial) -> Done {
    trial.wait("the tool to exit", |it| {
        !it.tool.is_started() || it.tool.exit_code().is_some()
    })?;
    match trial.tool.exit_code() {
        Some(0) => Ok(()),
        status => Err(format!(
            "almandine {} has failed: {status:?}",
            trial.tool.args[0]
        )),
    }
}

fn back_up(trial: &mut Trial) -> Done {
    run_tool(trial, &["backup", "backup"], trial.nodes[0].port)
}

/// A backup that has reported success, or that has a manifest, restores every key.
fn check_backup(trial: &mut Trial) -> Done {
    let has_succeeded = trial.has_succeeded || await_tool(trial).is_ok();
    if !has_succeeded && !trial.tool.path("backup/manifest.json").exists() {
        return Ok(());
    }
    let node = Host::for_node("scratch");
    node.start_and_connect()?;
    run_tool(trial, &["restore", "backup"], node.address().port())?;
    let saved = trial
        .promises
        .iter()
        .filter(|(key, _)| !key.name.contains("live"));
    let checked = keys::check(&mut node.client()?, &saved.cloned().collect::<Vec<_>>());
    checked
        .map(drop)
        .map_err(|error| format!("in the backup, {error}"))
}

fn seal_backup(trial: &mut Trial) -> Done {
    trial.nodes[0].call("BACKUP START")?;
    trial.insist(0, "BACKUP SEAL")?;
    trial.insist(0, "BACKUP CLEANUP")
}

fn prepare_restore(trial: &mut Trial) -> Done {
    let restored = trial.keys("restored", 6);
    let source = Host::for_node("scratch");
    keys::for_each(&mut source.start_and_connect()?, &restored, Key::write)?;
    run_tool(trial, &["backup", "backup"], source.port)?;
    source.kill();
    trial.start_shard()
}

fn restore(trial: &mut Trial) -> Done {
    run_tool(
        trial,
        &["restore", "backup", "--replace"],
        trial.nodes[0].port,
    )
}

/// A restore that has reported success is as durable as the saved keys. Any other is repeated.
fn finish_restore(trial: &mut Trial) -> Done {
    let is_promised = !trial.has_succeeded || trial.setting.keeps_saved(trial.fault);
    if !trial.has_succeeded && await_tool(trial).is_err() {
        restore(trial)?;
    }
    // A node without files may have restarted empty between two of the tool's requests.
    let is_promised =
        is_promised && (trial.setting.keeps_saved(trial.fault) || trial.fault != Fault::Kill);
    trial.promise(
        trial.keys("restored", 6),
        Promise::Present.or_nothing(is_promised),
    );
    Ok(())
}

/// The oldest release with groups.
fn old_release() -> Release {
    os::outside(|| Release::open("0.1.0-24e64f3"))
}

/// Gives the nodes the directories that an old group left after `kill -9`.
fn prepare_upgrade(trial: &mut Trial) -> Done {
    let release = old_release();
    for (number, role) in ["other replica", "primary", "other replica"]
        .into_iter()
        .enumerate()
    {
        let node = trial.add(role, &["--replication-group", "golden"]);
        let host = &trial.nodes[node];
        golden::write_tree(
            &host.path(""),
            &release.files(&format!("group-killed/{number}")),
        );
        os::write_back(host.id, "");
    }
    trial.set_seeds(3);
    tripwire::lock().counts_store_opening = true;
    Ok(())
}

fn upgrade(trial: &mut Trial) -> Done {
    trial.nodes.iter().for_each(Host::start);
    trial.settle()
}

fn check_upgrade(trial: &mut Trial) -> Done {
    let expected = old_release().expected("group-killed").expect("a group");
    for (host, expected) in trial.nodes.iter().zip(&expected.nodes) {
        let id = host.info("replication", "group_node_id");
        if Some(&id) != expected.id.as_ref() {
            return Err(format!(
                "the node on port {} has lost its identity",
                host.port
            ));
        }
        for (command, reply) in &expected.reads {
            let found = golden::flatten(host.call(command)?);
            if found != *reply {
                return Err(format!("{command} returns {found} on port {}", host.port));
            }
        }
    }
    Ok(())
}
