//! Heartbeats, leases and failover.
//!
//! `ConfigActor` starts `FailureDetectorActor` on the config thread, which runs no commands, so a slow command does not
//! look like a failure. The actor owns the [`Failover`] state machine and the dataset's provenance (where it came
//! from), and supplies the time. It accepts the messages in `messages.rs` and `WritesPaused`, and reports decisions to
//! `ConfigActor`, which carries them out. If it stops, the process exits.
//!
//! ```text
//!   ConfigActor ── Detect ──▶ DetectorDriver ── DetectorReport ──▶ ConfigActor
//!                                   └── lease ──▶ Cluster, read by the command thread
//! ```

mod handlers;
pub(super) mod inputs;
mod log;
pub mod messages;
mod mismatch;
mod reasons;
mod solo_record;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, Recipient, WrapFuture};
use almandine_cluster::driver::{DetectorDriver, DetectorInput};
use almandine_cluster::failover::{
    self, Authority, Effect, Event, Failover, ReplicationProgress, ShutdownOutcome,
};
use almandine_cluster::id::NodeId;

use almandine_engine::cluster::DetectorStatus;
use almandine_engine::node::Node;
use almandine_health::Promise;
use tracing::{debug, info};

use self::messages::{DetectorReport, ShutdownReady};
use self::reasons::Reasons;
use self::solo_record::SoloRecord;
use super::exit_guard::ExitGuard;
use crate::actors::reply_gate::ReplyGates;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;
/// The interval between ticks.
const TICK: Duration = Duration::from_millis(25);
/// A longer gap between two ticks is recorded as a pause of the process.
const PAUSE_MIN_MS: u64 = 1000;

/// The failure detector's address. Set once it starts, and only in a cluster or replication group.
pub type DetectorAddress = Arc<OnceLock<Addr<FailureDetectorActor>>>;

/// Drives the failover state machine.
pub struct FailureDetectorActor {
    node: Arc<Node>,
    gates: Arc<ReplyGates>,
    config: Recipient<DetectorReport>,
    driver: DetectorDriver,
    /// Nodes whose process has exited and that have not connected since.
    exited: BTreeSet<NodeId>,
    authority: Authority,
    reasons: Reasons,
    solo: SoloRecord,
    /// It changes with the shard's mode, which the node does not know yet when it first logs it.
    promise: Promise,
    /// The uptime at the last tick.
    ticked_at: Option<u64>,
    /// The shutdown attempt that is waiting for a switchover, and the actor to notify.
    pending_shutdown: Option<(u64, Recipient<ShutdownReady>)>,
    _exit_guard: ExitGuard,
}

impl FailureDetectorActor {
    /// Creates a failure detector that reports to `config`.
    pub fn new(
        node: Arc<Node>,
        gates: Arc<ReplyGates>,
        config: Recipient<DetectorReport>,
        exit_guard: ExitGuard,
    ) -> Self {
        FailureDetectorActor {
            promise: node.promise(),
            solo: SoloRecord::read(&node.params()),
            node,
            gates,
            config,
            driver: DetectorDriver::default(),
            exited: BTreeSet::new(),
            authority: Authority::Denied(almandine_cluster::failover::Reason::NotPrimary),
            reasons: Reasons::default(),
            ticked_at: None,
            pending_shutdown: None,
            _exit_guard: exit_guard,
        }
    }

