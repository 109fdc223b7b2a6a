//! The in-memory Raft log. It mirrors what is persisted or being persisted; the disk is read only at startup.

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::state::State;
use crate::planted::Bug;

/// Raft storage: the hard state, the entries and the applied state.
#[derive(Debug)]
pub(crate) struct Log {
    pub(super) hard: HardState,
    /// Index and term of the last compacted entry.
    last_compacted: (u64, u64),
    entries: Vec<Entry>,
    /// Total size of the entries.
    bytes: usize,
    /// The index that `conf` and `state` correspond to.
    applied: u64,
    conf: ConfState,
    state: State,
}

impl Log {
    /// Creates a log whose entries follow the last compacted one, with `conf` and `state` as of index `applied`.
    pub(crate) fn new(
        hard: HardState,
        last_compacted: (u64, u64),
        entries: Vec<Entry>,
        applied: u64,
        conf: ConfState,
        state: State,
    ) -> Log {
        Log {
            hard,
            last_compacted,
            bytes: entries.iter().map(entry_size).sum(),
            entries,
            applied,
            conf,
            state,
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    pub(crate) fn conf(&self) -> &ConfState {
        &self.conf
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    pub(crate) fn hard(&self) -> &HardState {
        &self.hard
    }

    pub(crate) fn commit(&self) -> u64 {
        self.hard.commit
    }

    pub(crate) fn last_compacted(&self) -> (u64, u64) {
        self.last_compacted
    }

    pub(crate) fn last(&self) -> u64 {
        self.last_compacted.0 + self.entries.len() as u64
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the unapplied entries.
    pub(super) fn unapplied_entries(&self) -> &[Entry] {
        let start = self.position(self.applied + 1).unwrap_or(0);
        self.entries.get(start..).unwrap_or_default()
    }

    /// Appends entries, replacing any from their first index on.
    ///
    /// # Panics
    /// If that would leave a gap, or replace a committed or compacted entry.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(
            first.index > self.commit().max(self.last_compacted.0),
            "a committed Raft entry is never replaced"
        );
        assert!(
            first.index <= self.last() + 1
                && entries.windows(2).all(|it| it[1].index == it[0].index + 1),
            "the Raft log has no gap"
        );
        let keep = (first.index - self.last_compacted.0 - 1) as usize;
        let replaced = self.entries.get(keep..).unwrap_or_default();
        self.bytes -= replaced.iter().map(entry_size).sum::<usize>();
        self.bytes += entries.iter().map(entry_size).sum::<usize>();
        self.entries.truncate(keep);
        self.entries.extend_from_slice(entries);
    }

    /// Replaces the log with a snapshot.
    ///
    /// # Panics
    /// If the snapshot lacks a committed entry.
    pub(super) fn restore(&mut self, snapshot: &Snapshot, state: State) {
        let metadata = snapshot.get_metadata();
        assert!(
            metadata.index >= self.commit(),
            "a Raft snapshot contains every committed entry"
        );
        self.last_compacted = (metadata.index, metadata.term);
        self.entries.clear();
        self.bytes = 0;
        self.applied = metadata.index;
        self.conf = metadata.get_conf_state().clone();
        self.hard.commit = metadata.index;
        self.state = state;
    }

    pub(super) fn set_applied(&mut self, index: u64) {
        assert!(index > self.applied, "a Raft entry is applied only once");
        self.applied = index;
    }

    pub(super) fn set_conf(&mut self, conf: ConfState) {
        self.conf = conf;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops applied entries, keeping at most the last `keep` entries and `keep_bytes` bytes. Returns the removed
    /// indexes.
    pub(super) fn compact(&mut self, keep: u64, keep_bytes: usize) -> std::ops::Range<u64> {
        let first = self.last_compacted.0 + 1;
        let mut last_compacted = match Bug::EarlyCompaction.is_planted() {
            true => self.last(),
            false => self.applied,
        };
        let end = last_compacted;
        let mut bytes = 0;
        while last_compacted > self.last_compacted.0 && end - last_compacted < keep {
            bytes += self.entry(last_compacted).map_or(0, entry_size);
            if bytes > keep_bytes {
                break;
            }
            last_compacted -= 1;
        }
        if let Some(term) = self.term_of(last_compacted) {
            let removed = self
                .entries
                .drain(..(last_compacted - self.last_compacted.0) as usize);
            self.bytes -= removed.map(|entry| entry_size(&entry)).sum::<usize>();
            self.last_compacted = (last_compacted, term);
        }
        first..self.last_compacted.0 + 1
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.position(index)?)
    }

    fn position(&self, index: u64) -> Option<usize> {
        let position = index.checked_sub(self.last_compacted.0 + 1)?;
        usize::try_from(position).ok()
    }

    pub(super) fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.last_compacted.0 {
            return Some(self.last_compacted.1);
        }
        self.entry(index).map(|entry| entry.term)
    }
}

/// Returns the memory size of an entry, including overhead.
fn entry_size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + size_of::<Entry>()
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let low = self.position(low).ok_or(StorageError::Compacted)?;
        let high = self.position(high).ok_or(StorageError::Compacted)?;
        let entries = self.entries.get(low..high);
        let mut entries = entries.ok_or(StorageError::Unavailable)?.to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.last_compacted.0 {
            return Err(StorageError::Compacted.into());
        }
        Ok(self.term_of(index).ok_or(StorageError::Unavailable)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.last_compacted.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Builds a snapshot of the applied state, in which the receiver must be a member.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let mut members = self.conf.voters.iter().chain(&self.conf.learners);
        let term = self.term_of(self.applied);
        let (Some(term), true) = (term, members.any(|&member| member == to)) else {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        };
        if self.applied < request_index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        let mut snapshot = Snapshot::default();
        snapshot.set_data(self.state.to_bytes().into());
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied;
        metadata.term = term;
        metadata.set_conf_state(self.conf.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::TwoNodePolicy;
    use crate::failover::tests::plan::{ClusterShape, build_topology};

    fn entry(index: u64) -> Entry {
        Entry {
            index,
            term: 1,
            ..Entry::default()
        }
    }

    /// Returns a log that is compacted up to 3 and committed up to 5, and ends at 7.
    fn log() -> Log {
        let shape = ClusterShape {
            shards: vec![1],
            witnesses: 0,
            policy: TwoNodePolicy::Consistent,
        };
        let state = State::new(build_topology(&shape).0);
        let hard = HardState {
            commit: 5,
            ..HardState::default()
        };
        let entries = (4..=7).map(entry).collect();
        Log::new(hard, (3, 1), entries, 5, ConfState::default(), state)
    }

    #[test]
    fn append_extends_the_log_or_replaces_uncommitted_entries() {
        for index in 6..=8 {
            let mut log = log();
            log.append(&[entry(index)]);
            assert_eq!(log.last(), index);
        }
    }

    #[test]
    #[should_panic(expected = "a committed Raft entry is never replaced")]
    fn append_does_not_replace_a_committed_entry() {
        log().append(&[entry(5)]);
    }

    #[test]
    #[should_panic(expected = "the Raft log has no gap")]
    fn append_leaves_no_gap() {
        log().append(&[entry(9)]);
    }
}
