//! Sets up an authenticated connection to another node, and reads and writes its frames.

use std::io;
use std::net::SocketAddr;

use almandine_engine::cluster::bus_counters::Fault;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder, Encoder};

use super::Shared;
use super::access::{Access, Proof};
use super::codec::{Frame, Kind, LinkError, NodeId, Opener, Sealer};
use super::greeting::{GREETING, Purpose, Side, greeting, keys, process, who};
use super::link::{Authenticated, Origin};
use super::watch::Endpoints;
use crate::actors::dial::{connect_from, connect_to};
use crate::actors::stream::{Stream, TLS_HANDSHAKE};

/// Target size of a read or write, in bytes. A frame may be larger.
pub(super) const AT_ONCE: usize = 1 << 16;

/// The receiving half.
pub(super) struct FrameReader {
    /// The connection's addresses as seen from this node.
    pub(super) ends: Endpoints,
    pub(super) socket: ReadHalf<Stream>,
    pub(super) opener: Opener,
    pub(super) read: BytesMut,
}

/// The sending half.
pub(super) struct FrameWriter {
    pub(super) socket: WriteHalf<Stream>,
    pub(super) sealer: Sealer,
    pub(super) unsent: BytesMut,
}

/// A connection on which both nodes have authenticated.
pub(super) struct AuthenticatedStream {
    pub(super) greeted: Authenticated,
    pub(super) purpose: Purpose,
    pub(super) side: Side,
    pub(super) frame_reader: FrameReader,
    pub(super) frame_writer: FrameWriter,
}

impl FrameReader {
    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        loop {
            if let Some(frame) = self.opener.decode(&mut self.read)? {
                return Ok(frame);
            }
            if self.read.capacity() == self.read.len() {
                self.read.reserve(AT_ONCE);
            }
            if self.socket.read_buf(&mut self.read).await? == 0 {
                let end = self.opener.decode_eof(&mut self.read)?;
                return end.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

impl FrameWriter {
    pub(super) fn say(&mut self, frame: Frame, shared: &Shared) -> Result<(), LinkError> {
        let before = self.unsent.len();
        self.sealer.encode(frame, &mut self.unsent)?;
        shared.counters.send(self.unsent.len() - before);
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), LinkError> {
        Ok(self.socket.write_all_buf(&mut self.unsent).await?)
    }
}

/// A TCP connection before the greeting.
struct Connected {
    stream: TcpStream,
    /// The dialled host; empty for an inbound connection.
    host: String,
    side: Side,
    purpose: Purpose,
    expected: Option<NodeId>,
}

/// Maps EOF during the greeting to a protocol error, and any other failure to an I/O error.
fn cut_short(error: io::Error) -> LinkError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => LinkError::Bad(Fault::Greeting),
        _ => LinkError::Io(error),
    }
}

impl Shared {
    async fn connect(&self, origin: Origin) -> Result<Connected, LinkError> {
        let settings = &self.settings;
        let purpose = match origin {
            Origin::Relay(_) => Purpose::Relay,
            _ => Purpose::Talk,
        };
        Ok(match origin {
            Origin::Dial(target) | Origin::Relay(target) => {
                let (host, port) = target.parts()?;
                Connected {
                    stream: connect_from((host, port), |to| settings.source_to(to)).await?,
                    host: host.to_owned(),
                    side: Side::Dialler,
                    purpose,
                    expected: target.peer,
                }
            }
            Origin::Watch { peer, place } => Connected {
                stream: connect_to(place, settings.source_to(place.ip())).await?,
                host: place.ip().to_string(),
                side: Side::Dialler,
                purpose: Purpose::Watch,
                expected: Some(peer),
            },
            Origin::Accepted(stream) => Connected {
                stream,
                host: String::new(),
                side: Side::Listener,
                purpose: Purpose::Talk,
                expected: None,
            },
        })
    }

    /// Enforces protected mode and negotiates TLS if needed. Returns the stream, the peer's address and the endpoints.
    async fn guard(
        &self,
        stream: TcpStream,
        side: Side,
        host: &str,
        access: &Access,
    ) -> Result<(Stream, SocketAddr, Endpoints), LinkError> {
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        if access.keeps_out(address.ip()) {
            return Err(LinkError::Bad(Fault::Protected));
        }
        let ends = Endpoints::of(&stream, &self.places)?;
        let stream = match side {
            Side::Dialler => self.secure(stream, host, access).await?,
            Side::Listener => self.receive(stream, access).await?,
        };
        Ok((stream, address, ends))
    }

