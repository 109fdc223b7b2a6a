//! Builds a node's report from INFO and CONFIG GET. Releases before 0.10 have no HEALTH REPORT, and a user may be denied it.
//!
//! Such a report knows nothing of lags in time, of full memory, or of members that a group has lost.

use almandine_cluster::slot::SLOTS;
use almandine_health::defect::{Defect, DefectKind};
use almandine_health::{
    DiskVitals, EndpointVitals, FailoverSettings, Fitness, LinkFacts, NodeHealth, SiteFacts,
    SiteLink, TierVitals, Vitals, WriteRefusal,
};

use super::{Deployment, Mode, Node, Role, Site, State};
use crate::client::Fields;

pub(super) fn report(deployment: &Deployment, node: &Node, info: &Fields) -> NodeHealth {
    let (state, rehearsed) = (state(deployment, node), rehearsal(node, info));
    let in_sync = node
        .numeric_param("min-insync")
        .filter(|_| is_durable(node));
    let required = in_sync.map(|nodes| nodes.saturating_sub(1));
    let shards = node.numeric_param("cluster-primaries");
    let size = (shards.zip(node.numeric_param("cluster-replicas")))
        .filter(|&(shards, _)| shards > 0 && deployment.mode == Mode::Cluster);
    let epoch = (info.number("last_failover_epoch")).max(info.number("group_epoch"));
    NodeHealth {
        state,
        write_refusal: write_refusal(deployment, node, state),
        is_replica: info.get("role") == Some("slave"),
        epoch: epoch.unwrap_or(0),
        vitals: vitals(node, rehearsed.vitals),
        failover: Some(FailoverSettings {
            is_promotable: info.number("slave_priority") != Some(0)
                && node.param("cluster-replica-no-failover") != Some("yes"),
            is_durable: is_durable(node),
            required_replicas: (required.max(node.numeric_param("min-replicas-to-write")))
                .unwrap_or(0),
        }),
        site: deployment.site().map(site_facts),
        site_link: (node.site_link().and_then(SiteLink::from_name)).map(|state| LinkFacts {
            state,
            problem: info.get("site_link_problem").map(str::to_owned),
            lag_ms: info.number("site_lag_ms"),
        }),
        wanted_replicas: (deployment.declared_replicas()).or(size.map(|(_, replicas)| replicas)),
        wanted_nodes: size.map(|(shards, replicas)| shards * (replicas + 1)),
        missing_seeds: info.get("group_missing_seeds").map(str::to_owned),
        ..rehearsed
    }
}

/// Returns the parts of a report that come from the section `health` of INFO.
pub(super) fn rehearsal(node: &Node, info: &Fields) -> NodeHealth {
    let disk = || {
        Some(DiskVitals {
            free: info.number("disk_free_bytes")?,
            total: info.number("disk_total_bytes")?,
            needed: info.number("disk_needed_bytes")?,
            shortfall: info.number("disk_shortfall_bytes")?,
        })
    };
    let defects = Vec::from_iter(info.numbered("defect").map(|(number, fields)| {
        Defect {
            kind: DefectKind::from_name(fields.get("kind").unwrap_or_default()),
            peer: fields.get("peer").and_then(|it| it.parse().ok()),
            text: (info
                .get(&format!("defect{number}_text"))
                .unwrap_or_default())
            .to_owned(),
        }
    }));
    // Releases before 0.9.1 do not say whether they have been compared.
    let is_compared = |field| info.number(field) != Some(0);
    let is_at_standby = node.get("site_role") == Some("standby");
    NodeHealth {
        successor: (node.role == Role::Replica).then(|| {
            let harmful = defects.iter().filter(|it| it.kind.impairs_reporter());
            Fitness::new(harmful, is_compared("primary_compared"))
        }),
        standby: node.site_link().map(|_| {
            let harmful = (defects.iter()).filter(|it| it.kind.rules_out_standby(is_at_standby));
            Fitness::new(harmful, is_compared("site_compared"))
        }),
        vitals: Vitals {
            disk: disk(),
            fence_obstacle: info.get("site_fence_obstacle").map(str::to_owned),
            defects,
            ..Vitals::default()
        },
        ..NodeHealth::default()
    }
}

fn is_durable(node: &Node) -> bool {
    node.get("ack_mode") == Some("durable")
}

fn is_known_to_lack_replicas(node: &Node) -> bool {
    // INFO has this field only while `min-replicas-to-write` is in force.
    let Some(good) = node.number("min_slaves_good_slaves") else {
        return false;
    };
    // A user that may not run CONFIG GET cannot tell, and the node is not reported as failing on a guess.
    let Some(required) = node.numeric_param("min-replicas-to-write") else {
        return false;
    };
    good < required as u64
}

