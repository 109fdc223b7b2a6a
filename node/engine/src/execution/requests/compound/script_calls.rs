//! Checks and runs the commands that a script calls.

use almandine_acl::{Access, Context, Request};
use almandine_catalog::{Args, Cause, CommandError, CommandId, Flags, index};
use almandine_lua::LuaVm;
use almandine_protocol::Reply;

use super::{Compounds, ScriptRun};
use crate::clients::reply_limit::ReplyLimit;
use crate::clients::session::Session;
use crate::cluster::databases::home;
use crate::commands::{Command, table};
use crate::execution::checks::admission::{check_stale_data, check_writable};
use crate::execution::checks::memory_checks::{OUT_OF_MEMORY, database_is_full};
use crate::execution::checks::routing::{admit_slots, first_slot};
use crate::execution::requests::audit;
use crate::execution::{Caller, Core};
use crate::scripting::Script;
use crate::scripting::flags::ScriptFlags;

const UNKNOWN: CommandError = CommandError::new("ERR Unknown Redis command called from script");
const ARITY: CommandError =
    CommandError::new("ERR Wrong number of args calling Redis command from script");
const NOT_ALLOWED: CommandError =
    CommandError::new("ERR This Redis command is not allowed from script");
const READ_ONLY: CommandError =
    CommandError::new("ERR Write commands are not allowed from read-only scripts.");
const NOT_LOCAL: CommandError =
    CommandError::new("ERR Script attempted to access a non local key in a cluster node");
const OTHER_SLOT: CommandError =
    CommandError::new("ERR Script attempted to access keys that do not hash to the same slot");

impl Compounds<'_> {
    /// Runs the command that a script calls.
    pub(super) fn run_script_call(&mut self, run: &mut ScriptRun, session: &mut Session) {
        self.admit_and_run(run, session);
        if self.core.cluster.is_cluster() {
            // A database caches a key's hash by the key's address, and the script's next command reuses that buffer.
            self.core.keyspace.dbs.clear_cached_hash();
        }
    }

    fn admit_and_run(&mut self, run: &mut ScriptRun, session: &mut Session) {
        session.version = run.vm.script_version();
        // The targets of `redis.set_repl`: the AOF and the replicas.
        let is_propagated = run.vm.repl_targets() != (false, false);
        let (request, reply) = run.vm.request_and_reply();
        let args = Args::new(&request.bytes, &request.spans);
        let rules = CallRules {
            is_read_only: run.script.is_read_only
                || run.script.flags.contains(ScriptFlags::NO_WRITES),
            lacks_memory: run.lacks_memory && !run.script.flags.contains(ScriptFlags::ALLOW_OOM),
            has_written: run.has_written,
        };
        let (id, command) = match self.admit_script_call(args, rules, &mut run.script, session) {
            Ok(admitted) => admitted,
            Err(error) => {
                self.core
                    .stats
                    .rejected(table::index().resolve(args).ok(), &error);
                return Reply::new(reply, session.version).error(error.text_bytes());
            }
        };
        run.has_written |= command.flags.contains(Flags::WRITE);
        let (db, writes) = (
            session.db,
            match is_propagated {
                true => None,
                false => self.core.keyspace.changes.writes.take(),
            },
        );
        // The reply to a write can be the only copy of what it has removed. A replayed script has passed the limits of
        // its primary.
        let is_write = command.flags.contains(Flags::WRITE);
        let reply_max = match is_write || self.core.keyspace.origin.is_replay() {
            true => usize::MAX,
            false => {
                ReplyLimit::of(&self.core.params, session).intermediate_bytes(&self.core.params)
            }
        };
        let reply_end = std::mem::replace(&mut session.reply_end, reply_max);
        self.core
            .execute(Caller::Script, command, args, session, reply);
        session.reply_end = reply_end;
        audit::report_if_watched(self.core, (id, args), session, Context::Lua, reply);
        if reply.len() > reply_max {
            reply.clear();
            session.spliced.truncate(0);
            Reply::new(reply, session.version).error(CommandError::REPLY_TOO_LARGE.text_bytes());
        }
        // Lua needs a contiguous reply, so copy in the large values that it only references.
        if !session.spliced.is_empty() {
            let flattened = session.spliced.split_off(reply, 0);
            *reply = flattened;
        }
        self.core.keyspace.finish_command(db, args);
        if writes.is_some() {
            self.core.keyspace.changes.writes = writes;
        }
        self.core.stats.commands.count_untimed(id);
    }

    fn admit_script_call(
        &mut self,
        args: Args<'_>,
        rules: CallRules,
        script: &mut Script,
        session: &mut Session,
    ) -> Result<(CommandId, &'static Command), CommandError> {
        let (id, command) = table::resolve_entry(args).map_err(|_| UNKNOWN)?;
        index::check_arity(command, args.len()).map_err(|_| ARITY)?;
        let flags = command.flags;
        if flags.contains(Flags::NOSCRIPT) || !command.has_handler() {
            return Err(NOT_ALLOWED);
        }
        self.core
            .authorizer()
            .recheck(id, args, session, Context::Lua)
            .map_err(|denial| {
                let error = session.login.user().denial_error(denial, command);
                let reason = error.text_bytes();
                let reason = reason.strip_prefix(b"NOPERM ").unwrap_or(reason);
                CommandError::quoting("ERR ACL failure in script: ", reason, "")
            })?;
        if rules.is_read_only && flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE)) {
            return Err(READ_ONLY);
        }
        (self.core.registries.restore).check_nested(command, args, session.db)?;
        // A script that has already written is not stopped halfway.
        if flags.contains(Flags::WRITE) && !rules.has_written {
            if let Some(reason) = self.core.node.write_error() {
                return Err(CommandError::text(reason));
            }
            if self.core.role.limits_writes() {
                check_writable(self.core, command, args, session)?;
            }
        }
        if rules.lacks_memory && !rules.has_written && flags.contains(Flags::DENYOOM) {
            return Err(match self.core.keyspace.dbs[session.db].excess() {
                0 => OUT_OF_MEMORY,
                _ => database_is_full(session.db),
            });
        }
        if self.core.role.is_link_down()
            && check_stale_data(self.core, command, args, session).is_err()
        {
            return Err(CommandError::new(
                "ERR Can not execute the command on a stale replica",
            ));
        }
        admit_slots(self.core, command, args, session)
            .map_err(|error| script_routing_error(&error, command))?;
        if self.core.cluster.is_cluster()
            && script.flags.needs_single_slot()
            && let Some(slot) = first_slot(&self.core.keyspace.dbs[session.db], command, args)
            && *script.slot.get_or_insert(slot) != slot
        {
            return Err(OTHER_SLOT);
        }
        // The key's slot is migrating and Raft has yet to commit its owner. Had the script declared the key, it would
        // have waited before starting.
        if self.slot_transfers.is_running()
            && self
                .slot_transfers
                .awaits_slot_owner(self.core, command, args, session.db)
        {
            return Err(NOT_LOCAL);
        }
        Ok((id, command))
    }
}

