//! A replica's link to its primary.
//!
//! `ReplicationActor` starts a `PrimaryLinkActor` whenever the primary changes. It owns the connection, applies the
//! stream to the keyspace, acknowledges offsets and reconnects after errors. It accepts `Stop`, `RequestAcks`
//! and `VerificationChanged`. It stops and closes the connection when the role changes, and is restarted after a panic.
//!
//! ```text
//!   connect ──▶ handshake.rs ─▶ quarantine.rs ▶ PSYNC ──+CONTINUE──▶ stream.rs
//!      ▲                         rewind.rs        └──+FULLRESYNC──▶ full_resync.rs ──▶ stream.rs
//!      └───────────────────────────── any error ─────────────────────────────────────────┘
//! ```
//!
//! Before a resync, writes that the primary lacks are saved to a file (quarantined) and, if possible, undone by
//! truncating and reloading the AOF (a rewind). `machine.rs` orders these steps, and `retry.rs` the attempts.

mod coalescing;
mod comparison;
mod connection;
mod error;
mod full_resync;
mod full_volume;
mod handshake;
mod healing;
mod load;
mod login;
mod machine;
mod migrations;
mod mirror;
mod probes;
mod process;
mod provenance;
mod quarantine;
pub(super) mod rehearsal;
mod retry;
mod rewind;
mod sample_times;
mod site_handshake;
mod source_group;
mod stream;
mod tier;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, WrapFuture,
};
use almandine_cluster::driver::DetectorInput;
use almandine_cluster::topology::{MirrorState, SiteChange};
use almandine_engine::journal::{History, Id};
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect as NodeEffect;
use almandine_engine::process::moment::steady_ms;
use almandine_engine::replication::{Failover, LinkState};
use tokio::sync::Notify;
use tracing::{error, info, warn};

use self::comparison::Comparison;
use self::connection::Connection;
use self::error::LinkError;
use self::handshake::{Primary, PsyncReply};
use self::machine::{Attempt, Effect, Event};
use self::mirror::Mirror;
use self::probes::{Checks, Prober};
use self::retry::{Report, Retry};
use crate::actors::exit_guard::{Child, ExitGuard};
use crate::actors::failure_detector::DetectorAddress;
use crate::actors::failure_detector::messages::Detect;
use crate::actors::handshake::Handshakes;
use crate::actors::persistence::PersistenceActor;
use crate::actors::replication::ReplicationActor;
use crate::actors::replication::messages::{
    ReplicationIdChanged, RequestAcks, VerificationChanged,
};
use crate::actors::shard::ShardActor;
use crate::actors::shard::handle::LocalEngine;
use crate::actors::shard::messages::{ContinueStream, EndFailover};

/// Part of the error that a primary returns for PSYNC FAILOVER.
const ALREADY_PRIMARY: &str = "can't be sent to a master";

/// How often a link that refuses its primary checks for an operator's consent.
const CONSENT_POLL: Duration = Duration::from_millis(50);

/// The node no longer replicates from this primary. Sent by `ReplicationActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Stop;

/// Replicates from one primary.
pub(super) struct PrimaryLinkActor {
    link: Rc<Link>,
    _exit_guard: ExitGuard,
}

/// State shared by all connection attempts.
pub(super) struct Link {
    node: Arc<Node>,
    detector: DetectorAddress,
    shard: Addr<ShardActor>,
    /// Direct access to the same keyspace, to apply the stream without a message.
    local: LocalEngine,
    /// Wakes the link to send an acknowledgement, and to act on an operator's request.
    ack_requested: Notify,
    persistence: Addr<PersistenceActor>,
    handshakes: Handshakes,
    /// The owner of the links to this node's replicas.
    supervisor: Addr<ReplicationActor>,
    /// The node's count of role changes when this link was created.
    role_epoch: u64,
    /// When the link came up.
    up_since: Cell<Option<Instant>>,
    handover: Cell<Handover>,
    /// Whether a standby's shard needs a full resync that has had to wait.
    is_postponed: Cell<bool>,
    healing_space: healing::Space,
    sample_resync: sample_times::Resync,
    /// The history up to a command that could not be applied. The journal drops it to force a full resync, but it still
    /// shows where the data came from.
    interrupted_history: RefCell<Option<History>>,
}

