//! Tracks what the metadata store (the on-disk Raft log and node identity) holds, and the one write that may be in
//! flight.

use std::ops::Range;

use super::ready::AfterWrite;
use super::{Effect, LocalNode};
use crate::provenance::Provenance;
use crate::raft::{Log, ReadyBatch};
use crate::record::{self, LocalState, Write};

/// The state machine's record of its durable state.
#[derive(Debug)]
pub(super) struct StoreState {
    /// Indexes of the stored Raft entries.
    entries: Range<u64>,
    /// The local state that was last written.
    local_state: LocalState,
    /// Its provenance as of the last write that has finished.
    durable_provenance: Provenance,
    /// Sequence number of the latest [`Effect::Persist`].
    write_number: u64,
    /// What to do when that write is durable.
    pending: Option<AfterWrite>,
}

impl StoreState {
    pub(super) fn new(entries: Range<u64>, local_state: LocalState) -> StoreState {
        StoreState {
            entries,
            local_state,
            durable_provenance: local_state.provenance,
            write_number: 0,
            pending: None,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether `number` identifies the write in flight.
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.is_writing() && number == self.write_number
    }

    /// Starts a write and returns the effect that requests it.
    pub(super) fn start_write(
        &mut self,
        writes: Vec<Write>,
        are_independent: bool,
        then: AfterWrite,
    ) -> Effect {
        self.write_number += 1;
        self.pending = Some(then);
        Effect::Persist {
            number: self.write_number,
            writes,
            are_independent,
        }
    }

    /// Completes the write in flight and returns its continuation.
    pub(super) fn finish_write(&mut self) -> Option<AfterWrite> {
        self.durable_provenance = self.local_state.provenance;
        self.pending.take()
    }

    /// Returns the writes for one Raft `Ready`, and whether a crash may safely keep only some of them.
    pub(super) fn ready_writes(&mut self, ready: &ReadyBatch, log: &Log) -> (Vec<Write>, bool) {
        let are_independent = record::is_independent(&ready.changes, &self.entries);
        (
            record::log_writes(&ready.changes, log, &mut self.entries),
            are_independent,
        )
    }

    /// Returns the writes that replace the `compacted` entries with a snapshot.
    pub(super) fn compaction_writes(&mut self, log: &Log, compacted: Range<u64>) -> Vec<Write> {
        self.entries.start = compacted.end;
        let mut writes = vec![
            record::snapshot_write(log),
            record::hard_state_write(log.hard()),
        ];
        writes.extend(record::delete_entries(compacted));
        writes
    }

    /// Returns the writes that delete every stored entry.
    pub(super) fn entry_deletions(&self) -> Vec<Write> {
        record::delete_entries(self.entries.clone()).collect()
    }

    /// Records that `log`, which has no entries yet, has replaced the stored log.
    pub(super) fn reset_entries(&mut self, log: &Log) {
        let first = log.last_compacted().0 + 1;
        self.entries = first..first;
    }

    pub(super) fn has_local_state(&self, local_state: &LocalState) -> bool {
        self.local_state == *local_state
    }

    /// Returns the writes that store `local_state`.
    pub(super) fn local_state_writes(&mut self, local_state: LocalState) -> Vec<Write> {
        let old = std::mem::replace(&mut self.local_state, local_state);
        record::local_state_writes(&old, &local_state)
    }

    pub(super) fn durable_provenance(&self) -> Provenance {
        self.durable_provenance
    }

    pub(super) fn persist(&mut self, writes: Vec<Write>, then: AfterWrite, local: &mut LocalNode) {
        local.emit(self.start_write(writes, false, then));
    }

    /// Starts a write that has no continuation.
    pub(super) fn write(&mut self, writes: Vec<Write>, local: &mut LocalNode) {
        self.persist(writes, AfterWrite::Nothing, local);
    }

    pub(super) fn persist_identity(&mut self, local: &mut LocalNode) {
        let write = record::identity_write(local.identity());
        self.write(vec![write], local);
    }

    pub(super) fn persist_commit(&mut self, then: AfterWrite, local: &mut LocalNode) {
        let write = record::hard_state_write(local.raft().log().hard());
        self.persist(vec![write], then, local);
    }
}
