//! One cluster bus connection.
//!
//! `BusActor` starts a `BusLinkActor` for each connection that it dials or accepts. The actor owns the socket and the
//! send queue, accepts `SendFrame` and `Close`, and delivers received frames directly to the owner of the bus. When it
//! stops, `BusActor` is notified and redials if the peer is still wanted.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, Recipient,
    WrapFuture,
};
use almandine_cluster::duplicates::ProcessId;
use almandine_engine::cluster::bus_counters::Fault;
use tokio::net::TcpStream;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::timeout;

use super::access::Proof;
use super::codec::{ClusterId, Frame, Kind, LinkError, NodeId};
use super::connection::{AT_ONCE, AuthenticatedStream, FrameReader, FrameWriter};
use super::greeting::{Purpose, Side};
use super::messages::BusReport;
use super::relay::Incoming;
use super::watch::{Endpoints, Found, NOBODY, Watched};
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
    pub(super) process: Option<ProcessId>,
    pub(super) cluster: ClusterId,
    pub(super) address: SocketAddr,
    pub(super) local: IpAddr,
    /// The credentials that the peer presented.
    pub(super) proof: Proof,
}

/// The last message that a link sends to `BusActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Ended {
    pub(super) link: u64,
    pub(super) why: LinkError,
}

/// How a connection is established.
#[derive(Debug)]
pub(super) enum Origin {
    /// An outbound control link.
    Dial(Target),
    /// An outbound connection that detects the exit of the peer's process.
    Watch { peer: NodeId, place: SocketAddr },
    /// An outbound connection from the pub/sub thread.
    Relay(Target),
    /// An inbound connection.
    Accepted(TcpStream),
}

/// Runs one connection to a peer.
pub(super) struct BusLinkActor {
    number: u64,
    /// Moved to the I/O task when the actor starts.
    begin: Option<(Origin, Receiver<Frame>)>,
    outbox: Sender<Frame>,
    shared: Arc<Shared>,
    bus: Addr<BusActor>,
    owner: Recipient<BusReport>,
    _exit_guard: ExitGuard,
}

impl BusLinkActor {
    pub(super) fn new(
        number: u64,
        origin: Origin,
        shared: Arc<Shared>,
        bus: Addr<BusActor>,
        owner: Recipient<BusReport>,
        exit_guard: ExitGuard,
    ) -> Self {
        let (outbox, queue) = channel(shared.settings.queue);
        BusLinkActor {
            number,
            begin: Some((origin, queue)),
            outbox,
            shared,
            bus,
            owner,
            _exit_guard: exit_guard,
        }
    }

    fn end(&mut self, why: LinkError, ctx: &mut Context<Self>) {
        if let Some(fault) = why.fault() {
            self.shared.counters.drop_for(fault);
        }
        self.bus.do_send(Ended {
            link: self.number,
            why,
        });
        ctx.stop();
    }
}

impl Actor for BusLinkActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some((origin, queue)) = self.begin.take() else {
            return;
        };
        let wire = Wire {
            number: self.number,
            shared: self.shared.clone(),
            bus: self.bus.clone(),
            owner: self.owner.clone(),
        };
        let life = wire.live(origin, queue).into_actor(self);
        ctx.spawn(life.map(|why, me, ctx| me.end(why, ctx)));
    }
}

impl Handler<SendFrame> for BusLinkActor {
    type Result = ();

    fn handle(&mut self, SendFrame(frame): SendFrame, _: &mut Context<Self>) {
        match self.outbox.try_send(frame) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => self.shared.counters.drop_for(Fault::Queue),
            Err(TrySendError::Closed(_)) => self.shared.counters.drop_for(Fault::NoLink),
        }
    }
}

impl Handler<Close> for BusLinkActor {
    type Result = ();

    fn handle(&mut self, _: Close, ctx: &mut Context<Self>) {
        self.end(LinkError::Closed, ctx);
    }
}