/// The progress of PSYNC FAILOVER, which promotes the target of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handover {
    /// No request has been sent.
    NotSent,
    /// The request was sent, but the connection was lost before the reply.
    ReplyLost,
    /// The target reports that it is a primary, so it received the request whose reply was lost.
    Done,
}

impl PrimaryLinkActor {
    /// Creates a link that connects once it is started.
    pub(super) fn new(parent: &ReplicationActor, supervisor: Addr<ReplicationActor>) -> Self {
        PrimaryLinkActor {
            _exit_guard: ExitGuard::new(Child::PrimaryLink, supervisor.clone().recipient()),
            link: Rc::new(Link {
                local: LocalEngine::current().expect("replication runs on the shard's thread"),
                ack_requested: Notify::new(),
                role_epoch: parent.node.replication.role_epoch(),
                node: parent.node.clone(),
                detector: parent.detector.clone(),
                shard: parent.shard.clone(),
                persistence: parent.persistence.clone(),
                handshakes: parent.handshakes.clone(),
                supervisor,
                up_since: Cell::new(None),
                is_postponed: Cell::new(false),
                handover: Cell::new(Handover::NotSent),
                healing_space: healing::Space::default(),
                sample_resync: sample_times::Resync::default(),
                interrupted_history: RefCell::default(),
            }),
        }
    }
}

impl Link {
    async fn run(self: &Rc<Self>) {
        let mut retry = Retry::default();
        loop {
            let Err(reason) = self.attempt().await;
            let uptime = self.up_since.take().map(|since| since.elapsed());
            self.set_state(LinkState::Connect);
            if uptime.is_some() {
                self.notify_detector(DetectorInput::DataChanged);
            }
            let Some((delay, report)) = retry.after(&reason, uptime) else {
                return;
            };
            match report {
                Report::Nothing => {}
                Report::Waiting => info!(%reason, "Waiting to sync with the primary"),
                Report::Lost => {
                    warn!(primary = self.address(), %reason, "Connection with master lost")
                }
                Report::Failure { is_new } => self.report_failure(&reason, delay, is_new),
            }
            match reason {
                LinkError::LacksData(..) => self.wait_for_consent(delay).await,
                _ => tokio::time::sleep(delay).await,
            }
            source_group::relocate(self).await;
        }
    }

    async fn wait_for_consent(&self, timeout: Duration) {
        let started = Instant::now();
        let mut proposed: Option<Instant> = None;
        while started.elapsed() < timeout && !self.node.replication.has_consent() {
            let view = self
                .node
                .cluster
                .as_ref()
                .map(|cluster| cluster.cluster_view());
            match view
                .as_ref()
                .and_then(|view| Some((view, view.mirror_state()?)))
            {
                Some((_, MirrorState::Syncing)) => return,
                Some((view, MirrorState::Synced))
                    if proposed.is_none_or(|at| at.elapsed().as_secs() > 0) =>
                {
                    proposed = Some(Instant::now());
                    mirror::propose(&self.node, view, SiteChange::Refuse { node: view.myself });
                }
                _ => {}
            }
            tokio::time::sleep(CONSENT_POLL).await;
        }
    }

    fn report_hold(&self, reason: Option<&'static str>) {
        let replication = &self.node.replication;
        if replication.role_epoch() == self.role_epoch {
            replication.update_upstream(|upstream| upstream.hold = reason);
        }
    }

    fn address(&self) -> Option<String> {
        let upstream = self.node.replication.upstream();
        upstream.map(|primary| format!("{}:{}", primary.host, primary.port))
    }

    /// Reports a failure in INFO, and in the log if it is new.
    fn report_failure(&self, reason: &LinkError, delay: Duration, is_new: bool) {
        let next_attempt_s = delay.as_secs();
        if is_new {
            error!(primary = self.address(), %reason, next_attempt_s, "Cannot replicate from the primary");
        }
        let replication = &self.node.replication;
        replication.update_upstream(|upstream| {
            if replication.role_epoch() == self.role_epoch {
                let next_ms = steady_ms() + next_attempt_s as i64 * 1000;
                upstream.failure = Some((reason.to_string(), next_ms));
                upstream.is_refused = matches!(reason, LinkError::LacksData(..));
            }
        });
    }

