//! Connections for pub/sub, slot migration, search and the console. They use the port, authentication and framing of the bus,
//! but belong to other threads.
//!
//! A relay is a connection that carries pub/sub messages.

use std::io;
use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message, MessageResult, Recipient};
use almandine_cluster::version::ClusterVersion;
use almandine_engine::cluster::bus_counters::DropReason;
use almandine_platform::net::OwnedSocket;
use almandine_tls::Session;
use bytes::{Bytes, BytesMut};
use tokio::io::split;
use tokio::time::timeout;

use super::access::PeerAuth;
use super::codec::{FrameDecoder, FrameEncoder, Kind, LinkError, NodeId};
use super::connection::{AuthenticatedStream, FrameReader, FrameWriter};
use super::greeting::Purpose;
use super::link::{Authenticated, Origin};
use super::messages::{DialOnce, Payload};
use super::watch::Endpoints;
use super::{BusActor, Shared, Target};
use crate::actors::stream::Stream;

/// Opens connections from any thread.
#[derive(Debug, Clone)]
pub struct Dialer(Arc<Shared>);

/// The receiving half of a connection.
pub struct Reader {
    frames: FrameReader,
    auth: PeerAuth,
    version: ClusterVersion,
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
    purpose: Purpose,
    socket: (OwnedSocket, Option<Box<Session>>),
    endpoints: Endpoints,
    decoder: FrameDecoder,
    encoder: FrameEncoder,
    buf: BytesMut,
    shared: Arc<Shared>,
}

/// Registers the recipient of [`Incoming`] pub/sub connections. Sent by `ConfigActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AcceptRelays(pub Recipient<Incoming>);

/// Registers the recipient of [`Incoming`] slot migrations. Sent by `ConfigActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AcceptMigrations(pub Recipient<Incoming>);

/// Registers the recipient of [`Incoming`] search connections. Sent by `ConfigActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AcceptSearches(pub Recipient<Incoming>);

/// Registers the recipient of [`Incoming`] console connections. Sent by `HttpActor`.
#[derive(Message)]
#[rtype(result = "Dialer")]
pub struct AcceptConsoles(pub Recipient<Incoming>);

/// Queries the highest cluster version that a peer supports. Replies `None` if there is no link to it.
#[derive(Message)]
#[rtype(result = "Option<ClusterVersion>")]
pub struct PeerVersion(pub NodeId);

/// Sends pub/sub data over the ordinary bus link, to a node whose release has no relay connections. Such a node is
/// recognized by its lack of a process ID. Replies false if the node is disconnected, in which case it is dialled, or
/// has been upgraded.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct PostToEarlierRelease {
    /// The node and its bus address.
    pub to: DialOnce,
    /// `None` only checks the link.
    pub frame: Option<Payload>,
}

