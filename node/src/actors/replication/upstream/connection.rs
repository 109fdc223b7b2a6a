//! The socket to the primary, read as lines during the handshake and as bytes afterwards. It appears in CLIENT LIST and
//! can be closed with CLIENT KILL.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler};
use almandine_engine::clients::{Client, Identity, Peer};
use almandine_engine::node::Node;
use almandine_engine::stats::bump;
use almandine_link::mirror::AHEAD_MAX;
use almandine_platform::net::{set_keepalive, socket_id};
use almandine_protocol::{Value, decode, write_request};
use socket2::TcpKeepalive;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::LinkError;
use crate::actors::connection::ActorMailbox;
use crate::actors::connection::messages::{Deliver, Kill};
use crate::actors::dial::connect;
use crate::actors::handshake::Handshakes;
use crate::actors::replication::compression::Decompressor;
use crate::actors::site_link;
use crate::actors::stream::Stream;

/// The maximum length of a handshake line in bytes.
const LINE_MAX: usize = 4096;
/// The buffer space for one read, in bytes.
const READ_SIZE: usize = 256 << 10;
/// The longest reply in the handshake.
const REPLY_MAX: usize = 1 << 20;
/// The largest values that Linux accepts.
const KEEPALIVE_PROBES: u32 = 127;
const KEEPALIVE_MAX_S: u32 = 32_767;

const SITE_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Selects the TLS settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Primary,
    OtherSite,
}

/// A connection to the primary.
pub(super) struct Connection {
    stream: Stream,
    /// Bytes received but not yet consumed.
    pub(super) unread: Vec<u8>,
    /// Bytes after `unread` that arrived while the stream was held, and their number.
    ahead: (VecDeque<Vec<u8>>, usize),
    /// Counts all bytes, after decompression.
    received: u64,
    /// Whether the primary compresses its reply to PSYNC.
    pub(super) is_compressed: bool,
    decompressor: Option<Decompressor>,
    io_timeout: Duration,
    client: Arc<Client>,
    node: Arc<Node>,
    killed: Arc<Notify>,
    _killer: Addr<KillListener>,
}

/// Forwards CLIENT KILL to the connection.
struct KillListener(Arc<Notify>);

impl Actor for KillListener {
    type Context = Context<Self>;
}

impl Handler<Kill> for KillListener {
    type Result = ();

    fn handle(&mut self, _: Kill, _: &mut Context<Self>) {
        self.0.notify_one();
    }
}

impl Handler<Deliver> for KillListener {
    type Result = ();

    /// The primary's connection never subscribes or blocks.
    fn handle(&mut self, _: Deliver, _: &mut Context<Self>) {}
}

impl Connection {
    /// Connects to the current primary, and lists the connection among the clients.
    pub(super) async fn open(
        node: &Arc<Node>,
        handshakes: &Handshakes,
        target: Target,
    ) -> Result<Self, LinkError> {
        let upstream = node.replication.upstream();
        let upstream = upstream.ok_or(LinkError::RoleChanged)?;
        let connection =
            Self::dial_target(node, handshakes, (&upstream.host, upstream.port), target).await?;
        connection.client.profile().peer = Peer::Primary;
        node.clients.add(connection.client.clone());
        Ok(connection)
    }

    /// Connects to a data port, over TLS if `tls-replication` is set.
    pub(super) async fn dial(
        node: &Arc<Node>,
        handshakes: &Handshakes,
        address: (&str, u16),
    ) -> Result<Self, LinkError> {
        Self::dial_target(node, handshakes, address, Target::Primary).await
    }

