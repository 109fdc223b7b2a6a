//! A replica's link to its primary.
//!
//! `ReplicationActor` starts a `PrimaryLinkActor` whenever the primary changes. It owns the connection, applies the
//! stream to the shard, acknowledges offsets and reconnects after errors. It accepts `Stop` and `AnnounceShutdown`. It
//! stops and closes the connection when the role changes, and is restarted after a panic.
//!
//! ```text
//!   connect ──▶ handshake.rs ─▶ quarantine.rs ▶ PSYNC ──+CONTINUE──▶ stream.rs
//!      ▲                         rewind.rs        └──+FULLRESYNC──▶ full_sync.rs ──▶ stream.rs
//!      └───────────────────────────── any error ─────────────────────────────────────────┘
//! ```

mod connection;
mod copy;
mod handshake;
mod load;
mod obstacles;
mod quarantine;
mod rewind;
mod stream;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MailboxError,
    Message, WrapFuture,
};
use almandine_cluster::dataset::Divergence;
use almandine_engine::journal::{History, Id};
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::{Failover, LinkState, Obstacle};
use tokio::sync::Notify;
use tracing::{error, info, warn};

use self::connection::Connection;
use self::handshake::Answer;
use self::obstacles::Obstacles;
use crate::actors::exit_guard::ExitGuard;
use crate::actors::failure_detector::DetectorAddress;
use crate::actors::failure_detector::messages::DataChanged;
use crate::actors::handshake::Handshakes;
use crate::actors::pace::Backoff;
use crate::actors::persistence::PersistenceActor;
use crate::actors::replication::ReplicationActor;
use crate::actors::replication::messages::{AnnounceShutdown, TermBegan};
use crate::actors::shard::ShardActor;
use crate::actors::shard::handle::LocalShard;
use crate::actors::shard::messages::{ContinueStream, EndFailover, FollowError};

/// Part of the error that a primary returns for PSYNC FAILOVER.
const LEADS_ALREADY: &str = "can't be sent to a master";

/// How often a link checks whether a rewind has finished.
const RELOAD_POLL: Duration = Duration::from_millis(10);

/// The node no longer replicates from this primary. Sent by `ReplicationActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Leave;

/// Replicates from one primary.
pub(super) struct PrimaryLinkActor {
    link: Option<Link>,
    ack_requested: Rc<Notify>,
    _exit_guard: ExitGuard,
}

/// State shared by all connection attempts.
pub(super) struct Link {
    node: Arc<Node>,
    detector: DetectorAddress,
    shard: Addr<ShardActor>,
    /// The same shard, which applies the stream without a message.
    local: LocalShard,
    /// Wakes the link to send an acknowledgement.
    ack_requested: Rc<Notify>,
    persistence: Addr<PersistenceActor>,
    handshakes: Handshakes,
    /// The owner of the links to this node's replicas.
    links: Addr<ReplicationActor>,
    /// The node's count of role changes when this link was created.
    changes: u64,
    /// When the link came up.
    up_since: Cell<Option<Instant>>,
    handover: Cell<Handover>,
}

/// The progress of PSYNC FAILOVER, which promotes the target of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handover {
    /// No request has been sent.
    Unasked,
    /// The request was sent, but the connection was lost before the reply.
    Unanswered,
    /// The target reports that it is a primary, so it received the request whose reply was lost.
    Done,
}

/// The reason that a connection attempt ended.
#[derive(Debug)]
pub(super) enum LinkError {
    /// The connection failed.
    Io(io::Error),
    /// Nothing was received within `repl-timeout`.
    Silence,
    /// The primary is temporarily unable to serve replicas.
    NotNow(String),
    /// The primary sent an error or an unexpected reply.
    Refused(String),
    /// The primary rejects the credentials, or needs some.
    Unauthorized(String),
    /// The stream or snapshot contains a command or key that this node cannot apply.
    Unfit(Obstacle),
    /// The snapshot could not be stored.
    Disk(io::Error),
    /// Unreplicated writes could not be quarantined.
    Quarantine(io::Error),
    /// The server at the primary's address is another node, or no member at all.
    WrongNode(String),
    /// The data changed after it was compared with the primary's history.
    Unpreserved,
    /// The node has undone the end of its stream, and may still be reloading.
    Rewinding,
    /// Closed by CLIENT KILL.
    Killed,
    /// The role has changed.
    Outdated,
    /// The node is shutting down.
    Ending,
}

