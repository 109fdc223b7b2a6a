//! Keeps this deployment in step with the other site.
//!
//! `NodeActor` starts `SiteActor` on the command thread of a member once the data is loaded. It owns the connections that
//! poll the other site, and proposes what the [`Coordinator`] decides. It accepts `PollSite`. If it stops, the process
//! exits.

mod foreign;
mod poller;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, Message, WrapFuture};
use almandine_cluster::planted::Bug;
use almandine_cluster::site::{Coordinator, Local, PollResult, SiteStatus};
use almandine_cluster::topology::{Site, SiteCause, SiteRole, SwitchStage};
use almandine_cluster::view::Verdict;
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::cluster::{Cluster, ClusterView};
use almandine_engine::execution::Engine;
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect;
use almandine_resources::moment::{now_ms, steady_ms};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{info, warn};

use self::poller::Poller;
use super::exit_guard::ExitGuard;
use super::failure_detector::inputs;
use super::handshake::Handshakes;
use super::shard::handle::LocalEngine;

/// The intervals between polls: during a switch or on request, on primaries and the Raft leader, and on other nodes.
const URGENT: Duration = Duration::from_millis(20);
const USUAL: Duration = Duration::from_millis(200);
const RARE: Duration = Duration::from_secs(1);
/// How long writes wait after a restart, unless the other site confirms sooner that it has not been promoted.
const CHECK_MS: i64 = 3000;
/// How long a detached site tries to lift its fence. Any later, the fence may be that of another standby.
const LIFT_TIME: Duration = Duration::from_secs(60);

/// Starts the next poll early. Sent when the view changes, and by whatever waits for a sample.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct PollSite;

pub(super) struct SiteActor {
    node: Arc<Node>,
    handshakes: Handshakes,
    requested: Rc<Notify>,
    _exit_guard: ExitGuard,
}

impl SiteActor {
    pub(super) fn new(node: Arc<Node>, handshakes: Handshakes, exit_guard: ExitGuard) -> Self {
        SiteActor {
            node,
            handshakes,
            requested: Rc::default(),
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for SiteActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let task = run(
            self.node.clone(),
            self.handshakes.clone(),
            self.requested.clone(),
        );
        ctx.spawn(task.into_actor(self));
    }
}

impl Handler<PollSite> for SiteActor {
    type Result = ();

    fn handle(&mut self, _: PollSite, _: &mut Context<Self>) {
        self.requested.notify_one();
    }
}

/// Holds writes for a moment if this is an active site, which may have been replaced.
pub(super) fn pause_if_active(node: &Node) {
    let view = node.cluster.as_ref().map(Cluster::cluster_view);
    if !Bug::UncheckedRestart.is_planted()
        && view.is_some_and(|view| view.topology.site().is_some_and(|site| !site.is_standby()))
    {
        let now_ms = steady_ms();
        node.pause.start(
            Purpose::SiteCheck,
            now_ms + CHECK_MS,
            PauseScope::Writers,
            now_ms,
        );
    }
}

async fn run(node: Arc<Node>, handshakes: Handshakes, requested: Rc<Notify>) {
    let cluster = node.cluster.as_ref().expect("only a member has a site");
    loop {
        let mut pairing = Pairing {
            node: &node,
            cluster,
            engine: LocalEngine::current().expect("the actor runs on the command thread"),
            poller: Poller::new(&node, &handshakes),
            coordinator: Coordinator::default(),
            stage: SwitchStage::Idle,
            fenced_switch: None,
        };
        loop {
            let started = Instant::now();
            let Some(pause) = pairing.step().await else {
                break;
            };
            sleep_until(started + URGENT).await;
            let _: Result<(), _> = timeout_at(started + pause, requested.notified()).await;
        }
        cluster
            .site
            .update(|status| *status = SiteStatus::default());
        pairing.end().await;
        requested.notified().await;
    }
}

/// The state of the actor while there is another site.
struct Pairing<'a> {
    node: &'a Node,
    cluster: &'a Cluster,
    engine: LocalEngine,
    poller: Poller<'a>,
    coordinator: Coordinator,
    /// As last logged.
    stage: SwitchStage,
    /// The number of the latest switch, if one may have fenced a foreign source.
    fenced_switch: Option<u64>,
}

