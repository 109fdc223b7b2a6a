//! The primary's side of a full resync: streams a snapshot while it is being taken.
//!
//! What the socket does not take waits in memory or on disk (`unsent.rs`). Writes made after the
//! snapshot started are buffered (`lag.rs`) and sent only once the replica has acknowledged the snapshot, because the
//! replica looks for the EOF marker in the last bytes that it has received.

use std::time::{Duration, Instant};

use actix::{Addr, Context, Handler};
use almandine_engine::execution::snapshot::Purpose;
use almandine_journal::journal::Id;
use almandine_journal::replication::{ReplicaState, SyncKind};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::lag::StreamSource;
use super::stream::{AckParser, process_acks, read, wait_for_journal, write};
use super::unsent::{UnsentSnapshot, VOLUME_INTERVAL};
use super::{Link, LinkError, ReplicaLinkActor};
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{AbortSnapshot, SnapshotPart, SnapshotPiece, TakeSnapshot};

/// How often a waiting replica is sent a newline.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

impl Handler<SnapshotPart> for ReplicaLinkActor {
    type Result = ();

    fn handle(&mut self, part: SnapshotPart, _: &mut Context<Self>) {
        // This fails only if the task has finished, in which case the actor is about to stop.
        let _ = self.parts.send(part);
    }
}

/// Sends a snapshot. Returns the offset at which the stream continues, and the source of that stream.
pub(super) async fn send(link: &mut Link) -> Result<(u64, StreamSource), LinkError> {
    let mut sync = FullResync::start(link);
    while sync.stage == Stage::Queued {
        sync.wait(link).await?;
    }
    link.replica.set_state(ReplicaState::SendingSnapshot);
    if link.sync_request.kind != SyncKind::Legacy {
        let id = link.node.journal.history().id();
        link.stream_id = id;
        let line = format!("+FULLRESYNC {id} {}\r\n", sync.offset);
        sync.push(link, line.as_bytes()).await?;
    }
    let options = &link.sync_request.replconf;
    // The stream follows a filtered snapshot too: `redis-cli --replica` requests an empty one.
    let (supports_eof, rdb_only) = (options.capa_eof, options.rdb_only);
    match supports_eof {
        true => sync.send_with_eof_marker(link).await?,
        false => sync.send_sized(link).await?,
    }
    while rdb_only || (supports_eof && !sync.is_acknowledged) {
        let stepped = sync.step(link, &[]).await;
        // A client that wanted only the snapshot closes the connection once it has it.
        stepped.map_err(|error| {
            if rdb_only {
                LinkError::SnapshotSent
            } else {
                error
            }
        })?;
        if rdb_only && link.unread.is_empty() && sync.last_io.elapsed() > KEEPALIVE_INTERVAL {
            return Err(LinkError::SnapshotSent);
        }
    }
    Ok((sync.offset, std::mem::take(&mut sync.stream_source)))
}

/// The command thread's progress with the snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Another snapshot is still running.
    Queued,
    Running,
    Ended,
}

/// A snapshot transfer in progress.
struct FullResync {
    snapshot: u64,
    shard: Addr<ShardActor>,
    stage: Stage,
    unsent: UnsentSnapshot,
    parser: AckParser,
    is_acknowledged: bool,
    clock: Interval,
    /// When data was last sent or received.
    last_io: Instant,
    /// The replication offset of the snapshot.
    offset: u64,
    /// Buffers the writes made since the snapshot started.
    stream_source: StreamSource,
}

