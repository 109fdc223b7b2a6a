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
//! truncating and reloading the AOF (a rewind). `almandine_link` decides about these steps, and `retry.rs` about the attempts.

mod acks;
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
mod mirror;
mod probes;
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
use almandine_cluster::site::REUSED_ID;
use almandine_cluster::topology::{MirrorState, SiteChange};
use almandine_engine::cluster::{Cluster, ClusterView};
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect as NodeEffect;
use almandine_journal::journal::{History, Id};
use almandine_journal::replication::{Failover, LinkState, Upstream};
use almandine_link::attempt::{Attempt, Comparison, Effect, Event, PsyncReply};
use almandine_resources::moment::steady_ms;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tracing::{error, info, warn};

use self::acks::Acks;
use self::connection::Connection;
use self::error::LinkError;
use self::handshake::Primary;
use self::mirror::Standby;
use self::probes::{Checks, Prober};
use self::retry::{Report, Retry};
use crate::actors::exit_guard::{Child, ExitGuard};
use crate::actors::failure_detector::DetectorAddress;
use crate::actors::failure_detector::messages::Detect;
use crate::actors::handshake::Handshakes;
use crate::actors::persistence::PersistenceActor;
use crate::actors::replication::ReplicationActor;
use crate::actors::replication::key_states::Capture;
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
    psync_failover: Cell<PsyncFailover>,
    /// Whether a standby's shard needs a full resync that has had to wait.
    is_postponed: Cell<bool>,
    healing_space: healing::Space,
    sample_resync: sample_times::Resync,
    /// The history up to a command that could not be applied. The journal drops it to force a full resync, but it still
    /// shows where the data came from.
    interrupted_history: RefCell<Option<History>>,
    /// The journal's count of replication ID changes at the last comparison.
    id_changes: Cell<u64>,
    /// The keys of the latest quarantined writes, until their state after the rewind is saved.
    quarantined_keys: Cell<Option<Capture>>,
}