fn state(deployment: &Deployment, node: &Node) -> State {
    // The primary of a standby keeps its copy until the snapshot of a full resync has arrived.
    let serves_copy =
        node.site_link().is_some() && node.number("site_synced_slots") == Some(SLOTS as u64);
    match node.member_state() {
        _ if node.number("master_sync_in_progress") == Some(1) && !serves_copy => State::Syncing,
        _ if node.number("loading") == Some(1) => State::Loading,
        Some("no-majority") => State::NoQuorum,
        Some("impaired") => State::Impaired,
        _ if node.get("aof_last_write_status") == Some("err") => State::Impaired,
        _ if node.get("replica_mismatch") == Some("key-counts") => State::Differs,
        _ if node.role == Role::Replica => replica_state(deployment, node),
        _ if node.slots.is_empty() => State::Up,
        Some("following") => State::Up,
        Some("waiting") => State::Waiting,
        _ if node.get("role") != Some("master") => State::Waiting,
        Some("no-replicas") => State::NoReplicas,
        _ if is_known_to_lack_replicas(node) => State::NoReplicas,
        _ => State::Up,
    }
}

fn replica_state(deployment: &Deployment, replica: &Node) -> State {
    let Some(primary) = deployment
        .primary_of(replica)
        .filter(|_| replica.get("master_link_status") == Some("up"))
    else {
        return State::Disconnected;
    };
    // The primary lists its links by address. If that of the replica differs, as behind a proxy, all must be ready.
    let links: Vec<_> = primary
        .info
        .iter()
        .flat_map(|info| info.numbered("slave"))
        .map(|(_, link)| link)
        .collect();
    let ports = [
        Some(replica.address.port.into()),
        replica.number("tcp_port"),
    ];
    let own = links.iter().find(|link| {
        link.get("ip") == Some(&replica.address.host) && ports.contains(&link.number("port"))
    });
    let needs_in_sync =
        is_durable(primary) && !primary.slots.is_empty() && primary.get("role") == Some("master");
    let is_ready = match own {
        Some(link) => {
            link.get("state") == Some("online")
                && (!needs_in_sync || link.get("insync") == Some("yes"))
        }
        None => {
            !needs_in_sync
                || primary.number("insync_replicas")
                    >= Some(
                        deployment
                            .replicas_of(primary)
                            .filter(|it| !it.is_suspected)
                            .count() as u64,
                    )
        }
    };
    if is_ready { State::Up } else { State::Syncing }
}

fn write_refusal(deployment: &Deployment, node: &Node, state: State) -> Option<WriteRefusal> {
    // A member that is listed as a replica may be the primary of another side of a split.
    let acts_as_primary = node.get("role") == Some("master") && node.member_state() == Some("ok");
    let awaits_replica = is_durable(node) && node.number("insync_replicas") > Some(0);
    match state {
        _ if node.slots.is_empty() && !(acts_as_primary && node.role == Role::Replica) => {
            Some(WriteRefusal::NotPrimary)
        }
        _ if node.member_state() == Some("following") => Some(WriteRefusal::Following),
        State::Loading | State::Syncing => Some(WriteRefusal::Loading),
        State::Impaired | State::Differs => Some(WriteRefusal::Impaired),
        State::Waiting | State::NoQuorum => Some(WriteRefusal::NoLease),
        State::NoReplicas => Some(WriteRefusal::NoReplicas),
        State::Up if awaits_replica && deployment.lacks_quorum() => Some(WriteRefusal::Unconfirmed),
        _ => None,
    }
}

fn site_facts(site: Site<'_>) -> SiteFacts {
    SiteFacts {
        is_standby: site.is_standby(),
        is_foreign: site.is_foreign(),
        is_promoted: site.cause() == "promote",
        epoch: site.epoch,
        peer_error: site.peer_error().map(str::to_owned),
        unpaired_shards: site.unpaired_shards(),
        missing_slots: site.missing_slots(),
        abort_reason: (site.switch_stage() == "aborted")
            .then(|| site.switch_problem().unwrap_or_default().to_owned()),
    }
}

fn vitals(node: &Node, rehearsed: Vitals) -> Vitals {
    let number = |name| node.number(name).unwrap_or(0);
    let saves = ["rdb_last_bgsave_status", "aof_last_bgrewrite_status"];
    Vitals {
        memory: (number("used_memory"), number("maxmemory")),
        clients: (number("connected_clients"), number("maxclients")),
        tier: node
            .number("tier_capacity_bytes")
            .map(|capacity| TierVitals {
                usage: (number("tier_used_bytes"), capacity),
                is_exhausted: number("tier_exhausted") == 1,
                has_damage: number("tier_damaged_keys") > 0,
            }),
        refuses_when_full: node.get("maxmemory_policy") == Some("noeviction"),
        has_failed_save: saves.iter().any(|it| node.get(it) == Some("err")),
        has_failed_index: number("search_indexes_failed") > 0,
        has_unapplied_settings: number("settings_unapplied") > 0,
        has_failed_verification: node.get("replica_mismatch") == Some("contents"),
        has_healed_mismatch: node.get("replica_mismatch") == Some("healed"),
        refuses_source: number("master_link_refused") == 1 && node.site_link().is_none(),
        endpoint: match node.number("endpoint_clients") {
            Some(clients) => Some(EndpointVitals::Clients(clients)),
            None => (node.role != Role::Witness).then_some(EndpointVitals::Missing),
        },
        site_error: node.get("site_peer_error").map(str::to_owned),
        ..rehearsed
    }
}
