//! DBSIZE, FLUSHALL, FLUSHDB and SWAPDB.

use std::sync::{Arc, mpsc};

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Acl, ArgNote, CommandError, Flags, Group, REDIS_VERSION};
use almandine_journal::journal::import::write_position;
use almandine_storage::Removed;
use almandine_storage::formats::rdb::RdbBuilder;

use crate::commands::cluster::migration::flush_beside_migrations;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::node::effects::{Effect, EffectSink, EmptySnapshot, PersistenceRequest};
use crate::node::replication_id;
use crate::registries::KeyChange;
use crate::registries::wait::Wait;

/// The databases that a flush empties.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// FLUSHALL.
    All,
    /// FLUSHDB. As in Redis, it leaves the snapshot file alone.
    Selected,
}

/// A guard that, when dropped, sends the reply to a client blocked in FLUSHALL or FLUSHDB.
struct DeferredReply {
    client: u64,
    effects: EffectSink,
}

impl Drop for DeferredReply {
    fn drop(&mut self) {
        let client = self.client;
        self.effects.emit(Effect::FlushDone { client });
    }
}

fn dbsize(call: &mut NodeCall<'_>) -> CommandResult {
    // Excludes keys that are hidden from clients while their slot moves between nodes.
    call.reply.length(call.dbs[call.db].tables.visible_len());
    Ok(())
}

fn flushall(call: &mut NodeCall<'_>) -> CommandResult {
    flush(call, Scope::All)
}

fn flushdb(call: &mut NodeCall<'_>) -> CommandResult {
    flush(call, Scope::Selected)
}

fn swapdb(call: &mut NodeCall<'_>) -> CommandResult {
    if call.services.mode().is_cluster() {
        return Err(CommandError::new(
            "ERR SWAPDB is not allowed in cluster mode",
        ));
    }
    let index = |i: usize, which: &str| {
        let bad = || CommandError::text(format!("ERR invalid {which} DB index"));
        let index = call.args.integer(i).map_err(|_| bad())?;
        i32::try_from(index).map_err(|_| bad())
    };
    let (first, second) = (index(1, "first")?, index(2, "second")?);
    let checked = |index: i32| {
        let index = usize::try_from(index).ok();
        index
            .filter(|index| *index < call.dbs.count())
            .ok_or(CommandError::DB_OUT_OF_RANGE)
    };
    let (first, second) = (checked(first)?, checked(second)?);
    if first != second {
        let (dbs, now_ms) = ([first, second], call.now_ms);
        let change = KeyChange::Swapped { dbs, now_ms };
        call.change_databases(&change, |it| it.dbs.swap(first, second));
    }
    call.changes.dirty += 1;
    call.reply.ok();
    Ok(())
}

/// Empties the databases in `scope`. As in Redis, watched keys are invalidated but no per-key events are sent.
fn flush(call: &mut NodeCall<'_>, scope: Scope) -> CommandResult {
    let is_lazy = match (call.args.len(), call.params.lazyfree_lazy_user_flush) {
        (1, by_default) => by_default,
        (2, _) if call.args.is(1, "async") => true,
        (2, _) if call.args.is(1, "sync") => false,
        _ => return Err(CommandError::SYNTAX),
    };
    if (call.session.forwarded.as_ref()).is_some_and(|it| it.drops_indexes) {
        return crate::commands::search::drop_all(call);
    }
    let beside_migrations = match scope {
        Scope::All => None,
        Scope::Selected => flush_beside_migrations(call),
    };
    let (removed, keys) = beside_migrations.unwrap_or_else(|| take_keys(call, scope));
    let effects = call.services.effects();
    let saves = scope == Scope::All && needs_snapshot(call);
    let waits_for_memory = !is_lazy && keys > 0;
    let blocks = (saves || waits_for_memory) && !call.in_exec && effects.has_handler();
    // Only this client waits, until the memory is free and the snapshot is on disk.
    let reply = blocks.then(|| {
        let (client, effects) = (call.session.id(), effects.clone());
        Arc::new(DeferredReply { client, effects })
    });
    if saves {
        save_empty_snapshot(call, reply.clone());
    } else if scope == Scope::All {
        effects.emit(Effect::Persistence(
            PersistenceRequest::CancelBackgroundSave,
        ));
    }
    let lazyfree = call.services.lazyfree();
    if is_lazy && keys > 0 {
        lazyfree.discard(removed, keys);
    } else if waits_for_memory && blocks {
        lazyfree.discard_then(removed, keys, move || drop(reply));
    } else {
        drop(removed);
    }
    if blocks {
        return call.wait(Wait::Completion);
    }
    call.reply.ok();
    Ok(())
}

