//! The context passed to a command handler.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_storage::{Databases, Db, Rng, Thresholds};

use crate::clients::session::Session;
use crate::cluster::ClusterState;
use crate::commands::{Command, Services};
use crate::journal::Changes;
use crate::registries::ClientRegistries;
use crate::registries::wait::{NullReply, Wait};
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

/// The result of a handler. `Ok` means that the reply was written or the client is blocked (see [`Call::wait`]). `Err`
/// discards any partial reply.
pub type CommandResult = Result<(), CommandError>;

/// One command being executed. The fields are separate borrows, so a handler may hold a value of `dbs` while it writes
/// into `reply`.
pub struct Call<'a> {
    /// The table entry of the command or subcommand.
    pub command: &'static Command,
    /// The arguments, starting with the command name.
    pub args: Args<'a>,
    /// The reply writer.
    pub reply: Reply<'a>,
    /// All databases of this command thread.
    pub dbs: &'a mut Databases,
    /// The session's database index at the start of the command.
    pub db: usize,
    /// Records changes for the AOF, replicas, WATCH and keyspace notifications.
    pub changes: &'a mut Changes,
    /// Size limits of the compact collection encodings.
    pub thresholds: &'a Thresholds,
    /// Unix time in milliseconds, the same for the whole batch of pipelined requests.
    pub now_ms: i64,
    /// The command thread's random number generator.
    pub rng: &'a mut Rng,
    /// Set by [`Call::wait`].
    pub waiting: &'a mut Option<Wait>,
    /// A script or transaction for the command thread to run after the handler returns.
    pub compound: &'a mut Option<Compound>,
    /// Whether EXEC or a script runs this command.
    pub in_exec: bool,
    /// The connection's state.
    pub session: &'a mut Session,
    /// Scripts and functions.
    pub scripting: &'a mut Scripting,
    /// Node-wide services.
    pub services: Services<'a>,
    /// The configuration at the start of the batch.
    pub params: &'a Params,
    /// Blocked clients, watched keys, subscriptions and pending messages to other clients.
    pub registries: &'a mut ClientRegistries,
    /// The cluster view and the changes requested by this command.
    pub cluster: &'a mut ClusterState,
    /// The command thread's statistics.
    pub stats: &'a mut Stats,
}

impl<'a> Call<'a> {
    /// Returns the session's database. Borrows all of `self`; use `&mut self.dbs[self.db]` to keep access to the other
    /// fields.
    pub fn db(&mut self) -> &mut Db {
        &mut self.dbs[self.db]
    }

    /// Calls `each` for the keys at arguments `first`, `first + step`, and so on. Keys are prefetched in groups so that
    /// their cache misses overlap.
    pub fn for_keys(
        &mut self,
        first: usize,
        step: usize,
        mut each: impl FnMut(&mut Self, &'a [u8], usize),
    ) {
        let (args, db) = (self.args, self.db);
        if args.len() <= first + step {
            return each(self, args.at(first), first);
        }
        let mut hashes = [0; Db::PREFETCH_BATCH];
        for (nth, i) in (first..args.len()).step_by(step).enumerate() {
            let at = nth % Db::PREFETCH_BATCH;
            if at == 0 {
                hashes = self.dbs[db].prefetch(args.from(i).step_by(step));
            }
            let key = args.at(i);
            self.dbs.cache_hash(db, key, hashes[at]);
            each(self, key, i);
        }
        self.dbs.clear_cached_hash(db);
    }

    /// Reports the changes so far to WATCH and client tracking, instead of after the command or transaction.
    pub(crate) fn signal_touched_keys(&mut self) {
        self.changes.record_expired(self.dbs);
        self.registries
            .signal_touched_keys(self.changes, self.dbs, self.services.clients());
    }

    /// Returns whether the request comes from a primary or the AOF. Its `now_ms` is then 0, and its nondeterministic
    /// parts are already resolved.
    pub fn is_replayed(&self) -> bool {
        self.now_ms == 0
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
            match wait.in_exec {
                NullReply::Array => self.reply.null_array(),
                NullReply::Bulk => self.reply.null(),
            }
        } else {
            *self.waiting = Some(wait);
        }
        Ok(())
    }
}
