//! Gives queries and index builds their turns between requests.

mod catalog;
pub mod graphs;
mod shard;

use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};
use std::time::Instant;

use almandine_catalog::{Cause, CommandError, OwnedRequest};
use almandine_search::{Builds, Chunks, MemoryUse, Task, Turn};
use almandine_storage::keyspace::tier::Spill;
use futures_channel::oneshot;
use tracing::{info, warn};

use super::checks::own_writes::Writer;
use super::core::Caller;
use super::memory::eviction::{cannot_evict, counted_memory};
use super::requests::blocked_clients::fail_blocked;
use super::{Core, Engine};
use crate::clients::session::Session;
use crate::cluster::search::Answer;
use crate::commands::search::peers::Peers;
use crate::commands::search::{DROPINDEX, failure};
use crate::process::scheduler::{Priority, Work};
use crate::registries::search::{Job, Owner, query_memory};

const MEASURE_INTERVAL_MS: u64 = 1000;
const SUPERSEDED: CommandError =
    CommandError::new("TRYAGAIN the node's role or its replicas have changed during the query")
        .because(Cause::TryAgain);

/// An answer for another node. Like a reply, it must wait for the writes that it has seen.
pub type Outgoing = (oneshot::Sender<Chunks>, Answer);

/// The scheduling state of search.
#[derive(Debug, Default)]
pub(super) struct SearchTurns {
    /// The uptime at which loaded definitions may be proposed to Raft again.
    next_proposal_ms: u64,
    /// When the memory of the indexes was last published, in Unix milliseconds.
    measured_ms: i64,
    /// The number of indexes, that of builds, and whether any lacks memory, as last logged.
    logged: (u64, u64, bool),
}

impl SearchTurns {
    fn log_changes(
        &mut self,
        Builds {
            indexes,
            building,
            failed,
        }: Builds,
        lacks_memory: bool,
    ) {
        let state = (
            indexes,
            building,
            failed > 0 || (building > 0 && lacks_memory),
        );
        match state {
            _ if std::mem::replace(&mut self.logged, state) == state => {}
            (.., true) => warn!(
                building,
                failed, "Search indexes cannot be built within maxmemory; their queries fail"
            ),
            (.., false) => info!(indexes, building, "Search indexes changed"),
        }
    }
}

impl Engine {
    /// Sets what is woken when [`Engine::continue_search`] has work.
    pub fn set_search_waker(&self, waker: Waker) {
        self.core.registries.search.indexes.set_waker(waker);
    }

    pub(super) fn tick_search(&mut self) {
        let core = &mut self.core;
        catalog::journal_changes(core);
        catalog::propose_loaded(core, &mut self.search.next_proposal_ms);
        let lacks_memory = check_memory(core);
        let search = &mut core.registries.search;
        search
            .indexes
            .maintain(&core.keyspace.dbs[0], core.keyspace.now_ms, Instant::now());
        search.indexes.close_stale_cursors();
        let builds = search.indexes.builds();
        self.search.log_changes(builds, lacks_memory);
        core.node
            .indexes
            .is_rebuilding
            .fetch_and(builds.building > 0, Ordering::Relaxed);
        let builds_indexes = &core.node.indexes.is_building;
        builds_indexes.store(builds.building + builds.failed > 0, Ordering::Relaxed);
        (core.node.indexes.has_failed).store(builds.failed > 0, Ordering::Relaxed);
        (core.node.indexes.count).store(builds.indexes, Ordering::Relaxed);
        // This visits every index.
        if core.keyspace.now_ms.abs_diff(self.search.measured_ms) >= MEASURE_INTERVAL_MS {
            self.search.measured_ms = core.keyspace.now_ms;
            let bytes = search.indexes.summary().index_memory;
            core.node.indexes.bytes.store(bytes, Ordering::Relaxed);
        }
        search.settle(|it| core.node.lazyfree.discard(it, 0));
        if !search.jobs.is_empty() {
            search.indexes.wake();
        }
    }

    /// Runs one turn of the waiting queries and of background work.
    pub fn continue_search(&mut self) -> Vec<Outgoing> {
        let mut answers = Vec::new();
        if self.core.has_suspended_script() {
            return answers;
        }
        self.core.notify_changes();
        check_memory(&mut self.core);
        let slice = self.core.start_slice(Work::Search, Priority::Normal);
        let until = slice.deadline;
        for _ in 0..self.core.registries.search.jobs.len() {
            let Some(job) = self.core.registries.search.jobs.pop_front() else {
                break;
            };
            answers.extend(self.continue_job(job, until));
            if Instant::now() >= until {
                self.core.registries.search.indexes.wake();
                break;
            }
        }
        if self.core.is_serving() {
            let Core {
                registries,
                keyspace,
                ..
            } = &mut self.core;
            registries
                .search
                .indexes
                .maintain(&keyspace.dbs[0], keyspace.now_ms, until);
        }
        self.core
            .registries
            .search
            .settle(|it| self.core.node.lazyfree.discard(it, 0));
        self.core.end_slice(&slice, Instant::now() >= until);
        answers
    }