/// The task that performs a link's I/O.
struct Wire {
    number: u64,
    shared: Arc<Shared>,
    bus: Addr<BusActor>,
    owner: Recipient<BusReport>,
}

impl Wire {
    async fn live(self, origin: Origin, queue: Receiver<Frame>) -> LinkError {
        let beginning = timeout(
            self.shared.settings.greeting,
            self.shared.begin(self.number, origin),
        );
        let begun = match beginning.await {
            Ok(Ok(begun)) => begun,
            Ok(Err(error)) => return error,
            Err(_) => return LinkError::Bad(Fault::Silence),
        };
        if begun.purpose == Purpose::Relay {
            return match Incoming::new(begun, self.shared) {
                Ok(incoming) => {
                    self.bus.do_send(incoming);
                    LinkError::Closed
                }
                Err(error) => error.into(),
            };
        }
        if begun.purpose == Purpose::Watch {
            return self.watch(begun).await;
        }
        let AuthenticatedStream {
            greeted,
            frame_reader,
            frame_writer,
            ..
        } = begun;
        let peer = greeted.peer;
        if !self.bus.send(greeted).await.unwrap_or(false) {
            return LinkError::Closed;
        }
        tokio::select! {
            error = self.hear(peer, frame_reader) => error,
            error = self.speak(queue, frame_writer) => error,
        }
    }

    /// Keeps the connection idle until the peer closes it.
    async fn watch(&self, begun: AuthenticatedStream) -> LinkError {
        let AuthenticatedStream {
            greeted,
            side,
            mut frame_reader,
            frame_writer,
            ..
        } = begun;
        let (link, peer) = (greeted.link, greeted.peer);
        if side == Side::Listener && self.bus.send(Watched { link, peer }).await.is_err() {
            return LinkError::Closed;
        }
        let end = frame_reader.next().await;
        // Dropping the writer earlier would close this end.
        drop(frame_writer);
        match end {
            Ok(_) => LinkError::Bad(Fault::Kind),
            Err(error) => error,
        }
    }

    async fn hear(&self, peer: NodeId, mut frame_reader: FrameReader) -> LinkError {
        loop {
            let frame = match timeout(self.shared.settings.silence, frame_reader.next()).await {
                Ok(Ok(frame)) => frame,
                Ok(Err(error)) => return error,
                Err(_) => return LinkError::Bad(Fault::Silence),
            };
            let is_ours = frame.cluster == self.shared.cluster();
            if frame.kind == Kind::Member && !is_ours {
                self.shared.counters.drop_for(Fault::Cluster);
                continue;
            }
            self.shared.counters.receive(frame.body.len());
            if (frame.kind, frame.cluster) == (Kind::Idle, NOBODY) {
                self.look_at_ends(peer, frame_reader.ends, &frame.body);
            }
            if frame.kind == Kind::Idle && (frame.body.is_empty() || !is_ours) {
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

    fn look_at_ends(&self, peer: NodeId, own: Endpoints, theirs: &[u8]) {
        let place = Endpoints::from_text(theirs).and_then(|theirs| own.place_of(theirs));
        if let Some(place) = place {
            self.bus.do_send(Found { peer, place });
        }
    }

    /// Sends queued frames, and keepalives while the queue is empty.
    async fn speak(&self, mut queue: Receiver<Frame>, mut frame_writer: FrameWriter) -> LinkError {
        if let Err(error) = frame_writer.flush().await {
            return error;
        }
        loop {
            let first = match timeout(self.shared.settings.silence / 4, queue.recv()).await {
                Ok(Some(frame)) => frame,
                Ok(None) => return LinkError::Closed,
                Err(_) => self.shared.idle(),
            };
            let mut next = Some(first);
            while let Some(frame) = next {
                if let Err(error) = frame_writer.say(frame, &self.shared) {
                    return error;
                }
                next = match frame_writer.unsent.len() < AT_ONCE {
                    true => queue.try_recv().ok(),
                    false => None,
                };
            }
            if let Err(error) = frame_writer.flush().await {
                return error;
            }
        }
    }
}
