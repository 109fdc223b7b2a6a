//! Runs compound commands: transactions, scripts and functions.
//!
//! A handler sets a [`Program`], and the shard runs each of its commands through the normal handler. All their writes
//! form one transaction in the journal. A slow script is suspended between time slices. Until it finishes, other
//! clients get `-BUSY` and nothing else changes the data.

mod called;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use almandine_catalog::{Args, Fault};
use almandine_lua::{LogLevel, Machine, Step};
use almandine_protocol::{Reply, Version};
use tracing::{debug, info, warn};

use super::Shard;
use super::eviction::EvictionProgress;
use super::executor::execute_in_sight;
use crate::acl::{Context, Denial, Reason};
use crate::clients::session::{Queued, Session};
use crate::commands::table;
use crate::others::wait::Wait;
use crate::process::moment::Moment;
use crate::scripting::{Program, Running, Script};
use crate::stats::Done;

/// Commands that a script calls between clock reads.
const CALLS_PER_LOOK: u32 = 64;

/// A transaction or script in progress.
struct Execution {
    queue: std::vec::IntoIter<Queued>,
    script: Option<Run>,
    /// When the current queued command started.
    began: Instant,
}

/// A script in progress.
struct Run {
    script: Script,
    machine: Machine,
    /// The queued command that started the script, or `None` outside a transaction.
    queued: Option<Queued>,
    /// Offset of the script's reply in the output buffer.
    start: usize,
    /// Whether `maxmemory` was exceeded at the start and nothing could be evicted.
    lacks_memory: bool,
    has_written: bool,
    /// The client's database and RESP version, restored when the script finishes.
    client: (usize, Version),
}

/// An execution that is suspended between time slices.
pub(super) struct SuspendedProgram {
    execution: Execution,
    session: Session,
    /// The replies so far.
    out: Vec<u8>,
    /// Unix time at the start, which stays fixed for the entire execution.
    now_ms: i64,
    /// The acknowledgement epoch in which it started, on a durable primary.
    ack_epoch: Option<u64>,
}