    async fn connect(&self) -> Result<(Connection, Primary), LinkError> {
        // The role follows the view a moment later. Until then this link leads to the other site.
        let view = self
            .node
            .cluster
            .as_ref()
            .map(|cluster| cluster.cluster_view());
        if view.is_some_and(|view| view.topology.site().is_some() && view.primary().is_none()) {
            return Err(LinkError::NotReady("the role is changing".to_owned()));
        }
        let mut connection = login::connect(&self.node, &self.handshakes).await?;
        self.set_state(LinkState::Handshake);
        let primary = handshake::perform(&mut connection, &self.node).await?;
        process::confirm(&mut connection, &self.node).await?;
        Ok((connection, primary))
    }

    /// Connects, syncs and replicates until an error occurs.
    async fn attempt(self: &Rc<Self>) -> Result<std::convert::Infallible, LinkError> {
        if self.node.persistence.is_loading() && self.node.replication.is_flushed_for_resync() {
            return Err(LinkError::Rewinding);
        }
        self.set_state(LinkState::Connecting);
        let mirror = Mirror::of(self);
        let (mut connection, primary) = match &mirror {
            Some(mirror) => mirror.connect().await?,
            None => self.connect().await?,
        };
        let comparison = Comparison::request(self, &mut connection, &primary).await?;
        let snapshot_offset = self
            .sync(&mut connection, &comparison, mirror.as_ref())
            .await?;
        let primary_offset = primary.position.map(|(_, offset)| offset);
        let target_offset = snapshot_offset.or(primary_offset).unwrap_or(0);
        let is_proven = snapshot_offset.is_some();
        let checks = match (primary.answers_probes, primary_offset) {
            (false, _) => Checks::Unsupported,
            (true, Some(_)) if mirror.is_none() => Checks::KeyCounts { is_proven },
            (true, _) => Checks::OnRequest,
        };
        let prober = Prober::new(self, checks, primary.lists_hot_keys);
        let history = self.node.journal.history();
        let Err(error) =
            stream::replicate(self, &mut connection, target_offset, prober, mirror).await;
        self.interrupted_history
            .replace(matches!(error, LinkError::Incompatible(_)).then_some(history));
        Err(error)
    }

    /// Carries out the effects of an [`Attempt`]. Returns the snapshot's offset after a full resync.
    async fn sync(
        self: &Rc<Self>,
        connection: &mut Connection,
        comparison: &Comparison,
        mirror: Option<&Mirror<'_>>,
    ) -> Result<Option<u64>, LinkError> {
        let verification = &self.node.replication.verification;
        let primary = comparison.primary_history.as_ref();
        let mut attempt = Attempt::default();
        let mut event = Event::Compared;
        loop {
            event = match attempt.step(event, comparison)? {
                Effect::Preserve(divergence) => {
                    Event::Preserved(quarantine::preserve(self, comparison, divergence).await?)
                }
                Effect::PrepareHealing { is_divergent } => {
                    // A rewind would replace the data in memory too.
                    if is_divergent {
                        verification.request_resync();
                    }
                    Event::HealingPrepared(healing::prepare(self).await?)
                }
                Effect::Rewind(preserved, offset) => {
                    Event::Rewound(rewind::rewind(self, preserved, offset).await?)
                }
                Effect::Psync => Event::Replied(self.psync(connection, comparison).await?),
                Effect::CheckMismatch => Event::MismatchChecked(verification.request_resync()),
                Effect::PartialResync(id) => {
                    self.resume(id, primary.cloned()).await?;
                    self.set_state(LinkState::Sync);
                    return Ok(None);
                }
                Effect::FullResync(preserved, history, offset) => {
                    if let Some(mirror) = mirror {
                        mirror.check_snapshot(connection).await?;
                    }
                    info!(id = %history.id(), offset, "Full resync from master");
                    let received = full_resync::receive(
                        self,
                        connection,
                        (history, offset),
                        preserved,
                        mirror.is_some(),
                    );
                    if let Err(error) = received.await {
                        return Err(healing::abandon(self, error).await);
                    }
                    info!("MASTER <-> REPLICA sync: Finished with success");
                    self.node.effects.emit(NodeEffect::VerificationChanged);
                    return Ok(Some(offset));
                }
            };
        }
    }

