//! Heartbeats, leases and failover.
//!
//! `ConfigActor` starts `FailureDetectorActor` on the config thread, which runs no commands, so a slow command does not
//! look like a failure. The actor owns the [`Failover`] state machine and the dataset's provenance, and supplies the
//! time. It accepts the messages in `messages.rs` and `WritesPaused`, and reports decisions to `ConfigActor`, which
//! carries them out. If it stops, the process exits.
//!
//! ```text
//!   ConfigActor ── Reconfigured, PeerMessage, LinkChanged, HandOver ──▶ Failover ── DetectorReport ──▶ ConfigActor
//!   replication ── state of the dataset ──▶                                ├── PauseWrites, ResumeWrites ──▶ ShardActor
//!                                                                          └── lease ──▶ Cluster, read by the shards
//!   NodeActor ── PrepareShutdown ──▶ ConfigActor ──▶ Failover ── ShutdownReady ──▶ NodeActor
//! ```

mod inputs;
pub mod messages;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, Handler, Recipient, WrapFuture};
use almandine_cluster::dataset::{Activity, Dataset, Observation, Provenance};
use almandine_cluster::failover::{
    self, Authority, Departed, Effect, Event, Failover, LogView, Message, Now, Own, Position,
    Stage, Step, Stream,
};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Shard, Topology};
use almandine_cluster::view::Verdict;
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::{LinkState, Upstream};
use tracing::{info, warn};

use self::messages::{
    Abort, Configure, DataChanged, Depart, DetectorReport, Forced, HandOver, HasDeparted, Heard,
    Linked, ProcessEnded, ProcessReplaced, Reconfigured, Tick,
};
use super::exit_guard::ExitGuard;
use super::shard::messages::PauseWrites;
use crate::actors::gate::Gates;
use crate::actors::shard::messages::WritesPaused;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;
/// The interval between ticks.
const TICK: Duration = Duration::from_millis(25);

/// The failure detector's address. Set once it starts, and only in a cluster or replication group.
pub type DetectorAddress = Arc<OnceLock<Addr<FailureDetectorActor>>>;

/// Drives the failover state machine.
pub struct FailureDetectorActor {
    node: Arc<Node>,
    gates: Arc<Gates>,
    config: Recipient<DetectorReport>,
    /// Set when the actor starts.
    me: Option<Addr<Self>>,
    failover: Option<Failover>,
    myself: Option<NodeId>,
    log_view: Option<LogView>,
    own: Option<Own>,
    dataset: Dataset,
    /// Nodes whose process has exited and that have not connected since.
    exited: BTreeSet<NodeId>,
    authority: Authority,
    /// The shutdown attempt that is waiting for a handover, and the actor to notify.
    departing: Option<(u64, Recipient<HasDeparted>)>,
    _exit_guard: ExitGuard,
}

