//! Databases, and what every command needs around them. The command thread has one [`Keyspace`], and so has each
//! partition of a round.

use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError, Flags};
use almandine_datatypes::Changes;
use almandine_datatypes::Origin;
use almandine_datatypes::cursor::Cursors;
use almandine_protocol::{Reply, peek_argument};
use almandine_resources::memory;
use almandine_storage::keyspace::tier::PartReads;
use almandine_storage::{Cause, Databases, Kind, LazyCauses, Rng, Thresholds};

use super::checks::recent_writes::add_written_keys;
use super::memory::victim_pool::{Eligible, VictimPools, warm_victim};
use super::requests::prefetch::likely_key;
use crate::clients::session::{LargeRequest, SplicedValues};
use crate::commands::{Call, Command, CommandResult, KeyHandler, Memory};
use crate::node::lazyfree::Lazyfree;
use crate::stats::Stats;

/// Evicted values with more elements go to the lazy-free thread. The threshold is high because eviction pauses while
/// that thread works.
const LAZYFREE_THRESHOLD: usize = 4096;

pub struct Keyspace {
    pub(crate) dbs: Databases,
    pub(crate) changes: Changes,
    pub(crate) rng: Rng,
    pub(crate) thresholds: Thresholds,
    /// See [`Call::now_ms`].
    pub(crate) now_ms: i64,
    pub(crate) origin: Origin,
    pub(super) victims: VictimPools,
}

/// The client's side of a [`Call`].
pub(super) struct KeyRequest<'a> {
    pub(super) command: &'static Command,
    pub(super) args: Args<'a>,
    pub(super) large_request: Option<&'a LargeRequest>,
    pub(super) db: usize,
    pub(super) reply: Reply<'a>,
    pub(super) spliced: &'a mut SplicedValues,
    pub(super) parts: &'a mut PartReads,
    pub(super) cursors: Cursors,
}

impl Keyspace {
    pub(super) fn new(dbs: Databases, params: &Params, seed: u64) -> Self {
        Keyspace {
            dbs,
            changes: Changes {
                marks_removals: params.runs_raft(),
                ..Changes::default()
            },
            rng: Rng::new(seed),
            thresholds: params.thresholds(),
            now_ms: 0,
            origin: Origin::Local,
            victims: VictimPools::default(),
        }
    }

    /// Sets the time and the origin of the following commands.
    #[inline]
    pub(super) fn set_clock(&mut self, now_ms: i64, origin: Origin, params: &Params) {
        self.now_ms = if origin.is_replay() { 0 } else { now_ms };
        self.origin = origin;
        params.set_clock(&mut self.dbs, self.now_ms, now_ms, || {
            self.rng.bits() as u32
        });
        self.dbs.set_lazy_causes(LazyCauses {
            deletion: params.lazyfree_lazy_user_del,
            side_effect: params.lazyfree_lazy_server_del,
            expiry: params.lazyfree_lazy_expire,
        });
    }

    /// Runs a key command. An error is also written as the reply.
    #[inline(always)]
    pub(super) fn execute(
        &mut self,
        handler: KeyHandler,
        request: KeyRequest<'_>,
        params: &Params,
        memory: Memory<'_>,
    ) -> CommandResult {
        let start = request.reply.position();
        self.dbs
            .set_writing(request.command.flags.contains(Flags::WRITE));
        let mut call = Call {
            command: request.command.header(),
            args: request.args,
            large_request: request.large_request,
            reply: request.reply,
            spliced: request.spliced,
            parts: request.parts,
            cursors: request.cursors,
            keys: &mut self.dbs[request.db],
            db: request.db,
            changes: &mut self.changes,
            thresholds: &self.thresholds,
            now_ms: self.now_ms,
            origin: self.origin,
            rng: &mut self.rng,
            params,
            memory,
        };
        let result =
            handler(&mut call).inspect_err(|error| replace_reply(&mut call.reply, start, error));
        self.dbs.set_writing(false);
        add_written_keys(&mut self.changes, request.command, request.args);
        result
    }

