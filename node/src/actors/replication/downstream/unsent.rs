//! The part of a snapshot that a link has yet to send: first the bytes on disk, then those in memory.
//!
//! The command thread pauses the snapshot while too much is in memory, and runs one snapshot at a time. Spilling to disk
//! therefore keeps a slow socket from delaying writers and other snapshots.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use tracing::warn;

use super::spool::Spool;
use super::{Link, LinkError};
use crate::actors::replication::volume::Volume;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{SnapshotAck, Urgency};

/// How long a measurement of the volume is valid.
pub(super) const VOLUME_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes that are read from the spool at a time.
const READ_SIZE: usize = 1 << 20;
/// A download that takes longer is spilled before any work waits, so that a later resync finds its snapshot finished.
const DOWNLOAD_GRACE: Duration = Duration::from_secs(1);
/// How long after [`Urgency::Needed`] the spool may grow into reserved space.
const BORROW_TIME: Duration = Duration::from_secs(1);

pub(super) struct UnsentSnapshot {
    id: u64,
    shard: Addr<ShardActor>,
    spool: Spool,
    parts: VecDeque<Arc<Vec<u8>>>,
    requested: Instant,
    /// Whether the command thread has reported any urgency.
    is_wanted: bool,
    needed_at: Option<Instant>,
    volume: Option<(Instant, Volume)>,
    has_warned: bool,
}

impl UnsentSnapshot {
    pub(super) fn new(id: u64, shard: Addr<ShardActor>) -> Self {
        UnsentSnapshot {
            id,
            shard,
            spool: Spool::default(),
            parts: VecDeque::new(),
            requested: Instant::now(),
            is_wanted: false,
            needed_at: None,
            volume: None,
            has_warned: false,
        }
    }

    pub(super) fn push(&mut self, part: Vec<u8>) {
        self.parts.push_back(Arc::new(part));
    }

    /// Removes the next bytes to send.
    pub(super) async fn pop(&mut self) -> Result<Option<Arc<Vec<u8>>>, LinkError> {
        if self.spool.is_empty() {
            return Ok(self.pop_part());
        }
        let bytes = self.spool.pop(READ_SIZE).await.map_err(LinkError::Spill)?;
        Ok(Some(Arc::new(bytes)))
    }

    fn pop_part(&mut self) -> Option<Arc<Vec<u8>>> {
        let part = self.parts.pop_front()?;
        self.shard.do_send(SnapshotAck {
            id: self.id,
            bytes: part.len(),
        });
        Some(part)
    }

    /// Moves everything to disk, whatever `repl-spill-limit` is, and returns its length.
    pub(super) async fn spill_all(&mut self, link: &Link) -> Result<u64, LinkError> {
        self.needed_at = Some(Instant::now());
        self.spill(link, u64::MAX).await.map_err(LinkError::Spill)?;
        Ok(self.spool.len())
    }

    /// Spills, if that is due, because the socket is full.
    pub(super) async fn on_full_socket(&mut self, link: &Link) {
        if self.is_wanted
            || (link.replica.is_download() && self.requested.elapsed() > DOWNLOAD_GRACE)
        {
            // A failure matters only once other work waits, and `on_urgency` then reports it.
            let _ = self.spill(link, link.node.params().repl_spill_limit).await;
        }
    }

    /// Spills because other work waits. If that is impossible, a download gives way. A replica continues, because
    /// another attempt would fare no better, and the node needs its replicas.
    pub(super) async fn on_urgency(
        &mut self,
        link: &Link,
        urgency: Urgency,
    ) -> Result<(), LinkError> {
        self.is_wanted = true;
        if urgency != Urgency::Wanted {
            self.needed_at = Some(Instant::now());
        }
        let limit = link.node.params().repl_spill_limit;
        // The alternative is to close the download, so that no backup of a larger dataset might ever finish.
        let may_exceed = limit > 0 && urgency != Urgency::Wanted && link.replica.is_download();
        let allowed = if may_exceed { u64::MAX } else { limit };
        let Err(error) = self.spill(link, allowed).await else {
            return Ok(());
        };
        if urgency == Urgency::Critical
            && (link.replica.is_download() || link.node.is_shutting_down())
        {
            return Err(LinkError::Obstructs(error));
        }
        if limit > 0 && !std::mem::replace(&mut self.has_warned, true) {
            warn!(replica = %link.replica.label(), %error, "Cannot spill a snapshot to disk; it continues at the pace of its receiver");
        }
        Ok(())
    }

    /// Fails if a download holds disk space that the node needs. Call every [`VOLUME_INTERVAL`].
    pub(super) async fn check_volume(&mut self, link: &Link) -> Result<(), LinkError> {
        let held = self.spool.disk_bytes();
        if held > 0 && link.replica.is_download() && self.volume(link).await?.must_release(held) {
            return Err(LinkError::HoldsSpace);
        }
        Ok(())
    }

    async fn spill(&mut self, link: &Link, limit: u64) -> io::Result<()> {
        let may_borrow = self.needed_at.is_some_and(|at| at.elapsed() < BORROW_TIME);
        while let Some(part) = self.parts.front().cloned() {
            let volume = self.volume(link).await?;
            let available = if may_borrow {
                volume.borrowable()
            } else {
                volume.spare()
            };
            let length = part.len() as u64;
            // Taking space that must be returned at once would end a download that might have finished without it.
            let is_futile =
                link.replica.is_download() && volume.must_release(self.spool.disk_bytes());
            if length > available || is_futile {
                return Err(io::Error::other("the volume has too little free space"));
            }
            self.spool.push(part, limit).await?;
            if let Some((_, volume)) = &mut self.volume {
                volume.consume(length);
            }
            self.pop_part();
        }
        Ok(())
    }

    async fn volume(&mut self, link: &Link) -> io::Result<Volume> {
        if let Some((measured, volume)) = self.volume
            && measured.elapsed() < VOLUME_INTERVAL
        {
            return Ok(volume);
        }
        let mut volume = Volume::measure(&link.node).await?;
        if let Some((measured, earlier)) = self.volume {
            volume.extrapolate(earlier, measured.elapsed());
        }
        self.volume = Some((Instant::now(), volume));
        Ok(volume)
    }
}