    fn continue_job(&mut self, mut job: Job, until: Instant) -> Option<Outgoing> {
        let is_superseded = job.ack_epoch.is_some_and(|it| it != self.core.ack_epoch());
        match job.owner {
            Owner::Client(client) | Owner::Dropper(client, _)
                if !self.core.registries.blocked.contains(client) =>
            {
                return None;
            }
            Owner::Shard(ref sender) | Owner::Cursor(ref sender) if sender.is_canceled() => {
                return None;
            }
            Owner::Shard(_) if is_superseded || self.shard_obstacle().is_some() => return None,
            _ => {}
        }
        let started = self.core.stats.now();
        let outcome = if is_superseded {
            Poll::Ready(Err(SUPERSEDED))
        } else {
            self.run_task(&mut job.task, until)
        };
        if let Owner::Client(client) | Owner::Dropper(client, _) = job.owner
            && let Some(waiter) = self.core.registries.blocked.get_mut(client)
        {
            waiter.command.took += self.core.stats.now().saturating_duration_since(started);
        }
        let Poll::Ready(result) = outcome else {
            self.core.registries.search.jobs.push_back(job);
            return None;
        };
        match (job.owner, result) {
            (Owner::Client(client) | Owner::Dropper(client, _), Err(error)) => {
                fail_blocked(&mut self.core, client, &error)
            }
            (Owner::Client(client), Ok(mut reply)) => {
                self.core.unblock(client, reply.pop().unwrap_or_default())
            }
            (Owner::Dropper(client, index), Ok(_)) => self.drop_emptied_index(client, &index),
            (Owner::Shard(sender) | Owner::Cursor(sender), result) => {
                self.core.consistency.observe_dataset();
                return Some((
                    sender,
                    result.map_or_else(
                        |it| Answer::Failed(String::from_utf8_lossy(it.text_bytes()).into()),
                        Answer::Done,
                    ),
                ));
            }
        }
        None
    }

    fn run_task(&mut self, task: &mut Task, until: Instant) -> Poll<Result<Chunks, CommandError>> {
        if !self.core.is_serving() {
            return Poll::Ready(Err(CommandError::LOADING));
        } else if task.deletes_keys() && !self.may_delete_documents()? {
            return Poll::Pending;
        }
        let core = &mut self.core;
        let turn = Turn {
            db: &mut core.keyspace.dbs[0],
            now_ms: core.keyspace.now_ms,
            until,
            memory: query_memory(&core.params),
        };
        let outcome = core.registries.search.indexes.run(task, turn);
        task.take_doomed()
            .iter()
            .for_each(|key| core.run_own(0, "UNLINK", &[key]));
        if outcome.is_ready() && task.deletes_keys() && core.node.journal.is_enabled() {
            core.writer.await_offset(core.node.journal.offset());
        }
        outcome.map_err(failure)
    }

    /// Checks what admission checks for a write. Returns `false` if it must wait.
    fn may_delete_documents(&mut self) -> Result<bool, CommandError> {
        let (core, request, session) = (&mut self.core, drop_request(b""), Session::internal());
        super::checks::admission::check_writable(core, &DROPINDEX, request.args(), &session)?;
        core.node
            .write_error()
            .map_or(Ok(()), |reason| Err(CommandError::text(reason)))?;
        let waits = !Writer::DropIndex.may_write(core)
            || self
                .slot_transfers
                .waits_for_migration(core, &DROPINDEX, request.args(), &session);
        Ok(!waits)
    }

    /// The second half of FT.DROPINDEX DD.
    fn drop_emptied_index(&mut self, client: u64, index: &[u8]) {
        let Some(mut session) = self
            .core
            .registries
            .blocked
            .get(client)
            .map(|it| it.session.clone())
        else {
            return;
        };
        let (core, request, mut out) = (&mut self.core, drop_request(index), Vec::new());
        core.execute(
            Caller::Internal,
            &DROPINDEX,
            request.args(),
            &mut session,
            &mut out,
        );
        core.finish_command(0, request.args());
        if self
            .cluster_waiters
            .submit_cluster_changes(core, &mut session, &mut out, 0)
            .is_none()
        {
            core.unblock(client, out);
        }
    }
}

impl Core {
    pub(super) fn follow_search_view(&mut self) {
        self.cluster
            .cluster_mode_view()
            .inspect(|view| self.registries.search.follow(view));
    }
}

/// Keeps index builds within `maxmemory`, on a replica too. Returns whether they are suspended.
fn check_memory(core: &mut Core) -> bool {
    let limit = core.node.memory_limit(&core.params) as usize;
    let memory = (limit > 0 && core.registries.has_indexes()).then(|| {
        let evicts = !cannot_evict(core);
        let spills =
            core.node.tier.as_ref().is_some_and(|tier| {
                !tier.is_exhausted() && tier.store.obstacle() != Some(Spill::Full)
            });
        MemoryUse {
            used: counted_memory(core),
            limit,
            can_shrink: evicts || spills,
        }
    });
    core.registries
        .search
        .indexes
        .check_memory(memory, &core.keyspace.dbs[0])
}

fn drop_request(index: &[u8]) -> OwnedRequest {
    OwnedRequest::new([DROPINDEX.name.as_bytes(), index].into_iter())
}

/// Replies to a client whose change of the catalog has been committed.
pub(super) fn announce_change(core: &mut Core, client: u64, reply: Vec<u8>) {
    catalog::journal_changes(core);
    let search = &mut core.registries.search;
    if let Some(peers) = Peers::new(search, &core.node.effects) {
        search.add(peers.announce(reply), Owner::Client(client), None);
    }
}
