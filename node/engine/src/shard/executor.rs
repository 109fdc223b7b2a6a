//! Runs commands, whoever wants them: clients, EXEC, blocked clients that are served, streams of primaries and files.
//!
//! ```text
//!   dispatch.rs ── a client's request that was admitted ──▶ execute_in_sight ─┐
//!   programs.rs ── the queue of EXEC, what scripts call ──────────────────────┼──▶ execute ──▶ handler
//!   waiting.rs, replay.rs ── what was admitted before ────────────────────────┘
//! ```
//!
//! Who may run what was decided before, by `admission.rs`. What a command has changed is settled by who has it run.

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

/// Runs the handler, and says whether it has done what it was asked; a refusal takes back what it had written.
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
    // What consists of others is over after them.
    if call.session.tracking != Tracks::Nothing && call.program.is_none() {
        observers::note_reads(call);
    }
    let Err(fault) = outcome else { return true };
    call.stats.failed(call.command.name, fault.code());
    call.reply.rewind(start);
    call.reply.error(fault.text_bytes());
    false
}

/// The same for a client: those who MONITOR see it. A script is seen before what it calls, EXEC after its queue.
pub(crate) fn execute_in_sight(call: &mut Call<'_>) {
    execute(call);
    if !call.others.outgoing.monitors.is_empty()
        && !matches!(call.program, Some(Program::Transaction(_)))
    {
        observers::show(call, Source::Client);
    }
}

/// What `execute_in_sight` has left for the time after a program.
pub(super) fn conclude_program(call: &mut Call<'_>, is_transaction: bool) {
    if call.session.tracking != Tracks::Nothing {
        call.session.tracking.forget_caching();
    }
    if is_transaction && !call.others.outgoing.monitors.is_empty() {
        observers::show(call, Source::Client);
    }
}
