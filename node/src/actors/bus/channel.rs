//! Channels: the connections of pub/sub, slot migration, search, the endpoint and the console. They use the port, authentication and
//! framing of the bus, but belong to other threads. Each [`Service`] supplies the encoding of its frames' bodies.
//!
//! A channel has no queue: a write waits for the peer. `requests` runs concurrent requests over a channel.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler, Message, Recipient};
use almandine_engine::cluster::bus_counters::DropReason;
use bytes::Bytes;
use tokio::io::split;
use tokio::time::timeout;

use super::access::PeerAuth;
use super::codec::{Kind, LinkError, NodeId};
use super::connection::{AuthenticatedStream, FrameReader, FrameWriter};
use super::link::{Authenticated, Origin};
use super::messages::DialOnce;
use super::{BusActor, Shared, Target};
use crate::actors::stream::Stream;

/// The protocol that a channel carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// Pub/sub messages from the dialler.
    PubSub,
    /// The keys of a slot migration from the dialler.
    Slots,
    /// The listener's metrics, for the dialler's console.
    Console,
    /// The dialler's search requests and their answers.
    Search,
    /// The requests of the dialler's endpoint, and their replies.
    Endpoint,
}

/// A handle to the running bus, which opens channels from any thread.
#[derive(Debug, Clone)]
pub struct Bus {
    pub actor: Addr<BusActor>,
    shared: Arc<Shared>,
}

/// An authenticated connection of one service.
pub struct Channel {
    pub reader: Reader,
    pub writer: Writer,
}

/// The receiving half of a connection.
pub struct Reader {
    frames: FrameReader,
    peer: NodeId,
    auth: PeerAuth,
    shared: Arc<Shared>,
}

/// The sending half of a connection.
pub struct Writer {
    frames: FrameWriter,
    shared: Arc<Shared>,
}

/// An authenticated connection on its way from a link, through `BusActor`, to the thread that serves it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Incoming {
    identity: Authenticated,
    pub(super) service: Service,
    open: Box<dyn FnOnce(Authenticated) -> io::Result<Channel> + Send>,
}

/// Registers the recipient of a service's [`Incoming`] channels. Sent by `ConfigActor` and `HttpActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Accept(pub Service, pub Recipient<Incoming>);

fn io_error(error: LinkError) -> io::Error {
    match error {
        LinkError::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}

impl Bus {
    /// Starts `actor` on this thread.
    pub fn start(actor: BusActor) -> Bus {
        Bus {
            shared: actor.shared.clone(),
            actor: actor.start(),
        }
    }

    /// Opens a channel to a node.
    ///
    /// # Errors
    /// Fails if the node is unreachable or cannot authenticate.
    pub async fn dial(&self, service: Service, to: DialOnce) -> io::Result<Channel> {
        let shared = &self.shared;
        let peer = Some(to.peer);
        let address = to.address;
        let handshake = shared.establish(0, Origin::Channel(Target { address, peer }, service));
        match timeout(shared.settings.handshake_timeout, handshake).await? {
            Ok(stream) => Ok(Channel::new(
                stream.frame_reader,
                stream.frame_writer,
                stream.identity,
                shared.clone(),
            )),
            Err(error) => Err(io_error(error)),
        }
    }
}

impl Channel {
    fn new(input: FrameReader, output: FrameWriter, peer: Authenticated, bus: Arc<Shared>) -> Self {
        Channel {
            reader: Reader {
                frames: input,
                peer: peer.peer,
                auth: peer.auth,
                shared: bus.clone(),
            },
            writer: Writer {
                frames: output,
                shared: bus,
            },
        }
    }

    /// Sends a request and returns the reply, for a service with one request at a time. `limit` applies to each.
    pub async fn exchange(&mut self, request: Vec<u8>, limit: Duration) -> io::Result<Bytes> {
        timeout(limit, self.writer.write(request)).await??;
        timeout(limit, self.reader.read()).await?
    }
}

impl Reader {
    /// Returns the body of the next frame. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is closed, the peer has left this cluster, or its credentials are no longer valid.
    pub async fn read(&mut self) -> io::Result<Bytes> {
        let frame = self.frames.next().await.map_err(io_error)?;
        if frame.cluster != self.shared.cluster()
            || !self.shared.access().admits(self.peer, &self.auth)
        {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.shared.counters.record_received(frame.body.len());
        Ok(frame.body)
    }
}

impl Writer {
    /// Sends one frame.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn write(&mut self, body: Vec<u8>) -> io::Result<()> {
        let frame = self.shared.frame(Kind::Member, Bytes::from(body));
        self.frames.enqueue(frame, &self.shared).map_err(io_error)?;
        self.frames.flush().await.map_err(io_error)
    }
}

impl Incoming {
    pub(super) fn new(
        service: Service,
        stream: AuthenticatedStream,
        shared: Arc<Shared>,
    ) -> io::Result<Incoming> {
        let reader = stream.frame_reader;
        let writer = stream.frame_writer;
        let (socket, session) = reader.socket.unsplit(writer.socket).detach()?;
        let open = move |peer| {
            let (socket, write_half) = split(Stream::open(socket, session)?);
            let reader = FrameReader { socket, ..reader };
            let writer = FrameWriter::new(write_half, writer.encoder);
            Ok(Channel::new(reader, writer, peer, shared))
        };
        Ok(Incoming {
            identity: stream.identity,
            service,
            open: Box::new(open),
        })
    }

    /// Returns the node that opened the connection.
    pub fn peer(&self) -> NodeId {
        self.identity.peer
    }

    /// Registers the connection with the calling thread's reactor.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered.
    pub fn open(self) -> io::Result<Channel> {
        (self.open)(self.identity)
    }
}

impl Handler<Accept> for BusActor {
    type Result = ();

    fn handle(&mut self, Accept(service, recipient): Accept, _: &mut Context<Self>) {
        self.services.insert(service, recipient);
    }
}

impl Handler<Incoming> for BusActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let is_duplicate = self
            .links_to(incoming.peer())
            .any(|link| link.process != Some(incoming.identity.process));
        match self.services.get(&incoming.service) {
            _ if is_duplicate => self.shared.counters.record_drop(DropReason::Duplicate),
            Some(recipient) => recipient.do_send(incoming),
            None => self.shared.counters.record_drop(DropReason::Kind),
        }
    }
}
