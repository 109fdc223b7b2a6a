//! The pairing with another site. The role comes from the Raft log, and each primary reports its link.

use almandine_cluster::health::{LinkFacts, SiteFacts, SiteLink};
use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{SiteCause, SiteRole, SwitchStage};
use almandine_engine::report::NodeReport;
use serde::{Deserialize, Serialize};

use super::status::truncated;
use super::summary::TEXT_MAX;
use crate::health::other_site;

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

    pub(super) fn facts(&self) -> Option<LinkFacts> {
        Some(LinkFacts {
            state: SiteLink::from_name(&self.state)?,
            problem: self.problem.clone(),
            lag_ms: self.lag_ms,
        })
    }
}

pub(super) fn facts(report: &NodeReport) -> Option<SiteFacts> {
    let site = report.replication.site.as_ref()?;
    let peer = site.peer.as_ref()?;
    Some(SiteFacts {
        is_standby: site.role == SiteRole::Standby,
        is_foreign: !matches!(peer.kind, "almandine" | "unknown"),
        is_promoted: site.cause == SiteCause::Promote,
        epoch: site.epoch,
        peer_error: peer.error.clone(),
        unpaired_shards: peer.unpaired_shards,
        missing_slots: SLOTS.saturating_sub(peer.synced_slots.unwrap_or(SLOTS)),
        abort_reason: match &peer.switch.stage {
            SwitchStage::Aborted(reason) => Some(reason.clone()),
            _ => None,
        },
    })
}
