//! Read-only CLUSTER subcommands.

use std::borrow::Cow;
use std::net::SocketAddr;

use almandine_catalog::CommandError;
use almandine_cluster::failover::FailoverRecord;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Voters;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Role;
use almandine_cluster::view::{ReplyValue, State, Verdict, View};
use almandine_protocol::Reply;

use super::{DISABLED, lettuce, parse_node_id, refusal_error, require_cluster_mode, unknown_node};
use crate::cluster::{ClusterView, Observations, announced};
use crate::commands::{CommandResult, NodeCall, write_bulks};

/// Calls `show` with the node's current view, including the current transaction's uncommitted changes.
pub(super) fn with_view<T>(
    call: &NodeCall<'_>,
    show: impl FnOnce(&View<'_>, &Observations) -> T,
) -> Result<T, CommandError> {
    let (cluster, cluster_view) = (call.services.cluster(), call.cluster.cluster_mode_view());
    let (cluster, cluster_view) = cluster.zip(cluster_view).ok_or(DISABLED)?;
    let observations = cluster.observations();
    let mut peers = (*observations.detector.peers).clone();
    // This node's replication progress comes from local state.
    let own = peers.entry(cluster_view.myself).or_default();
    own.offset = call.services.journal().offset();
    own.is_linked = call.services.replication().is_linked();
    own.lacks_data = observations.detector.availability.lacks_data;
    // CONFIG SET shows at once on this node, although a new address is committed only later.
    let params = call.services.latest_params();
    own.declines_promotion = announced::priority(&params) == 0;
    let (mut zones, zone) = (
        Cow::Borrowed(&observations.config.zones),
        &params.availability_zone,
    );
    if zones.get(&cluster_view.myself) != Some(zone) {
        zones.to_mut().insert(cluster_view.myself, zone.clone());
    }
    let topology = call.cluster.topology().unwrap_or(&cluster_view.topology);
    let topology = topology.with_address(cluster_view.myself, announced::address(&params));
    let topology = topology.for_clients(call.session.client.ip_family());
    let view = View {
        topology: &topology,
        endpoint_type: announced::endpoint_type(&params),
        peers: &peers,
        zones: &zones,
        over_tls: call.session.client.tls.is_some(),
        ..cluster_view.view(&observations)
    };
    Ok(show(&view, &observations))
}

pub(super) fn write(reply: &mut Reply<'_>, value: &ReplyValue) {
    match value {
        ReplyValue::Integer(number) => reply.integer(i64::try_from(*number).unwrap_or(i64::MAX)),
        ReplyValue::Bulk(text) => reply.bulk(text.as_bytes()),
        ReplyValue::Nil => reply.null(),
        ReplyValue::Array(elements) => {
            reply.array(elements.len());
            elements.iter().for_each(|element| write(reply, element));
        }
        ReplyValue::Map(pairs) => {
            reply.map(pairs.len());
            for (key, value) in pairs {
                reply.bulk(key.as_bytes());
                write(reply, value);
            }
        }
    }
}

pub(super) fn nodes(call: &mut NodeCall<'_>) -> CommandResult {
    let is_lettuce = lettuce::is_topology_refresh(call);
    let text = with_view(call, |view, observations| match is_lettuce {
        true => view.nodes_except(&lettuce::hidden_nodes(view, observations, call.now_ms)),
        false => view.nodes(),
    })?;
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

pub(super) fn slots(call: &mut NodeCall<'_>) -> CommandResult {
    let value = with_view(call, |view, _| view.slots())?;
    write(&mut call.reply, &value);
    Ok(())
}

pub(super) fn shards(call: &mut NodeCall<'_>) -> CommandResult {
    let value = with_view(call, |view, _| view.shards())?;
    write(&mut call.reply, &value);
    Ok(())
}

pub(super) fn links(call: &mut NodeCall<'_>) -> CommandResult {
    let value = with_view(call, |view, observations| {
        view.links(observations.config.links.iter().copied())
    })?;
    write(&mut call.reply, &value);
    Ok(())
}

pub(super) fn info(call: &mut NodeCall<'_>) -> CommandResult {
    let cluster_view = call.cluster.cluster_mode_view().ok_or(DISABLED)?;
    // Clients and tools start sending requests once they see "ok", but a primary without a lease (the Raft voters'
    // time-limited permission to serve) would reject them.
    let is_primary = cluster_view.topology.is_primary(cluster_view.myself);
    let is_waiting = match cluster_view.mirror_state() {
        Some(_) => call.role.is_fenced(),
        None => is_primary && call.role.lacks_lease(),
    };
    let state = match is_waiting {
        true => State::Fail,
        false => cluster_view.routing.state(),
    };
    let traffic = call.services.cluster().ok_or(DISABLED)?.bus.traffic();
    let text = with_view(call, |view, _| view.info(state, &traffic))?;
    call.reply.verbatim(b"txt", text.as_bytes());
    Ok(())
}

pub(super) fn replicas(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let primary = parse_node_id(call.args, 2).ok_or_else(|| unknown_node(call.args, 2))?;
    let lines = with_view(call, |view, _| view.replicas(primary))?.map_err(refusal_error)?;
    write_bulks(&mut call.reply, &lines);
    Ok(())
}

pub(super) fn myid(call: &mut NodeCall<'_>) -> CommandResult {
    let name = require_cluster_mode(call)?.to_hex();
    call.reply.bulk(name.as_bytes());
    Ok(())
}

pub(super) fn myparentid(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_mode_view().ok_or(DISABLED)?;
    let name = view.primary().unwrap_or(view.myself).to_hex();
    call.reply.bulk(name.as_bytes());
    Ok(())
}

pub(super) fn endpoint(call: &mut NodeCall<'_>) -> CommandResult {
    let endpoint = with_view(call, |view, _| {
        let address = &view.topology.member(parse_node_id(call.args, 2)?)?.address;
        // A node learns its own IP address from its first peer.
        let local = call.session.client.local.parse::<SocketAddr>().ok();
        let ip = address.ip.or(local.map(|local| local.ip()));
        let ip = ip.map_or_else(String::new, |ip| ip.to_string());
        Some(format!("{ip}:{}", address.port_for(view.over_tls)))
    })?;
    let endpoint = endpoint.ok_or_else(|| unknown_node(call.args, 2))?;
    call.reply.bulk(endpoint.as_bytes());
    Ok(())
}

/// Replies with an empty string on a witness, a node that only votes and belongs to no shard.
pub(super) fn myshardid(call: &mut NodeCall<'_>) -> CommandResult {
    let shard = with_view(call, |view, _| view.my_shard())?;
    let name = shard.map_or_else(String::new, |shard| shard.to_hex());
    call.reply.bulk(name.as_bytes());
    Ok(())
}

pub(super) fn keyslot(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let slot = u16::from(Slot::of(call.args.at(2)));
    call.reply.integer(slot.into());
    Ok(())
}

/// Nodes do not exchange failure reports, so the count is 1 if this node cannot reach the given node and 0 otherwise.
pub(super) fn count_failure_reports(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let node = parse_node_id(call.args, 2).ok_or_else(|| unknown_node(call.args, 2))?;
    let count = with_view(call, |view, observations| {
        view.topology.member(node)?;
        let verdict = observations
            .detector
            .peers
            .get(&node)
            .map(|peer| peer.verdict);
        Some(verdict.unwrap_or_default() != Verdict::Reachable)
    })?;
    let count = count.ok_or_else(|| unknown_node(call.args, 2))?;
    call.reply.integer(count.into());
    Ok(())
}

/// Reports Raft membership and log progress, unreachable nodes, and the latest failover of each shard.
pub(super) fn voters(call: &mut NodeCall<'_>) -> CommandResult {
    let cluster_view = call.cluster.cluster_view().ok_or(DISABLED)?;
    let observations = call.services.cluster().ok_or(DISABLED)?.observations();
    let Voters {
        generation,
        term,
        leader,
        voters,
        learners,
        committed,
        applied,
    } = cluster_view.voters.clone();
    let names = |nodes: Vec<NodeId>| {
        ReplyValue::Array(nodes.iter().map(|node| node.to_hex().into()).collect())
    };

    let nodes_with = |verdict: Verdict| {
        let peers = observations.detector.peers.iter();
        let peers = peers.filter(|(_, peer)| peer.verdict == verdict);
        peers.map(|(&node, _)| node).collect::<Vec<NodeId>>()
    };
    let failovers = observations.detector.failovers.last.iter();
    let failovers = failovers.map(|(shard, last)| failover(*shard, last));

    let mut fields = vec![
        // A failover forced without a quorum starts a new Raft history, called a generation.
        ("generation", generation.counter.into()),
        ("generation-maker", generation.creator.to_hex().into()),
        ("term", term.into()),
        (
            "leader",
            leader.map_or(ReplyValue::Nil, |leader| leader.to_hex().into()),
        ),
        ("voters", names(voters)),
        ("learners", names(learners)),
        ("committed", committed.into()),
        ("applied", applied.into()),
        ("suspected", names(nodes_with(Verdict::Suspected))),
        ("failed", names(nodes_with(Verdict::Failed))),
        ("failovers", ReplyValue::Array(failovers.collect())),
        (
            // How many more voters can fail before the quorum is lost.
            "spare-voters",
            (observations.detector.availability.spare_voters as u64).into(),
        ),
        (
            "members",
            members(
                cluster_view,
                &observations,
                call.session.client.tls.is_some(),
            ),
        ),
    ];
    // The lines of `members` end with the zone, so they can get no further field.
    let regions = observations.config.regions.iter();
    let regions = regions.filter(|(node, _)| cluster_view.topology.member(**node).is_some());
    let regions = Vec::from_iter(regions.map(|(node, name)| format!("{node} {name}").into()));
    if !regions.is_empty() {
        fields.push(("regions", ReplyValue::Array(regions)));
    }
    write(&mut call.reply, &ReplyValue::Map(fields));
    Ok(())
}

/// Describes the latest failover of a shard.
fn failover(shard: ShardId, last: &FailoverRecord) -> ReplyValue {
    ReplyValue::Map(vec![
        ("shard", shard.to_hex().into()),
        ("cause", last.cause.name().into()),
        ("from", last.from.to_hex().into()),
        ("to", last.to.to_hex().into()),
        ("epoch", last.epoch.into()),
        ("time-ms", last.at_ms.into()),
        ("duration-ms", last.took_ms.into()),
    ])
}

pub(super) fn show_help(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    crate::commands::help::reply(call)
}

/// Describes each member on one line. Operators of a replication group (Raft failover without cluster mode), which has
/// no CLUSTER NODES, find node IDs here.
fn members(view: &ClusterView, observations: &Observations, over_tls: bool) -> ReplyValue {
    let lines = view.topology.members().iter().map(|(node, member)| {
        let ip = member
            .address
            .ip
            .map(|ip| ip.to_string())
            .unwrap_or_default();
        let port = member.address.port_for(over_tls);
        let role = match view.topology.role(*node) {
            Some(Role::Primary(_)) => "primary",
            Some(Role::Replica(_)) => "replica",
            Some(Role::Witness) | None => "witness",
        };
        let vote = if view.voters.voters.contains(node) {
            "voter"
        } else {
            "learner"
        };
        let peer = observations.detector.peers.get(node);
        let state = match peer.map(|peer| peer.verdict).unwrap_or_default() {
            Verdict::Reachable => "up",
            Verdict::Suspected => "suspected",
            Verdict::Failed => "failed",
        };
        let zone = observations
            .config
            .zones
            .get(node)
            .map_or("", String::as_str)
            .escape_default();
        format!("{node} {ip}:{port} {role} {vote} {state} zone={zone}").into()
    });
    ReplyValue::Array(lines.collect())
}
