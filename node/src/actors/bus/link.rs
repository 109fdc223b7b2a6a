//! One cluster bus connection.
//!
//! `BusActor` starts a `BusLinkActor` for each connection that it dials or accepts. The actor owns the socket and the
//! send queue, accepts `SendFrame` and `Close`, and delivers received frames directly to the owner of the bus. When it
//! stops, `BusActor` is notified and redials if it still needs a link to the peer.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, Recipient,
    WrapFuture,
};
use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::version::ClusterVersion;
use almandine_engine::cluster::bus_counters::DropReason;
use tokio::net::TcpStream;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::timeout;

use super::access::PeerAuth;
use super::channel::{Incoming, Service};
use super::codec::{ClusterId, Frame, Kind, LinkError, NodeId};
use super::connection::{AuthenticatedStream, FrameReader, FrameWriter, IO_CHUNK_SIZE};
use super::greeting::{Purpose, Side};
use super::messages::BusReport;
use super::watch::{
    DirectPeer, ENDPOINTS_CLUSTER_ID, Endpoints, InboundWatch, WatchOpened, Watched,
};
use super::{BusActor, Shared, Target};
use crate::actors::exit_guard::ExitGuard;

/// Queues a frame, or drops it if the queue is full. Sent by `BusActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct SendFrame(pub(super) Frame);

/// Closes the link. Sent by `BusActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Close;

/// The peer has authenticated. Sent by a link, which reads frames only if the reply is `true`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "bool")]
pub(super) struct Authenticated {
    pub(super) link: u64,
    pub(super) peer: NodeId,
    pub(super) process: ProcessId,
    pub(super) version: ClusterVersion,
    pub(super) cluster: ClusterId,
    pub(super) address: SocketAddr,
    pub(super) local: IpAddr,
    /// The credentials that the peer presented.
    pub(super) auth: PeerAuth,
}

/// The last message that a link sends to `BusActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct LinkClosed {
    pub(super) link: u64,
    pub(super) reason: LinkError,
}

/// How a connection is established.
#[derive(Debug)]
pub(super) enum Origin {
    /// An outbound control link.
    Dial(Target),
    /// An outbound connection that detects the exit of the peer's process.
    Watch { peer: NodeId, process: Watched },
    /// An outbound connection that belongs to another thread.
    Channel(Target, Service),
    /// An inbound connection.
    Accepted(TcpStream),
}

/// Runs one connection to a peer.
pub(super) struct BusLinkActor {
    task: LinkTask,
    /// Moved to the I/O task when the actor starts.
    startup: Option<(Origin, Receiver<Frame>)>,
    outbox: Sender<Frame>,
    _exit_guard: ExitGuard,
}

impl BusLinkActor {
    pub(super) fn new(
        link_id: u64,
        origin: Origin,
        shared: Arc<Shared>,
        bus: Addr<BusActor>,
        owner: Recipient<BusReport>,
        exit_guard: ExitGuard,
    ) -> Self {
        let (outbox, queue) = channel(shared.settings.queue_capacity);
        BusLinkActor {
            task: LinkTask {
                link_id,
                shared,
                bus,
                owner,
            },
            startup: Some((origin, queue)),
            outbox,
            _exit_guard: exit_guard,
        }
    }

    fn close(&mut self, reason: LinkError, ctx: &mut Context<Self>) {
        if let Some(drop_reason) = reason.drop_reason() {
            self.task.shared.counters.record_drop(drop_reason);
        }
        let link = self.task.link_id;
        self.task.bus.do_send(LinkClosed { link, reason });
        ctx.stop();
    }
}

impl Actor for BusLinkActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some((origin, queue)) = self.startup.take() else {
            return;
        };
        let future = self.task.clone().run(origin, queue).into_actor(self);
        ctx.spawn(future.map(|reason, me, ctx| me.close(reason, ctx)));
    }
}

impl Handler<SendFrame> for BusLinkActor {
    type Result = ();

    fn handle(&mut self, SendFrame(frame): SendFrame, _: &mut Context<Self>) {
        let counters = &self.task.shared.counters;
        match self.outbox.try_send(frame) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => counters.record_drop(DropReason::Queue),
            Err(TrySendError::Closed(_)) => counters.record_drop(DropReason::NoLink),
        }
    }
}

impl Handler<Close> for BusLinkActor {
    type Result = ();

    fn handle(&mut self, _: Close, ctx: &mut Context<Self>) {
        self.close(LinkError::Closed, ctx);
    }
}

