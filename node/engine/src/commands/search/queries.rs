//! The commands that read an index.

use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_acl::Permissions;
use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_search::{Chunks, Operation, Request, Shards, Task, Turn};

use super::peers::Peers;
use super::{authorize, failure, require_top_level, words};
use crate::commands::{CommandResult, NodeCall};
use crate::process::scheduler;
use crate::registries::search::{Owner, query_memory};
use crate::registries::wait::Wait;

/// The timeout inside a transaction or script, where all clients wait.
const ATOMIC_TIMEOUT: Duration = Duration::from_millis(500);

fn peers(call: &NodeCall<'_>) -> Option<Peers> {
    Peers::new(&call.registries.search, call.services.effects())
}

fn start(
    call: &mut NodeCall<'_>,
    operation: Operation,
    needed: Permissions,
) -> Result<Task, CommandError> {
    require_top_level(call)?;
    call.signal_touched_keys();
    let (indexes, peers) = (&call.registries.search.indexes, peers(call));
    authorize(call, indexes.catalog().find(call.args.at(1)), needed)?;
    let cursor = peers.as_ref().map_or(0, Peers::first_cursor) + (call.rng.bits() >> 34);
    let (timeout, shards) = (
        Duration::from_millis(call.params.search_timeout),
        peers.map(|it| Rc::new(it) as Rc<dyn Shards>),
    );
    let mut request = Request {
        operation,
        words: words(call.args)?,
        timeout,
        results_max: usize::try_from(call.params.search_max_search_results).unwrap_or(usize::MAX),
        shards,
    };
    request.set_default_dialect(call.params.search_default_dialect);
    indexes
        .start(request, call.reply.version(), cursor)
        .map_err(failure)
}

fn run(call: &mut NodeCall<'_>, task: &mut Task) -> Result<Poll<Chunks>, CommandError> {
    let (until, memory) = (
        Instant::now() + scheduler::REQUEST_SLICE,
        query_memory(call.params),
    );
    let turn = Turn {
        db: &mut call.dbs[0],
        now_ms: call.now_ms,
        until,
        memory,
    };
    let outcome = call.registries.search.indexes.run(task, turn);
    call.registries
        .search
        .settle(|it| call.services.lazyfree().discard(it, 0));
    Ok(outcome.map_err(failure)?)
}

fn check_atomic_timeout(started: Instant) -> CommandResult {
    (started.elapsed() < ATOMIC_TIMEOUT)
        .then_some(())
        .ok_or(CommandError::new("Timeout limit was reached"))
}

fn suspend(call: &mut NodeCall<'_>, task: Task, owner: Owner) -> CommandResult {
    // In a cluster, the shards check their own epochs.
    let journal = call.services.journal();
    let ack_epoch =
        (!call.cluster.is_cluster() && journal.awaits_replicas()).then(|| journal.ack_epoch());
    call.registries.search.add(task, owner, ack_epoch);
    call.wait(Wait::Completion)
}

/// Replies with the task's result, now or later.
pub(super) fn complete(call: &mut NodeCall<'_>, mut task: Task) -> CommandResult {
    let started = Instant::now();
    loop {
        match run(call, &mut task)? {
            Poll::Ready(chunks) => {
                chunks.iter().for_each(|it| call.reply.encoded(it));
                return Ok(());
            }
            Poll::Pending if call.in_exec => check_atomic_timeout(started)?,
            Poll::Pending => return suspend(call, task, Owner::Client(call.session.id())),
        }
    }
}

pub(super) fn read(call: &mut NodeCall<'_>, operation: Operation) -> CommandResult {
    let task = start(call, operation, Permissions::READ)?;
    complete(call, task)
}

pub(super) fn index_name(call: &NodeCall<'_>, at: usize) -> Result<Vec<u8>, CommandError> {
    let index = call
        .registries
        .search
        .indexes
        .catalog()
        .find(call.args.at(at));
    authorize(call, index, Permissions::READ)?;
    index
        .map(|it| it.name().to_vec())
        .ok_or_else(|| failure(Operation::Search.unknown_index(call.args.at(at))))
}

pub(super) fn cursor(call: &mut NodeCall<'_>) -> CommandResult {
    require_top_level(call)?;
    let (mut words, version) = (words(call.args)?, call.reply.version());
    words[1] = index_name(call, 2)?;
    let task = match peers(call) {
        Some(peers) => peers.continue_cursor(call.args.integer(3)?.cast_unsigned(), words, version),
        None => call
            .registries
            .search
            .indexes
            .continue_cursor(&words, version)
            .map_err(failure)?,
    };
    complete(call, task)
}

/// The first half of FT.DROPINDEX DD. After a failure the index remains, so the command can be repeated.
pub(super) fn delete_documents(call: &mut NodeCall<'_>) -> Result<Poll<()>, CommandError> {
    if call.db != 0 {
        return Err(CommandError::new("Cannot delete documents on db != 0"));
    }
    let mut task = start(call, Operation::DeleteDocuments, Permissions::BOTH)?;
    if !call.in_exec {
        let owner = Owner::Dropper(call.session.id(), index_name(call, 1)?);
        return suspend(call, task, owner).map(|()| Poll::Pending);
    }
    let (started, mut keys) = (Instant::now(), Vec::new());
    while run(call, &mut task)?.is_pending() {
        check_atomic_timeout(started)?;
        keys.extend(task.take_doomed());
    }
    for key in keys.iter().filter(|key| call.dbs[0].delete(key)) {
        call.changes.modified(0, key, Class::GENERIC, "del");
        call.changes.journal(&[b"DEL", key]);
    }
    Ok(Poll::Ready(()))
}
