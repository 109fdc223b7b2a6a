//! Heartbeats, leases and failover.
//!
//! `ConfigActor` starts `FailureDetectorActor` on the config thread, which runs no commands, so a slow command does not
//! look like a failure. The actor owns the [`Failover`] state machine and the dataset's provenance (where it came
//! from), and supplies the time. It accepts the messages in `messages.rs` and `WritesPaused`, and reports decisions to
//! `ConfigActor`, which carries them out. If it stops, the process exits.
//!
//! ```text
//!   ConfigActor ── Reconfigured, PeerMessage, LinkChanged, ... ───────▶ Failover ── DetectorReport ──▶ ConfigActor
//!   replication ── state of the dataset ──▶                                ├── PauseWrites, ResumeWrites ──▶ ShardActor
//!                                                                          └── lease ──▶ Cluster, read by the command thread
//!   NodeActor ── PrepareShutdown ──▶ ConfigActor ──▶ Failover ── ShutdownReady ──▶ NodeActor
//! ```

mod handlers;
mod inputs;
mod log;
pub mod messages;
mod mismatch;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, Recipient, WrapFuture};
use almandine_cluster::dataset::{Activity, Dataset, Observation, Provenance};
use almandine_cluster::failover::{
    self, Authority, DataState, Effect, Event, Failover, LogView, Now, ReplicationProgress,
    ShutdownOutcome,
};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Shard, Topology};
use almandine_engine::cluster::announced;

use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::{LinkState, Upstream};
use tracing::{debug, info};

use self::messages::{DetectorReport, ShutdownReady, Tick};
use super::exit_guard::ExitGuard;
use super::shard::messages::PauseWrites;
use crate::actors::reply_gate::ReplyGates;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;
/// The interval between ticks.
const TICK: Duration = Duration::from_millis(25);

/// The failure detector's address. Set once it starts, and only in a cluster or replication group.
pub type DetectorAddress = Arc<OnceLock<Addr<FailureDetectorActor>>>;

