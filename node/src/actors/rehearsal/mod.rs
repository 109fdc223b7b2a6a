//! Tries what a failover would need. Links that are up prove only that yesterday's credentials and addresses worked.
//!
//! `NodeActor` starts `RehearsalActor` on the control thread. It owns the schedule, publishes the defects in `Node`, samples
//! the lag, and accepts `Rehearse`. If it stops, the process exits.

mod acl_file;
mod addresses;
mod directory;
mod peers;
mod site;
mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext, Context, Handler, Message, WrapFuture};
use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_engine::node::Node;
use almandine_engine::node::rehearsals::Outcome;
use almandine_health::defect::{Defect, DefectKind};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::acl_file::AclFile;
use self::directory::Directories;
use self::peers::Peers;
use self::site::OtherSite;
use super::exit_guard::ExitGuard;
use super::handshake::Handshakes;

const INTERVAL: Duration = Duration::from_secs(15);
/// The interval while there is a defect or the sites cannot be compared, so that a repair shows soon.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Bounds the work that HEALTH REHEARSE can cause.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The time for each check. It allows for one lost SYN.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// The interval at which the node checks whether a new role calls for a rehearsal.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Writes, users and libraries take a moment to reach another node, so a new difference counts only if it lasts this long.
const TRANSIT_TIME: Duration = Duration::from_millis(1500);
/// The resolution of a replica's lag.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
const NO_REPLY: &str = "there is no reply";
/// A shorter defect is part of a restart, or of a change that is made node by node.
const LOG_DELAY: Duration = Duration::from_secs(30);

pub(super) struct RehearsalActor {
    node: Arc<Node>,
    handshakes: Handshakes,
    requested: Arc<Notify>,
    _exit_guard: ExitGuard,
}

/// Starts a rehearsal as soon as the current one has ended.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Rehearse;

impl RehearsalActor {
    pub(super) fn new(node: Arc<Node>, handshakes: Handshakes, exit_guard: ExitGuard) -> Self {
        RehearsalActor {
            node,
            handshakes,
            requested: Arc::default(),
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for RehearsalActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let rehearsals = run(
            self.node.clone(),
            self.handshakes.clone(),
            self.requested.clone(),
        );
        ctx.spawn(rehearsals.into_actor(self));
        ctx.run_interval(LAG_INTERVAL, |me, _| {
            me.node.measure_lag();
        });
    }
}

impl Handler<Rehearse> for RehearsalActor {
    type Result = ();

    fn handle(&mut self, _: Rehearse, _: &mut Context<Self>) {
        self.requested.notify_one();
    }
}

async fn run(node: Arc<Node>, handshakes: Handshakes, requested: Arc<Notify>) {
    let (mut directories, mut log) = (Directories::default(), DefectLog::default());
    let (mut acl_file, mut comparisons) = (AclFile::default(), Comparisons::default());
    loop {
        let number = node.rehearsals.start();
        let directory = directories.check(&node, number).await;
        let mut outcome = comparisons.run(&node, &handshakes, number).await;
        if may_be_in_transit(&outcome) && !may_be_in_transit(&node.rehearsals.latest()) {
            sleep(TRANSIT_TIME).await;
            outcome = comparisons.run(&node, &handshakes, number).await;
        }
        outcome.defects.splice(..0, directory);
        outcome.defects.extend(acl_file.check(&node).await);
        log.update(&outcome.defects);
        node.rehearsals.finish(outcome);
        sleep(INTERVAL_MIN).await;
        wait_until_due(&node, &comparisons, &requested).await;
    }
}

/// Returns when a rehearsal is requested, the interval has passed, or a change calls for a new comparison.
async fn wait_until_due(node: &Node, comparisons: &Comparisons, requested: &Notify) {
    let began = Instant::now();
    loop {
        let request = timeout(POLL_INTERVAL, requested.notified()).await;
        if request.is_ok() {
            return;
        }
        if node.debug_flags.cron_is_off.load(Ordering::Relaxed) {
            continue;
        }
        if began.elapsed() >= interval(node) || comparisons.are_due(node) {
            return;
        }
    }
}

fn interval(node: &Node) -> Duration {
    if node.rehearsals.latest().defects.is_empty() && !site::awaits_comparison(node) {
        INTERVAL
    } else {
        RETRY_INTERVAL
    }
}

/// The checks that involve other nodes.
#[derive(Default)]
struct Comparisons {
    peers: Peers,
    other_site: OtherSite,
    /// The parameters at the start of the last comparison.
    params: Option<Arc<Params>>,
}

impl Comparisons {
    fn are_due(&self, node: &Node) -> bool {
        node.awaits_comparison() || self.other_site.is_due(node) || self.may_be_unfit(node)
    }

