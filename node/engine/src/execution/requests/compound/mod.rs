//! Runs compound commands: transactions, scripts and functions.
//!
//! A handler sets a [`Compound`], and the command thread runs each of its commands through the normal handler. All
//! their writes form one transaction in the AOF and the replication stream. A slow script is suspended between time
//! slices. Until it finishes, other clients get `-BUSY` and nothing else changes the data.

mod script_calls;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use almandine_acl::{Context, Denial, Reason};
use almandine_catalog::stream::ABORT_TAG;
use almandine_catalog::{Args, CommandError};
use almandine_lua::{LogLevel, LuaVm, Step};
use almandine_protocol::{Reply, Version};
use almandine_resources::moment::Moment;
use tracing::{debug, info, warn};

use super::audit;
use super::blocked_clients::BlockedClients;
use super::compound::script_calls::{acl_check_cmd, admit_script};
use super::forwarded::record_completion;
use super::reply_overflow::{close_client, has_lost_reply};
use crate::clients::reply_limit::ReplyLimit;
use crate::clients::session::{Queued, Session};
use crate::commands::table;
use crate::execution::cluster::slot_transfer::SlotTransfers;
use crate::execution::memory::database_limits;
use crate::execution::memory::eviction::{Eviction, EvictionProgress};
use crate::execution::replication::restore;
use crate::execution::{Caller, Core, Engine};
use crate::registries::wait::Wait;
use crate::scripting::{BusyScript, Compound, Script};
use crate::stats::ExecutedCommand;

/// Commands that a script calls between clock reads.
const CALLS_PER_CLOCK_CHECK: u32 = 64;
/// The reply to a script that [`Engine::abort_script`] has killed.
const ABORTED: &[u8] = b"ERR Script aborted because the node's role or replicated data is changing";

/// A transaction or script in progress.
struct Execution {
    queue: std::vec::IntoIter<Queued>,
    script: Option<ScriptRun>,
    /// When the current queued command started.
    started: Instant,
}

/// A script in progress.
struct ScriptRun {
    script: Script,
    vm: LuaVm,
    /// The queued command that started the script, or `None` outside a transaction.
    queued: Option<Queued>,
    /// Offset of the script's reply in the output buffer.
    reply_start: usize,
    /// Whether `maxmemory` was exceeded at the start and nothing could be evicted.
    lacks_memory: bool,
    has_written: bool,
    /// Whether the node itself has killed the script.
    is_aborted: bool,
    /// The client's database and RESP version, restored when the script finishes.
    saved_session: (usize, Version),
}

/// An execution that is suspended between time slices.
pub(in crate::execution) struct SuspendedExecution {
    execution: Execution,
    session: Session,
    /// The replies so far.
    out: Vec<u8>,
    /// Unix time at the start, which stays fixed for the entire execution.
    now_ms: i64,
    /// With `ack-mode durable`, the acknowledgement epoch in which it started. An epoch ends when the node stops being
    /// primary or has too few replicas.
    ack_epoch: Option<u64>,
}

impl SuspendedExecution {
    pub(in crate::execution) fn client(&self) -> u64 {
        self.session.id()
    }
}

/// The part of the [`Engine`] that transactions, scripts and replays use.
pub(in crate::execution) struct Compounds<'a> {
    pub(in crate::execution) core: &'a mut Core,
    eviction: &'a mut Eviction,
    slot_transfers: &'a SlotTransfers,
}

