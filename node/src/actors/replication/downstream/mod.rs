//! A primary's link to one replica.
//!
//! `ReplicationActor` starts a `ReplicaLinkActor` when a connection sends PSYNC or SYNC. It owns that connection,
//! streams the journal and reads acknowledgements. It accepts `Disconnect`, `Kill` and `SnapshotPart`, and ignores
//! `Deliver`. When it stops, the connection is closed and the replica reconnects.
//!
//! ```text
//!   PSYNC ──offset is available──▶ +CONTINUE ─────────────────────────┐
//!     └──otherwise──▶ +FULLRESYNC ──▶ full_resync.rs ──first ACK──▶ stream.rs
//! ```
//!
//! `lag.rs` handles replicas that fall behind in either phase, and `probes.rs` a replica's comparisons.

mod full_resync;
mod lag;
mod outlet;
mod probes;
mod spool;
mod stream;
mod unsent;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, Recipient,
    WrapFuture,
};
use almandine_cluster::topology::PeerKind;
use almandine_engine::clients::{Client, Peer};
use almandine_engine::node::Node;
use almandine_engine::stats::bump;
use almandine_journal::journal::{FileCursor, Id, OffsetUnavailable};
use almandine_journal::replication::{
    KeyCountStatus, Reader, Replica, ReplicaState, SyncKind, SyncRequest,
};
use almandine_resources::moment::steady_ms;
use tokio::sync::mpsc;
use tracing::{info, warn};

use self::lag::StreamSource;
use self::outlet::Outlet;
use self::probes::PendingProbe;
use super::ReplicationActor;
use crate::actors::connection::ActorMailbox;
use crate::actors::connection::messages::{Attach, Deliver, Kill};
use crate::actors::connection::workers::ConnectionPermit;
use crate::actors::exit_guard::ExitGuard;
use crate::actors::reply_gate::ReplyGates;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::SnapshotPart;
use crate::actors::stream::Stream;

/// Closes the link, so that the replica reconnects and learns the current replication ID. Sent by `ReplicationActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Disconnect;

/// Serves one replica.
pub(super) struct ReplicaLinkActor {
    link: Option<Link>,
    /// Passes snapshot parts to the task. The command thread bounds the bytes in flight.
    parts: mpsc::UnboundedSender<SnapshotPart>,
    _exit_guard: ExitGuard,
}

/// The state of the link's task.
pub(super) struct Link {
    node: Arc<Node>,
    gates: Arc<ReplyGates>,
    shard: Addr<ShardActor>,
    replica: Arc<Replica>,
    client: Arc<Client>,
    socket: Outlet,
    /// To be sent before anything else.
    unsent: Vec<u8>,
    /// Bytes received but not yet parsed.
    unread: Vec<u8>,
    sync_request: SyncRequest,
    /// The replication ID that the replica was given.
    stream_id: Id,
    /// The journal's count of ID changes when `stream_id` was last found to be current.
    id_changes: Option<u64>,
    /// The site that this deployment was paired with when the link opened.
    other_site: Option<PeerKind>,
    probe: PendingProbe,
    parts: mpsc::UnboundedReceiver<SnapshotPart>,
    /// Where the command thread sends a snapshot.
    snapshots: Recipient<SnapshotPart>,
    _permit: ConnectionPermit,
}

/// The reason that a link was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The connection failed.
    #[error("{0}")]
    Io(io::Error),
    /// Nothing was received within `repl-timeout`.
    #[error("timeout: nothing was acknowledged")]
    Timeout,
    /// The replica's lag exceeds `client-output-buffer-limit`, and the AOF does not cover it.
    #[error("the replica exceeded client-output-buffer-limit")]
    TooSlow,
    /// The pending data could not be spilled to disk.
    #[error("cannot spill its data to disk: {0}")]
    Spill(io::Error),
    /// The snapshot blocks other work, and could not be spilled for this reason.
    #[error("its snapshot blocks other work and cannot be spilled to disk: {0}")]
    Obstructs(io::Error),
    /// The unsent data of a download or recorder occupies disk space that the node's files need.
    #[error("the node needs the disk space of its unsent data")]
    HoldsSpace,
    /// This node's replication history has been replaced.
    #[error("the replication history has changed")]
    HistoryChanged,
    /// The command thread cannot take a snapshot now.
    #[error("no snapshot can be taken now")]
    NoSnapshot,
    /// The client requested only a snapshot, and has received it.
    #[error("the requested snapshot has been sent")]
    SnapshotSent,
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Io(error)
    }
}

