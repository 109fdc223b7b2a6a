//! Accepts TLS clients. They count toward `maxclients` from the accept, which bounds concurrent handshakes, and move to
//! a worker after the handshake.

use std::cell::Cell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tracing::warn;

use super::{Acceptor, protection};
use crate::actors::connection::Socket;
use crate::actors::handshake::Handshakes;
use crate::actors::handshake::messages::{Established, Turn};

/// The minimum interval between warnings, because any host can cause failed handshakes.
const PAUSE: Duration = Duration::from_secs(1);

/// A rate-limited log of failed handshakes.
#[derive(Default)]
struct HandshakeErrorLog {
    last: Cell<Option<Instant>>,
    untold: Cell<u64>,
}

impl HandshakeErrorLog {
    fn tell(&self, peer: SocketAddr, error: &io::Error) {
        if self.last.get().is_some_and(|last| last.elapsed() < PAUSE) {
            return self.untold.set(self.untold.get() + 1);
        }
        self.last.set(Some(Instant::now()));
        let untold = self.untold.take();
        warn!(%error, %peer, untold, "Error accepting a client connection");
    }
}

impl Acceptor {
    /// Accepts TLS clients. After every `max-new-tls-connections-per-cycle` connections, waits for the handshake thread
    /// to catch up.
    pub(super) async fn accept_tls(self, listener: TcpListener, handshakes: Handshakes) {
        let (complaints, mut accepted) = (Rc::new(HandshakeErrorLog::default()), 0);
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => self.admit_tls(stream, peer, &handshakes, &complaints),
                Err(error) => self.rest(&error).await,
            }
            accepted += 1;
            if accepted >= self.node.params().max_new_tls_connections_per_cycle {
                accepted = 0;
                // This send can only fail during shutdown.
                let _ = handshakes.actor().send(Turn).await;
            }
        }
    }

    /// Starts a client's handshake. A client that is rejected before it cannot be sent an error.
    fn admit_tls(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        handshakes: &Handshakes,
        complaints: &Rc<HandshakeErrorLog>,
    ) {
        let params = self.node.params();
        let Some((stream, local)) = self.prepared(stream, &params) else {
            return;
        };
        if self.is_full(&params) {
            return self.refuse(stream, "");
        }
        let Some(place) = self.place(peer.to_string(), local, stream.as_raw_fd()) else {
            return;
        };
        let (handshakes, complaints) = (handshakes.clone(), complaints.clone());
        actix_rt::spawn(async move {
            let Established { socket, session } =
                match handshakes.accept_client(stream.into()).await {
                    Ok(established) => established,
                    Err(error) => return complaints.tell(peer, &error),
                };
            let params = place.node.params();
            let is_open = place.node.accounts.acl().is_open();
            if let Some(reason) = protection(&params, !is_open, Some(peer.ip())) {
                place.node.traffic.listeners.refuse();
                return tell_and_close(Established { socket, session }, reason);
            }
            let users = match params.tls_auth_clients_user {
                "CN" => session.names().common.into_iter().collect(),
                "URI" => session.names().uris,
                _ => Vec::new(),
            };
            place.begin(Some(users), move || Socket::adopt(socket, Some(session)));
        });
    }
}

/// Sends an error on a best-effort basis and closes the connection.
fn tell_and_close(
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
