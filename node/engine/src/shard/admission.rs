//! The checks between a client's request and its handler, in the same order as in Redis.
//!
//! ```text
//!   arity ─ DEBUG allowed? ─ authentication ─ allowed in MULTI? ─ ACL (acl/) ─ slots (routing.rs) ─
//!   memory (eviction.rs) ─ disk errors ─ role, enough replicas ─ subscriber mode ─ stale replica ─ busy script ─
//!   loading ─ linearizable reads (consistency.rs)
//! ```
//!
//! ACL rules are checked again for each command that EXEC or a script runs, and when a blocked command resumes; see
//! `authorizer.rs`. EXEC is checked against the flags of all queued commands. Commands from a primary, the AOF or the
//! node itself are not checked: they were admitted where they first ran.

use almandine_catalog::{Args, CommandError, CommandId, Flags, Traits, index};

use super::eviction::EvictionProgress;
use super::{Phase, Shard};
use crate::acl::{Access, Context};
use crate::clients::session::Session;

use crate::commands::Command;
use crate::commands::server::guard_debug;
use crate::replication::Upstream;
use crate::scripting::busy_text;

impl Shard {
    /// Checks whether the client may run this command now.
    ///
    /// # Errors
    /// Returns the error reply of the first check that fails.
    pub(super) fn admit(
        &mut self,
        (id, command): (CommandId, &'static Command),
        args: Args<'_>,
        session: &mut Session,
    ) -> Result<(), CommandError> {
        index::check_arity(command, args.len())?;
        let flags = command.flags;
        if flags.contains(Flags::ADMIN) {
            guard_debug(command, session, &self.params)?;
        }
        let access = session.login.access();
        if access == Access::None && !flags.contains(Flags::NO_AUTH) {
            return Err(CommandError::new("NOAUTH Authentication required."));
        }
        if session.transaction.is_some() && flags.contains(Flags::NO_MULTI) {
            return Err(CommandError::new(
                "ERR Command not allowed inside a transaction",
            ));
        }
        if access == Access::Limited {
            let context = match session.transaction {
                Some(_) => Context::Multi,
                None => Context::TopLevel,
            };
            let permitted = self.authorizer().check(id, args, session, context);
            permitted.map_err(|denial| session.login.user().denial_error(denial, command))?;
        }
        if self.cluster.is_cluster() {
            self.admit_slots(command, args, session)?;
        }
        if self.params.maxmemory > 0 {
            self.check_memory(command, args, session)?;
        }
        if let Some(reason) = self.node.write_error()
            && (self.has_any_flag(command, args, session, Flags::WRITE)
                || command.traits.contains(Traits::HEALTH_CHECK))
        {
            return Err(CommandError::text(reason));
        }
        if self.role.limits_writes() {
            self.redirect(command, args, session)?;
            self.check_writable(command, args, session)
                .inspect_err(|_| self.close_if_demoted(session))?;
        }
        if session.is_subscriber() && !command.traits.contains(Traits::FOR_SUBSCRIBERS) {
            return Err(index::not_for_subscribers(command.name));
        }
        if self.role.is_link_down() {
            self.check_stale_data(command, args, session)?;
        }
        if let Some(running) = &self.scripting.running
            && !flags.contains(Flags::ALLOW_BUSY)
        {
            return Err(CommandError::new(busy_text(running.dialect)));
        }
        if self.phase != Phase::Serving && self.lacks_flag(command, args, session, Flags::LOADING) {
            return Err(CommandError::LOADING);
        }
        // A barrier is a reason why the node cannot serve linearizable reads at the moment.
        match self.consistency.barrier {
            Some(barrier) => self.check_read_barrier(barrier, command, args, session),
            None => Ok(()),
        }
    }

    /// Redirects a client with CLIENT CAPA redirect from a replica to its primary, as Valkey does. After READONLY, only
    /// writes are redirected.
    #[cold]
    fn redirect(
        &self,
        command: &'static Command,
        args: Args<'_>,
        session: &Session,
    ) -> Result<(), CommandError> {
        let redirected_flags = match session.is_readonly {
            true => Flags::WRITE,
            false => Flags::WRITE.union(Flags::READONLY),
        };
        if !session.follows_redirects
            || !self.role.is_replica()
            || !self.has_any_flag(command, args, session, redirected_flags)
        {
            return Ok(());
        }
        self.redirect_to_primary().map_or(Ok(()), Err)
    }

    /// Closes the connection after rejecting a write, if the client still treats this demoted node, outside cluster
    /// mode, as the primary. Some libraries, such as ioredis, look for the new primary only when their connection
    /// closes.
    #[cold]
    fn close_if_demoted(&self, session: &mut Session) {
        let is_replaced = self.role.is_replica()
            && self
                .cluster
                .cluster_view()
                .is_some_and(|view| view.primary().is_some());
        session.closing |= is_replaced
            && !self.cluster.is_cluster()
            && session.last_write_offset > 0
            && session.transaction.is_none();
    }

    /// Returns the REDIRECT error that names this replica's primary, if that is known.
    pub(super) fn redirect_to_primary(&self) -> Option<CommandError> {
        match &*self.node.replication.upstream() {
            Some(primary) if primary.host != Upstream::UNKNOWN => Some(CommandError::text(
                format!("REDIRECT {}:{}", primary.host, primary.port),
            )),
            _ => None,
        }
    }

    /// Rejects writes on a read-only replica, and on a primary that has too few replicas or no lease.
    #[cold]
    pub(super) fn check_writable(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        session: &Session,
    ) -> Result<(), CommandError> {
        let writes = self.has_any_flag(command, args, session, Flags::WRITE);
        if self.role.is_replica() {
            // On a writable replica, a write deletes an expired key first.
            self.dbs
                .set_keeps_expired(!writes || self.params.replica_read_only);
        }
        if !writes {
            return Ok(());
        }
        if self.role.lacks_replicas() {
            return Err(CommandError::new(
                "NOREPLICAS Not enough good replicas to write.",
            ));
        }
        let is_readonly = self.role.is_replica() && self.params.replica_read_only;
        if is_readonly || self.cluster.rejects_writes {
            return Err(CommandError::READ_ONLY);
        }
        Ok(())
    }

    /// Enforces `replica-serve-stale-data no` while the link to the primary is down.
    #[cold]
    pub(super) fn check_stale_data(
        &self,
        command: &'static Command,
        args: Args<'_>,
        session: &Session,
    ) -> Result<(), CommandError> {
        if self.params.replica_serve_stale_data
            || !self.lacks_flag(command, args, session, Flags::STALE)
        {
            return Ok(());
        }
        Err(CommandError::new(
            "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        ))
    }

    /// Evicts keys for a command that may allocate, and rejects it if nothing can be evicted.
    fn check_memory(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        session: &Session,
    ) -> Result<(), CommandError> {
        self.eviction.delays_request = false;
        if !self.has_any_flag(command, args, session, Flags::DENYOOM) {
            return Ok(());
        }
        let bytes = || args.from(0).map(<[u8]>::len).sum();
        match self.evict_for_request(bytes) {
            EvictionProgress::Exhausted => Err(CommandError::new(
                "OOM command not allowed when used memory > 'maxmemory'.",
            )),
            _ => Ok(()),
        }
    }
}