impl Compounds<'_> {
    /// Runs the transaction or script that the last handler set up. Blocks the client if a script exceeds
    /// `busy-reply-threshold`.
    pub(super) fn run_compound(
        &mut self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Wait> {
        let compound = self.core.compound.take()?;
        let (reply_start, started) = (out.len(), self.core.stats.now());
        let mut execution = Execution {
            queue: Vec::new().into_iter(),
            script: None,
            started,
        };
        match compound {
            Compound::Recorded => {
                restore::replay(self.core, self.slot_transfers, args.tail(2), session, out);
                return None;
            }
            Compound::Transaction(queue) => {
                Reply::new(out, session.version).array(queue.len());
                execution.queue = queue.into_iter();
            }
            Compound::Script(script) => {
                execution.script = self.start_script(script, session, out);
            }
        }
        let writes = self.core.keyspace.changes.writes.as_ref();
        let earlier_bytes = writes.map_or(0, |writes| writes.complete_len());
        self.core.keyspace.changes.begin_transaction();
        if self.advance_until_busy(&mut execution, session, out, started) {
            self.core.keyspace.changes.end_transaction();
            return None;
        }
        self.core.writer.flush_prefix(
            &self.core.node.journal,
            &mut self.core.keyspace.changes,
            earlier_bytes,
        );
        let words = args.from(0).map(<[u8]>::to_vec).collect();
        let replies = session.spliced.split_off(out, reply_start);
        if let Some(run) = &mut execution.script {
            run.reply_start = replies.len();
        }
        self.suspend(execution, words, session, replies);
        Some(Wait::Completion)
    }

    /// Returns whether the execution is complete. A script also becomes busy when its node is about to be replaced for it,
    /// whatever the threshold, so that the endpoint does not send it to the next primary.
    fn advance_until_busy(
        &mut self,
        execution: &mut Execution,
        session: &mut Session,
        out: &mut Vec<u8>,
        started: Instant,
    ) -> bool {
        const STUCK_POLL: Duration = Duration::from_millis(10);
        let after = |ms| (ms > 0).then(|| started + Duration::from_millis(ms));
        let busy_at = after(self.core.params.busy_reply_threshold);
        let mut poll_at = after(self.core.params.cluster_stall_timeout)
            .filter(|_| self.core.node.cluster.is_some());
        loop {
            let deadline = busy_at.into_iter().chain(poll_at).min();
            if self.advance_execution(execution, session, out, deadline) {
                return true;
            }
            if deadline == busy_at || self.core.node.is_stuck() {
                return false;
            }
            poll_at = Some(Instant::now() + STUCK_POLL);
        }
    }

    /// Runs a replayed transaction or script to completion, without suspending it.
    pub(in crate::execution) fn replay_compound(
        &mut self,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) {
        let mut execution = match self.core.compound.take() {
            None | Some(Compound::Recorded) => return,
            Some(Compound::Transaction(queue)) => Execution {
                queue: queue.into_iter(),
                script: None,
                started: self.core.stats.now(),
            },
            Some(Compound::Script(script)) => Execution {
                queue: Vec::new().into_iter(),
                script: self.start_script(script, session, out),
                started: self.core.stats.now(),
            },
        };
        self.core.keyspace.changes.begin_transaction();
        while !self.advance_execution(&mut execution, session, out, None) {}
        self.core.keyspace.changes.end_transaction();
    }

    /// Runs until the execution finishes or `deadline` passes. Returns whether it has finished.
    fn advance_execution(
        &mut self,
        execution: &mut Execution,
        session: &mut Session,
        out: &mut Vec<u8>,
        deadline: Option<Instant>,
    ) -> bool {
        // As in Redis, TIME advances again once a script is busy, so a script that waits for it still finishes.
        self.core.scripting.frozen_time = None;
        loop {
            if let Some(run) = &mut execution.script {
                if !self.advance_script(run, session, out, deadline) {
                    return false;
                }
                if let Some(run) = execution.script.take() {
                    self.finish_script(run, execution, session, out);
                }
                continue;
            }
            let Some(queued) = execution.queue.next() else {
                return true;
            };
            self.run_queued(queued, execution, session, out);
        }
    }

    fn run_queued(
        &mut self,
        queued: Queued,
        execution: &mut Execution,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) {
        let (args, db) = (queued.request.args(), session.db);
        let reply_start = out.len();
        let admitted = (self.core.authorizer())
            .recheck(queued.id, args, session, Context::Multi)
            .map_err(no_longer_allowed)
            .and_then(|()| {
                (self.core.registries.restore).check_nested(table::entry(queued.id), args, db)
            });
        if let Err(error) = admitted {
            self.core.stats.rejected(Some(queued.id), &error);
            return Reply::new(out, session.version).error(error.text_bytes());
        }
        self.core.execute(
            Caller::Transaction,
            table::entry(queued.id),
            args,
            session,
            out,
        );
        if let Some(Compound::Script(script)) = self.core.compound.take() {
            let mut run = self.start_script(script, session, out);
            match &mut run {
                Some(run) => (run.queued, run.reply_start) = (Some(queued), reply_start),
                None => self.audit_queued(&queued, session, &out[reply_start..]),
            }
            execution.script = run;
            return;
        }
        self.audit_queued(&queued, session, &out[reply_start..]);
        self.core.keyspace.finish_command(db, args);
        let spliced = session.spliced.len_from(reply_start);
        self.record_queued(
            &queued,
            execution,
            session,
            out.len() - reply_start + spliced,
        );
        self.bound_replies(session, out, reply_start);
    }

    #[inline]
    fn audit_queued(&self, queued: &Queued, session: &Session, reply: &[u8]) {
        let request = (queued.id, queued.request.args());
        audit::report_if_watched(self.core, request, session, Context::Multi, reply);
    }

    /// Checks a transaction's replies after the one at `reply_start`. Beyond the limit the rest runs without replies.
    fn bound_replies(&self, session: &mut Session, out: &[u8], reply_start: usize) {
        // As outside a transaction, the last value is left to the connection, which sends it without a copy.
        let spliced = session.spliced.bytes() - session.spliced.len_from(reply_start);
        if out.len() + spliced > session.reply_end {
            // No buffer is this short, not even the new one of a suspended execution.
            session.reply_end = 0;
            session.spliced.truncate(reply_start);
        } else {
            // CLIENT NO-EVICT lifts the limit.
            let limit = ReplyLimit::of(&self.core.params, session);
            session.reply_end = session.reply_end.max(limit.bytes());
        }
    }

    fn record_queued(
        &mut self,
        queued: &Queued,
        execution: &mut Execution,
        session: &Session,
        reply_bytes: usize,
    ) {
        let now = self.core.stats.now();
        self.core.stats.executed(ExecutedCommand {
            id: queued.id,
            args: queued.request.args(),
            client: &session.client,
            db: session.db,
            took: now.saturating_duration_since(execution.started),
            request_bytes: queued.request.wire_size(),
            reply_bytes,
            now_ms: self.core.keyspace.now_ms,
        });
        execution.started = now;
    }

    /// Takes the Lua VM and starts a script. If the script may not run, writes the error reply and returns `None`.
    fn start_script(
        &mut self,
        script: Script,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<ScriptRun> {
        let in_database = database_limits::make_room(self.core, session.db, || 0);
        let node_is_full = self.core.params.maxmemory > 0
            && self.eviction.evict_for_request(self.core, || 0) == EvictionProgress::Exhausted
            && !std::mem::take(&mut self.eviction.delays_request);
        self.eviction.delays_request = false;
        let lacks_memory = node_is_full || in_database == EvictionProgress::Exhausted;
        if let Err(error) = admit_script(self.core, &script, session.db, lacks_memory) {
            self.core.stats.failed(script.command, error.code());
            Reply::new(out, session.version).error(error.text_bytes());
            return None;
        }
        let mut vm = self.core.scripting.lua(script.dialect).take()?;
        vm.start(script.invocation(session.version));
        vm.limit_result(session.reply_end);
        Some(ScriptRun {
            vm,
            queued: None,
            reply_start: out.len(),
            lacks_memory,
            has_written: false,
            is_aborted: false,
            saved_session: (session.db, session.version),
            script,
        })
    }

    /// Runs until the script finishes or `deadline` passes. Returns whether it has finished.
    fn advance_script(
        &mut self,
        run: &mut ScriptRun,
        session: &mut Session,
        out: &mut Vec<u8>,
        deadline: Option<Instant>,
    ) -> bool {
        // `spliced` holds large values that the client's earlier replies reference instead of copying. Set them aside,
        // because the commands that the script calls use the same field.
        let spliced = std::mem::take(&mut session.spliced);
        let mut calls = 0_u32;
        let is_finished = loop {
            match run.vm.resume(deadline) {
                Step::Command => {
                    self.run_script_call(run, session);
                    calls += 1;
                    // The VM checks the clock by instruction count, and a command call takes few instructions.
                    let is_due = calls.is_multiple_of(CALLS_PER_CLOCK_CHECK);
                    if is_due && deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                        break false;
                    }
                }
                Step::Permission => acl_check_cmd(self.core, &mut run.vm, session),
                Step::Log(level) => log(level, run.vm.text()),
                Step::Pause => break false,
                Step::Done => break true,
            }
        };
        session.spliced = spliced;
        if is_finished {
            if session.db != run.saved_session.0 {
                session.client.profile().db = run.saved_session.0;
            }
            (session.db, session.version) = run.saved_session;
            let mut reply = Reply::new(out, session.version).limited_to(session.reply_end);
            match run.vm.result() {
                Ok(result) => reply.encoded(result),
                Err(_) if run.is_aborted => reply.error(ABORTED),
                Err(reason) => reply.error(reason),
            }
            if let Some(codes) = run.vm.error_codes() {
                self.core.stats.failed_with(run.script.command, codes);
            }
        }
        is_finished
    }

    /// Returns the Lua VM and records a queued script's statistics.
    fn finish_script(
        &mut self,
        run: ScriptRun,
        execution: &mut Execution,
        session: &mut Session,
        out: &[u8],
    ) {
        self.core.scripting.lua(run.script.dialect).put(run.vm);
        session.is_asking = false;
        if let Some(queued) = run.queued {
            self.audit_queued(&queued, session, &out[run.reply_start..]);
            self.record_queued(&queued, execution, session, out.len() - run.reply_start);
            self.bound_replies(session, out, run.reply_start);
        }
    }

    fn suspend(
        &mut self,
        execution: Execution,
        command: Vec<Vec<u8>>,
        session: &Session,
        out: Vec<u8>,
    ) {
        if let Some(run) = &execution.script {
            let name = String::from_utf8_lossy(&run.script.name).into_owned();
            warn!(
                name,
                "Slow script detected; clients get BUSY errors until it finishes"
            );
            self.core.scripting.running = Some(BusyScript {
                dialect: run.script.dialect,
                name: run.script.name.clone(),
                command,
                since: execution.started,
                has_written: run.has_written,
                is_killed: false,
            });
        }
        let mut session = session.clone();
        // These belong to earlier requests, whose replies the connection sends now.
        session.spliced.truncate(0);
        self.core.suspended = Some(Box::new(SuspendedExecution {
            execution,
            session,
            out,
            now_ms: self.core.keyspace.now_ms,
            ack_epoch: self
                .core
                .consistency
                .is_durable_primary
                .then_some(self.core.ack_epoch()),
        }));
    }

    /// Runs the suspended script, if any, for one time slice.
    pub(in crate::execution) fn resume_script(&mut self, slice: Duration) {
        if let Some(suspended) = self.core.suspended.take() {
            self.resume(suspended, Some(Instant::now() + slice));
        }
    }

    fn resume(&mut self, mut suspended: Box<SuspendedExecution>, deadline: Option<Instant>) {
        let now_ms = std::mem::replace(&mut self.core.keyspace.now_ms, suspended.now_ms);
        self.core.set_now(suspended.now_ms);
        let SuspendedExecution {
            execution,
            session,
            out,
            ..
        } = &mut *suspended;
        let is_killed = self
            .core
            .scripting
            .running
            .as_ref()
            .is_some_and(|running| running.is_killed);
        if let (true, Some(run)) = (is_killed, &mut execution.script) {
            run.vm.kill();
        }
        let client = session.id();
        self.core
            .registries
            .outgoing
            .set_current_client(Some(client));
        let is_finished = self.advance_execution(execution, session, out, deadline);
        let is_reply_lost = is_finished && has_lost_reply(session, out);
        let messages = std::mem::take(self.core.registries.outgoing.current_messages());
        self.core.registries.outgoing.set_current_client(None);
        out.extend_from_slice(&messages);
        if let (Some(running), Some(run)) = (&mut self.core.scripting.running, &execution.script) {
            running.has_written = run.has_written;
        }
        if !is_finished {
            self.core.keyspace.now_ms = now_ms;
            self.core.suspended = Some(suspended);
            return;
        }
        self.core.scripting.running = None;
        if is_reply_lost {
            close_client(self.core, session);
        }
        *out = session.spliced.split_off(out, 0);
        record_completion(self.core, client, out);
        self.core.keyspace.changes.end_transaction();
        self.core.set_now(now_ms);
        self.core.notify_changes();
        let reply = std::mem::take(out);
        // Tie the reply to the epoch in which the script started. If that epoch has ended, the replicas may lack the
        // script's writes, and the reply must not report them as durable.
        if let Some(epoch) = suspended.ack_epoch {
            self.core.consistency.set_ack_epoch(epoch);
        }
        // The reply depends on the dataset.
        self.core.consistency.observe_dataset();
        self.core.unblock(client, reply);
        BlockedClients::new(self.core, self.slot_transfers).serve_ready();
    }
}