    /// Exchanges greetings with another node. Returns this node's greeting and the peer's.
    async fn greet(
        &self,
        stream: &mut Stream,
        purpose: Purpose,
    ) -> Result<([u8; GREETING], [u8; GREETING]), LinkError> {
        let (node, own_process) = (self.node(), self.settings.process);
        let own = greeting(node, own_process, purpose)?;
        stream.write_all(&own).await?;
        let mut theirs = [0; GREETING];
        stream.read_exact(&mut theirs).await.map_err(cut_short)?;
        if purpose == Purpose::Relay && who(&theirs).is_ok() && process(&theirs).is_none() {
            return Err(LinkError::Bad(Fault::Version));
        }
        if who(&theirs)?.0 != node {
            return Ok((own, theirs));
        }
        Err(LinkError::Bad(match process(&theirs) {
            Some(other) if other != own_process => Fault::Duplicate,
            _ => Fault::Itself,
        }))
    }

    /// Connects, exchanges greetings and verifies that the peer knows the secret.
    pub(super) async fn begin(
        &self,
        link: u64,
        origin: Origin,
    ) -> Result<AuthenticatedStream, LinkError> {
        let access = self.access();
        let Connected {
            stream,
            host,
            side,
            purpose,
            expected,
        } = self.connect(origin).await?;
        let (mut stream, address, ends) = self.guard(stream, side, &host, &access).await?;
        let (own, theirs) = self.greet(&mut stream, purpose).await?;
        let (peer, wanted) = who(&theirs)?;
        let (send, _) = keys(&access.secret, side, &own, &theirs);
        let to_receive = |secret: &Vec<u8>| keys(secret, side, &own, &theirs).1;
        let receive = access.secrets().map(to_receive).collect();
        let by_tls = stream.is_secure();
        let (reads, writes) = split(stream);
        let mut frame_writer = FrameWriter {
            socket: writes,
            sealer: Sealer::new(send),
            unsent: BytesMut::new(),
        };
        let mut frame_reader = FrameReader {
            ends,
            socket: reads,
            opener: Opener::new(receive),
            read: BytesMut::new(),
        };
        frame_writer.say(self.idle(), self)?;
        frame_writer.flush().await?;
        let Frame { cluster, body, .. } = frame_reader.next().await?;
        self.counters.receive(body.len());
        let is_expected = expected.is_none_or(|expected| expected == peer);
        if !is_expected && (cluster != self.cluster() || purpose != Purpose::Talk) {
            return Err(LinkError::Bad(Fault::Stranger));
        }
        let secret = access.secrets().nth(frame_reader.opener.chosen());
        // The dialler decides the purpose.
        let purpose = match side {
            Side::Dialler => purpose,
            Side::Listener => wanted,
        };
        if purpose == Purpose::Talk {
            frame_writer.say(ends.frame(), self)?;
        }
        let greeted = Authenticated {
            link,
            peer,
            process: process(&theirs),
            cluster,
            address,
            local: ends.own.ip(),
            proof: Proof {
                secret: secret.cloned().unwrap_or_default(),
                by_tls,
            },
        };
        Ok(AuthenticatedStream {
            greeted,
            purpose,
            side,
            frame_reader,
            frame_writer,
        })
    }

    /// Performs the TLS handshake on an outbound connection, if TLS is required.
    async fn secure(
        &self,
        stream: TcpStream,
        host: &str,
        access: &Access,
    ) -> Result<Stream, LinkError> {
        match &self.settings.handshakes {
            Some(handshakes) if access.by_tls => Ok(handshakes.dial(stream, host).await?),
            _ => Ok(Stream::plain(stream)),
        }
    }

    /// Performs the TLS handshake on an inbound connection if the peer starts one. A node with a certificate accepts
    /// TLS even when it does not require it, so that a running cluster can enable TLS one node at a time.
    async fn receive(&self, stream: TcpStream, access: &Access) -> Result<Stream, LinkError> {
        let handshakes = self.settings.handshakes.as_ref();
        if let Some(handshakes) = handshakes.filter(|handshakes| handshakes.are_ready()) {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first == [TLS_HANDSHAKE] {
                return Ok(handshakes.accept_member(stream).await?);
            }
        }
        match access.by_tls {
            true => Err(LinkError::Bad(Fault::Plain)),
            false => Ok(Stream::plain(stream)),
        }
    }

    pub(super) fn idle(&self) -> Frame {
        self.frame(Kind::Idle, bytes::Bytes::new())
    }
}