impl Shard {
    /// Runs the transaction or script that the last handler set up. Blocks the client if a script exceeds
    /// `busy-reply-threshold`.
    pub(super) fn run_program(
        &mut self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Wait> {
        let program = self.program.take()?;
        let (start, began) = (out.len(), self.stats.now());
        let mut execution = Execution {
            queue: Vec::new().into_iter(),
            script: None,
            began,
        };
        match program {
            Program::Transaction(queue) => {
                Reply::new(out, session.version).array(queue.len());
                execution.queue = queue.into_iter();
            }
            Program::Script(script) => {
                execution.script = self.begin_script(script, None, session, out);
            }
        }
        let effects = self.changes.effects.as_ref();
        let earlier_effects = effects.map_or(0, |effects| effects.bytes().len());
        self.changes.begin_transaction();
        let threshold = self.params.busy_reply_threshold;
        let until = (threshold > 0).then(|| began + Duration::from_millis(threshold));
        if self.go_on(&mut execution, session, out, until) {
            self.changes.end_transaction();
            return None;
        }
        self.writer
            .flush_prefix(&self.node.journal, &mut self.changes, earlier_effects);
        let words = args.from(0).map(<[u8]>::to_vec).collect();
        self.rest(execution, words, session, out.split_off(start));
        Some(Wait::for_others())
    }

    /// Runs a replayed transaction or script to completion, without suspending it.
    pub(super) fn replay_program(&mut self, session: &mut Session, out: &mut Vec<u8>) {
        let mut execution = match self.program.take() {
            None => return,
            Some(Program::Transaction(queue)) => Execution {
                queue: queue.into_iter(),
                script: None,
                began: self.stats.now(),
            },
            Some(Program::Script(script)) => Execution {
                queue: Vec::new().into_iter(),
                script: self.begin_script(script, None, session, out),
                began: self.stats.now(),
            },
        };
        self.changes.begin_transaction();
        while !self.go_on(&mut execution, session, out, None) {}
        self.changes.end_transaction();
    }

    /// Runs until the execution finishes or `deadline` passes. Returns whether it has finished.
    fn go_on(
        &mut self,
        execution: &mut Execution,
        session: &mut Session,
        out: &mut Vec<u8>,
        until: Option<Instant>,
    ) -> bool {
        loop {
            if let Some(run) = &mut execution.script {
                if !self.go_on_with_script(run, session, out, until) {
                    return false;
                }
                if let Some(run) = execution.script.take() {
                    self.end_script(run, execution, session, out);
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
        let start = out.len();
        if let Err(denial) = self
            .authorizer()
            .permit_now(queued.id, args, session, Context::Multi)
        {
            let fault = no_longer_allowed(denial);
            self.stats.rejected(Some(queued.id), &fault);
            return Reply::new(out, session.version).error(fault.text_bytes());
        }
        let mut call = self.call(table::entry(queued.id), args, session, out);
        call.in_exec = true;
        execute_in_sight(&mut call);
        if let Some(Program::Script(script)) = self.program.take() {
            execution.script = self.begin_script(script, Some(queued), session, out);
            if let Some(run) = &mut execution.script {
                run.start = start;
            }
            return;
        }
        self.changes.note_expired(&mut self.dbs);
        self.changes.settle(db, args);
        self.book_queued(&queued, execution, session, out.len() - start);
    }

    fn book_queued(
        &mut self,
        queued: &Queued,
        execution: &mut Execution,
        session: &Session,
        reply_bytes: usize,
    ) {
        let now = self.stats.now();
        self.stats.executed(Done {
            id: queued.id,
            args: queued.request.args(),
            client: &session.client,
            took: now.saturating_duration_since(execution.began),
            request_bytes: queued.request.wire_size(),
            reply_bytes,
            now_ms: self.now_ms,
        });
        execution.began = now;
    }

    /// Takes the Lua VM and starts a script. If the script may not run, writes the error reply and returns `None`.
    fn begin_script(
        &mut self,
        script: Script,
        queued: Option<Queued>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Run> {
        let lacks_memory = self.params.maxmemory > 0
            && self.make_room_for(|| 0) == EvictionProgress::Nothing
            && !std::mem::take(&mut self.eviction.holds_request);
        self.eviction.holds_request = false;
        if let Err(fault) = self.admit_script(&script, lacks_memory) {
            self.stats.failed(script.command, fault.code());
            Reply::new(out, session.version).error(fault.text_bytes());
            return None;
        }
        let mut machine = self.scripting.lua(script.dialect).take()?;
        machine.begin(script.invocation(session.version));
        Some(Run {
            machine,
            queued,
            start: out.len(),
            lacks_memory,
            has_written: false,
            client: (session.db, session.version),
            script,
        })
    }

    /// Runs until the script finishes or `deadline` passes. Returns whether it has finished.
    fn go_on_with_script(
        &mut self,
        run: &mut Run,
        session: &mut Session,
        out: &mut Vec<u8>,
        until: Option<Instant>,
    ) -> bool {
        // Set aside values spliced into earlier replies, so that they do not mix with the replies to the script.
        let attached = std::mem::take(&mut session.attached);
        let mut called = 0_u32;
        let is_over = loop {
            match run.machine.resume(until) {
                Step::Command => {
                    self.run_called(run, session);
                    called += 1;
                    // The VM checks the clock by instruction count, and a command call takes few instructions.
                    let is_due = called.is_multiple_of(CALLS_PER_LOOK);
                    if is_due && until.is_some_and(|until| Instant::now() >= until) {
                        break false;
                    }
                }
                Step::Permission => self.answer_permission(&mut run.machine, session),
                Step::Log(level) => log(level, run.machine.text()),
                Step::Pause => break false,
                Step::Done => break true,
            }
        };
        session.attached = attached;
        if is_over {
            (session.db, session.version) = run.client;
            match run.machine.result() {
                Ok(reply) => out.extend_from_slice(reply),
                Err(reason) => {
                    let code = reason
                        .split(|byte| *byte == b' ')
                        .next()
                        .unwrap_or_default();
                    let code = std::str::from_utf8(code).unwrap_or("ERR");
                    self.stats.failed(run.script.command, code);
                    Reply::new(out, session.version).error(reason);
                }
            }
        }
        is_over
    }

    /// Returns the Lua VM and records a queued script's statistics.
    fn end_script(
        &mut self,
        run: Run,
        execution: &mut Execution,
        session: &mut Session,
        out: &[u8],
    ) {
        self.scripting.lua(run.script.dialect).put(run.machine);
        session.is_asking = false;
        if let Some(queued) = run.queued {
            self.book_queued(&queued, execution, session, out.len() - run.start);
        }
    }
}

/// Suspension of slow scripts.
impl Shard {
    fn rest(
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
                "a script runs for long: clients are answered BUSY until it ends"
            );
            self.scripting.running = Some(Running {
                dialect: run.script.dialect,
                name: run.script.name.clone(),
                command,
                since: execution.began,
                has_written: run.has_written,
                is_killed: false,
            });
        }
        self.resting = Some(Box::new(SuspendedProgram {
            execution,
            session: session.clone(),
            out,
            now_ms: self.now_ms,
            ack_epoch: self
                .consistency
                .is_durable_primary
                .then_some(self.ack_epoch()),
        }));
    }

    /// Whether a script is suspended. Nothing else may then change the data or start a snapshot.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.resting.is_some()
    }

    /// Runs the suspended script, if any, for one time slice.
    pub(super) fn go_on_with_program(&mut self, slice: Duration) {
        if let Some(resting) = self.resting.take() {
            self.resume(resting, Some(Instant::now() + slice));
        }
    }

    /// Kills the suspended script, even if it has written. Called when the node's role changes.
    pub fn end_program(&mut self) {
        if let Some(mut resting) = self.resting.take() {
            warn!("a script is ended: the node takes another role");
            if let Some(run) = &mut resting.execution.script {
                run.machine.kill();
                if run.has_written {
                    // The successor may still be reading this node's stream, and must not get half a script.
                    self.node
                        .replication
                        .replicas()
                        .iter()
                        .for_each(|replica| replica.detach());
                }
            }
            self.begin(Moment::now());
            self.resume(resting, None);
        }
    }

    fn resume(&mut self, mut resting: Box<SuspendedProgram>, until: Option<Instant>) {
        let now_ms = std::mem::replace(&mut self.now_ms, resting.now_ms);
        self.set_now(resting.now_ms);
        let SuspendedProgram {
            execution,
            session,
            out,
            ..
        } = &mut *resting;
        let is_killed = self
            .scripting
            .running
            .as_ref()
            .is_some_and(|running| running.is_killed);
        if let (true, Some(run)) = (is_killed, &mut execution.script) {
            run.machine.kill();
        }
        let client = session.id();
        self.others.outgoing.begin(Some(client));
        let is_over = self.go_on(execution, session, out, until);
        let own = std::mem::take(self.others.outgoing.own());
        self.others.outgoing.begin(None);
        out.extend_from_slice(&own);
        if let (Some(running), Some(run)) = (&mut self.scripting.running, &execution.script) {
            running.has_written = run.has_written;
        }
        if !is_over {
            self.now_ms = now_ms;
            self.resting = Some(resting);
            return;
        }
        self.scripting.running = None;
        self.changes.end_transaction();
        self.set_now(now_ms);
        self.tell();
        let answer = std::mem::take(out);
        // If that epoch has ended, the replicas that were required when the script started are no longer awaited.
        if let Some(epoch) = resting.ack_epoch {
            self.consistency.set_ack_epoch(epoch);
        }
        self.consistency.observe(true);
        self.release(client, answer);
        self.serve_ready();
    }
}

/// Builds the error for a queued command that the ACL rules no longer allow.
#[cold]
fn no_longer_allowed(denial: Denial) -> Fault {
    let reason = match denial.reason {
        Reason::Command => "no permission to execute the command or subcommand",
        Reason::Key => "no permission to touch the specified keys",
        Reason::Channel => "no permission to access one of the channels used as arguments",
        Reason::Database => "no permission",
    };
    Fault::text(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. \
         This command is no longer allowed for the following reason: {reason}"
    ))
}

fn log(level: LogLevel, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match level {
        LogLevel::Debug | LogLevel::Verbose => debug!(?text, "a script says"),
        LogLevel::Notice => info!(?text, "a script says"),
        LogLevel::Warning => warn!(?text, "a script says"),
    }
}
