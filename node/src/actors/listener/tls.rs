//! Accepts TLS clients. They count toward `maxclients` from the accept, which bounds concurrent handshakes, and move to
//! a worker after the handshake.

use std::cell::Cell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_platform::net::socket_id;
use tokio::net::{TcpListener, TcpStream};
use tracing::warn;

use super::{Acceptor, protected_mode_error};
use crate::actors::connection::Socket;
use crate::actors::handshake::Handshakes;
use crate::actors::handshake::messages::{Barrier, Established};

/// The minimum interval between warnings, because any host can cause failed handshakes.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A rate-limited log of failed handshakes.
#[derive(Default)]
struct HandshakeErrorLog {
    last: Cell<Option<Instant>>,
    suppressed: Cell<u64>,
}

impl HandshakeErrorLog {
    fn log(&self, peer: SocketAddr, error: &io::Error) {
        if self
            .last
            .get()
            .is_some_and(|last| last.elapsed() < LOG_INTERVAL)
        {
            return self.suppressed.set(self.suppressed.get() + 1);
        }
        self.last.set(Some(Instant::now()));
        let suppressed = self.suppressed.take();
        warn!(%error, %peer, suppressed, "Error accepting a client connection");
    }
}

impl Acceptor {
    /// Accepts TLS clients. After every `max-new-tls-connections-per-cycle` connections, waits for the handshake thread
    /// to catch up.
    pub(super) async fn accept_tls(self, listener: TcpListener, handshakes: Handshakes) {
        let (error_log, mut accepted) = (Rc::new(HandshakeErrorLog::default()), 0);
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => self.admit_tls(stream, peer, &handshakes, &error_log),
                Err(error) => self.on_accept_error(&error).await,
            }
            accepted += 1;
            if accepted >= self.node.params().max_new_tls_connections_per_cycle {
                accepted = 0;
                // This send can only fail during shutdown.
                let _ = handshakes.actor().send(Barrier).await;
            }
        }
    }

    /// Starts a client's TLS handshake. A client over `maxclients` is closed without an error reply, because there is
    /// no TLS session to send one through yet.
    fn admit_tls(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        handshakes: &Handshakes,
        error_log: &Rc<HandshakeErrorLog>,
    ) {
        let params = self.node.params();
        let Some((stream, local)) = self.prepare_stream(stream, &params) else {
            return;
        };
        if self.is_full(&params) {
            return self.refuse(stream, "");
        }
        let Some(assignment) = self.assign_worker(peer.to_string(), local, socket_id(&stream))
        else {
            return;
        };
        let (handshakes, error_log) = (handshakes.clone(), error_log.clone());
        actix_rt::spawn(async move {
            let Established { socket, session } =
                match handshakes.accept_client(stream.into()).await {
                    Ok(established) => established,
                    Err(error) => return error_log.log(peer, &error),
                };
            let params = assignment.node.params();
            let is_open = assignment.node.accounts.acl().allows_anonymous();
            if let Some(reason) = protected_mode_error(&params, !is_open, Some(peer.ip())) {
                assignment.node.traffic.listeners.refuse();
                return reject(Established { socket, session }, reason);
            }
            let users = match params.tls_auth_clients_user {
                "CN" => session.peer_names().common.into_iter().collect(),
                "URI" => session.peer_names().uris,
                _ => Vec::new(),
            };
            assignment.start(Some(users), move || Socket::adopt(socket, Some(session)));
        });
    }
}

/// Sends an error on a best-effort basis and closes the connection.
fn reject(
    Established {
        socket,
        mut session,
    }: Established,
    reason: &str,
) {
    let mut stream = std::net::TcpStream::from(socket);
    let _ = session.write(reason.as_bytes(), |records| stream.write(records));
    session.close(|records| stream.write(records));
}