impl FailureDetectorActor {
    /// Creates a failure detector that reports to `config`.
    pub fn new(
        node: Arc<Node>,
        gates: Arc<Gates>,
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
            own: None,
            dataset: Dataset::new(Provenance::Unsynced),
            exited: BTreeSet::new(),
            authority: Authority::No(almandine_cluster::failover::Reason::NotPrimary),
            departing: None,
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
            self.tell_peers();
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
                    let node = self.node.label(*node);
                    match verdict {
                        Verdict::Reachable => info!(%node, "Node is reachable"),
                        Verdict::Suspected => info!(%node, "Node is unreachable"),
                        Verdict::Failed => info!(%node, "A quorum considers the node failed"),
                    }
                }
                self.tell_peers();
                self.tell_status();
                self.config.do_send(DetectorReport::VerdictsChanged);
            }
            Effect::Authority(authority) => self.tell_authority(authority),
            Effect::GiveUp => {
                self.node.journal.end_ack_epoch();
                self.gates.tell();
            }
            Effect::Await(replicas) => self.await_replicas(replicas),
            Effect::Lagging(replicas) => {
                if let Some(cluster) = &self.node.cluster {
                    cluster.heard().lagging = replicas;
                }
                self.config.do_send(DetectorReport::VerdictsChanged);
            }
            Effect::Propose(change) => self.config.do_send(DetectorReport::Propose(change)),
            Effect::Remove(node) => self.config.do_send(DetectorReport::Remove(node)),
            Effect::Step(step) => log_step(&self.node, step),
            Effect::Succeeded { shard, succession } => {
                if let Some(cluster) = &self.node.cluster {
                    let started_ms = self.node.started_ms;
                    let mut heard = cluster.heard();
                    heard.note_failover(shard, succession, started_ms);
                }
            }
            Effect::PauseWrites { round, until_ms } => {
                let left = i64::try_from(until_ms.saturating_sub(now.ms)).unwrap_or(i64::MAX);
                let until_ms = now_ms().saturating_add(left);
                if let Some(me) = &self.me {
                    let tell = me.clone().recipient();
                    self.config
                        .do_send(DetectorReport::PauseWrites(PauseWrites {
                            round,
                            until_ms,
                            tell,
                        }));
                }
            }
            Effect::ResumeWrites => self.config.do_send(DetectorReport::ResumeWrites),
            Effect::Departed(departed) => self.tell_departed(departed),
            Effect::Answer { client, outcome } => {
                self.config
                    .do_send(DetectorReport::HandedOver { client, outcome });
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
            Effect::AcceptData => self.config.do_send(DetectorReport::AcceptData),
        }
    }

    /// Publishes the lease to the shards immediately, and notifies `ConfigActor` when it is gained or lost.
    fn tell_authority(&mut self, authority: Authority) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_lease(match authority {
                Authority::Until(ms) => ms,
                Authority::No(_) => 0,
            });
        }
        let kind = |authority: Authority| match authority {
            Authority::Until(_) => None,
            Authority::No(reason) => Some(reason),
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
        info!(
            replicas = names.join(" "),
            "Writes are acknowledged when these replicas have them"
        );
        let node = &self.node;
        node.replication.await_replicas(replicas, &node.journal);
        self.gates.tell();
    }

    /// Reports the replicas' progress to the state machine, if this node is a primary.
    fn look_at_stream(&mut self) {
        if self.leads() {
            let node = &self.node;
            // Read the replicas' offsets first, so that none appears to be ahead of the journal.
            let replicas = node.replication.confirmed();
            let offset = node.journal.offset();
            let links = node.replication.replicas();
            let ending = links.iter().filter(|link| link.is_leaving());
            let exited = self.exited.iter().filter(|it| !replicas.contains_key(it));
            let leaving = ending.filter_map(|link| link.node).chain(exited.copied());
            let stream = Stream {
                offset,
                leaving: leaving.collect(),
                has_grace: node.replication.grace.is_active(&node.journal),
                replicas,
            };
            self.handle_event(Event::Streamed(stream));
        }
    }

    fn tell_departed(&mut self, departed: Departed) {
        if let Some((number, tell)) = self.departing.take() {
            tell.do_send(HasDeparted { number, departed });
        }
    }

    fn tell_peers(&self) {
        if let (Some(failover), Some(cluster)) = (&self.failover, &self.node.cluster) {
            cluster.heard().peers = failover.peers();
        }
    }

    fn tell_status(&self) {
        let (Some(failover), Some(cluster)) = (&self.failover, &self.node.cluster) else {
            return;
        };
        let hears_majority = failover.hears_majority();
        let mut heard = cluster.heard();

        heard.availability = failover.availability();
        heard.hand_over_state = failover.hand_over_state();
        if std::mem::replace(&mut heard.hears_majority, hears_majority) != hears_majority {
            self.config.do_send(DetectorReport::VerdictsChanged);
        }
    }

    fn tick(&mut self) {
        let round = self.failover.as_ref().map(Failover::round);
        self.look_at_own();
        self.handle_event(Event::Tick);
        self.handle_event(Event::Observed(inputs::vitals(&self.node)));
        self.look_at_stream();
        self.tell_status();
        // This copies an entry for every member, so it is not done on every tick.
        if round != self.failover.as_ref().map(Failover::round) {
            self.tell_peers();
        }
    }

    /// Schedules an extra tick if a lease that this voter is waiting out expires before the next one.
    fn tick_between(&self, ctx: &mut Context<Self>) {
        let promises_at = self.failover.as_ref().and_then(Failover::promises_at);
        let left = promises_at.and_then(|at| at.checked_sub(self.node.uptime_ms()));
        let left = left.map(Duration::from_millis);
        if let Some(left) = left.filter(|left| *left < TICK) {
            ctx.run_later(left, |me, _| me.tick());
        }
    }

    /// Refreshes the data state as soon as this replica reaches `offset`, where the primary has paused for a handover.
    fn look_when_at(&self, offset: u64, ctx: &mut Context<Self>) {
        let node = self.node.clone();
        let coming = poll_fn(move |task| {
            match offset == 0 || node.journal.has_more(offset - 1, task.waker()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // The primary aborts the handover after this time.
        let patience = Duration::from_millis(failover::HAND_OVER_MS);
        let coming = tokio::time::timeout(patience, coming).into_actor(self);
        ctx.spawn(coming.map(|_, me, _| me.look_at_own()));
    }

    fn leads(&self) -> bool {
        let log_view = self.log_view.as_ref().zip(self.myself);
        log_view.is_some_and(|(log_view, myself)| log_view.topology.leads(myself))
    }

    /// Returns this node's shard and the topology that contains it.
    fn own_shard(&self) -> Option<(&Shard, &Topology)> {
        let topology = &self.log_view.as_ref()?.topology;
        let shard = topology.member(self.myself?)?.shard;
        Some((topology.shards().get(&shard)?, topology))
    }

    /// Returns whether `upstream` is the primary named in the Raft log. The link to the previous primary may briefly
    /// remain up.
    fn names_as_primary(&self, upstream: &Upstream) -> bool {
        let own = self.own_shard();
        let primary = own.and_then(|(shard, topology)| topology.member(shard.primary));
        let over_tls = self.node.params().tls_replication;
        primary.is_some_and(|primary| {
            let address = &primary.address;
            address.port_for(over_tls) == upstream.port
                && address.ip.is_some_and(|ip| ip.to_string() == upstream.host)
        })
    }

    /// Reports the state of the dataset to the state machine, once it is loaded.
    fn look_at_own(&mut self) {
        let (node, replication) = (&self.node, &self.node.replication);
        let (Some(cluster), Some(log_view), Some(myself)) =
            (&node.cluster, &self.log_view, self.myself)
        else {
            return;
        };
        let Some(contents) = cluster.contents(replication) else {
            return;
        };
        let is_linked = replication.upstream().as_ref().is_some_and(|upstream| {
            upstream.state == LinkState::Connected && self.names_as_primary(upstream)
        });
        let has_outside = self
            .own_shard()
            .is_some_and(|(shard, _)| shard.outside.is_some());
        let is_primary = self.leads() && (!replication.is_replica() || has_outside);
        let params = node.params();
        let seen = Observation {
            contents,
            activity: match is_linked {
                true => Activity::Replicating,
                false if is_primary && cluster.may_lead(node.uptime_ms()) => Activity::Serving,
                false => Activity::Idle,
            },
            history: &node.journal.history(),
            offset: node.journal.offset(),
            priority: match params.cluster_replica_no_failover {
                true => 0,
                false => params.replica_priority,
            },
        };
        let (own, lineage) = self.dataset.observe(myself, &log_view.topology, seen);
        if let Some(lineage) = lineage {
            self.config.do_send(DetectorReport::Synced(lineage));
        }
        if self.own != Some(own) {
            self.own = Some(own);
            self.handle_event(Event::Own(own));
        }
    }
}

fn log_step(local: &Node, step: Step) {
    let Step {
        stage,
        shard,
        epoch,
        node,
        reason,
    } = step;
    let (node, shard) = (local.label(node), shard.short());
    match stage {
        Stage::Waiting => warn!(
            %shard, epoch, primary = %node, reason,
            "The shard waits for the node that has its data. If that node is gone for good, run CLUSTER FAILOVER TAKEOVER on the \
             node whose data should be kept"
        ),
        Stage::SteppingDown => {
            warn!(%shard, epoch, successor = %node, reason, "This primary cannot serve; stepping down")
        }
        _ => info!(stage = %stage.name(), %shard, epoch, %node, reason, "Failover"),
    }
}

impl Actor for FailureDetectorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        self.me = Some(ctx.address());
    }
}