    async fn dial_target(
        node: &Arc<Node>,
        handshakes: &Handshakes,
        address: (&str, u16),
        target: Target,
    ) -> Result<Self, LinkError> {
        let params = node.params();
        let io_timeout = Duration::from_secs(u64::from(params.repl_timeout));
        // The kernel's retries would delay the link for long after a site has returned.
        let limit = match target {
            Target::OtherSite => SITE_CONNECT_TIMEOUT,
            Target::Primary => io_timeout,
        };
        let stream = timeout(limit, connect(address, &params.bind_source_addr)).await??;
        stream.set_nodelay(true)?;
        // This node only reads during a resync, so it would not notice that the primary's host has restarted and
        // forgotten the connection. Unanswered probes outlast `repl-timeout`.
        let seconds = (params.repl_timeout / KEEPALIVE_PROBES + 1).min(KEEPALIVE_MAX_S);
        let interval = Duration::from_secs(seconds.into());
        let times = TcpKeepalive::new()
            .with_time(interval)
            .with_interval(interval);
        set_keepalive(&stream, times, KEEPALIVE_PROBES)?;
        let killed = Arc::new(Notify::new());
        let killer = KillListener(killed.clone()).start();
        let mailbox = ActorMailbox::for_link(&killer);
        let identity = Identity {
            id: node.clients.next_id(),
            peer: stream.peer_addr()?.to_string(),
            local: stream.local_addr()?.to_string(),
            fd: socket_id(&stream),
            worker: 0,
        };
        let stream = match params.tls_replication {
            _ if target == Target::OtherSite => {
                site_link::secure(node, handshakes, stream, address.0).await?
            }
            true => timeout(io_timeout, handshakes.dial(stream, address.0)).await??,
            false => Stream::plain(stream),
        };
        let client = Arc::new(Client::new(identity, Some(mailbox)));
        Ok(Connection {
            stream,
            unread: Vec::new(),
            ahead: Default::default(),
            received: 0,
            is_compressed: false,
            decompressor: None,
            io_timeout,
            client,
            node: node.clone(),
            killed,
            _killer: killer,
        })
    }

    /// Sends a request.
    pub(super) async fn request(&mut self, args: &[&[u8]]) -> Result<(), LinkError> {
        let mut bytes = Vec::with_capacity(128);
        write_request(args.iter().copied(), &mut bytes);
        self.send(&bytes).await
    }

    /// Sends a request, and returns the line that answers it.
    pub(super) async fn call(&mut self, args: &[&[u8]]) -> Result<String, LinkError> {
        self.request(args).await?;
        self.line().await
    }

    /// Like [`Connection::call`] for several requests, in one round trip.
    pub(super) async fn call_all<const N: usize>(
        &mut self,
        requests: [&[&str]; N],
    ) -> Result<[String; N], LinkError> {
        let mut bytes = Vec::new();
        for words in requests {
            write_request(words.iter().map(|word| word.as_bytes()), &mut bytes);
        }
        self.send(&bytes).await?;
        let mut replies = [const { String::new() }; N];
        for reply in &mut replies {
            *reply = self.line().await?;
        }
        Ok(replies)
    }

    pub(super) async fn replconf(&mut self, name: &str, value: &str) -> Result<String, LinkError> {
        let words = ["REPLCONF", name, value];
        self.call(&words.map(str::as_bytes)).await
    }

    /// Sends bytes.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        bump(&self.client.bytes_out, bytes.len() as u64);
        // An acknowledgement fits into the socket, and needs no timer.
        let accepted = match self.stream.try_write(bytes) {
            Ok(count) if count == bytes.len() => return Ok(()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return Err(error.into()),
        };
        Ok(timeout(self.io_timeout, self.stream.write_all(&bytes[accepted..])).await??)
    }

