//! What a command handler gets. The fields are separate borrows, so a handler may hold a value while it writes its reply.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_storage::tier::PartReads;
use almandine_storage::{Databases, Db, Rng, Thresholds};

use crate::clients::session::{LargeRequest, Session, SplicedValues};
use crate::cluster::ClusterState;
use crate::commands::{Command, Memory, Services};
use crate::journal::Changes;
use crate::journal::Origin;
use crate::node::role_state::RoleState;
use crate::registries::wait::{NullReply, Wait};
use crate::registries::{ClientRegistries, KeyChange};
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

/// The result of a handler. `Ok` means that the reply was written or the client is blocked (see [`NodeCall::wait`]).
/// `Err` discards any partial reply.
pub type CommandResult = Result<(), CommandError>;

/// A key command being executed, on the command thread or in a partition of a round.
///
/// ```
/// # use almandine_engine::commands::Run;
/// Run::Keyspace(|call| Ok(call.reply.length(call.keys.len())));
/// Run::Node(|call| Ok(call.reply.length(call.session.watched)));
/// ```
///
/// It cannot reach node-wide state:
///
/// ```compile_fail,E0609
/// # use almandine_engine::commands::Run;
/// Run::Keyspace(|call| Ok(call.reply.length(call.session.watched)));
/// ```
pub struct Call<'a> {
    /// The table entry of the command or subcommand.
    pub command: &'static Command,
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
}

/// A node command being executed, always on the command thread. [`Call`] describes the fields that both have.
pub struct NodeCall<'a> {
    pub command: &'static Command,
    pub args: Args<'a>,
    pub reply: Reply<'a>,
    pub dbs: &'a mut Databases,
    /// The session's database index at the start of the command.
    pub db: usize,
    pub changes: &'a mut Changes,
    pub thresholds: &'a Thresholds,
    pub now_ms: i64,
    pub origin: Origin,
    pub rng: &'a mut Rng,
    pub params: &'a Params,
    /// Set by [`NodeCall::wait`].
    pub waiting: &'a mut Option<Wait>,
    /// A script or transaction for the command thread to run after the handler returns.
    pub compound: &'a mut Option<Compound>,
    /// Whether EXEC or a script runs this command.
    pub in_exec: bool,
    pub session: &'a mut Session,
    pub scripting: &'a mut Scripting,
    pub services: Services<'a>,
    pub registries: &'a mut ClientRegistries,
    /// The cluster view and the changes requested by this command.
    pub cluster: &'a mut ClusterState,
    pub(crate) role: &'a RoleState,
    pub stats: &'a mut Stats,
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
                hashes = self.keys.prefetch(args.from(i).step_by(step));
            }
            let key = args.at(i);
            self.keys.cache_hash(key, hashes[at]);
            each(self, key, i);
        }
        self.keys.clear_cached_hash();
    }
}

impl NodeCall<'_> {
    /// Narrows the call to the selected database, for code that key commands share.
    pub(crate) fn keys(&mut self) -> Call<'_> {
        Call {
            command: self.command,
            args: self.args,
            large_request: self.session.large_request.as_ref(),
            reply: self.reply.reborrow(self.reply.version()),
            spliced: &mut self.session.spliced,
            parts: &mut self.session.parts,
            keys: &mut self.dbs[self.db],
            db: self.db,
            changes: self.changes,
            thresholds: self.thresholds,
            now_ms: self.now_ms,
            origin: self.origin,
            rng: self.rng,
            params: self.params,
            memory: Memory::new(self.services, self.stats),
        }
    }

    /// Reports the changes so far to the observers, instead of after the command or transaction.
    pub(crate) fn signal_touched_keys(&mut self) {
        self.changes.record_expired(self.dbs);
        self.registries.signal_touched_keys(
            self.changes,
            self.origin,
            self.dbs,
            self.services.clients(),
        );
    }

    /// Changes whole databases with `apply`, and reports that to the observers as `change`.
    pub(crate) fn change_databases<T>(
        &mut self,
        change: &KeyChange<'_>,
        apply: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.signal_touched_keys();
        let result = apply(self);
        self.registries
            .observe(change, self.dbs, self.services.clients());
        result
    }

    /// Parses argument `i` as a database index.
    pub fn database(&self, i: usize) -> Result<usize, CommandError> {
        let index = i32::try_from(self.args.integer(i)?).map_err(|_| CommandError::NOT_INT32)?;
        let db = usize::try_from(index)
            .ok()
            .filter(|db| *db < self.dbs.count());
        db.ok_or(CommandError::DB_OUT_OF_RANGE)
    }

    /// Blocks the client until one of the awaited keys is ready, which reruns the handler, or until the timeout. The
    /// handler must not write a reply.
    ///
    /// Inside a transaction or script, replies with null instead of blocking.
    pub fn wait(&mut self, wait: Wait) -> CommandResult {
        if self.in_exec {
            match wait.null_in_exec() {
                NullReply::Array => self.reply.null_array(),
                NullReply::Bulk => self.reply.null(),
            }
        } else {
            *self.waiting = Some(wait);
        }
        Ok(())
    }
}