fn io_error(error: LinkError) -> io::Error {
    match error {
        LinkError::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}

fn halves(
    frames: FrameReader,
    writer: FrameWriter,
    peer: Authenticated,
    shared: Arc<Shared>,
) -> (Reader, Writer) {
    (
        Reader {
            frames,
            auth: peer.auth,
            version: peer.version,
            shared: shared.clone(),
        },
        Writer {
            frames: writer,
            shared,
        },
    )
}

impl Dialer {
    /// Connects to a node. Returns `None` if its release has no dedicated pub/sub connections.
    ///
    /// # Errors
    /// Fails if the node is unreachable or cannot authenticate.
    pub async fn dial(&self, to: DialOnce) -> io::Result<Option<(Reader, Writer)>> {
        self.connect(to, Purpose::Relay).await
    }

    /// Connects to a node to read its metrics. Returns `None` if its release has no console connections.
    ///
    /// # Errors
    /// Fails if the node is unreachable or cannot authenticate.
    pub async fn dial_for_console(&self, to: DialOnce) -> io::Result<Option<(Reader, Writer)>> {
        self.connect(to, Purpose::Console).await
    }

    /// Connects to a node of a slot migration's target.
    ///
    /// # Errors
    /// Fails if the node is unreachable or cannot authenticate.
    pub async fn dial_for_slots(&self, to: DialOnce) -> io::Result<(Reader, Writer)> {
        let halves = self.connect(to, Purpose::Slots).await?;
        halves.ok_or(io::ErrorKind::Unsupported.into())
    }

    /// Connects to a node to send it search requests.
    pub async fn dial_for_search(&self, to: DialOnce) -> io::Result<(Reader, Writer)> {
        let halves = self.connect(to, Purpose::Search).await?;
        halves.ok_or(io::ErrorKind::Unsupported.into())
    }

    async fn connect(
        &self,
        DialOnce { peer, address }: DialOnce,
        purpose: Purpose,
    ) -> io::Result<Option<(Reader, Writer)>> {
        let peer = Some(peer);
        let origin = Origin::Dedicated(Target { address, peer }, purpose);
        match timeout(
            self.0.settings.handshake_timeout,
            self.0.establish(0, origin),
        )
        .await?
        {
            Ok(it) => Ok(Some(halves(
                it.frame_reader,
                it.frame_writer,
                it.identity,
                self.0.clone(),
            ))),
            Err(LinkError::Rejected(DropReason::Version)) => Ok(None),
            Err(error) => Err(io_error(error)),
        }
    }
}

impl Reader {
    /// Returns the highest cluster version that the peer supports.
    pub fn peer_version(&self) -> ClusterVersion {
        self.version
    }

    /// Appends the body of the next frame. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is closed, the peer has left this cluster, or its credentials are no longer valid.
    pub async fn read(&mut self, into: &mut Vec<u8>) -> io::Result<()> {
        let frame = self.frames.next().await.map_err(io_error)?;
        if frame.cluster != self.shared.cluster() || !self.shared.access().admits(&self.auth) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.shared.counters.record_received(frame.body.len());
        into.extend_from_slice(&frame.body);
        Ok(())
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
    pub(super) fn new(stream: AuthenticatedStream, shared: Arc<Shared>) -> io::Result<Incoming> {
        let FrameReader {
            endpoints,
            socket,
            decoder,
            buf,
        } = stream.frame_reader;
        Ok(Incoming {
            identity: stream.identity,
            purpose: stream.purpose,
            socket: socket.unsplit(stream.frame_writer.socket).detach()?,
            endpoints,
            decoder,
            encoder: stream.frame_writer.encoder,
            buf,
            shared,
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
    pub fn open(self) -> io::Result<(Reader, Writer)> {
        let Incoming {
            identity,
            socket: (fd, session),
            endpoints,
            decoder,
            encoder,
            buf,
            shared,
            ..
        } = self;
        let (socket, write_half) = split(Stream::open(fd, session)?);
        let writer = FrameWriter {
            socket: write_half,
            encoder,
            unsent: BytesMut::new(),
        };
        Ok(halves(
            FrameReader {
                endpoints,
                socket,
                decoder,
                buf,
            },
            writer,
            identity,
            shared,
        ))
    }
}

impl BusActor {
    /// Returns a handle for dialling with this bus's identity and secret.
    pub fn dialer(&self) -> Dialer {
        Dialer(self.shared.clone())
    }
}

impl Handler<AcceptRelays> for BusActor {
    type Result = ();

    fn handle(&mut self, AcceptRelays(relays): AcceptRelays, _: &mut Context<Self>) {
        self.relays = Some(relays);
    }
}

impl Handler<AcceptMigrations> for BusActor {
    type Result = ();

    fn handle(&mut self, AcceptMigrations(recipient): AcceptMigrations, _: &mut Context<Self>) {
        self.migrations = Some(recipient);
    }
}

impl Handler<AcceptSearches> for BusActor {
    type Result = ();

    fn handle(&mut self, AcceptSearches(recipient): AcceptSearches, _: &mut Context<Self>) {
        self.searches = Some(recipient);
    }
}

impl Handler<AcceptConsoles> for BusActor {
    type Result = MessageResult<AcceptConsoles>;

    fn handle(
        &mut self,
        AcceptConsoles(recipient): AcceptConsoles,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.consoles = Some(recipient);
        MessageResult(self.dialer())
    }
}

impl Handler<PeerVersion> for BusActor {
    type Result = Option<ClusterVersion>;

    fn handle(&mut self, PeerVersion(peer): PeerVersion, _: &mut Context<Self>) -> Self::Result {
        self.links_to(peer).next().map(|link| link.version)
    }
}

impl Handler<Incoming> for BusActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let is_duplicate = self
            .links_to(incoming.peer())
            .any(|link| link.process != incoming.identity.process);
        let recipient = match incoming.purpose {
            Purpose::Slots => &self.migrations,
            Purpose::Console => &self.consoles,
            Purpose::Search => &self.searches,
            _ => &self.relays,
        };
        match recipient {
            _ if is_duplicate => self.shared.counters.record_drop(DropReason::Duplicate),
            Some(recipient) => recipient.do_send(incoming),
            None => self.shared.counters.record_drop(DropReason::Kind),
        }
    }
}

impl Handler<PostToEarlierRelease> for BusActor {
    type Result = bool;

    fn handle(
        &mut self,
        PostToEarlierRelease { to, frame }: PostToEarlierRelease,
        ctx: &mut Context<Self>,
    ) -> bool {
        if self
            .links_to(to.peer)
            .next()
            .is_none_or(|link| link.process.is_some())
        {
            ctx.notify(to);
            return false;
        }
        if let Some(frame) = frame {
            self.handle(frame.to(to.peer), ctx);
        }
        true
    }
}
