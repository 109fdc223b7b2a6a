//! The progress of one forwarded batch, and its receipts.

use almandine_catalog::Args;
use almandine_forwarding::policy::Effects;
use almandine_forwarding::receipts::{REPLIES_MAX, Section};
use almandine_forwarding::state::Watch;
use almandine_forwarding::wire::{Batch, End, Mode, Outcome, SessionKey};
use almandine_storage::{Databases, Db};

use super::transfer::{self, forwarded};
use crate::clients::session::{ReplyMode, Session, TrackingMode};
use crate::cluster::databases::slot_of;
use crate::execution::{Core, Stop};

/// A position in a batch.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    requests: usize,
    bytes: usize,
}

pub(super) struct Run {
    key: SessionKey,
    sequence: u64,
    pub(super) mode: Mode,
    is_retry: bool,
    is_uncertain: bool,
    pub(super) refuses_scripts: bool,
    /// Its `replies` are set when the batch ends or blocks.
    pub(super) outcome: Outcome,
    /// Why the batch ends before its next request.
    pub(super) end: Option<End>,
    pub(super) has_written: bool,
    /// A reply has exceeded the client's limits, so neither an answer nor a receipt can carry the batch's replies.
    pub(super) has_lost_reply: bool,
    /// The end of the requests that receipts cover.
    recorded: Mark,
    /// The end of the requests that wrote or changed the session. Later ones can run again.
    significant: Mark,
    needs_receipt: bool,
    /// Whether the last write was a script or needs a module.
    last_kind: Effects,
    may_have_changed_session: bool,
    pub(super) request: Current,
}

/// The latest request, and the state before it.
#[derive(Default)]
pub(super) struct Current {
    pub(super) effects: Effects,
    write_stamp: u64,
    replies: ReplyMode,
    tracking: TrackingMode,
}

impl Run {
    pub(super) fn new(batch: &Batch, session: &mut Session) -> Run {
        let extras = batch.extras.as_deref();
        Run {
            key: forwarded(session).key,
            sequence: batch.sequence,
            mode: batch.mode,
            is_retry: extras.is_some_and(|extras| extras.doubt.is_some()),
            is_uncertain: extras.is_some_and(|extras| extras.is_uncertain),
            refuses_scripts: extras
                .and_then(|extras| extras.supplement.as_ref())
                .is_some_and(|it| it.refuses_scripts),
            outcome: Outcome::default(),
            end: None,
            has_written: false,
            has_lost_reply: false,
            recorded: Mark::default(),
            significant: Mark::default(),
            needs_receipt: false,
            last_kind: Effects::empty(),
            may_have_changed_session: false,
            request: Current::default(),
        }
    }

    pub(super) fn client(&self) -> u64 {
        self.key.client
    }

    /// Whether the current request may have taken effect in an earlier attempt.
    pub(super) fn may_have_run(&self) -> bool {
        let effects = self.request.effects;
        (self.is_uncertain && effects.contains(Effects::WRITES))
            || (self.is_retry && effects.contains(Effects::UNJOURNALLED))
    }

    /// Whether an error of the blocked request means that it has had no effect.
    pub(super) fn may_repeat(&self) -> bool {
        !self
            .request
            .effects
            .intersects(Effects::UNJOURNALLED | Effects::SCRIPT | Effects::FLUSHES)
    }

    pub(super) fn has_request_written(&self, write_stamp: u64) -> bool {
        self.request.effects.contains(Effects::WRITES) && write_stamp != self.request.write_stamp
    }

    pub(super) fn start_request(&mut self, effects: Effects, write_stamp: u64, session: &Session) {
        self.request = Current {
            effects,
            write_stamp,
            replies: session.replies,
            tracking: session.tracking,
        };
    }

