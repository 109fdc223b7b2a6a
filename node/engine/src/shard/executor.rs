//! Calls command handlers for clients, EXEC, scripts, unblocked clients, the replication stream and the AOF.
//!
//! ```text
//!   dispatch.rs ── an admitted request ──▶ execute_monitored ──────┐
//!   compound.rs ── commands of EXEC and scripts ───────────────────┼──▶ execute ──▶ handler
//!   blocked_clients.rs, replay.rs ── commands admitted earlier ────┘
//! ```
//!
//! Permissions have already been checked by `admission.rs`. The caller propagates the command's changes.
//!
//! A compound is a transaction or script: a request that runs several commands.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;

use super::Shard;
use super::observers::{self, Source};
use crate::clients::session::{Session, TrackingMode};
use crate::commands::{Call, Command, Services};
use crate::scripting::Compound;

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
            waiting: &mut self.pending_wait,
            compound: &mut self.compound,
            scripting: &mut self.scripting,
            in_exec: false,
            session,
            services: Services::new(&self.node),
            params: &self.params,
            registries: &mut self.registries,
            cluster: &mut self.cluster,
            stats: &mut self.stats,
        }
    }
}

/// Runs only the handler and returns whether it succeeded. An error replaces any partial reply.
#[inline]
pub(super) fn run_handler(
    call: &mut Call<'_>,
    on_error: impl FnOnce(&mut Call<'_>, CommandError),
) -> bool {
    let start = call.reply.position();
    let result = match call.command.handler() {
        Some(run) => run(call),
        None => Err(call.command.wrong_arity()),
    };
    let Err(error) = result else { return true };
    call.reply.rewind(start);
    call.reply.error(error.text_bytes());
    on_error(call, error);
    false
}

/// Runs the handler, updates client tracking and the error statistics, and returns whether it succeeded.
pub(crate) fn execute(call: &mut Call<'_>) -> bool {
    let has_succeeded = run_handler(call, |call, error| {
        call.stats.failed(call.command.name, error.code());
    });
    // A transaction or script has not run yet; `finish_compound` handles its tracking state.
    if call.session.tracking != TrackingMode::Off && call.compound.is_none() {
        observers::track_reads(call);
    }
    has_succeeded
}

/// Like [`execute`], and also feeds MONITOR. A script appears before the commands it calls, EXEC after its queued
/// commands.
pub(crate) fn execute_monitored(call: &mut Call<'_>) {
    execute(call);
    if !call.registries.outgoing.monitors.is_empty()
        && !matches!(call.compound, Some(Compound::Transaction(_)))
    {
        observers::feed_monitors(call, Source::Client);
    }
}

/// Does the tracking and MONITOR work that `execute_monitored` defers until a transaction or script has run.
pub(super) fn finish_compound(call: &mut Call<'_>, is_transaction: bool) {
    if call.session.tracking != TrackingMode::Off {
        call.session.tracking.reset_caching();
    }
    if is_transaction && !call.registries.outgoing.monitors.is_empty() {
        observers::feed_monitors(call, Source::Client);
    }
}
