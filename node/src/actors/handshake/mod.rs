//! TLS handshakes and certificate reloading.
//!
//! [`Handshakes`] starts `HandshakeActor` on first use. It has a dedicated thread because a handshake costs as much as
//! hundreds of requests and would delay clients or heartbeats. The actor owns each connection until its handshake
//! completes, and accepts `Handshake`, `Barrier` and `Reload`. If it stops, the process exits.

pub mod messages;

use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{
    Actor, Addr, Arbiter, AsyncContext, Context, Handler, Recipient, ResponseFuture, SpawnHandle,
};
use almandine_engine::node::Node;
use almandine_engine::stats::process;
use almandine_tls::{Credentials, Session};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::{error, info, warn};

use self::messages::{Established, Handshake, Reload, Turn};
use super::exit_guard::{Child, ChildExited, ExitGuard};
use super::stream::Stream;

/// The time limit for a handshake.
const PATIENCE: Duration = Duration::from_secs(10);
/// The size of the read buffer in bytes.
const READ: usize = 8 * 1024;
/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;

/// Performs TLS handshakes and reloads certificates.
pub struct HandshakeActor {
    node: Arc<Node>,
    /// The timer for the next automatic reload.
    look: Option<SpawnHandle>,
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
                look: None,
                _exit_guard: ExitGuard::new(Child::Handshakes, parent),
            })
        })
    }

    /// Returns whether a certificate is loaded.
    pub(super) fn are_ready(&self) -> bool {
        self.node.tls.current().is_some()
    }

    fn credentials(&self) -> io::Result<Arc<Credentials>> {
        let credentials = self.node.tls.current();
        credentials.ok_or_else(|| io::Error::other("no certificate is loaded, see tls-cert-file"))
    }

    async fn shake(&self, socket: OwnedFd, session: Session) -> io::Result<Established> {
        let session = Box::new(session);
        let established = self.actor().send(Handshake { socket, session }).await;
        established.map_err(io::Error::other)?
    }

    /// Performs the server handshake with a client.
    ///
    /// # Errors
    /// Fails if the peer does not use TLS, presents no acceptable certificate, or disconnects.
    pub async fn accept_client(&self, socket: OwnedFd) -> io::Result<Established> {
        let session = self.credentials()?.accept_client();
        self.shake(socket, session.map_err(io::Error::other)?).await
    }

    /// Performs the server handshake with a peer on the cluster bus.
    ///
    /// # Errors
    /// See [`Handshakes::accept_client`].
    pub(super) async fn accept_member(&self, stream: TcpStream) -> io::Result<Stream> {
        let credentials = self.credentials()?;
        let session = credentials.accept_member().map_err(io::Error::other)?;
        let established = self.shake(stream.into_std()?.into(), session).await?;
        let is_fit = credentials.check_member(&established.session);
        is_fit.map_err(|error| io::Error::new(ErrorKind::PermissionDenied, error))?;
        Stream::open(established.socket, false, Some(established.session))
    }

    /// Performs the client handshake on a connection to `host`.
    ///
    /// # Errors
    /// See [`Handshakes::accept_client`].
    pub(super) async fn dial(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let session = self.credentials()?.dial(host).map_err(io::Error::other)?;
        let established = self.shake(stream.into_std()?.into(), session).await?;
        Stream::open(established.socket, false, Some(established.session))
    }
}

async fn shake(Handshake { socket, session }: Handshake) -> io::Result<Established> {
    let mut session = session;
    let mut stream = TcpStream::from_std(socket.into())?;
    let handshake = async {
        let mut received = Vec::with_capacity(READ);
        loop {
            let outcome = session.greet(&received);
            let answers = session.answers();
            if !answers.is_empty() {
                stream.write_all(&answers).await?;
            }
            if outcome.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))? {
                return Ok(());
            }
            received.clear();
            if stream.read_buf(&mut received).await? == 0 {
                return Err(io::Error::from(ErrorKind::UnexpectedEof));
            }
        }
    };
    let in_time = timeout(PATIENCE, handshake).await;
    in_time.map_err(|_| io::Error::new(ErrorKind::TimedOut, "the handshake took too long"))??;
    let socket = stream.into_std()?.into();
    Ok(Established { socket, session })
}

impl HandshakeActor {
    fn plan(&mut self, ctx: &mut Context<Self>) {
        if let Some(look) = self.look.take() {
            ctx.cancel_future(look);
        }
        let pause = self.node.params().tls_auto_reload_interval;
        if pause > 0 {
            let pause = Duration::from_secs(pause.into());
            self.look = Some(ctx.run_later(pause, |me, ctx| {
                me.look = None;
                me.reload();
                me.plan(ctx);
            }));
        }
    }

    fn reload(&self) {
        match self.node.tls.reload(&self.node.params()) {
            Ok(true) => info!(
                "certificates and keys are loaded anew; connections go on with those they began with"
            ),
            Ok(false) => {}
            Err(reason) => {
                error!(%reason, "certificates and keys cannot be loaded anew: the old ones stay in force");
            }
        }
    }
}

impl Actor for HandshakeActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        if let Err(error) = process::run_in_background() {
            warn!(%error, "handshakes have the same priority as clients");
        }
        self.plan(ctx);
    }
}

impl Handler<Handshake> for HandshakeActor {
    type Result = ResponseFuture<io::Result<Established>>;

    fn handle(&mut self, order: Handshake, _: &mut Context<Self>) -> Self::Result {
        Box::pin(shake(order))
    }
}

impl Handler<Turn> for HandshakeActor {
    type Result = ();

    fn handle(&mut self, _: Turn, _: &mut Context<Self>) {}
}

impl Handler<Reload> for HandshakeActor {
    type Result = ();

    fn handle(&mut self, _: Reload, ctx: &mut Context<Self>) {
        self.reload();
        self.plan(ctx);
    }
}
