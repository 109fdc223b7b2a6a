//! The admission checks that evict keys for a command that may allocate, and reject it if nothing can be evicted.

use almandine_catalog::{CommandError, Flags};

use super::admission::{Refusal, Request, Verdict};
use crate::commands::table;
use crate::execution::Engine;
use crate::execution::memory::database_limits;
use crate::execution::memory::eviction::EvictionProgress;

pub(in crate::execution) const OUT_OF_MEMORY: CommandError =
    CommandError::new("OOM command not allowed when used memory > 'maxmemory'.");

pub(in crate::execution) fn database_is_full(db: usize) -> CommandError {
    CommandError::text(format!(
        "OOM command not allowed when used memory > 'maxmemory' of database {db}."
    ))
}

pub(super) fn check_node_memory(it: &mut Request<'_>) -> Verdict {
    let (allocates, args) = (it.has_any_flag(Flags::DENYOOM), it.args);
    let Engine { core, eviction, .. } = it.engine;
    eviction.delays_request = false;
    let bytes = || args.from(0).map(<[u8]>::len).sum();
    let fails = allocates && eviction.evict_for_request(core, bytes) == EvictionProgress::Exhausted;
    if fails && !is_spared_oom(it) {
        return Err(OUT_OF_MEMORY.into());
    }
    Ok(())
}

pub(super) fn check_database_memory(it: &mut Request<'_>) -> Verdict {
    let dbs = &it.engine.core.keyspace.dbs;
    let queued_db = it.session.transaction.as_ref().and_then(|it| it.db);
    let db = queued_db.unwrap_or(it.session.db);
    if db >= dbs.count() || dbs[db].limit().is_none() || !it.has_any_flag(Flags::DENYOOM) {
        return Ok(());
    }
    let bytes = || it.args.from(0).map(<[u8]>::len).sum();
    let progress = database_limits::make_room(&mut it.engine.core, db, bytes);
    if progress == EvictionProgress::Exhausted && !is_spared_oom(it) {
        return Err(database_is_full(db).into());
    }
    if progress == EvictionProgress::Waiting
        && database_limits::awaits_compression(&mut it.engine.core, db)
    {
        return Err(Refusal::Wait);
    }
    Ok(())
}

/// Whether a request gets no OOM error, because eviction is only stopped and the error would mislead.
#[cold]
fn is_spared_oom(it: &Request<'_>) -> bool {
    let core = &it.engine.core;
    if it.session.restore.is_some() && it.command.name == "backup|replay" {
        // A restore must be able to empty a full target.
        let replayed = (it.args.len() > 2).then(|| table::resolve_entry(it.args.tail(2)));
        return !matches!(replayed, Some(Ok((_, command))) if command.flags.contains(Flags::DENYOOM));
    }
    // A later row has the error that makes clients retry, or look for another primary.
    core.role.rejects_writes() || core.registries.restore.locks(it.session.db)
}
