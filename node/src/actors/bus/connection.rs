//! Sets up an authenticated connection to another node, and reads and writes its frames.
//!
//! Each side first sends a greeting with its node ID and a nonce. The dialler's also gives the `Purpose`.

use std::io;
use std::net::SocketAddr;

use almandine_engine::cluster::bus_counters::DropReason;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder, Encoder};

use super::Shared;
use super::access::{Access, PeerAuth};
use super::authentication::{Greeted, Proved};
use super::codec::{Frame, FrameDecoder, FrameEncoder, Kind, LinkError, NodeId};
use super::greeting::{GREETING_LEN, Purpose, Side, greeting, parse_greeting};
use super::link::{Authenticated, Origin};
use super::watch::{Endpoints, Watched};
use crate::actors::dial::{connect_from, connect_to};
use crate::actors::stream::{Stream, TLS_HANDSHAKE};

/// Target size of a read or write, in bytes. A frame may be larger.
pub(super) const IO_CHUNK_SIZE: usize = 1 << 16;

/// The receiving half.
pub(super) struct FrameReader {
    /// The connection's addresses as seen from this node.
    pub(super) endpoints: Endpoints,
    pub(super) socket: ReadHalf<Stream>,
    pub(super) decoder: FrameDecoder,
    pub(super) buf: BytesMut,
}

/// The sending half.
pub(super) struct FrameWriter {
    pub(super) socket: WriteHalf<Stream>,
    pub(super) encoder: FrameEncoder,
    pub(super) unsent: BytesMut,
}

/// A connection on which both nodes have authenticated.
pub(super) struct AuthenticatedStream {
    pub(super) identity: Authenticated,
    pub(super) purpose: Purpose,
    pub(super) side: Side,
    pub(super) frame_reader: FrameReader,
    pub(super) frame_writer: FrameWriter,
}

