//! Builds the published cluster view from the state machine, the failure detector's observations and the parameters.

use std::sync::Arc;

use almandine_catalog::params::Params;
use almandine_cluster::failover::MinInSync;
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{AckMode, Shard, Topology};
use almandine_cluster::view::{Coverage, QuorumSide, View, WhenDown};
use almandine_engine::cluster::{ClusterView, Observations, announced};

/// With fewer voters than this, the node never reports itself as being in a minority.
const QUORUM_MIN_VOTERS: usize = 3;

/// Builds the view. `topology` must be the current topology of `machine`.
pub(super) fn build(
    machine: &Machine,
    topology: Arc<Topology>,
    params: &Params,
    observations: &Observations,
) -> ClusterView {
    let myself = machine.identity().node;
    let preferred = announced::endpoint_type(params);
    let voters = machine.voters();
    // A cluster imported from Redis is down until its other nodes have joined.
    let awaits_import = machine.nodes_missing_from_import().is_some();
    let has_quorum = voters.voters.len() < QUORUM_MIN_VOTERS || observations.detector.has_quorum;
    let quorum_side = match has_quorum && !awaits_import {
        true => QuorumSide::Majority,
        false => QuorumSide::Minority,
    };
    let coverage = match params.cluster_require_full_coverage {
        true => Coverage::Full,
        false => Coverage::Partial,
    };
    let view = View {
        topology: &topology,
        myself,
        peers: &observations.detector.peers,
        zones: &observations.config.zones,
        endpoint_type: preferred,
        over_tls: false,
    };
    let when_down = WhenDown {
        allow_reads: params.cluster_allow_reads_when_down,
        allow_shard_pubsub: params.cluster_allow_pubsubshard_when_down,
    };
    let routing = view.routing(view.state(quorum_side, coverage), when_down);
    let own_shard = topology.member(myself).map(|member| member.shard);
    let sized_shard = own_shard.filter(|_| !observations.detector.is_min_insync_waived);
    let auto_min_insync = MinInSync::Auto.nodes(sized_shard.map(|id| (&*topology, id)));
    let own_shard = own_shard.and_then(|shard| topology.shards().get(&shard));
    let is_durable = |shard: &&Shard| shard.ack_mode == AckMode::Durable;
    let in_sync = own_shard
        .map(|shard| &shard.in_sync - &observations.detector.lagging)
        .unwrap_or_default();
    // The count includes the primary.
    let in_sync_count = own_shard.filter(is_durable).map(|_| in_sync.len() + 1);
    ClusterView {
        in_sync,
        in_sync_count,
        auto_min_insync,
        needs_replica: observations.detector.availability.has_open_handover
            && !observations.detector.has_quorum
            && !observations.detector.lagging.is_empty(),
        myself,
        topology,
        routing,
        endpoint_type: preferred,
        voters,
        is_current: machine.is_current(),
        incarnation: machine.identity().incarnation,
    }
}