impl Pairing<'_> {
    /// Polls once, and returns the interval until the next poll.
    async fn step(&mut self) -> Option<Duration> {
        let view = self.cluster.cluster_view();
        self.node.record_site_role(view.topology.last_site()?);
        let site = view.topology.site()?;
        self.log_switch(site);
        self.fenced_switch = (site.peer.is_foreign() && site.switch.stage != SwitchStage::Idle)
            .then_some(site.switch.number);
        let is_acting = self.node.is_acting_primary(&view);
        let is_leader = view.voters.leader == Some(view.myself);
        let is_switching = (is_acting || is_leader) && site.switch.is_running();
        if is_switching && is_acting && !site.is_standby() {
            self.node.effects.emit(Effect::RequestAcks);
        }
        let poll = tokio::select! {
            biased;
            never = tend_switch(self.node, self.cluster, &self.engine, &mut self.coordinator), if is_switching => match never {},
            poll = self.poller.poll(&view, site) => poll,
        };
        let epoch = self.poller.ask_epoch(&view, site).await;
        if let Some(change) = epoch.and_then(|epoch| site.yield_to(epoch)) {
            pause_if_active(self.node);
            (self.node).propose(view.topology.site_entry(change, now_ms().unsigned_abs()));
        }
        if is_acting && site.peer.is_foreign() && lacks_slots(&view, &poll) {
            self.node.request_fsync();
        }
        self.decide(&view, site, poll.as_ref().map_err(String::as_str));
        Some(
            if is_switching || self.node.pause.is_active(Purpose::SiteCheck, steady_ms()) {
                URGENT
            } else if is_leader || is_acting {
                USUAL
            } else {
                RARE
            },
        )
    }

    /// Lifts the fence of an aborted switch, which DETACH can overtake. Replicas stay ready to take that over.
    async fn end(mut self) {
        let deadline = Instant::now() + LIFT_TIME;
        while let Some(number) = self.fenced_switch
            && Instant::now() < deadline
        {
            let view = self.cluster.cluster_view();
            let site = view.topology.last_site();
            let detached = site.filter(|site| site.cause == SiteCause::Detach);
            let Some((site, shard)) = detached.zip(view.shard_id()) else {
                return;
            };
            if self.node.is_acting_primary(&view)
                && self
                    .poller
                    .lift_fence(number, site.counterpart(shard))
                    .await
            {
                return;
            }
            sleep(USUAL).await;
        }
    }

    fn decide(&mut self, polled: &ClusterView, site: &Site, poll: Result<&PollResult, &str>) {
        let node = self.node;
        // The engine's own view, because its writes stop when it applies one (S2 in `docs/site-safety.md`).
        let settle = |engine: &mut Engine| {
            engine.seal_for_site_switch();
            (
                engine.is_quiet_for_site_switch(),
                engine.core.cluster_view(),
            )
        };
        let ((is_quiet, Some(view)), _) = self.engine.in_batch(settle) else {
            return;
        };
        let subject = |view: &ClusterView| {
            view.topology
                .site()
                .map(|site| (site.epoch, site.changed_ms, view.counterpart()))
        };
        if subject(&view) != subject(polled) {
            return;
        }
        let report = poll
            .ok()
            .and_then(|poll_result| poll_result.report.as_ref());
        let peer = report.and_then(|report| report.site.as_ref());
        if peer.is_some_and(|peer| peer.epoch > site.epoch && peer.role == SiteRole::Active) {
            pause_if_active(node);
        } else if report.is_some_and(|report| report.is_current)
            && node.pause.is_active(Purpose::SiteCheck, steady_ms())
        {
            node.pause.end(Purpose::SiteCheck);
        }
        match (poll, &self.coordinator.status.error) {
            (Err(reason), None) => warn!(reason, "Cannot reach the other site"),
            (Ok(_), Some(_)) => info!("The other site answers again"),
            _ => {}
        }
        let detector = self.cluster.detector.get();
        let peers = detector
            .peers
            .iter()
            .filter(|(_, peer)| peer.verdict == Verdict::Reachable);
        let local = Local {
            topology: &view.topology,
            myself: view.myself,
            now: inputs::now(node),
            is_leader: view.voters.leader == Some(view.myself),
            is_acting_primary: node.is_acting_primary(&view),
            is_quiet,
            history: &node.journal.history(),
            offset: node.journal.offset() * u64::from(!Bug::EarlyYield.is_planted()),
            stored_offset: node.stored_offset(&view),
            reachable: &peers
                .map(|(&peer, _)| peer)
                .chain([view.myself])
                .collect::<BTreeSet<_>>(),
        };
        for change in self.coordinator.step(&local, poll) {
            node.propose(change);
        }
        self.cluster
            .site
            .update(|status| status.clone_from(&self.coordinator.status));
    }

    fn log_switch(&mut self, site: &Site) {
        if self.stage != site.switch.stage {
            self.stage = site.switch.stage.clone();
            match &self.stage {
                SwitchStage::Idle => {}
                SwitchStage::Aborted(reason) => warn!(reason, "The switch of sites was aborted"),
                stage => info!(stage = stage.name(), "Switching sites"),
            }
        }
    }
}

fn lacks_slots(view: &ClusterView, poll: &Result<PollResult, String>) -> bool {
    let sample = poll
        .as_ref()
        .ok()
        .and_then(|poll_result| poll_result.sample.as_ref());
    let both = sample.zip(view.shard_id());
    both.is_some_and(|(sample, shard)| {
        !sample
            .slots
            .without(&view.topology.complete_slots(shard))
            .is_empty()
    })
}

/// Keeps the end of the stream, and the timeout of a switch, from waiting for a poll to return.
async fn tend_switch(
    node: &Node,
    cluster: &Cluster,
    engine: &LocalEngine,
    coordinator: &mut Coordinator,
) -> Infallible {
    loop {
        for change in coordinator.tick(&cluster.cluster_view().topology, inputs::now(node)) {
            node.propose(change);
        }
        match node.replication.is_replica() {
            true => node.request_fsync(),
            false => drop(engine.in_batch(Engine::seal_for_site_switch)),
        }
        sleep(URGENT).await;
    }
}