    /// `bytes` is the length of the batch's output.
    pub(super) fn end_request(
        &mut self,
        (args, dbs): (Args<'_>, &Databases),
        write_stamp: u64,
        stop: Option<Stop>,
        session: &mut Session,
        bytes: usize,
    ) {
        if matches!(stop, Some(Stop::Paused | Stop::Fetching)) {
            return;
        }
        let before = (self.request.replies, self.request.tracking);
        if self.mode != Mode::Serial {
            (session.replies, session.tracking) = before;
        }
        forwarded(session).resume = None;
        let may_have_changed = self.request.effects.contains(Effects::SESSION)
            || session.transaction.is_some()
            || before != (session.replies, session.tracking);
        if may_have_changed && self.mode == Mode::Serial {
            self.may_have_changed_session = true;
            self.follow_transaction(args, &dbs[session.db], session);
        }
        if stop == Some(Stop::Blocked) {
            return;
        }
        self.count_reply(bytes);
        let has_written = self.has_request_written(write_stamp);
        self.needs_receipt |= has_written;
        if has_written || may_have_changed {
            self.significant = Mark {
                requests: self.outcome.count,
                bytes,
            };
        }
    }

    /// Notes where transactions and watches end, because the same batch can start new ones.
    fn follow_transaction(&self, args: Args<'_>, db: &Db, session: &mut Session) {
        let is_watching = session.watched > 0;
        let has_transaction = session.transaction.is_some();
        let state = forwarded(session);
        state.reported.queued.take_if(|_| !has_transaction);
        let new = || {
            Some(Watch {
                sequence: self.sequence,
                request: self.outcome.count,
                slot: slot_of(db, args.get(1)?),
            })
        };
        state.watch = if is_watching {
            state.watch.or_else(new)
        } else {
            None
        };
    }

    fn count_reply(&mut self, end: usize) {
        self.outcome.count += 1;
        if self.mode != Mode::Serial {
            self.outcome.ends.push(end);
        }
    }

    /// Adds the reply to the blocked request.
    pub(super) fn add_reply(&mut self, reply: &[u8]) {
        self.outcome.replies.extend_from_slice(reply);
        self.count_reply(self.outcome.replies.len());
    }

    /// Whether a write or script must not share the journal's transaction with the earlier writes. Those must reach the
    /// journal if a script is suspended, and a Redis replica discards a whole transaction if it lacks one command.
    pub(super) fn starts_transaction(&mut self, effects: Effects) -> bool {
        let kind = effects & (Effects::SCRIPT | Effects::MODULE);
        std::mem::replace(&mut self.last_kind, kind) != kind || kind.contains(Effects::SCRIPT)
    }

    /// Ends the journal's transaction with a receipt, if the batch has written, and starts the next.
    pub(super) fn seal(&mut self, core: &mut Core, session: &Session, out: &[u8]) {
        if self.needs_receipt {
            self.outcome.changes = self
                .may_have_changed_session
                .then(|| transfer::changes(core, session))
                .flatten();
            self.record(core, out);
            core.keyspace.changes.end_transaction();
            core.keyspace.changes.begin_transaction();
        }
    }

    pub(super) fn finish(
        &mut self,
        core: &mut Core,
        session: &mut Session,
        mut out: Vec<u8>,
        stop: Stop,
    ) {
        if self.may_have_changed_session {
            self.outcome.changes = transfer::changes(core, session);
            transfer::mark_reported(session, self.outcome.changes.as_deref());
        }
        if self.needs_receipt {
            self.record(core, &out);
        }
        // Invalidations can follow the last reply.
        match self.outcome.ends.last_mut() {
            Some(end) => *end = out.len(),
            None if self.outcome.count == 0 && !out.is_empty() => {
                core.registries
                    .outgoing
                    .push(&session.client, &std::mem::take(&mut out));
            }
            None => {}
        }
        self.outcome.replies = out;
        let has_flushed =
            self.request.effects.contains(Effects::FLUSHES) && !forwarded(session).drops_indexes;
        if stop == Stop::Blocked && has_flushed {
            self.record_reply(core, b"+OK\r\n");
        }
    }

    /// Journals a receipt that includes the future reply to the blocked request.
    pub(super) fn record_reply(&mut self, core: &mut Core, reply: &[u8]) {
        let before = self.outcome.clone();
        self.add_reply(if self.request.replies == ReplyMode::On {
            reply
        } else {
            &[]
        });
        let out = std::mem::take(&mut self.outcome.replies);
        self.significant = Mark {
            requests: self.outcome.count,
            bytes: out.len(),
        };
        self.record(core, &out);
        self.outcome = before;
    }

    fn record(&mut self, core: &mut Core, out: &[u8]) {
        let to = self.significant;
        let from = std::mem::replace(&mut self.recorded, to);
        let is_recordable = to.bytes - from.bytes <= REPLIES_MAX
            && !self.has_lost_reply
            && !self.request.effects.contains(Effects::PRIVATE);
        let outcome = is_recordable.then(|| Outcome {
            count: to.requests - from.requests,
            replies: out[from.bytes..to.bytes].to_vec(),
            ends: self
                .outcome
                .ends
                .get(from.requests..to.requests)
                .unwrap_or_default()
                .to_vec(),
            changes: self.outcome.changes.clone(),
        });
        let mut receipt = Vec::with_capacity(128);
        Section {
            first: from.requests,
            outcome,
        }
        .encode(
            self.key,
            self.sequence,
            core.node.journal.offset(),
            &mut receipt,
        );
        core.forwarding.receipts.insert(&receipt);
        // A script that may not write can publish during a pause, which needs the offset to stay fixed.
        let is_paused = core.node.pause.blocks_writes(core.steady_ms);
        if let Some(writes) = core
            .keyspace
            .changes
            .writes
            .as_mut()
            .filter(|writes| !is_paused || !writes.is_empty())
        {
            writes.append(
                writes.db().unwrap_or(0),
                [b"PING".as_slice(), &receipt].into_iter(),
            );
        }
        self.needs_receipt = false;
        self.has_written = true;
    }
}
