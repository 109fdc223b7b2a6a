//! The fields of INFO replication about the other site.

use almandine_cluster::site::{Mismatch, REFUSES_LINK, REUSED_ID};
use almandine_cluster::topology::{MirrorState, SiteCause, SiteRole, Switch, SwitchStage};
use almandine_health::SiteLink;
use almandine_journal::replication::{LinkState, ReplicaState};

use super::fields::Fields;
use super::health::field_text;
use crate::cluster::ClusterView;
use crate::node::Node;

#[derive(Debug, Clone)]
pub struct SiteInfo {
    pub role: SiteRole,
    pub epoch: u64,
    pub cause: SiteCause,
    /// `None` once the pairing has ended.
    pub peer: Option<PeerInfo>,
}

#[derive(Debug, Clone)]
pub struct PeerInfo {
    pub kind: &'static str,
    /// The counterpart's primary, or else a seed.
    pub address: String,
    /// The time since the other site last answered this node, and why it does not now.
    pub silence_ms: Option<u64>,
    pub error: Option<String>,
    pub spare_nodes: Option<usize>,
    /// The shards of the active site that have no counterpart.
    pub unpaired_shards: usize,
    /// On a standby, the slots of which it has a complete copy.
    pub synced_slots: Option<usize>,
    /// On the primary of a shard with keys.
    pub link: Option<SiteLink>,
    /// Why the link is held or down.
    pub link_problem: Option<String>,
    pub lag_ms: Option<u64>,
    pub switch: Switch,
    pub switch_obstacle: Option<String>,
}

fn link_state(node: &Node, state: Option<MirrorState>) -> SiteLink {
    let Some(upstream) = node.replication.upstream() else {
        return match node.replication.standby_state() {
            Some(ReplicaState::Online) => SiteLink::Up,
            Some(_) => SiteLink::Syncing,
            None => SiteLink::Down,
        };
    };
    match upstream.state {
        _ if upstream.is_refused => SiteLink::Refused,
        _ if upstream.hold.is_some() => SiteLink::Held,
        LinkState::Connected if state == Some(MirrorState::Synced) => SiteLink::Up,
        LinkState::Connected | LinkState::Sync => SiteLink::Syncing,
        _ if node.lacks_dataset() => SiteLink::Syncing,
        _ => SiteLink::Down,
    }
}

impl SiteInfo {
    pub fn collect(node: &Node, view: &ClusterView) -> Option<SiteInfo> {
        let site = view.topology.last_site()?;
        Some(SiteInfo {
            role: site.role,
            epoch: site.epoch,
            cause: site.cause,
            peer: PeerInfo::collect(node, view),
        })
    }

    pub(super) fn fields(&self, out: &mut dyn Fields) {
        out.text("site_role", self.role.name());
        out.number("site_epoch", self.epoch);
        out.text("site_role_cause", self.cause.name());
        if let Some(peer) = &self.peer {
            peer.fields(out);
        }
    }
}

impl PeerInfo {
    fn collect(node: &Node, view: &ClusterView) -> Option<PeerInfo> {
        let topology = &view.topology;
        let site = topology.site()?;
        let status = node.cluster.as_ref()?.site.get();
        let shard = view.shard_id();
        let counterpart = shard.and_then(|shard| site.counterpart(shard).first());
        let address = counterpart
            .map(|primary| &primary.address)
            .or(site.seeds.first());
        let led =
            shard.filter(|&shard| topology.is_primary(view.myself) && topology.holds_data(shard));
        let upstream = led.and_then(|_| node.replication.upstream());
        let unpaired_shards = match site.is_standby() {
            true => site
                .peer_shards
                .keys()
                .filter(|&&peer| site.shard_for(peer).is_none())
                .count(),
            false => topology
                .shards()
                .keys()
                .filter(|&id| topology.holds_data(*id) && !site.pairs.contains_key(id))
                .count(),
        };
        // A connection outlives a lost site by `repl-timeout`.
        let link = led.map(|shard| {
            match link_state(node, site.pairs.get(&shard).map(|pair| pair.state)) {
                SiteLink::Up if status.error.is_some() => SiteLink::Down,
                link => link,
            }
        });
        Some(PeerInfo {
            kind: site.peer.name(),
            address: address.map(ToString::to_string).unwrap_or_default(),
            silence_ms: status
                .contact_ms
                .map(|at_ms| node.uptime_ms().saturating_sub(at_ms)),
            error: status.error.clone(),
            spare_nodes: status.spare_nodes,
            unpaired_shards,
            synced_slots: site.is_standby().then(|| site.synced_slots().len()),
            link,
            link_problem: upstream.and_then(|upstream| {
                upstream
                    .hold
                    .map(str::to_owned)
                    .or(upstream.failure.map(|(reason, _)| reason))
            }),
            lag_ms: node.site_lag_ms(),
            switch: site.switch.clone(),
            switch_obstacle: status.switch_obstacle.clone(),
        })
    }

    /// Names the problems that no retry solves, so that `almandine standby follow` need not know their texts.
    fn problem_code(&self) -> Option<&'static str> {
        let is_other_mode = |error: &str| error.contains(&Mismatch::Mode.to_string());
        let is_rejection = |it: &str| it.starts_with(REFUSES_LINK) || it.contains(REUSED_ID);
        if self.error.as_deref().is_some_and(is_other_mode) {
            Some("other-mode")
        } else if self.link_problem.as_deref().is_some_and(is_rejection) {
            Some("link-rejected")
        } else {
            None
        }
    }

    fn fields(&self, out: &mut dyn Fields) {
        let switch_problem = match &self.switch.stage {
            SwitchStage::Aborted(reason) => Some(reason),
            _ => self.switch_obstacle.as_ref(),
        };
        for (name, text) in [
            ("site_peer_kind", Some(self.kind)),
            ("site_peer", Some(&self.address)),
            ("site_peer_error", self.error.as_deref()),
            ("site_link", self.link.map(SiteLink::name)),
            ("site_link_problem", self.link_problem.as_deref()),
            ("site_problem_code", self.problem_code()),
            ("site_switch", Some(self.switch.stage.name())),
            ("site_switch_problem", switch_problem.map(String::as_str)),
        ] {
            text.inspect(|text| out.text(name, &field_text(text)));
        }
        for (name, number) in [
            ("site_switch_number", Some(self.switch.number)),
            ("site_peer_silence_ms", self.silence_ms),
            (
                "site_peer_spare_nodes",
                self.spare_nodes.map(|count| count as u64),
            ),
            ("site_unpaired_shards", Some(self.unpaired_shards as u64)),
            (
                "site_synced_slots",
                self.synced_slots.map(|count| count as u64),
            ),
            ("site_lag_ms", self.lag_ms),
        ] {
            number.inspect(|&number| out.number(name, number));
        }
    }
}
