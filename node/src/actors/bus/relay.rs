//! Connections for pub/sub. They use the port, authentication and framing of the bus, but belong to the pub/sub thread.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message, Recipient};
use almandine_engine::cluster::bus_counters::Fault;
use almandine_tls::Session;
use bytes::{Bytes, BytesMut};
use tokio::io::split;
use tokio::time::timeout;

use super::access::Proof;
use super::codec::{Kind, LinkError, NodeId, Opener, Sealer};
use super::connection::{AuthenticatedStream, FrameReader, FrameWriter};
use super::link::{Authenticated, Origin};
use super::messages::{DialOnce, Parcel};
use super::watch::Endpoints;
use super::{BusActor, Shared, Target};
use crate::actors::stream::Stream;

/// Opens connections from any thread.
#[derive(Debug, Clone)]
pub struct Dialer(Arc<Shared>);

/// The receiving half of a connection.
pub struct Reader {
    frames: FrameReader,
    proof: Proof,
    shared: Arc<Shared>,
}

/// The sending half of a connection.
pub struct Writer {
    frames: FrameWriter,
    shared: Arc<Shared>,
}

/// An authenticated connection on its way from a link, through `BusActor`, to the pub/sub thread.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Incoming {
    greeted: Authenticated,
    socket: (OwnedFd, Option<Box<Session>>),
    ends: Endpoints,
    opener: Opener,
    sealer: Sealer,
    read: BytesMut,
    shared: Arc<Shared>,
}

/// Registers the recipient of [`Incoming`] connections. Sent by `ConfigActor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AcceptRelays(pub Recipient<Incoming>);

/// Sends a frame to a node of an earlier release, over its only link. Replies false, and dials, if there is no such link.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct PostToEarlier {
    /// The node and its bus address.
    pub to: DialOnce,
    /// `None` only checks the link.
    pub frame: Option<Parcel>,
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
    proof: Proof,
    shared: Arc<Shared>,
) -> (Reader, Writer) {
    (
        Reader {
            frames,
            proof,
            shared: shared.clone(),
        },
        Writer {
            frames: writer,
            shared,
        },
    )
}

impl Dialer {
    /// Connects to a node; `None` if it runs a release without such connections.
    ///
    /// # Errors
    /// The node is unreachable, or fails the authentication.
    pub async fn dial(
        &self,
        DialOnce { peer, address }: DialOnce,
    ) -> io::Result<Option<(Reader, Writer)>> {
        let origin = Origin::Relay(Target {
            address,
            peer: Some(peer),
        });
        match timeout(self.0.settings.greeting, self.0.begin(0, origin)).await? {
            Ok(it) => Ok(Some(halves(
                it.frame_reader,
                it.frame_writer,
                it.greeted.proof,
                self.0.clone(),
            ))),
            Err(LinkError::Bad(Fault::Version)) => Ok(None),
            Err(error) => Err(io_error(error)),
        }
    }
}

impl Reader {
    /// Appends the body of the next frame. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is closed, the peer has left this cluster, or its credentials are no longer valid.
    pub async fn read(&mut self, into: &mut Vec<u8>) -> io::Result<()> {
        let frame = self.frames.next().await.map_err(io_error)?;
        if frame.cluster != self.shared.cluster() || !self.shared.access().admits(&self.proof) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.shared.counters.receive(frame.body.len());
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
        self.frames.say(frame, &self.shared).map_err(io_error)?;
        self.frames.flush().await.map_err(io_error)
    }
}

impl Incoming {
    pub(super) fn new(stream: AuthenticatedStream, shared: Arc<Shared>) -> io::Result<Incoming> {
        let FrameReader {
            ends,
            socket,
            opener,
            read,
        } = stream.frame_reader;
        Ok(Incoming {
            greeted: stream.greeted,
            socket: socket.unsplit(stream.frame_writer.socket).detach()?,
            ends,
            opener,
            sealer: stream.frame_writer.sealer,
            read,
            shared,
        })
    }

    /// Returns the node that opened the connection.
    pub fn peer(&self) -> NodeId {
        self.greeted.peer
    }

    /// Registers the connection with the calling thread's reactor.
    ///
    /// # Errors
    /// Fails if the socket cannot be registered.
    pub fn open(self) -> io::Result<(Reader, Writer)> {
        let Incoming {
            greeted,
            socket: (fd, session),
            ends,
            opener,
            sealer,
            read,
            shared,
        } = self;
        let (socket, sending) = split(Stream::open(fd, false, session)?);
        let writer = FrameWriter {
            socket: sending,
            sealer,
            unsent: BytesMut::new(),
        };
        Ok(halves(
            FrameReader {
                ends,
                socket,
                opener,
                read,
            },
            writer,
            greeted.proof,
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

impl Handler<Incoming> for BusActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let is_duplicate = self
            .links_to(incoming.peer())
            .any(|link| link.process != incoming.greeted.process);
        match &self.relays {
            _ if is_duplicate => self.shared.counters.drop_for(Fault::Duplicate),
            Some(relays) => relays.do_send(incoming),
            None => self.shared.counters.drop_for(Fault::Kind),
        }
    }
}

impl Handler<PostToEarlier> for BusActor {
    type Result = bool;

    fn handle(
        &mut self,
        PostToEarlier { to, frame }: PostToEarlier,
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