impl Core {
    /// Whether a script is suspended. Nothing else may then change the data or start a snapshot.
    #[inline]
    pub fn has_suspended_script(&self) -> bool {
        self.suspended.is_some()
    }
}

impl Engine {
    #[inline]
    pub(in crate::execution) fn compounds(&mut self) -> Compounds<'_> {
        Compounds {
            core: &mut self.core,
            eviction: &mut self.eviction,
            slot_transfers: &self.slot_transfers,
        }
    }

    /// Kills the suspended script, even if it has written. Called when the node's role changes, and before a replica
    /// applies changes that cannot wait.
    pub fn abort_script(&mut self) {
        if let Some(mut suspended) = self.core.suspended.take() {
            warn!("Killing the running script because the role or replicated data is changing");
            if let Some(run) = &mut suspended.execution.script {
                run.vm.kill();
                run.is_aborted = true;
                if run.has_written {
                    // The new primary may still be reading this node's stream, and must not get half a script.
                    self.core.node.replication.detach_all();
                    (self.core.keyspace.changes).journal_unawaited(&[b"PING", ABORT_TAG]);
                }
            }
            self.start_batch(Moment::now());
            self.compounds().resume(suspended, None);
        }
    }
}

/// Builds the error for a queued command that the ACL rules no longer allow.
#[cold]
fn no_longer_allowed(denial: Denial) -> CommandError {
    let reason = match denial.reason {
        Reason::Command => "no permission to execute the command or subcommand",
        Reason::Key => "no permission to touch the specified keys",
        Reason::Channel => "no permission to access one of the channels used as arguments",
        Reason::Database => "no permission",
    };
    CommandError::text(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. \
         This command is no longer allowed for the following reason: {reason}"
    ))
}

fn log(level: LogLevel, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match level {
        LogLevel::Debug | LogLevel::Verbose => debug!(?text, "Script log message"),
        LogLevel::Notice => info!(?text, "Script log message"),
        LogLevel::Warning => warn!(?text, "Script log message"),
    }
}
