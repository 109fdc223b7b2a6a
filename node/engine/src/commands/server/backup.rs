//! BACKUP, as in Redis 8.10, and BACKUP LOCK and REPLAY.
//!
//! START takes a snapshot, later writes are appended to an incremental AOF file (`Stage::Incrementing`), and SEAL makes
//! the files final.

use std::fs;

use almandine_catalog::{CommandError, Flags, Group};

use super::persistence::{submit, submit_and_wait};
use crate::clients::restore::Scope;
use crate::commands::help;
use crate::commands::settings::rights;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::node::effects::PersistenceRequest;
use crate::node::file_locks::DataFile;
use crate::node::persistence::{Backup, Stage};
use crate::scripting::Compound;

fn start(call: &mut NodeCall<'_>) -> CommandResult {
    let dir = &call.params.backupdirname;
    let mut state = call.services.persistence().lock();
    if state.backup.stage == Stage::Sealed {
        return Err(CommandError::new(
            "ERR A sealed backup exists, CLEANUP it first",
        ));
    }
    if state.backup.is_in_progress() {
        return Err(CommandError::new(
            "ERR A backup is already in progress, ABORT it first",
        ));
    }
    if fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) {
        return Err(CommandError::text(format!(
            "ERR Backup directory {dir} is not empty, CLEANUP it first"
        )));
    }
    lock_directory(call)?;
    state.backup = Backup {
        stage: Stage::Pending,
        started_s: call.now_ms / 1000,
        ..Backup::default()
    };
    drop(state);
    submit(call, PersistenceRequest::StartBackup);
    call.reply.ok();
    Ok(())
}

fn seal(call: &mut NodeCall<'_>) -> CommandResult {
    let mut state = call.services.persistence().lock();
    if state.backup.stage != Stage::Incrementing {
        return Err(CommandError::new(
            "ERR No backup ready to seal (must be in the incrementing state)",
        ));
    }
    state.backup.stage = Stage::Sealing;
    drop(state);
    let client = call.session.id();
    run_operation(call, PersistenceRequest::SealBackup { client })
}

fn abort(call: &mut NodeCall<'_>) -> CommandResult {
    let mut state = call.services.persistence().lock();
    if !state.backup.is_in_progress() {
        return Err(CommandError::new("ERR No backup in progress"));
    }
    state.backup.fail("aborted by user");
    drop(state);
    remove(call)
}

fn cleanup(call: &mut NodeCall<'_>) -> CommandResult {
    let mut state = call.services.persistence().lock();
    if state.backup.is_in_progress() {
        return Err(CommandError::new("ERR Backup is in progress"));
    }
    lock_directory(call)?;
    state.backup = Backup::default();
    drop(state);
    remove(call)
}

/// Locks the backup directory until the backup's files are removed.
fn lock_directory(call: &NodeCall<'_>) -> CommandResult {
    // A node embedded in a test or tool has no handler for background I/O, so it writes no files.
    if !call.services.effects().has_handler() {
        return Ok(());
    }
    let locks = call.services.file_locks();
    let locked = locks.acquire(DataFile::Backup, call.params);
    locked.map_err(|error| CommandError::text(format!("ERR {error}")))
}

fn remove(call: &mut NodeCall<'_>) -> CommandResult {
    let client = call.session.id();
    run_operation(call, PersistenceRequest::RemoveBackup { client })
}

/// Submits a file operation and replies when it completes, or immediately inside a transaction.
fn run_operation(call: &mut NodeCall<'_>, request: PersistenceRequest) -> CommandResult {
    if !call.in_exec {
        return submit_and_wait(call, request);
    }
    submit(call, request);
    call.reply.ok();
    Ok(())
}

/// Does nothing if the client holds a lock already.
fn acquire(call: &mut NodeCall<'_>, scope: Scope) -> CommandResult {
    if call.role.is_replica() {
        return Err(CommandError::READ_ONLY);
    }
    if call.session.restore.is_none() {
        // `+@write` includes BACKUP REPLAY, but must not be enough to lock out all other clients.
        rights::require(call, &["backup|start"])?;
        call.session.restore = Some(call.registries.restore.acquire(scope)?);
    }
    Ok(())
}

fn lock(call: &mut NodeCall<'_>) -> CommandResult {
    if call.session.restore.is_some() {
        return Err(CommandError::new("ERR This client holds a lock already"));
    }
    acquire(call, Scope::Database(call.db))?;
    call.reply.ok();
    Ok(())
}

fn replay(call: &mut NodeCall<'_>) -> CommandResult {
    acquire(call, Scope::All)?;
    if call.args.len() > 2 {
        *call.compound = Some(Compound::Recorded);
    } else {
        call.reply.ok();
    }
    Ok(())
}

fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let files = call.services.persistence().lock().backup.files.clone();
    call.reply.array(files.len());
    for file in files {
        call.reply.bulk(file.as_os_str().as_encoded_bytes());
    }
    Ok(())
}

fn status(call: &mut NodeCall<'_>) -> CommandResult {
    let backup = call.services.persistence().lock().backup.clone();
    let reply = &mut call.reply;
    reply.map(4);
    for (name, text) in [("state", backup.stage.name()), ("error", &backup.error)] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    for (name, time) in [
        ("start_time", backup.started_s),
        ("end_time", backup.ended_s),
    ] {
        reply.bulk(name.as_bytes());
        reply.integer(time);
    }
    Ok(())
}

const MUTATION: Command = Command {
    arity: 2,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "8.10.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

const QUERY: Command = Command {
    flags: Flags::ADMIN.union(Flags::STALE),
    ..MUTATION
};

pub(super) const BACKUP: Command = Command {
    name: "backup",
    arity: 2,
    group: Group::Server,
    since: "8.10.0",
    summary: "Groups the subcommands that create point-in-time backups.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "backup|abort",
            summary: "Cancels the backup in progress.",
            run: Run::Node(abort),
            ..MUTATION
        },
        Command {
            name: "backup|cleanup",
            summary: "Removes the files of the backup.",
            run: Run::Node(cleanup),
            ..MUTATION
        },
        Command {
            name: "backup|help",
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..MUTATION
        },
        Command {
            name: "backup|list",
            summary: "Lists the backup files that are complete and immutable.",
            run: Run::Node(list),
            ..QUERY
        },
        Command {
            name: "backup|lock",
            flags: MUTATION.flags.union(Flags::NO_MULTI),
            summary: "Reserves the selected database for BACKUP REPLAY. Sent by almandine restore.",
            run: Run::Node(lock),
            ..MUTATION
        },
        Command {
            name: "backup|replay",
            arity: -2,
            flags: MUTATION
                .flags
                .union(Flags::WRITE)
                .union(Flags::DENYOOM)
                .union(Flags::NO_MULTI),
            summary: "Applies a recorded write. Sent by almandine restore.",
            complexity: "That of the command.",
            args: "[request=(command [arg...])]",
            run: Run::Node(replay),
            ..MUTATION
        },
        Command {
            name: "backup|seal",
            summary: "Completes the backup with the dataset as of now.",
            run: Run::Node(seal),
            ..MUTATION
        },
        Command {
            name: "backup|start",
            summary: "Starts a backup by taking a snapshot.",
            run: Run::Node(start),
            ..MUTATION
        },
        Command {
            name: "backup|status",
            summary: "Returns the state of the backup.",
            run: Run::Node(status),
            ..QUERY
        },
    ]),
    ..Command::DEFAULTS
};
