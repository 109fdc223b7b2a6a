//! Builds the published cluster view from the state machine, the failure detector's observations and the parameters.

use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{AckMode, Shard, Topology};
use almandine_cluster::view::{Coverage, Preferred, Standing, View, WhenDown};
use almandine_engine::cluster::{ClusterView, Heard};

/// With fewer voters than this, the node never reports itself as being in a minority.
const QUORUM_FROM: usize = 3;

/// Builds the view. `topology` must be the current topology of `machine`.
pub(super) fn of(
    machine: &Machine,
    topology: Arc<Topology>,
    params: &Params,
    heard: &Heard,
) -> ClusterView {
    let myself = machine.identity().node;
    let preferred = preferred(params);
    let voters = machine.voters();
    // A cluster imported from Redis is down until its other nodes have joined.
    let is_out = machine.awaits().is_some();
    let may_decide = voters.voters.len() < QUORUM_FROM || heard.hears_majority;
    let standing = match may_decide && !is_out {
        true => Standing::Majority,
        false => Standing::Minority,
    };
    let coverage = match params.cluster_require_full_coverage {
        true => Coverage::Full,
        false => Coverage::Partial,
    };
    let view = View {
        topology: &topology,
        myself,
        peers: &heard.peers,
        preferred,
        over_tls: false,
    };
    let when_down = WhenDown {
        allow_reads: params.cluster_allow_reads_when_down,
        allow_shard_pubsub: params.cluster_allow_pubsubshard_when_down,
    };
    let routing = view.routing(view.state(standing, coverage), when_down);
    let own = topology.member(myself).map(|member| member.shard);
    let own = own.and_then(|shard| topology.shards().get(&shard));
    let is_durable = |shard: &&Shard| shard.ack_mode == AckMode::Durable;
    let in_sync = own
        .map(|shard| &shard.in_sync - &heard.lagging)
        .unwrap_or_default();
    // The count includes the primary.
    let in_sync_count = own.filter(is_durable).map(|_| in_sync.len() + 1);
    ClusterView {
        in_sync,
        in_sync_count,
        myself,
        topology,
        routing,
        preferred,
        voters,
        is_current: machine.is_current(),
    }
}

fn preferred(params: &Params) -> Preferred {
    match params.cluster_preferred_endpoint_type {
        "hostname" => Preferred::Hostname,
        "unknown-endpoint" => Preferred::Unknown,
        _ if params.announced_name().is_some() && params.cluster_announce_hostname.is_empty() => {
            Preferred::Announced
        }
        _ => Preferred::Ip,
    }
}