impl FullResync {
    fn start(link: &Link) -> Self {
        let (node, options) = (&link.node, &link.sync_request.replconf);
        let snapshot = node.next_snapshot_id();
        link.shard.do_send(TakeSnapshot {
            id: snapshot,
            purpose: Purpose::Replica(options.rdb_family(), link.replica.id, options.contents),
            to: link.snapshots.clone(),
        });
        let mut clock = interval(VOLUME_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        FullResync {
            snapshot,
            shard: link.shard.clone(),
            stage: Stage::Queued,
            unsent: UnsentSnapshot::new(snapshot, link.shard.clone()),
            parser: AckParser::default(),
            is_acknowledged: false,
            clock,
            last_io: Instant::now(),
            offset: 0,
            stream_source: StreamSource::default(),
        }
    }

    /// Sends the snapshot between two EOF markers.
    async fn send_with_eof_marker(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let mark =
            Id::new(link.node.seed ^ self.snapshot ^ self.offset.rotate_left(32)).to_string();
        self.push(link, format!("$EOF:{mark}\r\n").as_bytes())
            .await?;
        self.send_parts(link).await?;
        self.push(link, mark.as_bytes()).await
    }

    /// Sends the snapshot after its length, which is known only when all of it is on disk.
    async fn send_sized(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let length = loop {
            let length = self.unsent.spill_all(link).await?;
            if self.stage == Stage::Ended {
                break length;
            }
            self.wait(link).await?;
        };
        self.push(link, format!("${length}\r\n").as_bytes()).await?;
        self.send_parts(link).await
    }

    async fn send_parts(&mut self, link: &mut Link) -> Result<(), LinkError> {
        loop {
            if let Some(bytes) = self.unsent.pop().await? {
                self.push(link, &bytes).await?;
            } else if self.stage == Stage::Ended {
                return Ok(());
            } else {
                self.step(link, &[]).await?;
            }
        }
    }

    /// Sends all of `bytes`.
    async fn push(&mut self, link: &mut Link, bytes: &[u8]) -> Result<(), LinkError> {
        let mut sent = 0;
        while sent < bytes.len() {
            sent += self.step(link, &bytes[sent..]).await?;
            if sent < bytes.len() && self.stage == Stage::Running {
                self.unsent.on_full_socket(link).await;
            }
        }
        Ok(())
    }

    /// Waits for the command thread before the snapshot's first byte is sent, and keeps the replica from timing out.
    async fn wait(&mut self, link: &mut Link) -> Result<(), LinkError> {
        if self.last_io.elapsed() >= KEEPALIVE_INTERVAL {
            link.unsent.push(b'\n');
        }
        let unsent = std::mem::take(&mut link.unsent);
        match unsent.is_empty() {
            true => self.step(link, &[]).await.map(drop),
            false => self.push(link, &unsent).await,
        }
    }

    /// Handles one event. Returns how many of `bytes` were sent.
    async fn step(&mut self, link: &mut Link, bytes: &[u8]) -> Result<usize, LinkError> {
        self.stream_source.spill(link, self.offset).await?;
        let spill_after = self.stream_source.spill_after(link, self.offset);
        tokio::select! {
            part = link.parts.recv() => self.accept(link, part.ok_or(LinkError::NoSnapshot)?).await?,
            ready = link.socket.ready(!bytes.is_empty()) => {
                let ready = ready?;
                if ready.is_readable() || ready.is_read_closed() {
                    read(link)?;
                    self.last_io = Instant::now();
                    self.is_acknowledged |= process_acks(link, &mut self.parser)?;
                }
                if ready.is_writable() && !bytes.is_empty() {
                    let count = write(link, bytes)?;
                    if count > 0 {
                        self.last_io = Instant::now();
                    }
                    return Ok(count);
                }
            }
            () = wait_for_journal(&link.node, spill_after) => {}
            _ = self.clock.tick() => {
                self.check_limits(link)?;
                self.unsent.check_volume(link).await?;
            }
        }
        Ok(0)
    }

    async fn accept(&mut self, link: &Link, part: SnapshotPart) -> Result<(), LinkError> {
        match part.piece {
            _ if part.id != self.snapshot => {}
            SnapshotPiece::Started { offset, .. } => {
                (self.stage, self.offset) = (Stage::Running, offset);
                if link.sync_request.replconf.rdb_only {
                    // No stream follows, so neither the backlog nor replaced AOF files are kept for this link.
                    link.node.journal.detach(link.replica.id);
                } else {
                    self.stream_source = StreamSource::spilling(link);
                }
            }
            SnapshotPiece::Bytes(bytes) => self.unsent.push(bytes),
            SnapshotPiece::Urgent(urgency) => self.unsent.on_urgency(link, urgency).await?,
            SnapshotPiece::Ended => self.stage = Stage::Ended,
            SnapshotPiece::Failed(error) => return Err(std::io::Error::other(error).into()),
            SnapshotPiece::Refused => return Err(LinkError::NoSnapshot),
        }
        Ok(())
    }

    /// Checks the replica's timeout and output limit.
    fn check_limits(&mut self, link: &Link) -> Result<(), LinkError> {
        let timeout = Duration::from_secs(u64::from(link.node.params().repl_timeout));
        match self.stage {
            Stage::Queued => Ok(()),
            _ if self.last_io.elapsed() > timeout => Err(LinkError::Timeout),
            _ if link.sync_request.replconf.rdb_only => Ok(()),
            _ => self.stream_source.check_limits(link, self.offset),
        }
    }
}

impl Drop for FullResync {
    fn drop(&mut self) {
        if self.stage != Stage::Ended {
            self.shard.do_send(AbortSnapshot { id: self.snapshot });
        }
    }
}
