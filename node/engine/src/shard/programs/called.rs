//! Checks and runs the commands that a script calls.

use almandine_catalog::{Args, CommandId, Fault, Flags, index};
use almandine_lua::Machine;
use almandine_protocol::Reply;

use super::Run;
use crate::acl::{Access, Context, Request};
use crate::clients::session::Session;
use crate::commands::{Command, table};
use crate::scripting::Script;
use crate::scripting::flags::ProgramFlags;
use crate::shard::Shard;
use crate::shard::executor::execute;
use crate::shard::observers::{self, Source};

const UNKNOWN: Fault = Fault::new("ERR Unknown Redis command called from script");
const ARITY: Fault = Fault::new("ERR Wrong number of args calling Redis command from script");
const NOT_ALLOWED: Fault = Fault::new("ERR This Redis command is not allowed from script");
const READ_ONLY: Fault = Fault::new("ERR Write commands are not allowed from read-only scripts.");
const NO_MEMORY: Fault = Fault::new("OOM command not allowed when used memory > 'maxmemory'.");

impl Shard {
    /// Checks whether a script may start, based on its declared flags. A script without a shebang is checked per
    /// command instead.
    pub(super) fn admit_script(
        &mut self,
        script: &Script,
        lacks_memory: bool,
    ) -> Result<(), Fault> {
        let flags = script.flags;
        let has = |flag| flags.contains(flag);
        let is_stale = self.role.is_link_down() && !self.params.replica_serve_stale_data;
        if has(ProgramFlags::UNDECLARED) {
            return match is_stale {
                true => Err(Fault::new(
                    "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
                )),
                false => Ok(()),
            };
        }
        if has(ProgramFlags::NO_CLUSTER) && self.node.mode().shows_slots() {
            return Err(Fault::new(
                "ERR Can not run script on cluster, 'no-cluster' flag is set.",
            ));
        }
        if is_stale && !has(ProgramFlags::ALLOW_STALE) {
            return Err(Fault::new(
                "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set on the script.",
            ));
        }
        if !has(ProgramFlags::NO_WRITES) {
            let is_replica = self.role.is_replica() && self.params.replica_read_only;
            if is_replica || self.cluster.bars_writes {
                return Err(Fault::new(
                    "READONLY Can not run script with write flag on readonly replica.",
                ));
            }
            if let Some(reason) = self.node.write_refusal() {
                return Err(Fault::text(reason));
            }
            if script.is_read_only {
                return Err(Fault::new(
                    "ERR Can not execute a script with write flag using *_ro command.",
                ));
            }
            if self.role.lacks_replicas() {
                return Err(Fault::new("NOREPLICAS Not enough good replicas to write."));
            }
        }
        if lacks_memory && !has(ProgramFlags::ALLOW_OOM) && !has(ProgramFlags::NO_WRITES) {
            return Err(Fault::new(
                "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
            ));
        }
        Ok(())
    }

    /// Runs the command that a script calls.
    pub(super) fn run_called(&mut self, run: &mut Run, session: &mut Session) {
        self.admit_and_run(run, session);
        if self.cluster.shows_slots() {
            // The script's next command reuses this buffer, so the cached hash would be wrong.
            self.dbs.forget_hash(0);
        }
    }

    fn admit_and_run(&mut self, run: &mut Run, session: &mut Session) {
        session.version = run.machine.script_version();
        let is_copied = run.machine.copies() != (false, false);
        let (request, reply) = run.machine.request_and_reply();
        let args = Args::new(&request.bytes, &request.spans);
        let rules = Rules {
            is_read_only: run.script.is_read_only
                || run.script.flags.contains(ProgramFlags::NO_WRITES),
            lacks_memory: run.lacks_memory && !run.script.flags.contains(ProgramFlags::ALLOW_OOM),
            has_written: run.has_written,
        };
        let (id, command) = match self.admit_called(args, rules, session) {
            Ok(admitted) => admitted,
            Err(fault) => {
                self.stats.rejected(None, &fault);
                return Reply::new(reply, session.version).error(fault.text_bytes());
            }
        };
        run.has_written |= command.flags.contains(Flags::WRITE);
        let (db, effects) = (
            session.db,
            match is_copied {
                true => None,
                false => self.changes.effects.take(),
            },
        );
        let mut call = self.call(command, args, session, reply);
        call.in_exec = true;
        execute(&mut call);
        if !call.others.outgoing.monitors.is_empty() {
            observers::show(&mut call, Source::Script);
        }
        if !session.attached.is_empty() {
            let whole = session.attached.cut_off(reply, 0);
            *reply = whole;
        }
        self.changes.note_expired(&mut self.dbs);
        self.changes.settle(db, args);
        if effects.is_some() {
            self.changes.effects = effects;
        }
        self.stats.commands.count_called(id);
    }

