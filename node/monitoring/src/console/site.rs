//! The pairing with another site. The role comes from the Raft log, and each primary reports its link.

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{SiteRole, SwitchStage};
use almandine_engine::report::NodeReport;
use almandine_engine::report::site::SiteLink;
use serde::{Deserialize, Serialize};

use super::NodeStatus;
use super::assessment::{Problem, slots};
use super::status::truncated;
use super::summary::TEXT_MAX;
use crate::health::other_site;

/// A standby that is further behind is reported, as in `almandine status`.
const LAG_MAX_MS: u64 = 10_000;

const CHECK_LOAD: &str = "Check the bandwidth between the sites, and the standby's CPU and disks.";
const CHECK_PEER: &str = "Check that site, the network and the standby-* parameters.";
const PROMOTE: &str = "Check the network and the standby-* parameters. If that site is lost, run almandine standby promote.";
const REFUSED: &str = "To keep this data, run almandine standby promote. To replace it, repeat almandine standby follow.";
const ADD_NODES: &str = "Start spare nodes at the standby.";
const WAIT: &str = "Wait for the sync before you switch or promote.";

/// The `deployment.site` object of `/status.json`.
#[derive(Serialize)]
pub(super) struct SiteStatus {
    role: SiteRole,
    epoch: u64,
    peer: String,
    peer_kind: &'static str,
    is_peer_reachable: bool,
    /// `None` at the active site.
    synced_slots: Option<usize>,
    switch: &'static str,
    switch_problem: Option<String>,
}

/// A primary's link to its counterpart.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LinkSummary {
    /// The name of a [`SiteLink`], as text so that a later release can add states.
    state: String,
    problem: Option<String>,
    lag_ms: Option<u64>,
}

impl SiteStatus {
    pub(super) fn of(report: &NodeReport) -> Option<SiteStatus> {
        let site = report.replication.site.as_ref()?;
        let peer = site.peer.as_ref()?;
        Some(SiteStatus {
            role: site.role,
            epoch: site.epoch,
            peer: peer.address.clone(),
            peer_kind: peer.kind,
            is_peer_reachable: peer.silence_ms.is_some() && peer.error.is_none(),
            synced_slots: peer.synced_slots,
            switch: peer.switch.stage.name(),
            switch_problem: match &peer.switch.stage {
                SwitchStage::Aborted(reason) => Some(reason.clone()),
                _ => peer.switch_obstacle.clone(),
            },
        })
    }
}

impl LinkSummary {
    pub(super) fn of(report: &NodeReport) -> Option<LinkSummary> {
        let peer = other_site(report)?;
        Some(LinkSummary {
            state: peer.link?.name().to_owned(),
            problem: peer
                .link_problem
                .clone()
                .map(|text| truncated(text, TEXT_MAX)),
            lag_ms: peer.lag_ms,
        })
    }
}

/// Returns what keeps the standby from being a current copy.
pub(super) fn problems(report: &NodeReport, nodes: &[NodeStatus]) -> Vec<Problem> {
    let Some(peer) = other_site(report) else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    if let Some(error) = &peer.error {
        let remedy = match peer.synced_slots {
            Some(SLOTS) => PROMOTE,
            _ => CHECK_PEER,
        };
        problems.push(Problem::degraded(
            format!("The other site is unreachable: {error}"),
            remedy,
        ));
    }
    problems.extend(
        nodes
            .iter()
            .filter_map(|node| link_problem(node, peer.error.is_none())),
    );
    if peer.unpaired_shards > 0 {
        let text = format!(
            "The standby has no nodes for {} of the active site's shards",
            peer.unpaired_shards
        );
        problems.push(Problem::degraded(text, ADD_NODES));
    }
    if let Some(synced) = peer.synced_slots.filter(|&synced| synced < SLOTS) {
        let missing = match report.server.is_cluster {
            true => slots((SLOTS - synced) as u64),
            false => "the data".to_owned(),
        };
        problems.push(Problem::degraded(
            format!("The standby has no complete copy of {missing}"),
            WAIT,
        ));
    }
    problems
}

fn link_problem(node: &NodeStatus, is_peer_reachable: bool) -> Option<Problem> {
    let link = node.summary.as_ref()?.site_link.as_ref()?;
    let is = |state: SiteLink| link.state == state.name();
    let (state, remedy) = if is(SiteLink::Refused) {
        (link.state.clone(), REFUSED)
    } else if !is_peer_reachable {
        return None;
    } else if is(SiteLink::Down) {
        (link.state.clone(), CHECK_PEER)
    } else if is(SiteLink::Syncing) {
        (link.state.clone(), WAIT)
    } else {
        // Every slot migration holds a link for a moment, so a hold counts only through its lag.
        let lag_ms = link.lag_ms.filter(|&lag_ms| lag_ms > LAG_MAX_MS)?;
        (format!("{} s behind", lag_ms / 1000), CHECK_LOAD)
    };
    let mut text = format!("The site link of {} is {state}", node.member.address);
    text.extend(link.problem.iter().map(|cause| format!(": {cause}")));
    Some(Problem::degraded(text, remedy))
}