/// Checks whether a script may start, based on its declared flags. A script without a shebang is checked per
/// command instead.
pub(super) fn admit_script(
    core: &mut Core,
    script: &Script,
    db: usize,
    lacks_memory: bool,
) -> Result<(), CommandError> {
    let flags = script.flags;
    let has = |flag| flags.contains(flag);
    let is_stale = core.role.is_link_down() && !core.params.replica_serve_stale_data;
    if has(ScriptFlags::UNDECLARED) {
        return match is_stale {
            true => Err(Cause::MasterDown
                .error("Link with MASTER is down and replica-serve-stale-data is set to 'no'.")),
            false => Ok(()),
        };
    }
    if has(ScriptFlags::NO_CLUSTER)
        && core.node.mode().is_cluster()
        && home(&core.keyspace.dbs[db]).is_none()
    {
        return Err(CommandError::new(
            "ERR Can not run script on cluster, 'no-cluster' flag is set.",
        ));
    }
    if is_stale && !has(ScriptFlags::ALLOW_STALE) {
        return Err(Cause::MasterDown.error("Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set on the script."));
    }
    if !has(ScriptFlags::NO_WRITES) {
        if core.role.is_read_only() || core.role.rejects_writes() {
            return Err(
                Cause::ReadOnly.error("Can not run script with write flag on readonly replica.")
            );
        }
        if let Some(reason) = core.node.write_error() {
            return Err(CommandError::text(reason));
        }
        if script.is_read_only {
            return Err(CommandError::new(
                "ERR Can not execute a script with write flag using *_ro command.",
            ));
        }
        if core.role.lacks_replicas() {
            return Err(Cause::NoReplicas.error("Not enough good replicas to write."));
        }
    }
    if lacks_memory && !has(ScriptFlags::ALLOW_OOM) && !has(ScriptFlags::NO_WRITES) {
        return Err(CommandError::new(
            "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
        ));
    }
    Ok(())
}

/// Implements `redis.acl_check_cmd`: replies whether the caller's user may run a command.
pub(super) fn acl_check_cmd(core: &Core, vm: &mut LuaVm, session: &mut Session) {
    core.authorizer().refresh_auth(session);
    let (request, reply) = vm.request_and_reply();
    let args = Args::new(&request.bytes, &request.spans);
    let mut respond = |text: &[u8]| reply.extend_from_slice(text);
    let Ok((id, command)) = table::resolve_entry(args) else {
        return respond(b"-ERR Invalid command passed to redis.acl_check_cmd()\r\n");
    };
    if index::check_arity(command, args.len()).is_err() {
        return respond(b"-ERR Wrong number of args for redis.acl_check_cmd()\r\n");
    }
    let request = Request {
        id,
        args,
        db: session.db,
        db_count: core.keyspace.dbs.count(),
    };
    let login = &session.login;
    let is_allowed = match login.access() {
        Access::Full => true,
        Access::Limited => login.user().check(&request).is_ok(),
        Access::None => false,
    };
    respond(if is_allowed { b":1\r\n" } else { b":0\r\n" });
}

/// The restrictions on a script's next command.
#[derive(Debug, Clone, Copy)]
struct CallRules {
    is_read_only: bool,
    lacks_memory: bool,
    has_written: bool,
}

/// Converts a cluster redirect into a script error, because a running script cannot be redirected.
fn script_routing_error(error: &CommandError, command: &Command) -> CommandError {
    match error.cause() {
        Some(Cause::CrossSlot) => CommandError::text(format!(
            "ERR Command '{}' in script attempted to access keys that don't hash to the same slot",
            command.name
        )),
        Some(Cause::ClusterDown) => {
            CommandError::new("ERR Script attempted to execute a command while the cluster is down")
        }
        _ => NOT_LOCAL,
    }
}