    fn admit_called(
        &mut self,
        args: Args<'_>,
        rules: Rules,
        session: &mut Session,
    ) -> Result<(CommandId, &'static Command), Fault> {
        let (id, command) = table::resolve_entry(args).map_err(|_| UNKNOWN)?;
        index::check_arity(command, args.len()).map_err(|_| ARITY)?;
        let flags = command.flags;
        if flags.contains(Flags::NOSCRIPT) || command.handler().is_none() {
            return Err(NOT_ALLOWED);
        }
        self.authorizer()
            .permit_now(id, args, session, Context::Lua)
            .map_err(|denial| {
                let refusal = session.login.user().refusal(denial, command);
                let reason = refusal.text_bytes();
                let reason = reason.strip_prefix(b"NOPERM ").unwrap_or(reason);
                Fault::quoting("ERR ACL failure in script: ", reason, "")
            })?;
        if rules.is_read_only && flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE)) {
            return Err(READ_ONLY);
        }
        self.admit_slots(command, args, session)
            .map_err(elsewhere)?;
        // A script that has already written is not stopped halfway.
        if flags.contains(Flags::WRITE) && !rules.has_written {
            if let Some(reason) = self.node.write_refusal() {
                return Err(Fault::text(reason));
            }
            if self.role.limits_writes() {
                self.refuse_writes(command, session)?;
            }
        }
        if rules.lacks_memory && !rules.has_written && flags.contains(Flags::DENYOOM) {
            return Err(NO_MEMORY);
        }
        if self.role.is_link_down() && self.refuse_stale(command).is_err() {
            return Err(Fault::new(
                "ERR Can not execute the command on a stale replica",
            ));
        }
        Ok((id, command))
    }
}

impl Shard {
    /// Implements `redis.acl_check_cmd`: replies whether the caller's user may run a command.
    pub(super) fn answer_permission(&self, machine: &mut Machine, session: &mut Session) {
        self.authorizer().look_at_login(session);
        let (request, reply) = machine.request_and_reply();
        let args = Args::new(&request.bytes, &request.spans);
        let mut answer = |text: &[u8]| reply.extend_from_slice(text);
        let Ok((id, command)) = table::resolve_entry(args) else {
            return answer(b"-ERR Invalid command passed to redis.acl_check_cmd()\r\n");
        };
        if index::check_arity(command, args.len()).is_err() {
            return answer(b"-ERR Wrong number of args for redis.acl_check_cmd()\r\n");
        }
        let request = Request {
            id,
            args,
            db: session.db,
            db_count: self.dbs.count(),
        };
        let login = &session.login;
        let is_allowed = match login.access() {
            Access::Full => true,
            Access::Limited => login.user().check(&request).is_ok(),
            Access::None => false,
        };
        answer(if is_allowed { b":1\r\n" } else { b":0\r\n" });
    }
}

/// The restrictions on a script's next command.
#[derive(Debug, Clone, Copy)]
struct Rules {
    is_read_only: bool,
    lacks_memory: bool,
    has_written: bool,
}

/// Converts a cluster redirect into a script error, because a running script cannot be redirected.
fn elsewhere(fault: Fault) -> Fault {
    match fault.code() {
        "CROSSSLOT" => {
            Fault::new("ERR Script attempted to access keys that do not hash to the same slot")
        }
        "CLUSTERDOWN" => {
            Fault::new("ERR Script attempted to execute a command while the cluster is down")
        }
        _ => Fault::new("ERR Script attempted to access a non local key in a cluster node"),
    }
}