/// Returns the contents of the databases in `scope`, and the number of their keys.
fn take_keys(call: &mut NodeCall<'_>, scope: Scope) -> (Vec<Removed>, u64) {
    let databases = match scope {
        Scope::All => 0..call.dbs.count(),
        Scope::Selected => call.db..call.db + 1,
    };
    let (mut removed, mut keys) = (Vec::new(), 0);
    call.change_databases(&KeyChange::Emptied(databases.clone()), |call| {
        for db in databases {
            let count = call.dbs[db].len() as u64;
            if count > 0 {
                keys += count;
                removed.push(call.dbs[db].take_all());
            }
        }
    });
    call.dbs.forget_dictionary_if_empty();
    // Propagated even if there was nothing to remove: a replica may hold more than we do.
    call.changes.dirty += keys + 1;
    (removed, keys)
}

/// Returns whether FLUSHALL must replace the RDB file. It must not during AOF replay.
fn needs_snapshot(call: &NodeCall<'_>) -> bool {
    !call.params.save.is_empty() && !call.services.persistence().is_loading()
}

/// Requests that the RDB file be replaced with an empty one before `reply` is sent.
fn save_empty_snapshot(call: &mut NodeCall<'_>, reply: Option<Arc<DeferredReply>>) {
    let target_family = call.params.rdb_target_family();
    let version = target_family.version_for(call.dbs.rdb_version());
    let mut file = RdbBuilder::new(version, call.params.rdb_checksum());
    file.aux("redis-ver", REDIS_VERSION);
    let journal = call.services.journal();
    if journal.is_enabled() {
        // The FLUSHALL gets its offset only at the end of the batch. One byte under a new replication ID stands for it:
        // the file then outranks every earlier snapshot of the shard, and no node can resume from it.
        let (mut history, offset) = (journal.history(), journal.offset());
        history.switch_id(replication_id(call.params, call.rng.bits()), offset);
        write_position(&mut file, &history, offset + 1, 0);
    }
    call.scripting
        .scripts
        .kept
        .all()
        .for_each(|it| file.script(it));
    file.search_indexes(&call.registries.search.encode());
    for code in call.scripting.functions.codes() {
        file.function(code);
    }
    let (sender, saved) = mpsc::channel::<()>();
    let snapshot = EmptySnapshot {
        file: file.finish(),
        changes: call.changes.total + call.changes.dirty,
        reply_guard: Box::new((reply, sender)),
    };
    call.services.effects().emit(Effect::SaveFlushed(snapshot));
    if call.in_exec {
        // A transaction or script cannot be suspended, so the command thread waits, as Redis does. This returns when
        // `sender` is dropped.
        let _ = saved.recv();
    }
}

pub(super) const DBSIZE: Command = Command {
    name: "dbsize",
    arity: 1,
    flags: Flags::FAST.union(Flags::READONLY),
    acl: Acl::KEYSPACE,
    group: Group::Server,
    since: "1.0.0",
    summary: "Counts the keys of the selected database.",
    complexity: "O(1)",
    tips: &["request_policy:all_shards", "response_policy:agg_sum"],
    run: Run::Node(dbsize),
    ..Command::DEFAULTS
};

pub(super) const FLUSHALL: Command = Command {
    name: "flushall",
    arity: -1,
    flags: Flags::WRITE,
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    databases: DatabaseSpec::All,
    group: Group::Server,
    since: "1.0.0",
    summary: "Deletes all keys in all databases.",
    complexity: "O(N) with N keys",
    args: "[flush-type=<ASYNC|SYNC>]",
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    notes: &[
        ArgNote::on("flush-type/async").since("4.0.0"),
        ArgNote::on("flush-type/sync").since("6.2.0"),
    ],
    run: Run::Node(flushall),
    ..Command::DEFAULTS
};

pub(super) const FLUSHDB: Command = Command {
    name: "flushdb",
    arity: -1,
    flags: Flags::WRITE,
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    group: Group::Server,
    since: "1.0.0",
    summary: "Deletes all keys in the selected database.",
    complexity: "O(N) with N keys",
    args: "[flush-type=<ASYNC|SYNC>]",
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    notes: &[
        ArgNote::on("flush-type/async").since("4.0.0"),
        ArgNote::on("flush-type/sync").since("6.2.0"),
    ],
    run: Run::Node(flushdb),
    ..Command::DEFAULTS
};

pub(super) const SWAPDB: Command = Command {
    name: "swapdb",
    arity: 3,
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    databases: DatabaseSpec::Pair,
    group: Group::Server,
    since: "4.0.0",
    summary: "Exchanges the contents of two databases.",
    complexity: "O(N) where N is the number of clients watching or blocked on keys in the two databases",
    args: "index1:integer index2:integer",
    run: Run::Node(swapdb),
    ..Command::DEFAULTS
};