impl FrameReader {
    pub(super) async fn next(&mut self) -> Result<Frame, LinkError> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.buf)? {
                return Ok(frame);
            }
            if self.buf.capacity() == self.buf.len() {
                self.buf.reserve(IO_CHUNK_SIZE);
            }
            if self.socket.read_buf(&mut self.buf).await? == 0 {
                let end = self.decoder.decode_eof(&mut self.buf)?;
                return end.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

impl FrameWriter {
    pub(super) fn new(socket: WriteHalf<Stream>, encoder: FrameEncoder) -> Self {
        FrameWriter {
            socket,
            encoder,
            unsent: BytesMut::new(),
        }
    }

    pub(super) fn enqueue(&mut self, frame: Frame, shared: &Shared) -> Result<(), LinkError> {
        let before = self.unsent.len();
        self.encoder.encode(frame, &mut self.unsent)?;
        shared.counters.record_sent(self.unsent.len() - before);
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
fn greeting_error(error: io::Error) -> LinkError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => LinkError::Rejected(DropReason::Greeting),
        _ => LinkError::Io(error),
    }
}

impl Shared {
    async fn connect(&self, origin: Origin) -> Result<Connected, LinkError> {
        let settings = &self.settings;
        let purpose = match origin {
            Origin::Channel(_, service) => Purpose::Channel(service),
            _ => Purpose::Control,
        };
        Ok(match origin {
            Origin::Dial(target) | Origin::Channel(target, _) => {
                let (host, port) = target.host_and_port()?;
                Connected {
                    stream: connect_from((host, port), |to| settings.source_for(to)).await?,
                    host: host.to_owned(),
                    side: Side::Dialler,
                    purpose,
                    expected: target.peer,
                }
            }
            Origin::Watch {
                peer,
                process: Watched { addr, .. },
            } => Connected {
                stream: connect_to(addr, settings.source_for(addr.ip())).await?,
                host: addr.ip().to_string(),
                side: Side::Dialler,
                purpose: Purpose::Watch,
                expected: Some(peer),
            },
            Origin::Accepted(stream) => Connected {
                stream,
                host: String::new(),
                side: Side::Listener,
                purpose: Purpose::Control,
                expected: None,
            },
        })
    }

    /// Enforces protected mode and negotiates TLS if needed. Returns the stream, the peer's address and the endpoints.
    async fn negotiate_transport(
        &self,
        stream: TcpStream,
        side: Side,
        host: &str,
        access: &Access,
    ) -> Result<(Stream, SocketAddr, Endpoints), LinkError> {
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        if access.rejects_ip(address.ip()) {
            return Err(LinkError::Rejected(DropReason::Protected));
        }
        let endpoints = Endpoints::from_stream(&stream, &self.listen_addrs)?;
        let stream = match side {
            Side::Dialler => self.secure_outbound(stream, host, access).await?,
            Side::Listener => self.secure_inbound(stream, access).await?,
        };
        Ok((stream, address, endpoints))
    }

    /// Exchanges greetings. Returns this node's greeting and the peer's.
    async fn greet(
        &self,
        stream: &mut Stream,
        purpose: Purpose,
        access: &Access,
    ) -> Result<([u8; GREETING_LEN], [u8; GREETING_LEN]), LinkError> {
        let has_password = access.protection.is_some();
        let own = greeting(
            self.node(),
            self.settings.process,
            self.settings.version,
            purpose,
            has_password,
        )?;
        stream.write_all(&own).await?;
        let mut theirs = [0; GREETING_LEN];
        stream
            .read_exact(&mut theirs)
            .await
            .map_err(greeting_error)?;
        Ok((own, theirs))
    }

    /// Connects, exchanges greetings and verifies that the peer knows the secret.
    pub(super) async fn establish(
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
        let (mut stream, address, endpoints) = self
            .negotiate_transport(stream, side, &host, &access)
            .await?;
        let (own, theirs) = self.greet(&mut stream, purpose, &access).await?;
        let announced = parse_greeting(&theirs)?;
        let peer = announced.node;
        if peer == parse_greeting(&own)?.node {
            return Err(LinkError::Rejected(
                match announced.process == self.settings.process {
                    true => DropReason::SelfConnection,
                    false => DropReason::Duplicate,
                },
            ));
        }
        let uses_tls = stream.is_secure();
        let greeted = Greeted {
            side,
            own,
            theirs,
            peer,
            ip: address.ip(),
            endpoints,
        };
        let Proved {
            secret,
            first: Frame { cluster, body, .. },
            reader: frame_reader,
            writer: mut frame_writer,
        } = greeted.authenticate(stream, &access, self).await?;
        self.counters.record_received(body.len());
        let is_expected = expected.is_none_or(|expected| expected == peer);
        // Members may have swapped addresses, so a control link to any member of this cluster is accepted.
        if !is_expected && (cluster != self.cluster() || purpose != Purpose::Control) {
            return Err(LinkError::Rejected(DropReason::UnexpectedNode));
        }
        // The dialler decides the purpose.
        let purpose = match side {
            Side::Dialler => purpose,
            Side::Listener => announced.purpose,
        };
        if purpose == Purpose::Control {
            frame_writer.enqueue(endpoints.frame(), self)?;
        }
        let identity = Authenticated {
            link,
            peer,
            process: announced.process,
            version: announced.version.min(self.settings.version),
            cluster,
            address,
            local: endpoints.local.ip(),
            auth: PeerAuth { secret, uses_tls },
        };
        Ok(AuthenticatedStream {
            identity,
            purpose,
            side,
            frame_reader,
            frame_writer,
        })
    }

    /// Performs the TLS handshake on an outbound connection, if TLS is required.
    async fn secure_outbound(
        &self,
        stream: TcpStream,
        host: &str,
        access: &Access,
    ) -> Result<Stream, LinkError> {
        match &self.settings.handshakes {
            Some(handshakes) if access.requires_tls => Ok(handshakes.dial(stream, host).await?),
            _ => Ok(Stream::plain(stream)),
        }
    }

    /// Performs the TLS handshake on an inbound connection if the peer starts one. A node with a certificate accepts
    /// TLS even when it does not require it, so that a running cluster can enable TLS one node at a time.
    async fn secure_inbound(
        &self,
        stream: TcpStream,
        access: &Access,
    ) -> Result<Stream, LinkError> {
        let handshakes = self.settings.handshakes.as_ref();
        if let Some(handshakes) = handshakes.filter(|handshakes| handshakes.has_certificate()) {
            let mut first = [0];
            if stream.peek(&mut first).await? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
            }
            if first == [TLS_HANDSHAKE] {
                return Ok(handshakes.accept_member(stream).await?);
            }
        }
        match access.requires_tls {
            true => Err(LinkError::Rejected(DropReason::Plaintext)),
            false => Ok(Stream::plain(stream)),
        }
    }

    pub(super) fn keepalive(&self) -> Frame {
        self.frame(Kind::Keepalive, bytes::Bytes::new())
    }
}
