//! Accepts TLS clients. They count toward `maxclients` from the accept, which bounds concurrent handshakes, and move to
//! a worker after the handshake.

use std::cell::Cell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_catalog::params::CertificateUser;
use almandine_platform::net::socket_id;
use almandine_storage::formats::disk::spare;
use tokio::net::{TcpListener, TcpStream};
use tracing::warn;

use super::{Acceptor, WorkerAssignment, overflow, protected_mode_error};
use crate::actors::connection::Socket;
use crate::actors::handshake::messages::{Barrier, Established};
use crate::actors::handshake::{self, Handshakes};
use crate::actors::stream::Stream;
use crate::actors::task;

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
                Ok((stream, peer)) => self.admit_tls(stream, peer, &handshakes, &error_log).await,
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

    /// Starts a client's TLS handshake.
    async fn admit_tls(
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
        if !spare::refill_reserved_fds() {
            return self.refuse(stream, "");
        }
        if self.is_full(&params) {
            let (place, me, handshakes) = (
                overflow::take_place().await,
                self.clone(),
                handshakes.clone(),
            );
            task::spawn_connection(async move {
                let _place = place;
                me.admit_beyond_limit(stream, (peer, local), &handshakes)
                    .await
            });
            return;
        }
        let Some(assignment) =
            self.assign_worker(peer.to_string(), local, socket_id(&stream), None)
        else {
            return;
        };
        let (handshakes, error_log) = (handshakes.clone(), error_log.clone());
        task::spawn_connection(async move {
            match handshakes
                .accept_client(stream.into(), handshake::TIMEOUT)
                .await
            {
                Ok(established) => assignment.start_tls(established, peer),
                Err(error) => error_log.log(peer, &error),
            }
        });
    }

    async fn admit_beyond_limit(
        &self,
        stream: std::net::TcpStream,
        (peer, local): (SocketAddr, String),
        handshakes: &Handshakes,
    ) -> Option<()> {
        let stream = TcpStream::from_std(stream).ok()?;
        // A handshake cannot be cut short, so it starts only once the client has sent something.
        let handshake = async {
            overflow::wait_for(stream.readable()).await?;
            let socket = stream.into_std().ok()?.into();
            handshakes
                .accept_client(socket, overflow::WAIT_MAX)
                .await
                .ok()
        };
        let Some(Established { socket, session }) = handshake.await else {
            self.node.traffic.listeners.refuse();
            return None;
        };
        let mut stream = Stream::open(socket, Some(session)).ok()?;
        let grant = self.grant_slot(&mut stream).await?;
        let (socket, session) = stream.detach().ok()?;
        let assignment =
            self.assign_worker(peer.to_string(), local, socket_id(&socket), Some(grant))?;
        assignment.start_tls(
            Established {
                socket,
                session: session?,
            },
            peer,
        );
        Some(())
    }
}

impl WorkerAssignment {
    fn start_tls(self, Established { socket, session }: Established, peer: SocketAddr) {
        let params = self.node.params();
        let is_open = self.node.accounts.acl().allows_anonymous();
        if let Some(reason) = protected_mode_error(&params, !is_open, Some(peer.ip())) {
            self.node.traffic.listeners.refuse();
            return reject(Established { socket, session }, reason);
        }
        let users = match params.tls_auth_clients_user {
            CertificateUser::CommonName => session.peer_names().common.into_iter().collect(),
            CertificateUser::Uri => session.peer_names().uris,
            CertificateUser::Off => Vec::new(),
        };
        self.start(Some(users), move || Socket::adopt(socket, Some(session)));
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