impl fmt::Display for LinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkError::Io(error) => write!(f, "{error}"),
            LinkError::Silence => write!(f, "timeout: no data nor PING received"),
            LinkError::NotNow(reply) => write!(f, "the primary is not ready: {reply}"),
            LinkError::Refused(reply) => write!(f, "unexpected reply: {reply}"),
            LinkError::Unauthorized(reply) => write!(
                f,
                "authentication failed; check masterauth and masteruser: {reply}"
            ),
            LinkError::Unfit(what) => write!(f, "the data of the primary cannot be held: {what}"),
            LinkError::Disk(error) => write!(f, "the copy cannot be stored: {error}"),
            LinkError::Quarantine(error) => {
                write!(f, "what only this node has cannot be set aside: {error}")
            }
            LinkError::WrongNode(reply) => write!(
                f,
                "the server at the primary's address is not the primary: {reply}"
            ),
            LinkError::Unpreserved => write!(f, "the local data changed during the handshake"),
            LinkError::Rewinding => write!(f, "the node is rewinding its data"),
            LinkError::Killed => write!(f, "the connection was killed"),
            LinkError::Outdated => write!(f, "the role has changed"),
            LinkError::Ending => write!(f, "the node ends"),
        }
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Io(error)
    }
}

impl From<MailboxError> for LinkError {
    fn from(_: MailboxError) -> Self {
        LinkError::Ending
    }
}

impl From<FollowError> for LinkError {
    fn from(error: FollowError) -> Self {
        match error {
            FollowError::Outdated => LinkError::Outdated,
            FollowError::Unpreserved => LinkError::Unpreserved,
            FollowError::Refused(obstacle) => LinkError::Unfit(obstacle),
        }
    }
}

impl PrimaryLinkActor {
    /// Creates a link that connects once it is started.
    pub(super) fn new(
        node: Arc<Node>,
        detector: DetectorAddress,
        shard: Addr<ShardActor>,
        persistence: Addr<PersistenceActor>,
        links: Addr<ReplicationActor>,
        handshakes: Handshakes,
        exit_guard: ExitGuard,
    ) -> Self {
        let ack_requested = Rc::<Notify>::default();
        PrimaryLinkActor {
            ack_requested: ack_requested.clone(),
            link: Some(Link {
                local: LocalShard::of_this_thread()
                    .expect("replication runs on the shard's thread"),
                ack_requested,
                changes: node.replication.changes(),
                node,
                detector,
                shard,
                persistence,
                handshakes,
                links,
                up_since: Cell::new(None),
                handover: Cell::new(Handover::Unasked),
            }),
            _exit_guard: exit_guard,
        }
    }
}

