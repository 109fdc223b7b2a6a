//! The failures that the deployment survives, by the rules of `almandine status`.

use almandine_cluster::health::{Copies, Facts, Place, Redundancy, State, Tolerance};
use almandine_cluster::topology::AckMode;
use almandine_engine::cluster::announced;
use almandine_engine::report::NodeReport;
use serde::{Deserialize, Serialize};

use super::NodeStatus;

/// The settings of one node that decide what its shard survives.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FailoverSettings {
    is_promotable: bool,
    is_durable: bool,
    /// How many replicas it needs to accept writes as a primary.
    required_replicas: usize,
}

impl FailoverSettings {
    /// Returns `None` on a standalone node.
    pub(super) fn of(node: &NodeReport) -> Option<FailoverSettings> {
        let (members, params) = (node.members.as_ref()?, &node.params);
        let shard = members.own_shard();
        let shard = shard.and_then(|it| members.topology.shards().get(&it.id));
        let is_durable = shard.is_some_and(|it| it.ack_mode == AckMode::Durable);
        let in_sync = is_durable.then(|| params.min_insync.saturating_sub(1));
        Some(FailoverSettings {
            is_promotable: announced::is_promotable(params),
            is_durable,
            required_replicas: in_sync.unwrap_or(0).max(params.min_replicas_to_write) as usize,
        })
    }
}

/// Returns `None` rather than a guess while a reachable node has not reported its settings and its defects.
pub(super) fn of(facts: &Facts, nodes: &[NodeStatus]) -> Option<Tolerance> {
    let settings = nodes.iter().map(|node| {
        if !node.member.state.is_reachable() {
            return node.member.id.map(|_| FailoverSettings::default());
        }
        let summary = node.summary.as_ref()?;
        summary.failover.filter(|_| summary.vitals.is_some())
    });
    let settings: Vec<_> = settings.collect::<Option<_>>()?;
    let all = || 0..nodes.len();
    let copies = |primary: usize| {
        let in_shard = all().filter(|&it| it != primary && nodes[it].shard == nodes[primary].shard);
        let synced = in_shard.filter(|&it| facts.nodes[it].state == State::Up);
        let (successors, other_replicas) = synced.partition(|&it| settings[it].is_promotable);
        Copies {
            primary,
            successors,
            other_replicas,
            required_replicas: settings[primary].required_replicas,
            is_durable: settings[primary].is_durable,
        }
    };
    let voters = || all().filter(|&it| matches!(nodes[it].vote, Some("leader" | "voter")));
    let redundancy = Redundancy {
        voters: voters().count(),
        running_voters: Vec::from_iter(
            voters().filter(|&it| nodes[it].member.state.is_reachable()),
        ),
        shards: Vec::from_iter(all().filter(|&it| facts.nodes[it].owns_keys).map(copies)),
    };
    let places = Vec::from_iter(nodes.iter().map(|node| {
        let address = &node.member.address;
        Place {
            host: address.rsplit_once(':').map_or(address, |(host, _)| host),
            zone: node.zone.as_deref(),
        }
    }));
    Some(Tolerance::of(facts, &redundancy, &places))
}