    /// Starts a partial resync.
    async fn resume(&self, id: Option<Id>, history: Option<History>) -> Result<(), LinkError> {
        if history
            .as_ref()
            .is_some_and(|history| Some(history.id()) != id)
        {
            return Err(LinkError::NotReady(
                "its replication ID has changed".to_owned(),
            ));
        }
        let journal = &self.node.journal;
        let (role_epoch, offset, before) =
            (self.role_epoch, journal.offset(), journal.history().id());
        self.shard
            .send(ContinueStream {
                role_epoch,
                id,
                history,
            })
            .await??;
        self.node.replication.clear_consent();
        if journal.history().id() != before {
            self.supervisor.do_send(ReplicationIdChanged);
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
        self.local.if_role_unchanged(self.role_epoch, |shard| {
            shard.core.set_dataset_complete(true);
            Ok(())
        })?;
        self.node.replication.set_lost_copy(false);
        self.set_state(LinkState::Connected);
        self.up_since.set(Some(Instant::now()));
        self.notify_detector(DetectorInput::DataChanged);
        Ok(())
    }

    /// Sends PSYNC. During a FAILOVER, this also promotes the target.
    async fn psync(
        &self,
        connection: &mut Connection,
        comparison: &Comparison,
    ) -> Result<PsyncReply, LinkError> {
        if !matches!(self.node.replication.failover(), Failover::InProgress(..)) {
            let id = handshake::resumable_id(&self.node, comparison);
            let id = Some(id).filter(|_| !self.sample_resync.is_due());
            let reply = handshake::psync(connection, &self.node, id, false).await?;
            self.sample_resync.start();
            return Ok(reply);
        }
        let is_done = self.handover.get() == Handover::Done;
        let id = self.node.journal.history().id();
        let reply = handshake::psync(connection, &self.node, Some(id), !is_done).await;
        let is_promoted = match &reply {
            Ok(_) => true,
            Err(LinkError::Refused(text))
                if self.handover.get() == Handover::ReplyLost && text.contains(ALREADY_PRIMARY) =>
            {
                self.handover.set(Handover::Done);
                return reply;
            }
            Err(LinkError::Refused(_) | LinkError::NotReady(_)) => false,
            // The target may have received the request.
            Err(_) => {
                self.handover.set(Handover::ReplyLost);
                return reply;
            }
        };
        let role_epoch = self.role_epoch;
        self.shard
            .send(EndFailover {
                role_epoch,
                is_promoted,
            })
            .await??;
        reply
    }

    /// Notifies the failure detector, because the link's state decides whether this replica can be promoted.
    fn notify_detector(&self, input: DetectorInput) {
        if let Some(detector) = self.detector.get() {
            detector.do_send(Detect(input));
        }
    }

    fn set_state(&self, state: LinkState) {
        self.node
            .replication
            .set_link_state(self.role_epoch, state, steady_ms());
    }

    /// Records that data was received from the primary.
    fn record_activity(&self) {
        let progress = &self.node.replication.progress;
        progress.last_io_ms.store(steady_ms(), Ordering::Relaxed);
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.node.params().repl_timeout))
    }
}

impl Actor for PrimaryLinkActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let link = self.link.clone();
        let task = async move {
            tokio::select! {
                () = link.run() => {}
                never = full_volume::watch(&link) => match never {},
            }
        };
        ctx.spawn(task.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}

impl Handler<RequestAcks> for PrimaryLinkActor {
    type Result = ();

    fn handle(&mut self, _: RequestAcks, _: &mut Context<Self>) {
        self.link.ack_requested.notify_one();
    }
}

impl Handler<VerificationChanged> for PrimaryLinkActor {
    type Result = ();

    fn handle(&mut self, _: VerificationChanged, _: &mut Context<Self>) {
        self.link.ack_requested.notify_one();
    }
}

impl Handler<Stop> for PrimaryLinkActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