impl Handler<Tick> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Context<Self>) {
        self.tick();
        self.tick_between(ctx);
    }
}

impl Handler<Reconfigured> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, reconfigured: Reconfigured, _: &mut Context<Self>) {
        let Reconfigured {
            myself,
            start,
            provenance,
            log_view,
        } = reconfigured;
        if self.myself != Some(myself) {
            self.myself = Some(myself);
            self.own = None;
            self.dataset = Dataset::new(provenance);
            let (settings, now) = (inputs::settings(&self.node.params()), self.now());
            // A node with a new ID has no replicas to wait for.
            self.await_replicas(BTreeSet::new());
            self.failover = Some(Failover::new(myself, start, settings, now));
        }
        self.log_view = Some(log_view.clone());
        // A node that has just been named primary may be discarding its data at this moment.
        self.look_at_own();
        self.handle_event(Event::Changed(log_view));
    }
}

impl Handler<Heard> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, Heard { from, message }: Heard, ctx: &mut Context<Self>) {
        let message = *message;
        if let Message::HandOver(failover::HandOver::Paused { position, .. }) = &message {
            self.look_when_at(position.offset, ctx);
        }
        // A restarted member of this shard compares its offset with the one in the reply.
        let is_sibling = self
            .own_shard()
            .is_some_and(|(shard, _)| shard.primary == from || shard.in_sync.contains(&from));
        let compares =
            is_sibling && matches!(&message, Message::Ping(ping) if ping.claim.is_none());
        if compares || matches!(message, Message::HandOver(_)) {
            // The reply must reflect the current offset and whether the data is being discarded.
            self.look_at_own();
        }
        self.handle_event(Event::Received { from, message });
    }
}

