//! The pairing with another site, as the Raft log has it.

use almandine_cluster::topology::{SiteRole, SwitchStage};
use almandine_engine::report::NodeReport;
use serde::Serialize;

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
