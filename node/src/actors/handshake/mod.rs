//! Handshakes of TLS. Started by the first who needs one, on a thread of its own: one takes as long as hundreds of requests, so
//! neither those who serve clients nor those who keep the cluster have any. Owns each connection until its handshake is over;
//! looks after the files of certificates and keys.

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

/// How long a handshake may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes that are read at a time.
const READ: usize = 8 * 1024;
/// Mailbox; bounds `send` only.
const MAILBOX: usize = 1024;

/// See the module.
pub struct HandshakeActor {
    node: Arc<Node>,
    /// The next look at the files.
    look: Option<SpawnHandle>,
    _exit_guard: ExitGuard,
}

/// How connections of this node become ones over TLS. From any thread.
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
    /// Those of `node`, one for a process; `parent` hears if the actor dies.
    pub fn new(node: Arc<Node>, parent: Recipient<ChildExited>) -> Self {
        Handshakes {
            node,
            actor: Arc::default(),
            parent,
        }
    }

    /// Has certificates and keys loaded anew; false = the actor was not started yet.
    pub fn reload(&self) -> bool {
        self.actor.get().map(|to| to.do_send(Reload)).is_some()
    }

    /// The actor, which is started if it is not there.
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

    /// Whether there is a certificate to be shown.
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

    /// A client has connected to the port for TLS.
    ///
    /// # Errors
    /// It does not speak TLS, shows no certificate that is good enough, or is gone.
    pub async fn accept_client(&self, socket: OwnedFd) -> io::Result<Established> {
        let session = self.credentials()?.accept_client();
        self.shake(socket, session.map_err(io::Error::other)?).await
    }

    /// A node has connected to the bus.
    ///
    /// # Errors
    /// As [`Handshakes::accept_client`].
    pub(super) async fn accept_member(&self, stream: TcpStream) -> io::Result<Stream> {
        let credentials = self.credentials()?;
        let session = credentials.accept_member().map_err(io::Error::other)?;
        let established = self.shake(stream.into_std()?.into(), session).await?;
        let is_fit = credentials.check_member(&established.session);
        is_fit.map_err(|error| io::Error::new(ErrorKind::PermissionDenied, error))?;
        Stream::open(established.socket, false, Some(established.session))
    }

    /// We have connected to `host`.
    ///
    /// # Errors
    /// As [`Handshakes::accept_client`], for whoever is there.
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