impl ReplicaLinkActor {
    /// Starts a link on the connection in `attach`.
    pub(super) fn open(
        attach: Attach,
        parent: &ReplicationActor,
        exit_guard: ExitGuard,
    ) -> io::Result<Addr<Self>> {
        let node = parent.node.clone();
        let mut identity = attach.identity;
        let socket = Stream::open(attach.socket, attach.session)?;
        identity.fd = socket.id();
        let announced = &attach.sync_request.replconf;
        let from = identity.peer.parse::<SocketAddr>();
        let from = from.map_or_else(|_| identity.peer.clone(), |peer| peer.ip().to_string());
        let ip = announced.ip.clone().unwrap_or(from);
        let mut replica = Replica::new(identity.id, ip, announced.port, announced.node);
        replica.reader = announced.reader;
        let socket = match replica.reader {
            Reader::Standby => Outlet::compressed(socket),
            Reader::Replica | Reader::Recorder => Outlet::Direct(socket),
        };
        replica.is_tool = announced.rdb_only || attach.sync_request.kind == SyncKind::Legacy;
        replica.is_foreign =
            replica.reader == Reader::Replica && !replica.is_tool && !announced.reads_redis_rdb;
        let replica = Arc::new(replica);
        replica.record_io(steady_ms());
        if announced.capa_probes {
            replica.set_key_count_status(KeyCountStatus::Unproven);
        }
        node.replication.add(replica.clone());
        let (sender, parts) = mpsc::unbounded_channel();
        Ok(ReplicaLinkActor::create(|ctx| {
            let mailbox = ActorMailbox::for_link(&ctx.address());
            let client = Arc::new(Client::new(identity, Some(mailbox)));
            *client.profile() = attach.profile;
            client.profile().peer = Peer::Replica;
            node.clients.add(client.clone());
            ReplicaLinkActor {
                link: Some(Link {
                    stream_id: node.journal.history().id(),
                    id_changes: None,
                    other_site: other_site(&node),
                    probe: PendingProbe::default(),
                    node,
                    gates: parent.gates.clone(),
                    shard: parent.shard.clone(),
                    replica,
                    client,
                    socket,
                    unsent: attach.unsent,
                    unread: attach.unread,
                    sync_request: attach.sync_request,
                    parts,
                    snapshots: ctx.address().recipient(),
                    _permit: attach.permit,
                }),
                parts: sender,
                _exit_guard: exit_guard,
            }
        }))
    }
}

