//! The Raft `Ready` loop: persists each batch, then sends its messages and applies its entries. Also replaces the log.

use super::{Effect, Machine};
use crate::frame::Body;
use crate::raft::{Answered, Engine, Log, Message, Progress, Turn};
use crate::record::{self, Identity, Write};
use crate::switches::{Rule, is_off};
use crate::topology::Applied;

/// The work to resume when the write in flight is durable.
#[derive(Debug)]
pub(super) enum Pending {
    Nothing,
    Turn(Box<Turn>),
    /// Publish a membership change whose commit index is being persisted.
    Members(Box<Progress>),
    /// Install a new log.
    Log(Box<NewLog>),
}

/// A log that replaces the current one once it is durable.
#[derive(Debug)]
pub(super) struct NewLog {
    identity: Identity,
    engine: Engine,
    /// Results of the proposals that the new log commits.
    answers: Vec<Answered>,
    /// The client to reply to after installation.
    client: Option<u64>,
}

impl std::fmt::Debug for Turn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.stored.fmt(f)
    }
}

impl Machine {
    /// Processes `Ready` batches, compaction and local state changes until none is left or a write is in flight.
    pub(super) fn pump(&mut self) {
        while !self.store.is_writing() {
            if let Some(mut turn) = self.engine.turn() {
                let early = std::mem::take(&mut turn.early);
                if !early.is_empty() {
                    self.note_coming(&turn);
                    self.post(early);
                }
                let (writes, are_independent) = self.store.ready_writes(&turn, self.engine.log());
                match writes.is_empty() {
                    true => self.finish(turn),
                    false if is_off(Rule::PersistThenSend) => {
                        self.persist(writes, Pending::Nothing);
                        self.store.finish_write();
                        self.finish(turn);
                    }
                    false => {
                        self.request_writes(writes, are_independent, Pending::Turn(Box::new(turn)))
                    }
                }
            } else if let Some(gone) = self.engine.compact() {
                let writes = self.store.compaction_writes(self.engine.log(), gone);
                self.persist(writes, Pending::Nothing);
            } else if !self.store.has_notes(&self.notes) {
                let notes = self.store.notes_write(self.notes);
                self.persist(vec![notes], Pending::Nothing);
            } else {
                break;
            }
        }
        if self.contact.update_leader(self.engine.leader()) {
            if !self.engine.is_leader() {
                self.membership.clear();
            }
            self.freshness.hurry();
            self.effects.push(Effect::Changed);
        }
        self.look_at_tail();
        self.look_at_freshness();
        self.look_at_forcing();
    }

    fn look_at_tail(&mut self) {
        let may_be_deposed = self.may_be_deposed();
        if self.deposable != may_be_deposed {
            self.deposable = may_be_deposed;
            self.effects.push(Effect::Changed);
        }
    }

    pub(super) fn persist(&mut self, writes: Vec<Write>, then: Pending) {
        self.request_writes(writes, false, then);
    }

    fn request_writes(&mut self, writes: Vec<Write>, are_independent: bool, then: Pending) {
        self.effects
            .push(self.store.start_write(writes, are_independent, then));
    }

    /// Writes the initial records of a new node.
    pub(super) fn persist_first(&mut self) {
        let mut writes = whole(&self.identity, self.engine.log());
        writes.push(self.store.notes_write(self.notes));
        self.persist(writes, Pending::Nothing);
    }

    pub(super) fn persisted(&mut self) {
        match self.store.finish_write() {
            Some(Pending::Turn(turn)) => self.finish(*turn),
            Some(Pending::Members(progress)) => self.tell(*progress),
            Some(Pending::Log(beginning)) => self.install(*beginning),
            Some(Pending::Nothing) if !self.is_superseded() => self.engine.lead_if_alone(),
            Some(Pending::Nothing) => {}
            None => {}
        }
        self.pump();
    }

    /// Reports the possible consequences of new entries locally, before any peer can act on them.
    fn note_coming(&mut self, turn: &Turn) {
        if turn.stored.changes_members() {
            // This node must stop relying on the old voters alone before a peer relies on the new ones.
            self.effects.push(Effect::Changed);
        }
        // A primary must learn that it may be demoted before a replica is promoted.
        self.look_at_tail();
    }

    fn post(&mut self, messages: Vec<Message>) {
        for message in messages {
            if self.engine.skips(&message) {
                continue;
            }
            let to = message.to;
            let body = Body::Raft(Engine::to_bytes(&message));
            if let Some(node) = self.node_of(to) {
                self.send(node, body);
            }
        }
    }

    fn finish(&mut self, turn: Turn) {
        self.note_coming(&turn);
        let progress = self.engine.finish(turn);
        if progress.is_stuck {
            let reason = "the cluster has decided something that this version does not understand";
            self.effects.push(Effect::Halt {
                reason: reason.to_owned(),
            });
        } else if progress.has_new_members {
            // Persist the commit index first. A removed node leaves permanently, so with two voters the remaining one
            // could not commit the removal again after a crash.
            let commit = record::of_hard(self.engine.log().hard());
            self.persist(vec![commit], Pending::Members(Box::new(progress)));
        } else {
            self.tell(progress);
        }
    }

    fn tell(&mut self, progress: Progress) {
        for (question, index) in progress.indexes {
            self.learn_index(&question, index);
        }
        self.post(progress.messages);
        if progress.has_changed {
            self.effects.push(Effect::Changed);
        }
        self.tell_answers(progress.answers);
        self.look_at_confirming();
        if progress.has_changed {
            self.welcome();
            self.look_at_meetings();
            self.look_at_myself();
        }
    }

    fn tell_answers(&mut self, answers: Vec<Answered>) {
        for answer in answers {
            if answer.origin == self.identity.node {
                self.answered(answer.stamp, answer.outcome);
            }
        }
    }

    /// Persists `log` in place of the current one. Once it is durable, installs it and replies to the waiting clients.
    pub(super) fn begin_log(
        &mut self,
        identity: Identity,
        log: Log,
        answers: Vec<Answered>,
        client: Option<u64>,
    ) {
        let mut writes = self.store.entry_deletions();
        writes.extend(whole(&identity, &log));
        writes.push(self.store.notes_write(self.notes));
        match Engine::new(identity.raft_id, log) {
            Ok(engine) => {
                let beginning = NewLog {
                    identity,
                    engine,
                    answers,
                    client,
                };
                if is_off(Rule::LogsAreDurable) {
                    self.install(beginning);
                    return self.persist(writes, Pending::Nothing);
                }
                self.persist(writes, Pending::Log(Box::new(beginning)));
            }
            Err(reason) => self.effects.push(Effect::Halt { reason }),
        }
    }

    fn install(&mut self, beginning: NewLog) {
        self.identity = beginning.identity;
        self.engine = beginning.engine;
        self.store.reset_entries(self.engine.log());
        self.adoption = None;
        self.merge = super::MergeProgress::default();
        self.departure.cancel_step_down();
        self.contact.log_replaced();
        self.membership.announce_soon();
        self.membership.clear();
        self.peers.clear_routes();
        self.freshness.begin();
        self.ask_log_instead();
        self.note_place();
        self.effects.push(Effect::Changed);
        self.tell_answers(beginning.answers);
        if let Some(client) = beginning.client {
            self.answer(client, Ok(Applied::Done));
        }
        self.engine.lead_if_alone();
    }
}

/// Returns the writes for the identity, the snapshot and the hard state.
fn whole(identity: &Identity, log: &Log) -> Vec<Write> {
    vec![
        record::of_identity(identity),
        record::of_state(log),
        record::of_hard(log.hard()),
    ]
}
