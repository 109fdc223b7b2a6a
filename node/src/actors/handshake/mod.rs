//! TLS handshakes and certificate reloading.
//!
//! [`Handshakes`] starts `HandshakeActor` on first use. It has a dedicated thread because a handshake costs as much as
//! hundreds of requests and would delay clients or heartbeats. The actor owns each connection until its handshake
//! completes, and accepts `Handshake`, `Barrier` and `Reload`. If it stops, the process exits.

pub mod messages;

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{
    Actor, Addr, Arbiter, AsyncContext, Context, Handler, Recipient, ResponseFuture, SpawnHandle,
};
use almandine_engine::node::Node;
use almandine_platform::net::{OwnedSocket, is_at_end};
use almandine_platform::process;
use almandine_tls::{Credentials, Session};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::{error, info, warn};

use self::messages::{Barrier, Established, Handshake, Reload};
use super::exit_guard::{Child, ChildExited, ExitGuard};
use super::stream::Stream;

/// The usual time limit for a handshake.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The size of the read buffer in bytes.
const READ_SIZE: usize = 8 * 1024;
/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;

/// Performs TLS handshakes and reloads certificates.
pub struct HandshakeActor {
    node: Arc<Node>,
    /// The timer for the next automatic reload.
    reload_timer: Option<SpawnHandle>,
    _exit_guard: ExitGuard,
}

/// A handle for performing TLS handshakes from any thread.
#[derive(Clone)]
pub struct Handshakes {
    node: Arc<Node>,
    actor: Arc<OnceLock<Addr<HandshakeActor>>>,
    parent: Recipient<ChildExited>,
}

impl fmt::Debug for Handshakes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Handshakes")
    }
}

impl Handshakes {
    /// Creates the node's handle, once per process. `parent` is notified if the actor exits.
    pub fn new(node: Arc<Node>, parent: Recipient<ChildExited>) -> Self {
        Handshakes {
            node,
            actor: Arc::default(),
            parent,
        }
    }

    /// Requests a reload of the certificates and keys. Returns `false` if the actor has not been started.
    pub fn reload(&self) -> bool {
        self.actor.get().map(|to| to.do_send(Reload)).is_some()
    }

    /// Returns the actor, starting it if necessary.
    pub fn actor(&self) -> &Addr<HandshakeActor> {
        self.actor.get_or_init(|| {
            let node = self.node.clone();
            let parent = self.parent.clone();
            HandshakeActor::start_in_arbiter(&Arbiter::new().handle(), move |_| HandshakeActor {
                node,
                reload_timer: None,
                _exit_guard: ExitGuard::new(Child::Handshakes, parent),
            })
        })
    }

    /// Returns whether a certificate is loaded.
    pub(super) fn has_certificate(&self) -> bool {
        self.node.tls.current().is_some()
    }

    fn credentials(&self) -> io::Result<Arc<Credentials>> {
        let credentials = self.node.tls.current();
        credentials.ok_or_else(|| io::Error::other("no certificate is loaded, see tls-cert-file"))
    }

    async fn run_handshake(
        &self,
        socket: OwnedSocket,
        session: Session,
        limit: Duration,
    ) -> io::Result<Established> {
        let session = Box::new(session);
        let established = self
            .actor()
            .send(Handshake {
                socket,
                session,
                limit,
            })
            .await;
        established.map_err(io::Error::other)?
    }

    /// Performs the server handshake with a client.
    ///
    /// # Errors
    /// Fails if the peer does not use TLS, presents no acceptable certificate, or disconnects.
    pub async fn accept_client(
        &self,
        socket: OwnedSocket,
        limit: Duration,
    ) -> io::Result<Established> {
        let session = self.credentials()?.accept_client();
        self.run_handshake(socket, session.map_err(io::Error::other)?, limit)
            .await
    }