/// The task that performs a link's I/O.
#[derive(Clone)]
struct LinkTask {
    link_id: u64,
    shared: Arc<Shared>,
    bus: Addr<BusActor>,
    owner: Recipient<BusReport>,
}

impl LinkTask {
    async fn run(self, origin: Origin, queue: Receiver<Frame>) -> LinkError {
        let opened_at = Instant::now();
        let handshake = timeout(
            self.shared.settings.handshake_timeout,
            self.shared.establish(self.link_id, origin),
        );
        let stream = match handshake.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return error,
            Err(_) => return LinkError::Rejected(DropReason::IdleTimeout),
        };
        if let Purpose::Channel(service) = stream.purpose {
            return match Incoming::new(service, stream, self.shared) {
                Ok(incoming) => {
                    self.bus.do_send(incoming);
                    LinkError::Closed
                }
                Err(error) => error.into(),
            };
        }
        if stream.purpose == Purpose::Watch {
            return self.watch(stream, opened_at.elapsed()).await;
        }
        let peer = stream.identity.peer;
        if !self.bus.send(stream.identity).await.unwrap_or(false) {
            return LinkError::Closed;
        }
        tokio::select! {
            error = self.read_loop(peer, stream.frame_reader) => error,
            Err(error) = self.write_loop(queue, stream.frame_writer) => error,
        }
    }

    /// Keeps the connection idle until the peer closes it.
    async fn watch(&self, mut stream: AuthenticatedStream, setup: Duration) -> LinkError {
        let Authenticated { link, peer, .. } = stream.identity;
        if stream.side != Side::Listener {
            self.bus.do_send(WatchOpened { link, setup });
        } else if self.bus.send(InboundWatch { link, peer }).await.is_err() {
            return LinkError::Closed;
        }
        let result = stream.frame_reader.next().await;
        // Dropping the writer earlier would close this end.
        drop(stream.frame_writer);
        match result {
            Ok(_) => LinkError::Rejected(DropReason::Kind),
            Err(error) => error,
        }
    }

    async fn read_loop(&self, peer: NodeId, mut frame_reader: FrameReader) -> LinkError {
        loop {
            let frame = match timeout(self.shared.settings.idle_timeout, frame_reader.next()).await
            {
                Ok(Ok(frame)) => frame,
                Ok(Err(error)) => return error,
                Err(_) => return LinkError::Rejected(DropReason::IdleTimeout),
            };
            let same_cluster = frame.cluster == self.shared.cluster();
            if frame.kind == Kind::Member && !same_cluster {
                self.shared.counters.record_drop(DropReason::Cluster);
                continue;
            }
            self.shared.counters.record_received(frame.body.len());
            if (frame.kind, frame.cluster) == (Kind::Keepalive, ENDPOINTS_CLUSTER_ID) {
                self.check_endpoints(peer, frame_reader.endpoints, &frame.body);
            }
            if frame.kind == Kind::Keepalive && (frame.body.is_empty() || !same_cluster) {
                continue;
            }
            let received = BusReport::Received {
                peer,
                cluster: frame.cluster,
                kind: frame.kind,
                body: frame.body,
            };
            if self.owner.send(received).await.is_err() {
                return LinkError::Closed;
            }
        }
    }

    /// Compares both ends' views of the connection's addresses. If they match, no proxy or NAT is in between, and
    /// `BusActor` can open a connection that detects the exit of the peer's process.
    fn check_endpoints(&self, peer: NodeId, own: Endpoints, theirs: &[u8]) {
        let process = Endpoints::from_text(theirs).and_then(|theirs| own.direct_peer(theirs));
        if let Some(process) = process {
            self.bus.do_send(DirectPeer { peer, process });
        }
    }

    /// Sends queued frames, and keepalives while the queue is empty.
    async fn write_loop(
        &self,
        mut queue: Receiver<Frame>,
        mut frame_writer: FrameWriter,
    ) -> Result<Infallible, LinkError> {
        frame_writer.flush().await?;
        loop {
            let first = match timeout(self.shared.settings.idle_timeout / 4, queue.recv()).await {
                Ok(Some(frame)) => frame,
                Ok(None) => return Err(LinkError::Closed),
                Err(_) => self.shared.keepalive(),
            };
            let mut next = Some(first);
            while let Some(frame) = next {
                frame_writer.enqueue(frame, &self.shared)?;
                next = match frame_writer.unsent.len() < IO_CHUNK_SIZE {
                    true => queue.try_recv().ok(),
                    false => None,
                };
            }
            frame_writer.flush().await?;
        }
    }
}
