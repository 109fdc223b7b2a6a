//! Opens a new connection to the other site, and checks that the standby could take over.

use std::io;
use std::time::Duration;

use almandine_cluster::topology::{ExternalPrimary, SettingKind, Site};
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_health::defect::{Defect, DefectKind};
use almandine_health::{Capabilities, Relation, count, shortfalls, shortfalls_without_report};
use almandine_protocol::Value;
use almandine_resources::moment::now_ms;
use tokio::time::{Instant, sleep, timeout};

use super::{NO_REPLY, TIMEOUT, source};
use crate::actors::handshake::Handshakes;
use crate::actors::site_link::{self, Client, accept};

/// How long the other site may take for a rehearsal that this node has requested. After that, its previous one counts.
const REHEARSAL_WAIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct OtherSite {
    /// What the active site last needed in a site epoch. A promotion is judged by it after that site is lost.
    active: Option<((u64, u64), Capabilities)>,
    /// The site epoch in which the other site was last asked.
    asked_in: Option<(u64, u64)>,
}

#[derive(Default)]
pub(super) struct SiteOutcome {
    pub(super) defects: Vec<Defect>,
    pub(super) link_error: Option<String>,
    pub(super) fence_obstacle: Option<String>,
    /// See `Outcome::has_compared_sites`.
    pub(super) is_compared: bool,
}

/// What the primary of the counterpart has reported.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) capabilities: Option<Capabilities>,
    pub(super) fence_obstacle: Option<String>,
}

/// Identifies a site epoch across pairings.
fn epoch_of(site: &Site) -> (u64, u64) {
    (site.paired_ms, site.epoch)
}

/// Returns the primary of the counterpart.
fn counterpart(view: &ClusterView) -> Option<(&Site, &ExternalPrimary)> {
    let site = view.topology.site()?;
    Some((site, &site.counterpart(view.shard_id()?).first()?.address))
}

/// Whether this primary has a counterpart with which the last rehearsal could not compare it.
pub(super) fn awaits_comparison(node: &Node) -> bool {
    node.cluster.as_ref().is_some_and(|cluster| {
        let view = cluster.cluster_view();
        view.topology.is_primary(view.myself)
            && counterpart(&view).is_some()
            && !node.rehearsals.latest().has_compared_sites
    })
}

impl OtherSite {
    /// Whether the sites have been paired or have changed roles since the last check.
    pub(super) fn is_due(&self, node: &Node) -> bool {
        node.cluster.as_ref().is_some_and(|cluster| {
            let view = cluster.cluster_view();
            counterpart(&view).is_some_and(|(site, _)| Some(epoch_of(site)) != self.asked_in)
        })
    }

    /// With `is_requested`, the other site rehearses too. It does not pass that request back.
    pub(super) async fn check(
        &mut self,
        node: &Node,
        handshakes: &Handshakes,
        is_requested: bool,
    ) -> Option<SiteOutcome> {
        let cluster = node.cluster.as_ref()?;
        let view = cluster.cluster_view();
        let (site, peer) = counterpart(&view)?;
        let epoch = *self.asked_in.insert(epoch_of(site));
        let mut outcome = SiteOutcome::default();
        let mut answer = None;
        // A site that does not answer the polls is reported already, and would only delay the rehearsal.
        if cluster.site.get().error.is_none() {
            let asked = timeout(TIMEOUT, ask(node, handshakes, (site, peer), is_requested)).await;
            match asked.unwrap_or_else(|_| Err(io::Error::other(NO_REPLY))) {
                Ok(it) => answer = Some(it),
                Err(error) => {
                    let text = format!("cannot open a new connection to {peer}: {error}");
                    outcome.defects.push(Defect::new(DefectKind::Site, text));
                    outcome.link_error = Some(error.to_string());
                }
            }
        }
        self.active.take_if(|(known, _)| *known != epoch);
        let theirs = answer.as_ref().and_then(|it| it.capabilities.as_ref());
        if let Some(theirs) = theirs.filter(|_| site.is_standby()) {
            self.active = Some((epoch, theirs.clone()));
            if !site.peer.is_foreign() {
                outcome.defects.extend(stranded_clients(node, theirs));
            }
        }
        if !view.topology.is_primary(view.myself) {
            return Some(outcome);
        }
        outcome.fence_obstacle = answer.as_ref().and_then(|it| it.fence_obstacle.clone());
        if let Some(error) = theirs.and_then(|it| it.link_error.as_ref()) {
            let text = format!("cannot be reached from the other site: {error}");
            outcome.defects.push(Defect::new(DefectKind::Site, text));
        }
        let own = node.site_capabilities(site);
        outcome.is_compared =
            answer.is_some() && !own.lacks_data && theirs.is_none_or(|it| !it.lacks_data);
        if site.is_standby() {
            let found = match theirs.cloned().or_else(|| self.last_report(&view, &own)) {
                Some(active) => shortfalls(&active, &own, Relation::Standby),
                None => shortfalls_without_report(&own),
            };
            let as_standby = |it: Defect| Defect::new(DefectKind::Standby, it.text);
            outcome.defects.extend(found.into_iter().map(as_standby));
        } else if let Some(theirs) = theirs {
            outcome.defects.extend(judge_standby(&own, theirs, peer));
        }
        Some(outcome)
    }