    /// Performs the server handshake with a peer on the cluster bus.
    ///
    /// # Errors
    /// See [`Handshakes::accept_client`].
    pub(super) async fn accept_member(&self, stream: TcpStream) -> io::Result<Stream> {
        let credentials = self.credentials()?;
        let session = credentials.accept_member().map_err(io::Error::other)?;
        let established = self
            .run_handshake(stream.into_std()?.into(), session, TIMEOUT)
            .await?;
        let verified = credentials.check_member(&established.session);
        verified.map_err(|error| io::Error::new(ErrorKind::PermissionDenied, error))?;
        Stream::open(established.socket, Some(established.session))
    }

    /// Performs the client handshake on a connection to `host`.
    ///
    /// # Errors
    /// See [`Handshakes::accept_client`].
    pub(super) async fn dial(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let session = self.credentials()?.dial(host).map_err(io::Error::other)?;
        self.dial_with(stream, session).await
    }

    /// Like [`Handshakes::dial`], with other credentials than the node's.
    pub(super) async fn dial_with(
        &self,
        stream: TcpStream,
        session: Session,
    ) -> io::Result<Stream> {
        let established = self
            .run_handshake(stream.into_std()?.into(), session, TIMEOUT)
            .await?;
        Stream::open(established.socket, Some(established.session))
    }
}

/// Performs a handshake on the calling thread.
pub(super) async fn run_handshake(
    Handshake {
        socket,
        session,
        limit,
    }: Handshake,
) -> io::Result<Established> {
    let mut session = session;
    let mut stream = TcpStream::from_std(socket.into())?;
    let handshake = async {
        let mut received = Vec::with_capacity(READ_SIZE);
        loop {
            let outcome = session.handshake(&received);
            let output = session.take_outgoing();
            if !output.is_empty() {
                stream.write_all(&output).await?;
            }
            if outcome.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))? {
                return Ok(());
            }
            received.clear();
            let count = stream.read_buf(&mut received).await?;
            // In a storm of connections, clients time out while their hello waits here. Serving those would make the next
            // ones time out too. A later message is processed, because requests may follow it.
            if count == 0 || (session.awaits_hello() && is_at_end(&stream)) {
                return Err(io::Error::from(ErrorKind::UnexpectedEof));
            }
        }
    };
    let result = timeout(limit, handshake).await;
    result.map_err(|_| io::Error::new(ErrorKind::TimedOut, "the TLS handshake timed out"))??;
    let socket = stream.into_std()?.into();
    Ok(Established { socket, session })
}

impl HandshakeActor {
    fn schedule_reload(&mut self, ctx: &mut Context<Self>) {
        if let Some(reload_timer) = self.reload_timer.take() {
            ctx.cancel_future(reload_timer);
        }
        let interval = self.node.params().tls_auto_reload_interval;
        if interval > 0 {
            let interval = Duration::from_secs(interval.into());
            self.reload_timer = Some(ctx.run_later(interval, |me, ctx| {
                me.reload_timer = None;
                me.reload();
                me.schedule_reload(ctx);
            }));
        }
    }

    fn reload(&self) {
        match self.node.tls.reload(&self.node.params()) {
            Ok(true) => {
                info!("Reloaded TLS certificates and keys; existing connections keep the old ones")
            }
            Ok(false) => {}
            Err(reason) => {
                error!(%reason, "Cannot reload TLS certificates and keys; keeping the old ones");
            }
        }
    }
}

impl Actor for HandshakeActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        if let Err(error) = process::run_in_background() {
            warn!(%error, "Cannot lower the priority of the TLS handshake thread");
        }
        self.schedule_reload(ctx);
    }
}

impl Handler<Handshake> for HandshakeActor {
    type Result = ResponseFuture<io::Result<Established>>;

    fn handle(&mut self, request: Handshake, _: &mut Context<Self>) -> Self::Result {
        Box::pin(run_handshake(request))
    }
}

impl Handler<Barrier> for HandshakeActor {
    type Result = ();

    fn handle(&mut self, _: Barrier, _: &mut Context<Self>) {}
}

impl Handler<Reload> for HandshakeActor {
    type Result = ();

    fn handle(&mut self, _: Reload, ctx: &mut Context<Self>) {
        self.reload();
        self.schedule_reload(ctx);
    }
}
