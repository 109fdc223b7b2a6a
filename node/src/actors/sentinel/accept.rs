//! Accepts clients of the Sentinel port. On a node with `tls-port`, the first byte shows whether a client uses TLS.
//!
//! A client is refused if the file descriptors that are reserved for disk I/O (`spare`) cannot be replenished.
//!
//! The `data_node` is the server that holds the keys. Each `Port` has a separate, keyless `Node` for its own clients.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use almandine_engine::clients::Identity;
use almandine_engine::node::Node;
use almandine_sentinel::Port;
use almandine_storage::formats::disk::spare;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::connection::Connection;
use crate::actors::handshake::{self, Handshakes};
use crate::actors::listener::{prepare, protected_mode_error};
use crate::actors::stream::{Stream, TLS_HANDSHAKE};
use crate::actors::task;

/// Delay after a failed accept (out of file descriptors), to avoid a busy loop.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// A TLS client sends first, so a client that is silent for this long uses plain text.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(2);
/// Connections that may wait for their first byte or their handshake.
const PENDING_MAX: usize = 1024;

type SharedPort = Rc<RefCell<Port>>;

/// Separate [`Port`]s for plaintext and TLS clients, because replies and events must name the matching data port.
pub(super) struct Ports {
    plain: Option<SharedPort>,
    tls: Option<SharedPort>,
    data_node: Arc<Node>,
    handshakes: Handshakes,
}

impl Ports {
    pub(super) fn new(data_node: &Arc<Node>, handshakes: Handshakes) -> Ports {
        let (params, port) = (data_node.params(), || {
            Port::new(data_node.clone(), data_node.seed)
        });
        Ports {
            plain: (!params.sentinel_tls_only).then(|| Rc::new(port().into())),
            tls: (params.tls_port != 0).then(|| Rc::new(port().over_tls().into())),
            data_node: data_node.clone(),
            handshakes,
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &SharedPort> {
        self.plain.iter().chain(&self.tls)
    }

    /// Accepts clients. Dropping this future also closes the connections that have not been admitted yet.
    pub(super) async fn accept(self: Rc<Self>, listener: Weak<TcpListener>) {
        let mut pending = JoinSet::new();
        loop {
            let next = poll_fn(|cx| {
                listener
                    .upgrade()
                    .map_or(Poll::Pending, |open| open.poll_accept(cx))
            });
            tokio::select! {
                accepted = next, if pending.len() < PENDING_MAX => match accepted {
                    Ok((stream, _)) => drop(pending.spawn_local(self.clone().admit(stream))),
                    Err(error) => {
                        warn!(%error, "Cannot accept a connection on the Sentinel port");
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                },
                Some(outcome) = pending.join_next() => if let Ok(Err(error)) = outcome {
                    debug!(%error, "Cannot set up a connection to the Sentinel port");
                },
            }
        }
    }

    async fn negotiate(&self, stream: TcpStream) -> io::Result<(Stream, Option<&SharedPort>)> {
        let mut first = [0];
        if self.tls.is_some()
            && timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first))
                .await
                .is_ok()
            && first == [TLS_HANDSHAKE]
        {
            let established = self
                .handshakes
                .accept_client(stream.into_std()?.into(), handshake::TIMEOUT)
                .await?;
            let stream = Stream::open(established.socket, Some(established.session))?;
            return Ok((stream, self.tls.as_ref()));
        }
        Ok((Stream::plain(stream), self.plain.as_ref()))
    }

    async fn admit(self: Rc<Self>, stream: TcpStream) -> io::Result<()> {
        let (peer, local) = (stream.peer_addr()?, stream.local_addr()?);
        prepare(&stream, &self.data_node.params())?;
        let (mut stream, port) = self.negotiate(stream).await?;
        let Some(port) = port else {
            return stream.write_all(b"-ERR This port requires TLS\r\n").await;
        };
        let node = port.borrow().node().clone();
        let params = node.params();
        let refusal = match node.clients.count() >= params.maxclients
            || !spare::refill_reserved_fds()
        {
            true => Some("-ERR max number of clients reached\r\n"),
            false => protected_mode_error(&params, port.borrow().has_password(), Some(peer.ip())),
        };
        if let Some(refusal) = refusal {
            node.traffic.listeners.refuse();
            return stream.write_all(refusal.as_bytes()).await;
        }
        node.traffic.listeners.accept();
        let identity = Identity {
            id: node.clients.next_id(),
            peer: peer.to_string(),
            local: local.to_string(),
            fd: stream.id(),
            worker: 0,
        };
        task::spawn_connection(Connection::new(stream, port.clone(), identity).serve());
        Ok(())
    }
}
