//! Condenses the sections of a report into the node's [`NodeHealth`].

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::atomic::Ordering::Relaxed;

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{AckMode, SiteCause, SiteRole, SwitchStage};
use almandine_cluster::view::Verdict;
use almandine_health::{
    EndpointVitals, FailoverSettings, LAG_MAX_MS, LinkFacts, NodeHealth, Recency, RegionReport,
    SiteFacts, State, TierVitals, Vitals, WriteRefusal,
};
use almandine_journal::replication::requirements::required_replicas;
use almandine_journal::replication::verification::Cause;
use almandine_journal::replication::{LinkState, Upstream};
use almandine_resources::memory;

use super::site::PeerInfo;
use super::{NodeReport, Shared};
use crate::cluster::{ClusterView, announced};

/// Text of unbounded length is truncated to this many characters.
const TEXT_MAX: usize = 255;

pub(super) fn collect(shared: Shared<'_>, report: &NodeReport) -> NodeHealth {
    let (node, params, view) = (shared.node, shared.params, shared.cluster_view);
    let (write_refusal, lag) = (shared.write_refusal(), node.measure_lag());
    let is_replica = report.health.successor.is_some();
    let (state, cause) = state(report, write_refusal, lag.lag_ms);
    let shard = view.and_then(|it| it.shard_id().and(it.own_shard()));
    let is_durable = shard.is_some_and(|it| it.ack_mode == AckMode::Durable);
    let is_complete = report.members.as_ref().is_some_and(|it| !it.is_out_of_sync)
        && (node.cluster.as_ref()).is_some_and(|it| it.has_complete_dataset() == Some(true));
    let seeds = report.replication.group.iter();
    let seeds = Vec::from_iter(seeds.flat_map(|it| it.missing_seeds.iter().map(String::as_str)));
    NodeHealth {
        state,
        write_refusal,
        cause: cause.as_deref().map(truncated),
        is_replica,
        epoch: shard.map_or(0, |it| it.epoch),
        vitals: vitals(shared, report, lag.lag_ms),
        failover: Some(FailoverSettings {
            is_promotable: announced::is_promotable(params),
            is_durable,
            required_replicas: required_replicas(params, is_durable) as usize,
            in_sync_replicas: view
                .filter(|_| is_durable)
                .map_or(0, |it| it.min_insync(params) - 1),
            continues_alone: view.is_some_and(|it| it.may_be_only_copy(params)),
        }),
        promise: Some(node.promise()),
        successor: report.health.successor.clone(),
        standby: report.health.standby.clone(),
        recency: match is_durable && is_complete {
            true => Recency::Complete,
            false => lag.recency,
        },
        site: site(report),
        site_link: report.other_site().and_then(site_link),
        region: view.and_then(|it| region(shared, it)),
        wanted_replicas: view.and_then(|it| wanted_replicas(shared, it)),
        wanted_nodes: view.and_then(|it| wanted_nodes(shared, it)),
        missing_seeds: (!seeds.is_empty()).then(|| seeds.join("; ")),
    }
}

impl NodeReport {
    /// Returns what the node knows of the other site, while there is one.
    pub fn other_site(&self) -> Option<&PeerInfo> {
        self.replication.site.as_ref()?.peer.as_ref()
    }
}

fn region(shared: Shared<'_>, view: &ClusterView) -> Option<RegionReport> {
    let (params, cluster) = (shared.params, shared.node.cluster.as_ref()?);
    let unless_empty = |name: &str| (!name.is_empty()).then(|| name.to_owned());
    let home = view.topology.home_region();
    let name = unless_empty(&params.region);
    let home = unless_empty(home.unwrap_or(&params.cluster_home_region));
    if name.is_none() && home.is_none() {
        return None;
    }
    let (config, detector) = (cluster.config.get(), cluster.detector.get());
    let mut round_trips_ms = BTreeMap::new();
    for (node, region) in config.regions.iter().filter(|it| *it.1 != params.region) {
        let peer = detector.peers.get(node);
        let peer = peer.filter(|it| it.verdict == Verdict::Reachable);
        if let Some(ms) = peer.and_then(|it| it.round_trip_ms) {
            let shortest = round_trips_ms.entry(region.clone()).or_insert(ms);
            *shortest = ms.min(*shortest);
        }
    }
    Some(RegionReport {
        name,
        home,
        round_trips_ms,
        home_wait: detector.availability.home_wait,
    })
}