    fn handle_event(&mut self, input: impl Into<DetectorInput>) {
        let (now, data) = (inputs::now(&self.node), inputs::NodeData(&self.node));
        let had_foreign_data = self.driver.has_foreign_data();
        let effects = self.driver.handle(now, &data, input.into());
        if self.driver.has_foreign_data() != had_foreign_data {
            self.observe(|status| status.has_foreign_data = !had_foreign_data);
        }
        for effect in effects {
            self.carry_out(effect);
        }
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Verdicts(ref verdicts) => {
                for (node, verdict) in verdicts {
                    log::verdict(self.node.label(*node), *verdict);
                }
                self.publish_peers();
                self.publish_status();
                self.config.do_send(DetectorReport(effect));
            }
            Effect::Authority(authority) => self.publish_lease(authority),
            Effect::AbandonPendingWrites => {
                self.node.journal.end_ack_epoch();
                self.gates.notify();
            }
            Effect::AwaitReplicas(replicas) => self.want_replicas(replicas),
            Effect::Lagging(ref replicas) => {
                self.observe(|status| status.lagging.clone_from(replicas));
                self.config.do_send(DetectorReport(effect));
            }
            Effect::MinInSyncWaived(is_waived) => {
                self.observe(|status| status.is_min_insync_waived = is_waived);
                self.config.do_send(DetectorReport(effect));
            }
            Effect::Step(step) => {
                self.reasons.observe(step, self.node.uptime_ms());
                log::failover_step(&self.node, step);
            }
            Effect::FailoverCompleted {
                shard,
                last_failover,
            } => {
                let reason = self
                    .reasons
                    .take(shard, last_failover, self.node.uptime_ms());
                self.node.record_failover(last_failover, reason);
                self.observe(|status| {
                    let failovers = Arc::make_mut(&mut status.failovers);
                    failovers.record(shard, last_failover, self.node.started_ms);
                });
            }
            Effect::ShutdownReady(outcome) => self.notify_shutdown_ready(outcome),
            _ => self.config.do_send(DetectorReport(effect)),
        }
    }

    /// Publishes the lease (`authority`) to the command thread immediately, and notifies `ConfigActor` when it is
    /// gained or lost.
    fn publish_lease(&mut self, authority: Authority) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_lease(match authority {
                Authority::Until(ms) => ms,
                Authority::Denied(_) => 0,
            });
        }
        let kind = |authority: Authority| match authority {
            Authority::Until(_) => None,
            Authority::Denied(reason) => Some(reason),
        };
        let (before, after) = (kind(self.authority), kind(authority));
        self.authority = authority;
        if before != after {
            match after {
                None => info!("This node holds the primary lease"),
                Some(reason) => info!(reason = reason.describe(), "This node has no primary lease"),
            }
            self.config
                .do_send(DetectorReport(Effect::Authority(authority)));
        }
    }

    /// Makes replies wait for acknowledgements from `replicas`, the nodes that may be promoted.
    fn await_replicas(&self, replicas: BTreeSet<NodeId>) {
        let names: Vec<String> = replicas
            .iter()
            .map(|&node| self.node.label(node).to_string())
            .collect();
        match names.is_empty() {
            true => debug!("Writes wait for no replica"),
            false => info!(
                replicas = names.join(" "),
                "Writes wait for acknowledgements from these replicas"
            ),
        }
        let node = &self.node;
        node.replication.await_replicas(replicas, &node.journal);
        self.gates.notify();
    }

    /// Reports the replicas' progress to the state machine, if this node is a primary.
    fn report_replication(&mut self) {
        let view = self.driver.view();
        if let Some(view) = view.filter(|it| it.log.topology.is_primary(it.myself)) {
            // Another site or an external primary waits for the in-sync set too, although no client does.
            let has_other_site = view.log.topology.site().is_some()
                || (view.own_shard()).is_some_and(|it| it.external_primary.is_some());
            let node = &self.node;
            // Read the replicas' offsets first, so that none appears to be ahead of the journal.
            let replicas = node.replication.confirmed();
            let offset = node.journal.offset();
            let links = node.replication.replicas();
            let shutting_down = links.iter().filter(|link| link.is_shutting_down());
            let exited = self.exited.iter().filter(|it| !replicas.contains_key(it));
            let leaving = shutting_down
                .filter_map(|link| link.node)
                .chain(exited.copied());
            let progress = ReplicationProgress {
                differing: mismatch::differing(&links),
                offset,
                leaving: leaving.collect(),
                is_isr_timeout_extended: node.replication.grace.is_active(&node.journal),
                has_unconfirmed_writes: has_other_site || node.journal.has_unconfirmed_writes(),
                replicas,
            };
            self.handle_event(Event::ReplicationProgress(progress));
        }
    }

    fn notify_shutdown_ready(&mut self, outcome: ShutdownOutcome) {
        if let Some((attempt, reply_to)) = self.pending_shutdown.take() {
            reply_to.do_send(ShutdownReady { attempt, outcome });
        }
    }

    /// Publishes a change of this actor's observations.
    fn observe(&self, change: impl FnOnce(&mut DetectorStatus)) {
        if let Some(cluster) = &self.node.cluster {
            cluster.detector.update(change);
        }
    }

    fn publish_peers(&self) {
        if let Some(failover) = self.driver.failover() {
            self.observe(|status| status.peers = Arc::new(failover.peers()));
        }
    }

    fn publish_status(&self) {
        let (Some(failover), Some(cluster)) = (self.driver.failover(), &self.node.cluster) else {
            return;
        };
        let has_quorum = failover.reaches_quorum();
        let current = (
            has_quorum,
            failover.availability(),
            failover.switchover_state(),
        );
        let old = cluster.detector.get();
        if current != (old.has_quorum, old.availability, old.switchover_state) {
            self.observe(|new| (new.has_quorum, new.availability, new.switchover_state) = current);
        }
        if old.has_quorum != has_quorum {
            self.config
                .do_send(DetectorReport(Effect::Verdicts(Vec::new())));
        }
    }

    fn log_promise(&mut self) {
        let promise = self.node.promise();
        if promise != self.promise {
            self.promise = promise;
            info!("{promise}");
        }
    }

    fn detect_pause(&mut self) {
        let now = self.node.uptime_ms();
        let paused_ms = now - self.ticked_at.replace(now).unwrap_or(now);
        if paused_ms > PAUSE_MIN_MS {
            info!(
                paused_ms,
                "This process did not run: it was suspended, or its host was overloaded"
            );
            self.node.record_pause(paused_ms);
        }
    }

    fn tick(&mut self, tick: Event) {
        self.detect_pause();
        let cycle = self.driver.failover().map(Failover::cycle);
        self.handle_event(tick);
        self.handle_event(Event::Observed(inputs::health_sample(
            &self.node, &self.solo,
        )));
        self.report_replication();
        self.publish_status();
        // These copy or visit an entry for every member, so they are not done on every tick.
        if cycle != self.driver.failover().map(Failover::cycle) {
            self.log_promise();
            self.publish_peers();
        }
    }

    /// Before a failover, a voter must wait until the lease that it granted has expired (`next_fence_at`). Schedules an
    /// extra tick if that happens before the next regular one.
    fn schedule_lease_tick(&self, ctx: &mut Context<Self>) {
        let lease_expires_at = self.driver.failover().and_then(Failover::next_fence_at);
        let remaining = lease_expires_at.and_then(|at| at.checked_sub(self.node.uptime_ms()));
        let remaining = remaining.map(Duration::from_millis);
        if let Some(remaining) = remaining.filter(|remaining| *remaining < TICK) {
            ctx.run_later(remaining, |me, _| me.tick(Event::Tick));
        }
    }

    /// Refreshes the data state as soon as this replica reaches `offset`, where the primary has paused for a switchover.
    fn refresh_at_offset(&self, offset: u64, ctx: &mut Context<Self>) {
        let node = self.node.clone();
        let caught_up = poll_fn(move |task| {
            match offset == 0 || node.journal.has_more(offset - 1, task.waker()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // The primary aborts the switchover after this time.
        let timeout = Duration::from_millis(failover::SWITCHOVER_TIMEOUT_MS);
        let caught_up = tokio::time::timeout(timeout, caught_up).into_actor(self);
        ctx.spawn(caught_up.map(|_, me, _| me.handle_event(DetectorInput::DataChanged)));
    }
}

impl Actor for FailureDetectorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
    }
}