    /// Whether this replica has a new primary or new parameters. A failover could promote it before the next interval.
    fn may_be_unfit(&self, node: &Node) -> bool {
        let primary = node
            .cluster
            .as_ref()
            .and_then(|it| it.cluster_view().primary());
        let has_changed = primary != self.peers.compared_with
            || self
                .params
                .as_ref()
                .is_some_and(|it| node.params_changed(it));
        primary.is_some()
            && has_changed
            && node.replication.is_linked()
            && node.rehearsals.latest().defects.is_empty()
    }

    async fn run(&mut self, node: &Arc<Node>, handshakes: &Handshakes, number: u64) -> Outcome {
        let mut outcome = Outcome {
            number,
            ..Outcome::default()
        };
        let is_requested = node.rehearsals.is_requested(number);
        if node.cluster.is_none() {
            // Only an operator promotes a standalone replica, and its primary may be any server.
            if is_requested || !node.rehearsals.latest().defects.is_empty() {
                outcome.defects = peers::check_standalone(node, handshakes).await;
            }
            return outcome;
        }
        // No peer is connected yet.
        if number == 1 {
            return outcome;
        }
        self.params = Some(node.params());
        let (members, address, site) = tokio::join!(
            self.peers.check(node, handshakes, is_requested),
            addresses::check(node, handshakes),
            self.other_site.check(node, handshakes, is_requested)
        );
        let site = site.unwrap_or_default();
        Outcome {
            number,
            defects: Vec::from_iter(members.into_iter().chain(address).chain(site.defects)),
            compared_with: self.peers.compared_with,
            primary: self.peers.last_report().cloned(),
            has_compared_sites: site.is_compared,
            link_error: site.link_error,
            fence_obstacle: site.fence_obstacle,
        }
    }
}

fn may_be_in_transit(outcome: &Outcome) -> bool {
    use DefectKind::{Clock, Functions, Limits, Standby, Users};
    let mut kinds = outcome.defects.iter().map(|it| it.kind);
    kinds.any(|it| matches!(it, Clock | Functions | Limits | Standby | Users))
}

/// When each defect was first found, or `None` once it has been logged.
#[derive(Default)]
struct DefectLog(BTreeMap<(DefectKind, Option<NodeId>), Option<Instant>>);

impl DefectLog {
    fn update(&mut self, defects: &[Defect]) {
        let mut before = std::mem::take(&mut self.0);
        // The failure detector logs unreachable peers.
        for defect in defects.iter().filter(|it| it.kind != DefectKind::Bus) {
            let key = (defect.kind, defect.peer);
            if self.0.contains_key(&key) {
                continue;
            }
            let mut since = before.remove(&key).unwrap_or(Some(Instant::now()));
            let is_due = |it: &mut Instant| {
                it.elapsed() >= LOG_DELAY || defect.kind == DefectKind::Directory
            };
            if since.take_if(is_due).is_some() {
                warn!(
                    defect = defect.text,
                    remedy = defect.kind.remedy(),
                    "This node has a defect"
                );
            }
            self.0.insert(key, since);
        }
        for ((kind, _), _) in before.into_iter().filter(|(_, since)| since.is_none()) {
            info!(kind = kind.name(), "A defect of this node is repaired");
        }
    }
}
