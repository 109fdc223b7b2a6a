//! What a handler is given.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, Fault};
use almandine_protocol::Reply;
use almandine_storage::{Databases, Db, Rng, Thresholds};

use crate::clients::session::Session;
use crate::cluster::ClusterState;
use crate::commands::{Command, Services};
use crate::journal::Changes;
use crate::others::OtherClients;
use crate::others::wait::{Nothing, Wait};
use crate::scripting::{Program, Scripting};
use crate::stats::Stats;

/// `Ok` = the reply is written (or the client waits, see [`Call::wait`]). An `Err` takes back what was written.
pub type Outcome = Result<(), Fault>;

/// One command being executed. The fields are separate borrows, so a handler may hold a value of `dbs` while it writes
/// into `reply`.
pub struct Call<'a> {
    /// The table entry; of a subcommand, its own.
    pub command: &'static Command,
    /// The request.
    pub args: Args<'a>,
    /// Where the answer goes.
    pub reply: Reply<'a>,
    /// All databases of the shard.
    pub dbs: &'a mut Databases,
    /// The number of the session's database when the command began.
    pub db: usize,
    /// What this command changes: for the journal, watchers and keyspace notifications.
    pub changes: &'a mut Changes,
    /// Where collections leave their packed form.
    pub thresholds: &'a Thresholds,
    /// Unix time in milliseconds, the same for the whole batch.
    pub now_ms: i64,
    /// The shard's random number generator.
    pub rng: &'a mut Rng,
    /// Set by [`Call::wait`].
    pub waiting: &'a mut Option<Wait>,
    /// What this command consists of: the shard runs it when the handler has returned.
    pub program: &'a mut Option<Program>,
    /// Whether EXEC or a script runs this command.
    pub in_exec: bool,
    /// The connection's state.
    pub session: &'a mut Session,
    /// Scripts and functions.
    pub scripting: &'a mut Scripting,
    /// What it may use beyond its shard and its client.
    pub services: Services<'a>,
    /// The parameters as they stood when the batch began.
    pub params: &'a Params,
    /// What other clients are in the middle of, and what they are told.
    pub others: &'a mut OtherClients,
    /// The cluster, and what this command wants of it.
    pub cluster: &'a mut ClusterState,
    /// What is counted.
    pub stats: &'a mut Stats,
}

impl<'a> Call<'a> {
    /// The session's database. Borrows all of `self`; write `&mut self.dbs[self.db]` to go on using the other fields.
    pub fn db(&mut self) -> &mut Db {
        &mut self.dbs[self.db]
    }

    /// Calls `each` with every key of the session's database from argument `first` on, `step` apart. Many
    /// of them are prefetched at once: misses that overlap cost little.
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
        let mut hashes = [0; Db::TOGETHER];
        for (nth, i) in (first..args.len()).step_by(step).enumerate() {
            let at = nth % Db::TOGETHER;
            if at == 0 {
                hashes = self.dbs[db].prefetch(args.from(i).step_by(step));
            }
            let key = args.at(i);
            self.dbs.remember_hash(db, key, hashes[at]);
            each(self, key, i);
        }
        self.dbs.forget_hash(db);
    }

    /// The number of a database in argument `i`.
    pub fn database(&self, i: usize) -> Result<usize, Fault> {
        let index = i32::try_from(self.args.integer(i)?).map_err(|_| Fault::NOT_INT32)?;
        let db = usize::try_from(index)
            .ok()
            .filter(|db| *db < self.dbs.count());
        db.ok_or(Fault::DB_OUT_OF_RANGE)
    }

    /// The client waits until one of `keys` is made or the time is up; then the handler runs again from its start. Write
    /// no reply. Inside a transaction nothing waits.
    pub fn wait(&mut self, wait: Wait) -> Outcome {
        if self.in_exec {
            match wait.in_exec {
                Nothing::Array => self.reply.null_array(),
                Nothing::Value => self.reply.null(),
            }
        } else {
            *self.waiting = Some(wait);
        }
        Ok(())
    }
}
