//! BACKUP, as in Redis 8.10.

use std::fs;

use almandine_catalog::{Fault, Flags, Group};

use super::saves::{order, wait_for};
use crate::commands::help::help;
use crate::commands::{Call, Command, Outcome, Run};
use crate::node::file_locks::DataFile;
use crate::node::orders::FileOrder;
use crate::node::saving::{Backup, Stage};

fn start(call: &mut Call<'_>) -> Outcome {
    let dir = &call.params.backupdirname;
    let mut state = call.services.saving().lock();
    if state.backup.stage == Stage::Sealed {
        return Err(Fault::new("ERR A sealed backup exists, CLEANUP it first"));
    }
    if state.backup.is_under_way() {
        return Err(Fault::new(
            "ERR A backup is already in progress, ABORT it first",
        ));
    }
    if fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) {
        return Err(Fault::text(format!(
            "ERR Backup directory {dir} is not empty, CLEANUP it first"
        )));
    }
    lock_directory(call)?;
    state.backup = Backup {
        stage: Stage::Pending,
        began_s: call.now_ms / 1000,
        ..Backup::default()
    };
    drop(state);
    order(call, FileOrder::BeginBackup);
    call.reply.ok();
    Ok(())
}

fn seal(call: &mut Call<'_>) -> Outcome {
    let mut state = call.services.saving().lock();
    if state.backup.stage != Stage::Incrementing {
        return Err(Fault::new(
            "ERR No backup ready to seal (must be in the incrementing state)",
        ));
    }
    state.backup.stage = Stage::Sealing;
    drop(state);
    let client = call.session.id();
    carry_out(call, FileOrder::SealBackup { client })
}

fn abort(call: &mut Call<'_>) -> Outcome {
    let mut state = call.services.saving().lock();
    if !state.backup.is_under_way() {
        return Err(Fault::new("ERR No backup in progress"));
    }
    state.backup.fail("aborted by user");
    drop(state);
    remove(call)
}

fn cleanup(call: &mut Call<'_>) -> Outcome {
    let mut state = call.services.saving().lock();
    if state.backup.is_under_way() {
        return Err(Fault::new("ERR Backup is in progress"));
    }
    lock_directory(call)?;
    state.backup = Backup::default();
    drop(state);
    remove(call)
}

/// Locks the backup directory until the backup's files are removed.
fn lock_directory(call: &Call<'_>) -> Outcome {
    // A node without actors writes no files.
    if !call.services.orders().are_carried_out() {
        return Ok(());
    }
    let locks = call.services.file_locks();
    let locked = locks.acquire(DataFile::Backup, call.params);
    locked.map_err(|error| Fault::text(format!("ERR {error}")))
}

fn remove(call: &mut Call<'_>) -> Outcome {
    let client = call.session.id();
    carry_out(call, FileOrder::RemoveBackup { client })
}

/// Submits a file operation and replies when it completes, or immediately inside a transaction.
fn carry_out(call: &mut Call<'_>, what: FileOrder) -> Outcome {
    if !call.in_exec {
        return wait_for(call, what);
    }
    order(call, what);
    call.reply.ok();
    Ok(())
}

fn list(call: &mut Call<'_>) -> Outcome {
    let files = call.services.saving().lock().backup.files.clone();
    call.reply.array(files.len());
    for file in files {
        call.reply.bulk(file.as_os_str().as_encoded_bytes());
    }
    Ok(())
}

fn status(call: &mut Call<'_>) -> Outcome {
    let backup = call.services.saving().lock().backup.clone();
    let reply = &mut call.reply;
    reply.map(4);
    for (name, text) in [("state", backup.stage.name()), ("error", &backup.error)] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    for (name, time) in [("start_time", backup.began_s), ("end_time", backup.ended_s)] {
        reply.bulk(name.as_bytes());
        reply.integer(time);
    }
    Ok(())
}

fn backup_help(call: &mut Call<'_>) -> Outcome {
    help(
        &mut call.reply,
        "BACKUP",
        &[
            (
                "START",
                &["Start a new backup into the configured 'backupdirname'."],
            ),
            (
                "SEAL",
                &["Freeze the current backup (BASE + INCR + manifest)."],
            ),
            ("ABORT", &["Cancel a backup that has not been sealed yet."]),
            (
                "CLEANUP",
                &["Remove a sealed backup's files and return to idle."],
            ),
            ("STATUS", &["Report the current backup state."]),
            ("LIST", &["List the immutable files pinned so far."]),
            ("HELP", &["Return this help."]),
        ],
    );
    Ok(())
}

const CHANGE: Command = Command {
    arity: 2,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "8.10.0",
    complexity: "O(1)",
    ..Command::PLAIN
};

const LOOK: Command = Command {
    flags: Flags::ADMIN.union(Flags::STALE),
    ..CHANGE
};

pub(super) const BACKUP: Command = Command {
    name: "backup",
    arity: 2,
    group: Group::Server,
    since: "8.10.0",
    summary: "Keeps the data set of one moment in a directory.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "backup|abort",
            summary: "Gives the backup up.",
            run: Run::Node(abort),
            ..CHANGE
        },
        Command {
            name: "backup|cleanup",
            summary: "Removes the files of the backup.",
            run: Run::Node(cleanup),
            ..CHANGE
        },
        Command {
            name: "backup|help",
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Lists the subcommands.",
            run: Run::Node(backup_help),
            ..CHANGE
        },
        Command {
            name: "backup|list",
            summary: "Names the files that do not change any more.",
            run: Run::Node(list),
            ..LOOK
        },
        Command {
            name: "backup|seal",
            summary: "Ends the backup: it holds the data set of this moment.",
            run: Run::Node(seal),
            ..CHANGE
        },
        Command {
            name: "backup|start",
            summary: "Begins a backup with a snapshot.",
            run: Run::Node(start),
            ..CHANGE
        },
        Command {
            name: "backup|status",
            summary: "Tells how far the backup is.",
            run: Run::Node(status),
            ..LOOK
        },
    ]),
    ..Command::PLAIN
};