fn truncated(text: &str) -> String {
    let text = text.chars().take(TEXT_MAX);
    text.map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

/// Returns the state, and its cause if there is more to say.
fn state(
    report: &NodeReport,
    refusal: Option<WriteRefusal>,
    lag_ms: u64,
) -> (State, Option<String>) {
    let (replication, members) = (&report.replication, report.members.as_ref());
    // The primary of a standby keeps its copy until the snapshot of a full resync has arrived.
    let serves_copy =
        (report.other_site()).is_some_and(|it| it.link.is_some() && it.synced_slots == Some(SLOTS));
    let upstream = replication.upstream.as_ref();
    if upstream.is_some_and(|it| it.state == LinkState::Sync) && !serves_copy {
        return (State::Syncing, None);
    }
    if report.persistence.state.loading.is_some() {
        return (State::Loading, None);
    }
    // A primary of fewer voters needs no quorum.
    if members.is_some_and(|it| it.voters.voters.len() > 2 && !it.has_quorum) {
        return (State::NoQuorum, None);
    }
    if let Some(impairment) = report.impairment {
        return (State::Impaired, Some(impairment.describe().to_owned()));
    }
    if report.progress.refuses_writes {
        return (State::Impaired, Some("files cannot be written".to_owned()));
    }
    let mismatch = replication.mismatch.as_ref();
    if let Some(mismatch) = mismatch.filter(|it| it.cause == Cause::KeyCounts) {
        return (State::Differs, Some(mismatch.reason.clone()));
    }
    if report.health.successor.is_some() {
        return replica_state(report, upstream, lag_ms);
    }
    let state = match refusal {
        Some(WriteRefusal::Loading) => State::Loading,
        Some(WriteRefusal::NoLease) => State::Waiting,
        Some(WriteRefusal::NoReplicas | WriteRefusal::Unconfirmed) => State::NoReplicas,
        _ => State::Up,
    };
    (state, None)
}

fn replica_state(
    report: &NodeReport,
    upstream: Option<&Upstream>,
    lag_ms: u64,
) -> (State, Option<String>) {
    match upstream {
        Some(link) if link.is_quarantining => {
            let cause = "it first saves the writes that only it has to its quarantine";
            return (State::Syncing, Some(cause.to_owned()));
        }
        Some(link) if link.state == LinkState::Connected => {}
        link => {
            let failure = link.and_then(|it| it.failure.as_ref());
            return (State::Disconnected, failure.map(|(it, _)| it.clone()));
        }
    }
    let Some(members) = &report.members else {
        return (State::Up, None);
    };
    if lag_ms > LAG_MAX_MS {
        let cause = format!("it lacks the writes of the last {} s", lag_ms / 1000);
        (State::Lagging, Some(cause))
    } else if members.is_out_of_sync {
        let cause =
            "it is not in the in-sync set; after repeated lags, its primary delays its return";
        (State::Syncing, Some(cause.to_owned()))
    } else if members.is_stale || report.replication.awaits_eligibility {
        let cause = "its primary has not yet confirmed that it has caught up";
        (State::Syncing, Some(cause.to_owned()))
    } else {
        (State::Up, None)
    }
}

fn vitals(shared: Shared<'_>, report: &NodeReport, lag_ms: u64) -> Vitals {
    let (node, params, replication) = (shared.node, shared.params, &report.replication);
    let (saves, mismatch) = (&report.persistence.state, replication.mismatch.as_ref());
    let clients = (node.clients.count()).saturating_sub(node.replication.replica_count());
    let other_site = report.other_site();
    Vitals {
        memory: (memory::used() as u64, params.maxmemory),
        clients: (clients as u64, params.maxclients as u64),
        tier: report.tier.as_ref().map(|it| TierVitals {
            usage: it.usage,
            is_exhausted: it.is_exhausted,
            has_damage: it.has_damage,
        }),
        disk: report.health.disk,
        refuses_when_full: node.engine_limits.cannot_evict.load(Relaxed),
        has_damaged_files: saves.has_damaged_files,
        has_failed_index: node.indexes.has_failed.load(Relaxed),
        has_failed_save: saves.snapshot.has_failed || saves.rewrite.has_failed,
        has_unapplied_settings: report.settings.as_ref().is_some_and(|it| it.unapplied > 0),
        has_failed_verification: mismatch.is_some_and(|it| it.cause == Cause::Contents),
        has_healed_mismatch: replication.healed.is_some(),
        // A standby reports this in `site_link`, with another remedy.
        refuses_source: other_site.is_none()
            && (replication.upstream.as_ref()).is_some_and(|it| it.is_refused),
        endpoint: match params.has_endpoint() {
            true => Some(EndpointVitals::Clients(node.clients.entry_count() as u64)),
            false => (!params.witness).then_some(EndpointVitals::Missing),
        },
        stray_keys: NonZero::new(node.engine_limits.stray_keys.load(Relaxed)),
        defects: report.health.defects.clone(),
        site_error: other_site.and_then(|it| it.error.as_deref()).map(truncated),
        fence_obstacle: report.health.fence_obstacle.clone(),
        lag_ms,
    }
}

fn site(report: &NodeReport) -> Option<SiteFacts> {
    let (site, peer) = (report.replication.site.as_ref()?, report.other_site()?);
    Some(SiteFacts {
        is_standby: site.role == SiteRole::Standby,
        is_foreign: !matches!(peer.kind, "almandine" | "unknown"),
        is_promoted: site.cause == SiteCause::Promote,
        epoch: site.epoch,
        peer_error: peer.error.as_deref().map(truncated),
        unpaired_shards: peer.unpaired_shards,
        missing_slots: SLOTS.saturating_sub(peer.synced_slots.unwrap_or(SLOTS)),
        abort_reason: match &peer.switch.stage {
            SwitchStage::Aborted(reason) => Some(reason.clone()),
            _ => None,
        },
    })
}

fn site_link(peer: &PeerInfo) -> Option<LinkFacts> {
    Some(LinkFacts {
        state: peer.link?,
        problem: peer.link_problem.as_deref().map(truncated),
        lag_ms: peer.lag_ms,
    })
}

fn wanted_replicas(shared: Shared<'_>, view: &ClusterView) -> Option<usize> {
    let params = shared.params;
    match view.topology.goal() {
        _ if !params.cluster_enabled => None,
        Some(goal) => Some(goal.layout.replicas as usize),
        None => (params.cluster_primaries > 0).then_some(params.cluster_replicas as usize),
    }
}

fn wanted_nodes(shared: Shared<'_>, view: &ClusterView) -> Option<usize> {
    let params = shared.params;
    if params.cluster_enabled {
        let nodes = params.cluster_primaries as usize * (params.cluster_replicas as usize + 1);
        return (nodes > 0).then_some(nodes);
    }
    let (_, size) = view.topology.group_size()?;
    size.is_short.then_some(size.members as usize)
}
