//! The Raft `Ready` loop: persists each batch, then sends its messages and applies its entries. Also replaces the whole
//! log, as when the node joins or leaves a cluster.

use super::{Effect, ForcedFailover, Machine};
use crate::planted::Bug;
use crate::raft::{Log, Progress, RaftNode, ReadyBatch, RequestResult};
use crate::record::{self, Identity, Write};
use crate::topology::Applied;

/// The work to resume when the write in flight is durable.
#[derive(Debug)]
pub(super) enum AfterWrite {
    Nothing,
    FinishReady(Box<ReadyBatch>),
    /// Publish a change of members or settings whose commit index is being persisted.
    PublishMembership(Box<Progress>),
    /// Install a new log.
    InstallLog(Box<NewLog>),
}

/// A log that replaces the current one once it is durable.
#[derive(Debug)]
pub(super) struct NewLog {
    identity: Identity,
    raft: RaftNode,
    /// Results of the proposals that the new log commits.
    results: Vec<RequestResult>,
    /// The client to reply to after installation.
    client: Option<u64>,
}

impl std::fmt::Debug for ReadyBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.changes.fmt(f)
    }
}

impl Machine {
    /// Processes `Ready` batches, compaction and local state changes until none is left or a write is in flight.
    pub(super) fn process_ready(&mut self) {
        while !self.store.is_writing() {
            if let Some(mut batch) = self.local.raft_mut().ready() {
                let early = std::mem::take(&mut batch.early_messages);
                if !early.is_empty() {
                    self.local.report_pending_changes(&batch);
                    self.membership.send_raft(early, &mut self.local);
                }
                let (writes, are_independent) =
                    self.store.ready_writes(&batch, self.local.raft().log());
                if writes.is_empty() {
                    self.finish_ready(batch);
                } else if Bug::EarlySend.is_planted() {
                    self.store.write(writes, &mut self.local);
                    self.store.finish_write();
                    self.finish_ready(batch);
                } else {
                    let then = AfterWrite::FinishReady(Box::new(batch));
                    let write = self.store.start_write(writes, are_independent, then);
                    self.local.emit(write);
                }
            } else if let Some(compacted) = self.local.raft_mut().compact(self.compact_above) {
                let log = self.local.raft().log();
                let writes = self.store.compaction_writes(log, compacted);
                self.store.write(writes, &mut self.local);
            } else if !self.store.has_local_state(&self.local_state) {
                let writes = self.store.local_state_writes(self.local_state);
                self.store.write(writes, &mut self.local);
            } else {
                break;
            }
        }
        if self.contact.update_leader(self.local.raft().leader()) {
            if !self.is_leader() {
                self.membership.clear();
            }
            self.read_index.retry_now();
            self.local.emit(Effect::Changed);
        }
        self.local.report_pending_demotions();
        self.read_index.check(&mut self.local);
        self.step_forced_failover(ForcedFailover::check);
    }

    pub(super) fn on_persisted(&mut self) {
        match self.store.finish_write() {
            Some(AfterWrite::FinishReady(batch)) => self.finish_ready(*batch),
            Some(AfterWrite::PublishMembership(progress)) => self.publish_progress(*progress),
            Some(AfterWrite::InstallLog(new_log)) => self.install_log(*new_log),
            Some(AfterWrite::Nothing) if !self.local.is_superseded() => {
                self.local.raft_mut().campaign_if_sole_voter()
            }
            Some(AfterWrite::Nothing) | None => {}
        }
        self.process_ready();
    }

    fn finish_ready(&mut self, batch: ReadyBatch) {
        self.local.report_pending_changes(&batch);
        let progress = self.local.raft_mut().finish(batch);
        if progress.has_unreadable_entry {
            let reason = "the Raft log has a committed entry that this version cannot decode";
            self.local.emit(Effect::Halt {
                reason: reason.to_owned(),
            });
        } else if progress.has_new_members || progress.has_new_settings || progress.has_new_pair {
            // Persist the commit index first. A removed node leaves permanently, so with two voters the remaining one
            // could not commit the removal again after a crash. Cluster-wide settings need it too, to be in effect
            // right after a restart. So does a pair, whose restarted primary accepts FORCE only if it knows of its replica.
            let then = AfterWrite::PublishMembership(Box::new(progress));
            self.store.persist_commit(then, &mut self.local);
        } else {
            self.publish_progress(progress);
        }
    }

    fn publish_progress(&mut self, progress: Progress) {
        for (context, index) in progress.read_indexes {
            if let Some(number) = self.read_index.on_response(&context, index, &self.local) {
                self.no_ops.set_read_index(number, index);
            }
        }
        self.membership
            .send_raft(progress.messages, &mut self.local);
        if progress.has_changed {
            self.local.emit(Effect::Changed);
        }
        self.deliver_results(progress.results);
        self.check_no_ops();
        if progress.has_changed {
            self.membership.notify_admitted(&mut self.local);
            self.joins.on_topology_change(&mut self.local);
            if self.departure.must_leave(&self.local) {
                self.leave();
            }
        }
    }

    fn deliver_results(&mut self, results: Vec<RequestResult>) {
        for result in results {
            if result.origin == self.local.id() {
                self.complete_proposal(result.seq, result.outcome);
            }
        }
    }

    /// Persists `log` in place of the current one. Once it is durable, installs it and replies to the waiting clients.
    pub(super) fn replace_log(
        &mut self,
        identity: Identity,
        log: Log,
        results: Vec<RequestResult>,
        client: Option<u64>,
    ) {
        let mut writes = self.store.entry_deletions();
        writes.extend(base_writes(&identity, &log));
        writes.extend(self.store.local_state_writes(self.local_state));
        match RaftNode::new(identity.raft_id, log) {
            Ok(raft) => {
                let new_log = NewLog {
                    identity,
                    raft,
                    results,
                    client,
                };
                if Bug::EarlyLog.is_planted() {
                    self.install_log(new_log);
                    return self.store.write(writes, &mut self.local);
                }
                let then = AfterWrite::InstallLog(Box::new(new_log));
                self.store.persist(writes, then, &mut self.local);
            }
            Err(reason) => self.local.emit(Effect::Halt { reason }),
        }
    }

    fn install_log(&mut self, new_log: NewLog) {
        let old_cluster = self.identity().cluster;
        let had_peers = self.topology().members().len() > 1;
        self.local.install(new_log.identity, new_log.raft);
        if had_peers && self.identity().cluster != old_cluster && self.local.is_alone() {
            self.inbox.refuse_changes(&mut self.local);
        }
        self.store.reset_entries(self.local.raft().log());
        self.adoption = None;
        self.joins.on_log_replaced();
        self.departure.cancel_step_down();
        self.contact.log_replaced();
        self.membership.announce_soon();
        self.membership.clear();
        self.read_index.reset();
        self.propose_pending_no_ops();
        self.departure.record_own_role(&self.local);
        self.local.emit(Effect::Changed);
        self.deliver_results(new_log.results);
        if let Some(client) = new_log.client {
            self.local.reply(client, Ok(Applied::Done));
        }
        self.local.raft_mut().campaign_if_sole_voter();
    }
}

/// Returns the writes for the identity, the snapshot and the hard state.
pub(super) fn base_writes(identity: &Identity, log: &Log) -> Vec<Write> {
    vec![
        record::identity_write(identity),
        record::snapshot_write(log),
        record::hard_state_write(log.hard()),
    ]
}