/// Drives the failover state machine.
pub struct FailureDetectorActor {
    node: Arc<Node>,
    gates: Arc<ReplyGates>,
    config: Recipient<DetectorReport>,
    /// Set when the actor starts.
    me: Option<Addr<Self>>,
    failover: Option<Failover>,
    myself: Option<NodeId>,
    log_view: Option<LogView>,
    data_state: Option<DataState>,
    provenance_tracker: Dataset,
    /// Nodes whose process has exited and that have not connected since.
    exited: BTreeSet<NodeId>,
    authority: Authority,
    /// The shutdown attempt that is waiting for a handover, and the actor to notify.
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
            node,
            gates,
            config,
            me: None,
            failover: None,
            myself: None,
            log_view: None,
            data_state: None,
            provenance_tracker: Dataset::new(Provenance::Unsynced),
            exited: BTreeSet::new(),
            authority: Authority::Denied(almandine_cluster::failover::Reason::NotPrimary),
            pending_shutdown: None,
            _exit_guard: exit_guard,
        }
    }

    fn now(&self) -> Now {
        Now {
            ms: self.node.uptime_ms(),
            unix_ms: u64::try_from(now_ms()).unwrap_or(0),
        }
    }

    fn handle_event(&mut self, event: Event) {
        let now = self.now();
        let Some(failover) = &mut self.failover else {
            return;
        };
        let changes_link = matches!(event, Event::LinkUp { .. } | Event::LinkLost { .. });
        let effects = failover.handle(now, event);
        if changes_link {
            self.publish_peers();
        }
        for effect in effects {
            self.carry_out(effect, now);
        }
    }

    fn carry_out(&mut self, effect: Effect, now: Now) {
        match effect {
            Effect::Send { to, message } => self
                .config
                .do_send(DetectorReport::SendToPeer { to, message }),
            Effect::Verdicts(verdicts) => {
                for (node, verdict) in &verdicts {
                    log::verdict(self.node.label(*node), *verdict);
                }
                self.publish_peers();
                self.publish_status();
                self.config.do_send(DetectorReport::VerdictsChanged);
            }
            Effect::Authority(authority) => self.publish_lease(authority),
            Effect::AbandonPendingWrites => {
                self.node.journal.end_ack_epoch();
                self.gates.notify();
            }
            Effect::AwaitReplicas(replicas) => self.await_replicas(replicas),
            Effect::Lagging(replicas) => {
                if let Some(cluster) = &self.node.cluster {
                    cluster.observations().lagging = replicas;
                }
                self.config.do_send(DetectorReport::VerdictsChanged);
            }
            Effect::Propose(change) => self.config.do_send(DetectorReport::Propose(change)),
            Effect::Remove(node) => self.config.do_send(DetectorReport::Remove(node)),
            Effect::Step(step) => log::failover_step(&self.node, step),
            Effect::FailoverCompleted {
                shard,
                last_failover,
            } => {
                if let Some(cluster) = &self.node.cluster {
                    let started_ms = self.node.started_ms;
                    let mut observations = cluster.observations();
                    observations.record_failover(shard, last_failover, started_ms);
                }
            }
            Effect::PauseWrites { round, until_ms } => {
                let remaining = i64::try_from(until_ms.saturating_sub(now.ms)).unwrap_or(i64::MAX);
                let until_ms = now_ms().saturating_add(remaining);
                if let Some(me) = &self.me {
                    let reply_to = me.clone().recipient();
                    self.config
                        .do_send(DetectorReport::PauseWrites(PauseWrites {
                            round,
                            until_ms,
                            reply_to,
                        }));
                }
            }
            Effect::ResumeWrites => self.config.do_send(DetectorReport::ResumeWrites),
            Effect::ShutdownReady(outcome) => self.notify_shutdown_ready(outcome),
            Effect::Reply { client, outcome } => {
                self.config
                    .do_send(DetectorReport::HandoverDone { client, outcome });
            }
            Effect::Force {
                client,
                is_takeover,
                is_in_sync,
            } => self.config.do_send(DetectorReport::ForceFailover {
                client,
                is_takeover,
                is_in_sync,
            }),
            Effect::PrimaryDrained(node) => self.config.do_send(DetectorReport::Drained(node)),
            Effect::AcceptData => self.config.do_send(DetectorReport::AcceptData),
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
            self.config.do_send(DetectorReport::VerdictsChanged);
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
        if self.is_primary() {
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

    fn publish_peers(&self) {
        if let (Some(failover), Some(cluster)) = (&self.failover, &self.node.cluster) {
            cluster.observations().peers = failover.peers();
        }
    }

    fn publish_status(&self) {
        let (Some(failover), Some(cluster)) = (&self.failover, &self.node.cluster) else {
            return;
        };
        let has_quorum = failover.reaches_quorum();
        let mut observations = cluster.observations();

        observations.availability = failover.availability();
        observations.switchover_state = failover.handover_state();
        if std::mem::replace(&mut observations.has_quorum, has_quorum) != has_quorum {
            self.config.do_send(DetectorReport::VerdictsChanged);
        }
    }

    fn tick(&mut self, tick: Tick) {
        let round = self.failover.as_ref().map(Failover::round);
        self.refresh_data_state();
        self.handle_event(match tick {
            Tick::Regular => Event::Tick,
            Tick::LastOfRound => Event::LastTickOfRound,
        });
        self.handle_event(Event::Observed(inputs::health_sample(&self.node)));
        self.report_replication();
        self.publish_status();
        // This copies an entry for every member, so it is not done on every tick.
        if round != self.failover.as_ref().map(Failover::round) {
            self.publish_peers();
        }
    }

    /// Before a failover, a voter must wait until the lease that it granted has expired (`next_fence_at`). Schedules an
    /// extra tick if that happens before the next regular one.
    fn schedule_lease_tick(&self, ctx: &mut Context<Self>) {
        let lease_expires_at = self.failover.as_ref().and_then(Failover::next_fence_at);
        let remaining = lease_expires_at.and_then(|at| at.checked_sub(self.node.uptime_ms()));
        let remaining = remaining.map(Duration::from_millis);
        if let Some(remaining) = remaining.filter(|remaining| *remaining < TICK) {
            ctx.run_later(remaining, |me, _| me.tick(Tick::Regular));
        }
    }

    /// Refreshes the data state as soon as this replica reaches `offset`, where the primary has paused for a handover.
    fn refresh_at_offset(&self, offset: u64, ctx: &mut Context<Self>) {
        let node = self.node.clone();
        let caught_up = poll_fn(move |task| {
            match offset == 0 || node.journal.has_more(offset - 1, task.waker()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // The primary aborts the handover after this time.
        let timeout = Duration::from_millis(failover::HANDOVER_TIMEOUT_MS);
        let caught_up = tokio::time::timeout(timeout, caught_up).into_actor(self);
        ctx.spawn(caught_up.map(|_, me, _| me.refresh_data_state()));
    }

    fn is_primary(&self) -> bool {
        let log_view = self.log_view.as_ref().zip(self.myself);
        log_view.is_some_and(|(log_view, myself)| log_view.topology.is_primary(myself))
    }

    /// Returns this node's shard and the topology that contains it.
    fn own_shard(&self) -> Option<(&Shard, &Topology)> {
        let topology = &self.log_view.as_ref()?.topology;
        let shard = topology.member(self.myself?)?.shard;
        Some((topology.shards().get(&shard)?, topology))
    }

    /// Returns whether `upstream` is the primary named in the Raft log. The link to the previous primary may briefly
    /// remain up.
    fn is_current_primary(&self, upstream: &Upstream) -> bool {
        let own_shard = self.own_shard();
        let primary = own_shard.and_then(|(shard, topology)| topology.member(shard.primary));
        let over_tls = self.node.params().tls_replication;
        primary.is_some_and(|primary| {
            let address = &primary.address;
            address.port_for(over_tls) == upstream.port
                && address.ip.is_some_and(|ip| ip.to_string() == upstream.host)
        })
    }

    /// Reports the state of the dataset to the state machine, once it is loaded.
    fn refresh_data_state(&mut self) {
        let (node, replication) = (&self.node, &self.node.replication);
        let (Some(cluster), Some(log_view), Some(myself)) =
            (&node.cluster, &self.log_view, self.myself)
        else {
            return;
        };
        let Some(contents) = mismatch::contents(cluster, replication) else {
            return;
        };
        let is_linked = replication.upstream().as_ref().is_some_and(|upstream| {
            upstream.state == LinkState::Connected && self.is_current_primary(upstream)
        });
        let has_external_primary = self
            .own_shard()
            .is_some_and(|(shard, _)| shard.external_primary.is_some());
        let is_primary = self.is_primary() && (!replication.is_replica() || has_external_primary);
        let params = node.params();
        let observation = Observation {
            contents,
            activity: match is_linked {
                true => Activity::Replicating,
                false if is_primary && cluster.may_act_as_primary(node.uptime_ms()) => {
                    Activity::Serving
                }
                false => Activity::Idle,
            },
            history: &node.journal.history(),
            offset: node.journal.offset(),
            priority: announced::priority(&params),
        };
        let (data_state, lineage) =
            self.provenance_tracker
                .observe(myself, &log_view.topology, observation);
        if let Some(lineage) = lineage {
            self.config.do_send(DetectorReport::Synced(lineage));
        }
        if self.data_state != Some(data_state) {
            self.data_state = Some(data_state);
            self.handle_event(Event::DataChanged(data_state));
        }
    }
}

impl Actor for FailureDetectorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        self.me = Some(ctx.address());
    }
}
