//! What a command handler gets. The fields are separate borrows, so a handler may hold a value while it writes its reply.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError, CommandHeader};
use almandine_protocol::Reply;
use almandine_storage::keyspace::tier::PartReads;
use almandine_storage::{Db, Rng, Thresholds, Value};

use crate::cursor::Cursors;
use crate::{Changes, LargeRequest, Origin, SplicedValues};

/// The result of a handler. `Ok` means that the reply was written or the client is blocked.
/// `Err` discards any partial reply.
pub type CommandResult = Result<(), CommandError>;

/// A key command being executed, on the command thread or in a partition of a round.
pub struct Call<'a> {
    /// The command or subcommand.
    pub command: CommandHeader,
    /// The arguments, starting with the command name.
    pub args: Args<'a>,
    /// The buffer of an argument that can be stored without a copy.
    pub large_request: Option<&'a LargeRequest>,
    pub reply: Reply<'a>,
    /// Large values that the reply references instead of copying.
    pub spliced: &'a mut SplicedValues,
    /// A handler loads the parts of a list or stream that it needs before it changes anything.
    pub parts: &'a mut PartReads,
    /// The selected database.
    pub keys: &'a mut Db,
    /// Its index, for `changes`.
    pub db: usize,
    pub changes: &'a mut Changes,
    /// Size limits of the compact collection encodings.
    pub thresholds: &'a Thresholds,
    /// Unix time in milliseconds, the same for the whole batch. It is 0 during a replay, so that nothing expires.
    pub now_ms: i64,
    pub origin: Origin,
    pub rng: &'a mut Rng,
    /// The configuration at the start of the batch.
    pub params: &'a Params,
    pub memory: Memory<'a>,
    pub cursors: Cursors,
}

impl<'a> Call<'a> {
    /// Returns the length up to which a string may grow. A replayed command has passed the limit of another node, or an
    /// earlier one of this node, so it is held only to the longest string that a request can carry.
    pub(crate) fn string_len_max(&self) -> u64 {
        let limit = self.params.proto_max_bulk_len;
        if self.origin.is_replay() {
            limit.max(u32::MAX.into())
        } else {
            limit
        }
    }

    /// Returns what a command may hold before it changes or replies anything: `maxmemory`, on a node that limits the
    /// replies of normal clients.
    pub(crate) fn intermediate_bytes_max(&self) -> Option<usize> {
        let maxmemory = self.params.maxmemory;
        let limits_replies = self.params.output_limit(false).hard > 0
            || self.params.maxmemory_clients.to_bytes(maxmemory).is_some();
        (limits_replies && maxmemory > 0 && !self.origin.is_replay())
            .then(|| usize::try_from(maxmemory).unwrap_or(usize::MAX))
    }

    /// Calls `each` for the keys at arguments `first`, `first + step`, and so on. Keys are prefetched in groups so that
    /// their cache misses overlap.
    pub fn for_keys(
        &mut self,
        first: usize,
        step: usize,
        mut each: impl FnMut(&mut Self, &'a [u8], usize),
    ) {
        let args = self.args;
        if args.len() <= first + step {
            return each(self, args.at(first), first);
        }
        let mut hashes = [0; Db::PREFETCH_BATCH];
        for (nth, i) in (first..args.len()).step_by(step).enumerate() {
            let at = nth % Db::PREFETCH_BATCH;
            if at == 0 {
                hashes = self.keys.tables.prefetch(args.from(i).step_by(step));
            }
            let key = args.at(i);
            self.keys.tables.cache_hash(key, hashes[at]);
            each(self, key, i);
        }
        self.keys.tables.clear_cached_hash();
    }
}

/// What a key command may know about the process's memory. Any thread can use it.
#[derive(Clone, Copy)]
pub struct Memory<'a> {
    pub heap: &'a dyn Heap,
    /// The bytes in use before any key was stored.
    pub at_startup: usize,
    /// The limit that replaces a lower `maxmemory` since the node's promotion, or 0.
    pub inherited_limit: u64,
}

/// The node's memory management. Both methods take a lock, so handlers call them only for large values.
pub trait Heap: Sync {
    /// Returns the bytes in use, without replication buffers.
    fn used(&self) -> usize;

    /// Drops `value` on another thread.
    fn free_lazily(&self, value: Value);
}
