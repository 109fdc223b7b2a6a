//! Calls command handlers for clients, EXEC, scripts, unblocked clients, the replication stream and the AOF.
//!
//! ```text
//!   dispatch.rs ── an admitted request ──▶ execute_monitored ──────┐
//!   compound.rs ── commands of EXEC and scripts ───────────────────┼──▶ execute ──▶ handler
//!   blocked_clients.rs, replay.rs ── commands admitted earlier ────┘
//! ```
//!
//! Permissions have already been checked by `admission.rs`. The caller propagates the command's changes.

use almandine_catalog::Args;
use almandine_protocol::Reply;

use super::Shard;
use super::observers::{self, Source};
use crate::clients::session::{Session, Tracks};
use crate::commands::{Call, Command, Outcome, Run, Services};
use crate::scripting::Program;

impl Shard {
    #[inline]
    pub(crate) fn call<'b>(
        &'b mut self,
        command: &'static Command,
        args: Args<'b>,
        session: &'b mut Session,
        out: &'b mut Vec<u8>,
    ) -> Call<'b> {
        Call {
            command,
            args,
            reply: Reply::new(out, session.version),
            dbs: &mut self.dbs,
            db: session.db,
            changes: &mut self.changes,
            thresholds: &self.thresholds,
            now_ms: self.now_ms,
            rng: &mut self.rng,
            waiting: &mut self.waiting,
            program: &mut self.program,
            scripting: &mut self.scripting,
            in_exec: false,
            session,
            services: Services::of(&self.node),
            params: &self.params,
            others: &mut self.others,
            cluster: &mut self.cluster,
            stats: &mut self.stats,
        }
    }
}

/// Runs the handler and returns whether it succeeded. An error replaces any partial reply.
pub(crate) fn execute(call: &mut Call<'_>) -> bool {
    let start = call.reply.position();
    let outcome: Outcome = match call.command.run {
        Run::Shard(run)
        | Run::Session(run)
        | Run::Node(run)
        | Run::EveryShard(run)
        | Run::ContainerOr(run, _) => run(call),
        Run::Container(_) => Err(call.command.wrong_arity()),
    };
    // A transaction or script has not run yet; `finish_compound` handles its tracking state.
    if call.session.tracking != Tracks::Nothing && call.program.is_none() {
        observers::note_reads(call);
    }
    let Err(fault) = outcome else { return true };
    call.stats.failed(call.command.name, fault.code());
    call.reply.rewind(start);
    call.reply.error(fault.text_bytes());
    false
}

/// Like [`execute`], and also feeds MONITOR. A script appears before the commands it calls, EXEC after its queued
/// commands.
pub(crate) fn execute_in_sight(call: &mut Call<'_>) {
    execute(call);
    if !call.others.outgoing.monitors.is_empty()
        && !matches!(call.program, Some(Program::Transaction(_)))
    {
        observers::show(call, Source::Client);
    }
}

/// Does the tracking and MONITOR work that `execute_monitored` defers until a transaction or script has run.
pub(super) fn conclude_program(call: &mut Call<'_>, is_transaction: bool) {
    if call.session.tracking != Tracks::Nothing {
        call.session.tracking.forget_caching();
    }
    if is_transaction && !call.others.outgoing.monitors.is_empty() {
        observers::show(call, Source::Client);
    }
}