    /// Journals a command after the keys that it has expired. Returns whether changes wait for the observers.
    #[inline(always)]
    pub(super) fn finish_command(&mut self, db: usize, args: Args<'_>) -> bool {
        self.changes.record_expired(&mut self.dbs);
        if self.changes.is_unchanged() {
            return false;
        }
        self.changes.finish_command(db, args);
        !self.changes.is_unchanged()
    }

    /// Returns the database and the key to evict next, or `None` if the policy allows none.
    pub(super) fn next_victim(&mut self, eligible: Eligible<'_>) -> Option<(usize, Vec<u8>)> {
        self.victims.next(&mut self.dbs, &mut self.rng, eligible)
    }

    /// Like [`Keyspace::next_victim`], among the keys whose values are in memory.
    pub(super) fn next_warm_victim(&mut self, eligible: Eligible<'_>) -> Option<(usize, Vec<u8>)> {
        warm_victim(&self.dbs, &mut self.rng, eligible)
    }

    /// Evicts a key. Returns the bytes freed on this thread, or `None` if the key no longer exists.
    pub(super) fn evict(
        &mut self,
        db: usize,
        key: &[u8],
        params: &Params,
        lazyfree: &Lazyfree,
    ) -> Option<isize> {
        let (keys, before) = (&mut self.dbs[db], memory::used_by_thread());
        if !params.lazyfree_lazy_eviction || keys.kind(key) == Some(Kind::String) {
            keys.delete_for(key, Cause::Eviction).then_some(())?;
        } else {
            let value = keys.remove(key)?;
            if value.len() > LAZYFREE_THRESHOLD {
                lazyfree.discard(value, 1);
            }
        }
        let freed = before - memory::used_by_thread();
        self.changes.removed(db, key, Class::EVICTED, "evicted");
        Some(freed)
    }

    /// Moves the counts of expired keys and fields to `stats`.
    #[inline(always)]
    pub(super) fn count_expired(&mut self, stats: &mut Stats) {
        stats.keyspace.expired += std::mem::take(&mut self.changes.expired);
        stats.keyspace.expired_fields += std::mem::take(&mut self.changes.expired_fields);
    }

    /// Returns the number of keys in all databases.
    pub fn key_count(&self) -> u64 {
        self.dbs.iter().map(|db| db.len() as u64).sum()
    }

    /// Returns the number of key changes since startup.
    pub fn change_count(&self) -> u64 {
        self.changes.total
    }

    /// Whether a write is waiting for the snapshot to advance.
    pub fn snapshot_is_awaited(&self) -> bool {
        self.dbs.iter().any(|db| db.snapshot.is_urgent())
    }

    /// Prefetches the first key in each of several clients' read buffers, assuming database 0. A wrong guess only
    /// wastes a prefetch.
    pub fn prefetch_first_keys<'b>(&self, bytes: impl Iterator<Item = &'b [u8]>) {
        self.dbs[0]
            .tables
            .prefetch(bytes.filter_map(|bytes| likely_key(|at| peek_argument(bytes, at))));
    }

    pub(super) fn ready_keys(&mut self) -> Vec<(usize, Vec<u8>)> {
        self.dbs
            .iter_mut()
            .enumerate()
            .flat_map(|(db, keys)| {
                keys.waiters
                    .drain_ready()
                    .into_iter()
                    .map(move |key| (db, key))
            })
            .collect()
    }
}

/// Replaces the partial reply at `start` with an error. A reply that has overflowed stays so, because its client is
/// closed whether or not the handler has noticed.
#[cold]
pub(super) fn replace_reply(reply: &mut Reply<'_>, start: usize, error: &CommandError) {
    if !reply.has_overflowed() {
        reply.rewind(start);
        reply.error(error.text_bytes());
    }
}
