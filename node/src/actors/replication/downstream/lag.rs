//! Buffers the stream for a lagging replica on disk, so that the primary holds no memory for it.
//!
//! With an AOF, the replica is served from that file. Without one, the stream is spilled to disk from the start of a
//! full resync until the replica has caught up. In all other cases the link is closed when it exceeds
//! `client-output-buffer-limit`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_journal::journal::{FileCursor, OffsetUnavailable};
use almandine_journal::replication::Reader;
use tracing::info;

use super::spool::Spool;
use super::{Link, LinkError};
use crate::actors::replication::disk::{close_in_background, run_blocking};
use crate::actors::replication::volume::Volume;

/// Bytes that wait in the backlog before they are spilled, unless the backlog is smaller.
const SPILL_AT: u64 = 4 << 20;

/// The source of a replica's stream.
#[derive(Debug, Default)]
pub(super) struct StreamSource {
    aof_cursor: Option<FileCursor>,
    /// The stream from the replica's offset on; the backlog has the rest. `None` once the replica has caught up.
    spilled: Option<Spool>,
    over_limit_since: Option<Instant>,
}

impl StreamSource {
    /// Creates the source for a partial resync. `aof_cursor` is set if the offset is no longer in the backlog.
    pub(super) fn new(aof_cursor: Option<FileCursor>) -> Self {
        StreamSource {
            aof_cursor,
            ..StreamSource::default()
        }
    }

    /// Creates the source for a full resync.
    pub(super) fn spilling(link: &Link) -> Self {
        StreamSource {
            spilled: (link.node.params().repl_spill_limit > 0).then(Spool::default),
            ..StreamSource::default()
        }
    }

    /// Returns whether the replica is served from the AOF.
    pub(super) fn reads_aof(&self) -> bool {
        self.aof_cursor.is_some()
    }

    /// Returns the journal offset past which [`StreamSource::spill`] has work, for a replica at `offset`.
    pub(super) fn spill_after(&self, link: &Link, offset: u64) -> Option<u64> {
        let spilled = self.spilled.as_ref()?;
        let threshold = SPILL_AT.min(link.node.params().repl_backlog_size / 2);
        Some(offset + spilled.len() + threshold)
    }

    /// Moves the stream data after `offset` from the backlog to disk, once enough has accumulated.
    pub(super) async fn spill(&mut self, link: &Link, offset: u64) -> Result<(), LinkError> {
        let journal = &link.node.journal;
        if self
            .spill_after(link, offset)
            .is_none_or(|after| journal.offset() <= after)
        {
            return Ok(());
        }
        let is_first = self.spilled.as_ref().is_some_and(Spool::is_empty);
        if is_first && journal.has_aof() && self.switch_to_aof(link, offset).is_ok() {
            return Ok(());
        }
        let Some(spool) = &mut self.spilled else {
            return Ok(());
        };
        let (from, mut bytes) = (offset + spool.len(), Vec::new());
        journal.read(from, usize::MAX, &mut bytes);
        journal.release_before(link.replica.id, from + bytes.len() as u64)?;
        let limit = link.node.params().repl_spill_limit;
        spool
            .push(Arc::new(bytes), limit)
            .await
            .map_err(LinkError::Spill)
    }

