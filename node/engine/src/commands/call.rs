//! What the handler of a node command gets.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError};
use almandine_datatypes::Changes;
use almandine_datatypes::Origin;
use almandine_protocol::Reply;
use almandine_storage::{Databases, Rng, Thresholds};

use crate::clients::session::Session;
use crate::cluster::ClusterState;
use crate::cluster::databases::require_recorded;
use crate::commands::{Call, Command, CommandResult, Services};
use crate::node::Mode;
use crate::node::role_state::RoleState;
use crate::registries::wait::{NullReply, Wait};
use crate::registries::{ClientRegistries, KeyChange};
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

/// A node command being executed, always on the command thread. [`Call`] describes the fields that both have.
///
/// ```
/// # use almandine_engine::commands::Run;
/// Run::Keyspace(|call| Ok(call.reply.length(call.keys.len())));
/// Run::Node(|call| Ok(call.reply.length(call.session.watched)));
/// ```
///
/// A key command cannot reach node-wide state:
///
/// ```compile_fail,E0609
/// # use almandine_engine::commands::Run;
/// Run::Keyspace(|call| Ok(call.reply.length(call.session.watched)));
/// ```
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

impl NodeCall<'_> {
    /// Narrows the call to the selected database, for code that key commands share.
    pub(crate) fn keys(&mut self) -> Call<'_> {
        Call {
            command: self.command.header(),
            args: self.args,
            large_request: self.session.large_request.as_ref(),
            reply: self.reply.reborrow(self.reply.version()),
            spliced: &mut self.session.spliced,
            parts: &mut self.session.parts,
            cursors: self.session.cursors,
            keys: &mut self.dbs[self.db],
            db: self.db,
            changes: self.changes,
            thresholds: self.thresholds,
            now_ms: self.now_ms,
            origin: self.origin,
            rng: self.rng,
            params: self.params,
            memory: self.services.memory(self.stats),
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

    /// Returns the mode that the client sees. The endpoint hides a cluster's slots.
    pub(crate) fn visible_mode(&self) -> Mode {
        if self.session.forwarded.is_some() {
            Mode::Group
        } else {
            self.services.mode()
        }
    }

    /// Parses argument `i` as a database index.
    pub fn database(&self, i: usize) -> Result<usize, CommandError> {
        let index = i32::try_from(self.args.integer(i)?).map_err(|_| CommandError::NOT_INT32)?;
        let db = usize::try_from(index)
            .ok()
            .filter(|db| *db < self.dbs.count());
        let db = db.ok_or(CommandError::DB_OUT_OF_RANGE)?;
        match self.cluster.cluster_mode_view() {
            Some(view) if !self.origin.is_replay() => require_recorded(view, db).map(|()| db),
            _ => Ok(db),
        }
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