impl Link {
    async fn run(mut self) {
        let replica = self.replica.label();
        let Err(reason) = self.serve().await;
        match reason {
            LinkError::HistoryChanged | LinkError::SnapshotSent | LinkError::NoSnapshot => {
                info!(%replica, %reason, "Connection with replica closed");
            }
            _ => warn!(%replica, %reason, "Connection with replica lost"),
        }
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, LinkError> {
        let node = self.node.clone();
        let counters = &node.replication.counters;
        if let SyncKind::Partial(id, offset) = self.sync_request.kind {
            match self.resume(id, offset) {
                Ok((id, cursor)) => {
                    self.stream_id = id;
                    counters.partial.fetch_add(1, Ordering::Relaxed);
                    info!(
                        replica = %self.replica.label(),
                        offset,
                        from_file = cursor.is_some(),
                        "Partial resynchronization request accepted"
                    );
                    let reply = match self.sync_request.replconf.capa_psync2 {
                        true => format!("+CONTINUE {id}\r\n"),
                        false => "+CONTINUE\r\n".to_owned(),
                    };
                    self.unsent.extend_from_slice(reply.as_bytes());
                    self.replica.acknowledge(offset, None, steady_ms());
                    self.replica.set_state(ReplicaState::Online);
                    return stream::send(self, offset, StreamSource::new(cursor)).await;
                }
                Err(reason) => {
                    counters.partial_errors.fetch_add(1, Ordering::Relaxed);
                    let reason = match reason {
                        OffsetUnavailable::Diverged => "the replication history does not match",
                        OffsetUnavailable::Trimmed => {
                            "the offset is no longer in the backlog or the AOF"
                        }
                    };
                    info!(replica = %self.replica.label(), %id, offset, reason, "Partial resynchronization not possible");
                }
            }
        }
        if self.replica.reader == Reader::Recorder {
            // A recorder fetches its snapshots on other connections.
            self.socket.ready(true).await?;
            stream::write(
                self,
                b"-NOOFFSET The stream is not available from this offset\r\n",
            )?;
            return Err(LinkError::HistoryChanged);
        }
        counters.full.fetch_add(1, Ordering::Relaxed);
        let (offset, lag) = full_resync::send(self).await?;
        self.replica.set_state(ReplicaState::Online);
        info!(
            replica = %self.replica.label(),
            "Synchronization with replica succeeded"
        );
        stream::send(self, offset, lag).await
    }

    /// Resumes the stream of `id` at `offset`, from the backlog or else from the AOF.
    fn resume(&self, id: Id, offset: u64) -> Result<(Id, Option<FileCursor>), OffsetUnavailable> {
        let journal = &self.node.journal;
        match journal.attach(self.replica.id, id, offset) {
            Ok(id) => Ok((id, None)),
            Err(OffsetUnavailable::Trimmed) => {
                let (id, cursor) = journal
                    .resume_from_files(id, offset)
                    .ok_or(OffsetUnavailable::Trimmed)?;
                Ok((id, Some(cursor)))
            }
            Err(reason) => Err(reason),
        }
    }

    /// Fails once this node writes under another ID, as after a promotion. The replica would take those writes for a
    /// divergent end of the old stream.
    fn check_stream_id(&mut self) -> Result<(), LinkError> {
        let journal = &self.node.journal;
        let changes = journal.id_changes();
        if self.id_changes.replace(changes) != Some(changes)
            && journal.history().id() != self.stream_id
        {
            return Err(LinkError::HistoryChanged);
        }
        Ok(())
    }

    fn count_sent(&self, bytes: usize) {
        bump(&self.client.bytes_out, bytes as u64);
        let counters = &self.node.replication.counters;
        counters.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

fn other_site(node: &Node) -> Option<PeerKind> {
    let view = node.cluster.as_ref()?.cluster_view();
    view.topology.site().map(|site| site.peer.clone())
}

impl Drop for Link {
    fn drop(&mut self) {
        self.node.journal.detach(self.replica.id);
        self.gates.notify();
        self.node.clients.remove(self.client.id);
        self.node.replication.remove(self.replica.id);
    }
}

impl Actor for ReplicaLinkActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Some(link) = self.link.take() {
            let task = link.run().into_actor(self).map(|(), _, ctx| ctx.stop());
            ctx.spawn(task);
        }
    }
}

impl Handler<Disconnect> for ReplicaLinkActor {
    type Result = ();

    fn handle(&mut self, _: Disconnect, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

impl Handler<Kill> for ReplicaLinkActor {
    type Result = ();

    fn handle(&mut self, _: Kill, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

impl Handler<Deliver> for ReplicaLinkActor {
    type Result = ();

    /// Ignores pub/sub messages and replies to blocking commands: a replica's connection never subscribes or blocks.
    fn handle(&mut self, _: Deliver, _: &mut Context<Self>) {}
}