/// The progress of PSYNC FAILOVER, which promotes the target of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PsyncFailover {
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
                psync_failover: Cell::new(PsyncFailover::NotSent),
                healing_space: healing::Space::default(),
                sample_resync: sample_times::Resync::default(),
                interrupted_history: RefCell::default(),
                id_changes: Cell::default(),
                quarantined_keys: Cell::default(),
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
        let (started, mut proposed) = (Instant::now(), None::<Instant>);
        // An operator's consent does not cover a reused ID, and must be given again.
        let mut may_sync = self.node.replication.reused_id.lock().is_none();
        while started.elapsed() < timeout && !self.node.replication.has_consent() {
            match self.view().and_then(|it| Some((it.mirror_state()?, it))) {
                Some((MirrorState::Refusing, _)) => may_sync = true,
                Some((MirrorState::Syncing, _)) if may_sync => return,
                Some((_, view)) if proposed.is_none_or(|at| at.elapsed().as_secs() > 0) => {
                    proposed = Some(Instant::now());
                    mirror::propose(&self.node, &view, SiteChange::Refuse { node: view.myself });
                }
                _ => {}
            }
            tokio::time::sleep(CONSENT_POLL).await;
        }
    }

    fn view(&self) -> Option<Arc<ClusterView>> {
        self.node.cluster.as_ref().map(Cluster::cluster_view)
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
        self.report(|upstream| {
            let next_ms = steady_ms() + next_attempt_s as i64 * 1000;
            upstream.failure = Some((reason.to_string(), next_ms));
            upstream.is_refused = matches!(reason, LinkError::LacksData(..));
        });
    }

    fn report(&self, change: impl FnOnce(&mut Upstream)) {
        if self.node.replication.role_epoch() == self.role_epoch {
            self.node.replication.update_upstream(change);
        }
    }

    async fn connect(&self) -> Result<(Connection, Primary), LinkError> {
        // The role follows the view a moment later. Until then this link leads to the other site.
        let view = self.view();
        if view.is_some_and(|view| view.topology.site().is_some() && view.primary().is_none()) {
            return Err(LinkError::NotReady("the role is changing".to_owned()));
        }
        let mut connection = login::connect(&self.node, &self.handshakes).await?;
        self.set_state(LinkState::Handshake);
        let primary = handshake::perform(&mut connection, &self.node).await?;
        handshake::confirm_process(&mut connection, &self.node).await?;
        Ok((connection, primary))
    }

    /// Connects, syncs and replicates until an error occurs.
    async fn attempt(self: &Rc<Self>) -> Result<std::convert::Infallible, LinkError> {
        if self.node.persistence.is_loading() && self.node.replication.is_flushed_for_resync() {
            return Err(LinkError::Rewinding);
        }
        if let Some(capture) = self.quarantined_keys.take() {
            capture.save_before(&self.node, &self.local).await;
        }
        self.set_state(LinkState::Connecting);
        let mut standby = Standby::of(self);
        let (mut connection, primary) = match &mut standby {
            Some(standby) => standby.connect().await?,
            None => self.connect().await?,
        };
        let comparison = comparison::request(self, &mut connection, &primary).await?;
        let snapshot_offset = self
            .sync(&mut connection, &comparison, &mut standby)
            .await?;
        let primary_offset = primary.position.map(|(_, offset)| offset);
        let target_offset = snapshot_offset.or(primary_offset).unwrap_or(0);
        let is_proven = snapshot_offset.is_some();
        let checks = match (primary.answers_probes, primary_offset) {
            (false, _) => Checks::Unsupported,
            (true, Some(_)) if standby.is_none() => Checks::KeyCounts { is_proven },
            (true, _) => Checks::OnRequest,
        };
        let stream = stream::Stream {
            link: self,
            connection,
            prober: Prober::new(self, checks, primary.lists_hot_keys),
            standby,
            acks: Acks::default(),
        };
        let history = self.node.journal.history();
        let Err(error) = stream.replicate(target_offset).await;
        self.interrupted_history
            .replace(matches!(error, LinkError::Incompatible(_)).then_some(history));
        Err(error)
    }

    /// Carries out the effects of an [`Attempt`]. Returns the snapshot's offset after a full resync.
    async fn sync(
        self: &Rc<Self>,
        connection: &mut Connection,
        comparison: &Comparison,
        standby: &mut Option<Standby<'_>>,
    ) -> Result<Option<u64>, LinkError> {
        let verification = &self.node.replication.verification;
        let (mut attempt, mut event) = (Attempt::default(), Event::Compared);
        loop {
            event = match attempt.step(event, comparison) {
                Effect::Inspect(lost) => {
                    Event::Inspected(lost, quarantine::has_data(self, lost).await?)
                }
                Effect::Refuse(lost) => return Err(LinkError::lacks(lost, comparison.source)),
                Effect::RefuseId(id) => {
                    *self.node.replication.reused_id.lock() = Some(id);
                    return Err(LinkError::LacksData(REUSED_ID.to_owned()));
                }
                Effect::Quarantine(divergence) => {
                    Event::Preserved(quarantine::preserve(self, comparison, divergence).await?)
                }
                Effect::PrepareHealing(is_divergent) => {
                    // A rewind would replace the data in memory too.
                    if is_divergent {
                        verification.request_resync();
                    }
                    Event::HealingPrepared(healing::prepare(self).await?)
                }
                Effect::Rewind(preserved, offset) => {
                    if rewind::rewind(self, preserved, offset).await? {
                        return Err(LinkError::Rewinding);
                    }
                    self.quarantined_keys.take();
                    Event::NotRewound
                }
                Effect::Psync => Event::Replied(self.psync(connection, comparison).await?),
                Effect::CheckMismatch if verification.request_resync() => {
                    return Err(LinkError::DIFFERS);
                }
                Effect::CheckMismatch => Event::NoMismatch,
                Effect::PartialResync(id) => {
                    self.resume(id, comparison.source_history.clone()).await?;
                    self.set_state(LinkState::Sync);
                    return Ok(None);
                }
                Effect::FullResync(preserved, history, offset) => {
                    if let Some(standby) = standby {
                        standby.check_snapshot(connection).await?;
                    }
                    info!(id = %history.id(), offset, "Full resync from master");
                    let (position, source) = ((history, offset), comparison.source);
                    let received =
                        full_resync::receive(self, connection, position, preserved, source);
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
        if history.as_ref().is_some_and(|it| Some(it.id()) != id) {
            return Err(LinkError::NotReady("its replication ID has changed".into()));
        }
        let journal = &self.node.journal;
        let (offset, before) = (journal.offset(), journal.history().id());
        let request = ContinueStream {
            role_epoch: self.role_epoch,
            id,
            history,
        };
        self.shard.send(request).await??;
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
            let id = (!self.sample_resync.is_due()).then_some(id);
            let reply = handshake::psync(connection, &self.node, id, false).await;
            let reply = reply.map_err(|error| error.at(comparison.source))?;
            self.sample_resync.start();
            return Ok(reply);
        }
        let is_done = self.psync_failover.get() == PsyncFailover::Done;
        let id = self.node.journal.history().id();
        let reply = handshake::psync(connection, &self.node, Some(id), !is_done).await;
        let is_promoted = match &reply {
            Ok(_) => true,
            Err(LinkError::Refused(text))
                if self.psync_failover.get() == PsyncFailover::ReplyLost
                    && text.contains(ALREADY_PRIMARY) =>
            {
                self.psync_failover.set(PsyncFailover::Done);
                return reply;
            }
            Err(LinkError::Refused(_) | LinkError::NotReady(_)) => false,
            // The target may have received the request.
            Err(_) => {
                self.psync_failover.set(PsyncFailover::ReplyLost);
                return reply;
            }
        };
        let end = EndFailover {
            role_epoch: self.role_epoch,
            is_promoted,
        };
        self.shard.send(end).await??;
        reply
    }

    /// Notifies the failure detector, because the link's state decides whether this replica can be promoted.
    fn notify_detector(&self, input: DetectorInput) {
        if let Some(detector) = self.detector.get() {
            detector.do_send(Detect(input));
        }
    }

    fn set_state(&self, state: LinkState) {
        (self.node.replication).set_link_state(self.role_epoch, state, steady_ms());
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

fn ticks(period: Duration) -> Interval {
    let mut clock = interval(period);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    clock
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