    /// Returns what a silent active site needs, if it has ever reported that.
    fn last_report(&self, view: &ClusterView, own: &Capabilities) -> Option<Capabilities> {
        let (_, last) = self.active.as_ref()?;
        let mut active = last.clone().with_definitions_of(own);
        // The copy of a cluster-wide user may be more recent than the report.
        let settings = view.topology.settings();
        (active.users).retain(|it| {
            settings
                .get(&SettingKind::User.key(it.name.as_bytes()))
                .is_none()
        });
        Some(active)
    }
}

/// Counts only while the endpoint has clients, so that it can be turned on at the standby first.
fn stranded_clients(node: &Node, active: &Capabilities) -> Option<Defect> {
    let text =
        "cannot serve the clients of its endpoint because the active site has no endpoint-port";
    (node.clients.entry_count() > 0 && active.forwarded_clients.is_none())
        .then(|| Defect::new(DefectKind::Endpoint, text))
}

fn judge_standby(own: &Capabilities, standby: &Capabilities, at: &ExternalPrimary) -> Vec<Defect> {
    let describe = |kind, text| Defect::new(kind, format!("reports that the standby {at} {text}"));
    let found = shortfalls(own, standby, Relation::Standby);
    let lacks_space = found.iter().any(|it| it.kind == DefectKind::Disk);
    let texts = found.into_iter().map(|it| it.text);
    let texts = texts.chain(standby.impairments.clone());
    let mut defects = Vec::from_iter(texts.map(|it| describe(DefectKind::Standby, it)));
    let (up, wanted) = standby.replicas;
    if up < wanted {
        let text = format!("has only {up} of {} up", count(wanted.into(), "replica"));
        defects.push(describe(DefectKind::Reserves, text));
    }
    let disk = standby.disk.filter(|it| it.shortfall > 0 && !lacks_space);
    defects.extend(disk.map(|it| describe(DefectKind::Reserves, it.describe())));
    defects
}

async fn ask(
    node: &Node,
    handshakes: &Handshakes,
    (site, peer): (&Site, &ExternalPrimary),
    is_requested: bool,
) -> io::Result<Answer> {
    let params = node.params();
    let mut client = Client::open(node, handshakes, peer, &site_link::login(&params)).await?;
    if site.peer.is_foreign() {
        return source::ask(&mut client, node, site).await;
    }
    let mut wanted = 0;
    if is_requested
        && let [Value::Integer(number)] = client
            .pipeline([&[b"CLUSTER", b"SITELINK", b"REHEARSE"]])
            .await?
    {
        wanted = number.unsigned_abs();
    }
    let deadline = Instant::now() + REHEARSAL_WAIT;
    loop {
        let [reply] = client
            .pipeline([&[b"CLUSTER", b"SITELINK", b"CAPABILITIES"]])
            .await?;
        let theirs = accept(reply)?
            .bytes()
            .and_then(|it| Capabilities::decode(it, now_ms()));
        let theirs = theirs.ok_or_else(|| io::Error::other("its reply is not understood"))?;
        if theirs.rehearsal >= wanted || Instant::now() >= deadline {
            return Ok(Answer {
                capabilities: Some(theirs),
                fence_obstacle: None,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