impl Handler<Linked> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, Linked { node, is_up }: Linked, _: &mut Context<Self>) {
        if is_up {
            self.exited.remove(&node);
        }
        self.handle_event(match is_up {
            true => Event::LinkUp { node },
            false => Event::LinkLost { node },
        });
    }
}

impl Handler<ProcessEnded> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, ProcessEnded { node }: ProcessEnded, _: &mut Context<Self>) {
        self.exited.insert(node);
        self.handle_event(Event::ProcessEnded { node });
    }
}

impl Handler<ProcessReplaced> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, ProcessReplaced { node }: ProcessReplaced, _: &mut Context<Self>) {
        self.handle_event(Event::ProcessReplaced { node });
    }
}

impl Handler<DataChanged> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, _: DataChanged, _: &mut Context<Self>) {
        self.look_at_own();
    }
}

impl Handler<HandOver> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, order: HandOver, _: &mut Context<Self>) {
        self.look_at_own();
        let client = order.client;
        self.handle_event(match order.is_forced_if_down {
            true => Event::TakeOver { client },
            false => Event::RequestHandOver { client },
        });
    }
}

impl Handler<Forced> for FailureDetectorActor {
    type Result = ();

    fn handle(
        &mut self,
        Forced {
            client,
            is_takeover,
        }: Forced,
        _: &mut Context<Self>,
    ) {
        self.look_at_own();
        self.handle_event(Event::Forced {
            client,
            is_takeover,
        });
    }
}

impl Handler<Abort> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, Abort { client }: Abort, _: &mut Context<Self>) {
        self.handle_event(Event::Abort { client });
    }
}

impl Handler<Depart> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, order: Depart, _: &mut Context<Self>) {
        match order {
            Depart::Begin {
                number,
                patience_ms,
                tell,
            } => {
                self.departing = Some((number, tell));
                match self.failover {
                    Some(_) => self.handle_event(Event::Depart { patience_ms }),
                    None => self.tell_departed(Departed::Idle),
                }
            }
            Depart::GiveUp => {
                self.departing = None;
                self.handle_event(Event::Stay);
            }
        }
    }
}

impl Handler<WritesPaused> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, WritesPaused { round, offset }: WritesPaused, _: &mut Context<Self>) {
        // The node may have become primary since the last refresh.
        self.look_at_own();
        let term = self.own.map_or(0, |own| own.position.term);
        let position = Position { term, offset };
        self.handle_event(Event::Paused { round, position });
    }
}

impl Handler<Configure> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, _: Configure, _: &mut Context<Self>) {
        self.handle_event(Event::Configure(inputs::settings(&self.node.params())));
    }
}