    /// Reads the next line, without its terminator. Empty lines are keepalives and are skipped.
    pub(super) async fn line(&mut self) -> Result<String, LinkError> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                let line = line.trim_ascii_end();
                if !line.is_empty() {
                    return Ok(line.escape_ascii().to_string().replace("\\'", "'"));
                }
                continue;
            }
            if self.unread.len() > LINE_MAX {
                return Err(LinkError::Refused("the line is too long".into()));
            }
            timeout(self.io_timeout, self.read()).await??;
        }
    }

    /// Drops the first `count` unread bytes, and the memory that a large request needed.
    pub(super) fn consume(&mut self, count: usize) {
        self.unread.drain(..count);
        if count > 2 * READ_SIZE {
            self.unread.shrink_to(READ_SIZE);
        }
    }

    /// See [`Stream::wake_at`].
    pub(super) fn wake_at(&self, bytes: usize) -> io::Result<()> {
        self.stream.wake_at(bytes)
    }

    /// Sends a request whose reply may have several lines.
    pub(super) async fn query(&mut self, args: &[&[u8]]) -> Result<Value, LinkError> {
        self.request(args).await?;
        while self.unread.len() < REPLY_MAX {
            if let Some((reply, length)) = decode(&self.unread).map_err(io::Error::other)? {
                self.consume(length);
                return Ok(reply);
            }
            timeout(self.io_timeout, self.read()).await??;
        }
        Err(LinkError::Refused("the reply is too long".into()))
    }

    /// Decompresses the reply to PSYNC and all that follows it, unless it is an error.
    pub(super) async fn start_decompressing(&mut self) -> Result<(), LinkError> {
        timeout(self.io_timeout, self.read()).await??;
        if self.unread.first() != Some(&b'-') {
            self.decompressor = Some(Decompressor::new(std::mem::take(&mut self.unread))?);
        }
        Ok(())
    }

    /// Returns the position of the first unread byte.
    pub(super) fn consumed(&self) -> u64 {
        self.received - (self.unread.len() + self.ahead.1) as u64
    }

    /// Returns the bytes from [`Connection::consumed`] on, in pieces.
    pub(super) fn buffered(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&self.unread[..]).chain(self.ahead.0.iter().map(|piece| &piece[..]))
    }

    /// Receives for `time`, without adding to `unread`, which would make consuming it slow.
    pub(super) async fn read_ahead(&mut self, time: Duration) -> Result<(), LinkError> {
        self.wake_at(1)?;
        let mut elapsed = std::pin::pin!(sleep(time));
        loop {
            let count = tokio::select! {
                biased;
                () = &mut elapsed => return Ok(()),
                count = self.receive(), if self.ahead.1 < AHEAD_MAX => count?,
            };
            let bytes = self.unread.drain(self.unread.len() - count..);
            let last = self.ahead.0.back_mut();
            match last.filter(|last| last.len() < READ_SIZE) {
                Some(last) => last.extend(bytes),
                None => self.ahead.0.push_back(bytes.collect()),
            }
            self.ahead.1 += count;
        }
    }

    /// Appends to `unread`. This method is cancel safe.
    pub(super) async fn read(&mut self) -> Result<usize, LinkError> {
        let Some(bytes) = self.ahead.0.pop_front() else {
            return self.receive().await;
        };
        self.ahead.1 -= bytes.len();
        self.unread.extend_from_slice(&bytes);
        Ok(bytes.len())
    }

    async fn receive(&mut self) -> Result<usize, LinkError> {
        make_room(&mut self.unread);
        let count = loop {
            let Some(decompressor) = &mut self.decompressor else {
                break self.read_socket().await?;
            };
            match decompressor.decompress(&mut self.unread)? {
                0 => make_room(&mut decompressor.input),
                count => break count,
            }
            self.read_socket().await?;
        };
        self.received += count as u64;
        Ok(count)
    }

    async fn read_socket(&mut self) -> Result<usize, LinkError> {
        let decompressor = self.decompressor.as_mut();
        let buffer = decompressor.map_or(&mut self.unread, |it| &mut it.input);
        let count = tokio::select! {
            biased;
            () = self.killed.notified() => return Err(LinkError::Closed("the connection was killed")),
            count = self.stream.read_buf(buffer) => count?,
        };
        if count == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        bump(&self.client.bytes_in, count as u64);
        let counters = &self.node.replication.counters;
        counters.received.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

fn make_room(buffer: &mut Vec<u8>) {
    if buffer.capacity() - buffer.len() < READ_SIZE / 2 {
        buffer.reserve(READ_SIZE);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.node.clients.remove(self.client.id);
    }
}
