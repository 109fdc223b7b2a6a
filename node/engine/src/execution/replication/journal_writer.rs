//! Appends the writes of a batch to the journal, and tracks the offset that its replies must wait for.

use almandine_datatypes::Changes;
use almandine_datatypes::changes::WriteBuffer;
use almandine_journal::journal::{Journal, Permit};

/// Writes that have been appended to the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Journalled {
    /// The journal offset after the writes.
    pub offset: u64,
    /// Whether replies wait until the writes are durable.
    pub is_awaited: bool,
}

/// Appends one command thread's writes to the journal.
#[derive(Debug)]
pub(in crate::execution) struct JournalWriter {
    permit: Permit,
    /// The number of times that the stream needed a new SELECT ([`Journal::reselections`]) when this thread last
    /// checked.
    reselections: u64,
    /// Writes that were appended before the end of the current batch.
    early: Option<Journalled>,
    /// While slots migrate to another node, a copy of what was appended since [`JournalWriter::take_recorded`].
    recorded: Option<Vec<u8>>,
}

impl JournalWriter {
    pub(in crate::execution) fn new(permit: Permit) -> Self {
        JournalWriter {
            permit,
            reselections: 0,
            early: None,
            recorded: None,
        }
    }

    /// Makes `changes` buffer writes, starting with a SELECT if the journal has a new reader.
    #[inline]
    pub(in crate::execution) fn start_batch(&mut self, journal: &Journal, changes: &mut Changes) {
        let reselections = journal.reselections();
        let buffer = changes.writes.get_or_insert_default();
        if std::mem::replace(&mut self.reselections, reselections) != reselections {
            buffer.reselect();
        }
    }

    /// Appends and clears `buffer`. Returns the last writes of the batch, if it had any.
    #[inline]
    pub(in crate::execution) fn flush(
        &mut self,
        journal: &Journal,
        buffer: Option<&mut WriteBuffer>,
    ) -> Option<Journalled> {
        let early = self.early.take();
        let Some(buffer) = buffer.filter(|buffer| !buffer.is_empty()) else {
            return early;
        };
        let journalled = Journalled {
            offset: self.append(journal, buffer.bytes()),
            is_awaited: buffer.has_client_writes(),
        };
        buffer.clear();
        Some(journalled)
    }

    /// Appends the first `length` buffered bytes: the writes that precede a suspended script in its batch. Their replies are sent
    /// before the script ends, so they need an offset to wait for.
    pub(in crate::execution) fn flush_prefix(
        &mut self,
        journal: &Journal,
        changes: &mut Changes,
        length: usize,
    ) {
        if let Some(buffer) = changes.writes.as_mut().filter(|_| length > 0) {
            let offset = self.append(journal, &buffer.bytes()[..length]);
            self.await_offset(offset);
            buffer.remove_prefix(length);
        }
    }

    #[inline]
    fn append(&mut self, journal: &Journal, bytes: &[u8]) -> u64 {
        if let Some(recorded) = &mut self.recorded {
            recorded.extend_from_slice(bytes);
        }
        let offset = journal.append(&self.permit, bytes);
        journal.record_awaited(offset);
        offset
    }

    pub(in crate::execution) fn start_recording(&mut self) {
        self.recorded = Some(Vec::new());
    }

    pub(in crate::execution) fn stop_recording(&mut self) {
        self.recorded = None;
    }

    pub(in crate::execution) fn take_recorded(&mut self) -> Vec<u8> {
        self.recorded
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Makes the replies of this batch wait for `offset`.
    pub(in crate::execution) fn await_offset(&mut self, offset: u64) {
        self.early = Some(Journalled {
            offset,
            is_awaited: true,
        });
    }

    /// Keeps the result of a flush in the middle of a batch for the flush at its end.
    pub(in crate::execution) fn carry_over(&mut self, journalled: Option<Journalled>) {
        self.early = journalled;
    }
}