impl Link {
    async fn run(self) {
        let (mut pace, mut obstacles) = (Backoff::default(), Obstacles::default());
        let mut logged = None;
        loop {
            let reason = match self.attempt().await {
                Ok(never) => match never {},
                Err(reason) => reason,
            };
            let was_up = self.up_since.take().map(|since| since.elapsed());
            self.enter(LinkState::Connect);
            if was_up.is_some() {
                self.notify_detector();
            }
            let is_news = logged.replace(reason.to_string()) != logged || was_up.is_some();
            let pause = match &reason {
                LinkError::Outdated | LinkError::Ending => return,
                LinkError::Unfit(Obstacle { what, .. }) => {
                    self.rest(&reason, obstacles.meet(what, was_up))
                }
                LinkError::Disk(_) | LinkError::Quarantine(_) => {
                    self.rest(&reason, obstacles.meet(&reason.to_string(), was_up))
                }
                // These can be corrected at any moment, so attempts stay frequent.
                LinkError::WrongNode(_) | LinkError::Unauthorized(_) => {
                    self.rest(&reason, (pace.next(None), is_news))
                }
                LinkError::Rewinding => RELOAD_POLL,
                _ if !is_news => pace.next(None),
                LinkError::NotNow(_) => {
                    info!(%reason, "the primary will be asked again");
                    pace.next(None)
                }
                _ => {
                    warn!(primary = self.address(), %reason, "Connection with master lost");
                    pace.next(was_up)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn address(&self) -> Option<String> {
        let upstream = self.node.replication.upstream();
        upstream
            .as_ref()
            .map(|it| format!("{}:{}", it.host, it.port))
    }

    /// Reports a failure in INFO, and in the log if it is new. Returns the retry delay.
    fn rest(&self, reason: &LinkError, (pause, is_news): (Duration, bool)) -> Duration {
        let next_attempt_s = pause.as_secs();
        if is_news {
            error!(primary = self.address(), %reason, next_attempt_s, "the primary cannot be followed");
        }
        let replication = &self.node.replication;
        if let Some(upstream) = replication.upstream().as_mut()
            && replication.changes() == self.changes
        {
            let next_ms = now_ms() + next_attempt_s as i64 * 1000;
            upstream.failure = Some((reason.to_string(), next_ms));
        }
        pause
    }

    /// Connects, syncs and replicates until an error occurs.
    async fn attempt(&self) -> Result<std::convert::Infallible, LinkError> {
        if self.node.saving.is_loading() && self.node.replication.is_emptied() {
            return Err(LinkError::Rewinding);
        }
        self.enter(LinkState::Connecting);
        let mut connection = Connection::open(&self.node, &self.handshakes).await?;
        self.enter(LinkState::Handshake);
        let primary = handshake::introduce(&mut connection, &self.node).await?;
        let compared = quarantine::preserve(self, &mut connection).await?;
        if let Some((preserved, Divergence::Suffix { from })) = compared
            && rewind::rewind(self, preserved, from).await?
        {
            return Err(LinkError::Rewinding);
        }
        let (history, primary_offset) = primary.unzip();
        let goal = match self.ask(&mut connection, history.as_ref()).await? {
            Answer::Continue(id) => {
                self.resume(id, history).await?;
                self.enter(LinkState::Sync);
                primary_offset.unwrap_or(0)
            }
            Answer::Copy(id, offset) => {
                info!(%id, offset, "Full resync from master");
                let history = history.filter(|history| history.id() == id);
                let history = history.unwrap_or_else(|| History::new(id));
                let preserved = compared.map(|(preserved, _)| preserved);
                copy::receive(self, &mut connection, (history, offset), preserved).await?;
                info!("MASTER <-> REPLICA sync: Finished with success");
                offset
            }
        };
        stream::follow(self, &mut connection, goal).await
    }

    /// Starts a partial resync.
    async fn resume(&self, id: Option<Id>, history: Option<History>) -> Result<(), LinkError> {
        if history
            .as_ref()
            .is_some_and(|history| Some(history.id()) != id)
        {
            return Err(LinkError::NotNow(
                "its replication ID has changed".to_owned(),
            ));
        }
        let journal = &self.node.journal;
        let (changes, offset, before) = (self.changes, journal.offset(), journal.history().id());
        self.shard
            .send(ContinueStream {
                changes,
                id,
                history,
            })
            .await??;
        if journal.history().id() != before {
            self.links.do_send(TermBegan);
        }
        info!(
            offset,
            "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization"
        );
        Ok(())
    }

    /// Marks the sync as complete: the node has everything that the primary had when the link was made. Only now may it
    /// be promoted, because after a restart its files can lack writes that it had acknowledged.
    fn complete_sync(&self) -> Result<(), LinkError> {
        self.local.if_still(self.changes, |shard| {
            shard.set_whole(true);
            Ok(())
        })?;
        self.enter(LinkState::Connected);
        self.up_since.set(Some(Instant::now()));
        self.notify_detector();
        Ok(())
    }

    /// Sends PSYNC. During a FAILOVER, this also promotes the target.
    async fn ask(
        &self,
        connection: &mut Connection,
        primary: Option<&History>,
    ) -> Result<Answer, LinkError> {
        if !matches!(self.node.replication.failover(), Failover::InProgress(..)) {
            let id = handshake::resumable_id(&self.node, primary);
            return handshake::ask(connection, &self.node, id, false).await;
        }
        let is_told = self.handover.get() == Handover::Done;
        let id = self.node.journal.history().id();
        let answer = handshake::ask(connection, &self.node, id, !is_told).await;
        let leads = match &answer {
            Ok(_) => true,
            Err(LinkError::Refused(text))
                if self.handover.get() == Handover::Unanswered && text.contains(LEADS_ALREADY) =>
            {
                self.handover.set(Handover::Done);
                return answer;
            }
            Err(LinkError::Refused(_) | LinkError::NotNow(_)) => false,
            // The target may have received the request.
            Err(_) => {
                self.handover.set(Handover::Unanswered);
                return answer;
            }
        };
        let changes = self.changes;
        self.shard.send(EndFailover { changes, leads }).await??;
        answer
    }

    /// Notifies the failure detector, because the link's state decides whether this replica can be promoted.
    fn notify_detector(&self) {
        if let Some(detector) = self.detector.get() {
            detector.do_send(DataChanged);
        }
    }

    fn enter(&self, state: LinkState) {
        self.node.replication.link(self.changes, state, now_ms());
    }

    /// Records that data was received from the primary.
    fn heard(&self) {
        if let Some(upstream) = self.node.replication.upstream().as_mut() {
            upstream.heard_ms = now_ms();
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.node.params().repl_timeout))
    }
}

impl Actor for PrimaryLinkActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Some(link) = self.link.take() {
            let ends = link.run().into_actor(self).map(|(), _, ctx| ctx.stop());
            ctx.spawn(ends);
        }
    }
}

impl Handler<AnnounceShutdown> for PrimaryLinkActor {
    type Result = ();

    fn handle(&mut self, _: AnnounceShutdown, _: &mut Context<Self>) {
        self.ack_requested.notify_one();
    }
}

impl Handler<Leave> for PrimaryLinkActor {
    type Result = ();

    fn handle(&mut self, _: Leave, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