    /// Appends at most `max` bytes from `offset` to `into`, and marks everything before `offset` as sent. Returns
    /// whether the caller must notify the reply gates, because client replies may wait until their writes are sent.
    pub(super) async fn fill(
        &mut self,
        link: &Link,
        offset: u64,
        max: usize,
        into: &mut Vec<u8>,
    ) -> Result<bool, LinkError> {
        let (journal, reader) = (&link.node.journal, link.replica.id);
        if let Some(spool) = self.spilled.as_mut().filter(|spool| !spool.is_empty()) {
            into.extend(spool.pop(max).await.map_err(LinkError::Spill)?);
            return Ok(false);
        }
        if let Some(mut cursor) = self.aof_cursor.take() {
            if !journal.switch_to_backlog(reader, offset, &cursor) {
                let (node, mut bytes) = (link.node.clone(), std::mem::take(into));
                let read = move || {
                    cursor.read(&node.journal, offset, max, &mut bytes)?;
                    Ok((Some(cursor), bytes))
                };
                (self.aof_cursor, *into) = run_blocking(read).await?;
                return Ok(false);
            }
            close_in_background(cursor);
            info!(
                replica = %link.replica.label(),
                offset, "Replica has caught up with the backlog"
            );
        }
        match journal.read_next(reader, offset, max, into) {
            Ok(has_advanced) => {
                self.spilled.take_if(|_| into.is_empty());
                if link.replica.reader == Reader::Standby {
                    journal.mark_lagging(reader);
                }
                Ok(has_advanced)
            }
            Err(OffsetUnavailable::Trimmed) => self.switch_to_aof(link, offset).map(|()| false),
            Err(OffsetUnavailable::Diverged) => Err(LinkError::HistoryChanged),
        }
    }

    /// Checks the lag of a replica at `offset`, and switches to the AOF or fails if it is too large.
    pub(super) fn check_limits(&mut self, link: &Link, offset: u64) -> Result<(), LinkError> {
        let journal = &link.node.journal;
        if let Some(file_cursor) = &mut self.aof_cursor {
            return Ok(file_cursor.refresh(journal)?);
        }
        match journal.check_attached(link.replica.id) {
            Ok(()) => {}
            Err(OffsetUnavailable::Trimmed) => return self.switch_to_aof(link, offset),
            Err(OffsetUnavailable::Diverged) => return Err(LinkError::HistoryChanged),
        }
        if self.spilled.is_some() {
            return Ok(());
        }
        let params = link.node.params();
        let waiting = journal.offset().saturating_sub(offset);
        if waiting > params.repl_backlog_size && self.switch_to_aof(link, offset).is_ok() {
            return Ok(());
        }
        let limit = params.client_output_buffer_limit.replica;
        if limit.soft == 0 || waiting <= limit.soft.max(params.repl_backlog_size) {
            self.over_limit_since = None;
            return Ok(());
        }
        let since = self.over_limit_since.get_or_insert_with(Instant::now);
        if since.elapsed() > Duration::from_secs(limit.soft_seconds) {
            return Err(LinkError::TooSlow);
        }
        Ok(())
    }

    /// Fails if a recorder or a standby keeps replaced AOF files open whose space the next rewrite needs.
    pub(super) async fn check_volume(&self, link: &Link) -> Result<(), LinkError> {
        let cursor = self
            .aof_cursor
            .as_ref()
            .filter(|_| link.replica.reader != Reader::Replica);
        if cursor.is_some_and(|cursor| cursor.holds_closed_file(&link.node.journal))
            && Volume::measure(&link.node).await?.must_release(0)
        {
            return Err(LinkError::HoldsSpace);
        }
        Ok(())
    }

    /// Switches to serving the replica from the AOF.
    fn switch_to_aof(&mut self, link: &Link, offset: u64) -> Result<(), LinkError> {
        let journal = &link.node.journal;
        self.aof_cursor = journal.switch_to_files(link.replica.id, offset);
        link.gates.notify();
        if self.aof_cursor.is_none() {
            return Err(LinkError::TooSlow);
        }
        (self.over_limit_since, self.spilled) = (None, None);
        let waiting = journal.offset().saturating_sub(offset);
        info!(
            replica = %link.replica.label(),
            waiting, "Replica is lagging; streaming from the AOF"
        );
        Ok(())
    }
}

impl From<OffsetUnavailable> for LinkError {
    fn from(reason: OffsetUnavailable) -> Self {
        match reason {
            OffsetUnavailable::Trimmed => LinkError::TooSlow,
            OffsetUnavailable::Diverged => LinkError::HistoryChanged,
        }
    }
}
