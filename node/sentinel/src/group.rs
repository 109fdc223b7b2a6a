//! SENTINEL subcommands that query the group.

use std::net::IpAddr;

use almandine_catalog::params::{Params, PreferredEndpoint};
use almandine_catalog::{Args, CommandError};
use almandine_engine::commands::{CommandResult, NodeCall};
use almandine_engine::node::Node;
use almandine_protocol::{Reply, number};
use almandine_storage::primitives::glob;

use super::records::RecordBuilder;

/// The state available to a Sentinel command handler.
#[derive(Clone, Copy)]
pub(super) struct PortContext<'a> {
    pub(super) records: RecordBuilder<'a>,
    /// The data node and its parameters.
    pub(super) data_node: &'a Node,
    pub(super) params: &'a Params,
    /// Whether the node has a password, and the client has not logged in.
    pub(super) is_anonymous: bool,
}

/// The handler of a Sentinel-only command.
pub(super) type Handler = fn(&PortContext<'_>, &mut NodeCall<'_>) -> CommandResult;

const UNKNOWN_NAME: CommandError = CommandError::new("ERR No such master with that name");

impl PortContext<'_> {
    pub(super) fn is_group_name(&self, name: &[u8]) -> bool {
        self.records.group_view.name.as_bytes() == name
    }

    /// Checks that argument `i` is the group's name.
    pub(super) fn expect_name(&self, args: Args<'_>, i: usize) -> Result<(), CommandError> {
        match self.is_group_name(args.at(i)) {
            true => Ok(()),
            false => Err(UNKNOWN_NAME),
        }
    }
}

pub(super) fn masters(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(1);
    context.records.primary().write(&mut call.reply);
    Ok(())
}

pub(super) fn master(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    context.expect_name(call.args, 2)?;
    context.records.primary().write(&mut call.reply);
    Ok(())
}

pub(super) fn replicas(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    context.expect_name(call.args, 2)?;
    let replicas = &context.records.group_view.replicas;
    call.reply.array(replicas.len());
    for replica in replicas {
        context.records.replica(replica).write(&mut call.reply);
    }
    Ok(())
}

pub(super) fn sentinels(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    context.expect_name(call.args, 2)?;
    let sentinels = &context.records.group_view.sentinels;
    call.reply.array(sentinels.len());
    for sentinel in sentinels {
        context.records.sentinel(sentinel).write(&mut call.reply);
    }
    Ok(())
}

/// Replies with the primary's address. An unknown name gets a null reply, so that clients try their next Sentinel.
pub(super) fn address(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    if !context.is_group_name(call.args.at(2)) {
        call.reply.null_array();
        return Ok(());
    }
    let primary = &context.records.group_view.primary;
    call.reply.array(2);
    call.reply
        .bulk(primary.host(context.records.local_ip).as_bytes());
    call.reply.bulk_integer(primary.port.into());
    Ok(())
}

pub(super) fn ckquorum(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    context.expect_name(call.args, 2)?;
    let group_view = context.records.group_view;
    let usable = group_view.reachable_voters;
    if usable < group_view.quorum() {
        return Err(CommandError::text(format!(
            "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the specified quorum for this \
             master. Not enough available Sentinels to reach the majority and authorize a failover"
        )));
    }
    call.reply.simple(&format!(
        "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
    ));
    Ok(())
}

pub(super) fn myid(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let myself = context.records.group_view.myself.to_hex();
    call.reply.bulk(myself.as_bytes());
    Ok(())
}

/// Replies to a Redis Sentinel's down query. Never grants a vote, because failovers are decided by Raft.
pub(super) fn is_down(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let (port, _epoch) = (call.args.integer(3)?, call.args.integer(4)?);
    let primary = &context.records.group_view.primary;
    let host = primary.host(context.records.local_ip).as_bytes();
    let is_primary = call.args.at(2) == host && port == i64::from(primary.port);
    call.reply.array(3);
    call.reply.integer((is_primary && primary.is_down()).into());
    call.reply.bulk(b"*");
    call.reply.integer(0);
    Ok(())
}

/// Replies like a freshly started Sentinel, since nodes do not cache their peers' INFO.
pub(super) fn info_cache(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let group_view = context.records.group_view;
    if !call.args.from(2).any(|name| context.is_group_name(name)) {
        call.reply.array(0);
        return Ok(());
    }
    call.reply.array(2);
    call.reply.bulk(group_view.name.as_bytes());
    call.reply.array(1 + group_view.replicas.len());
    for _ in group_view.data_nodes() {
        call.reply.array(2);
        call.reply.integer(0);
        call.reply.null();
    }
    Ok(())
}

pub(super) fn pending_scripts(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(0);
    Ok(())
}

/// ROLE.
pub(super) fn role(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(2);
    call.reply.bulk(b"sentinel");
    call.reply.array(1);
    call.reply.bulk(context.records.group_view.name.as_bytes());
    Ok(())
}

/// SENTINEL CONFIG GET: reports the node's equivalent parameters.
pub(super) fn config(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.is(2, "set") {
        return Err(CommandError::new(
            "ERR SENTINEL CONFIG SET is not supported: use CONFIG SET on the node's data port",
        ));
    }
    if !call.args.is(2, "get") {
        return Err(CommandError::new(
            "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are \
             supported.",
        ));
    }
    let params = context.params;
    let uses_hostnames = match params.cluster_preferred_endpoint_type {
        PreferredEndpoint::Hostname => "yes",
        PreferredEndpoint::Ip | PreferredEndpoint::Unknown => "no",
    };
    let level = params.get("loglevel").unwrap_or_default();
    let all: [(&str, &[u8]); 7] = [
        ("resolve-hostnames", uses_hostnames.as_bytes()),
        ("announce-hostnames", uses_hostnames.as_bytes()),
        ("announce-ip", params.cluster_announce_ip.as_bytes()),
        (
            "announce-port",
            &params.get("sentinel-announce-port").unwrap_or_default(),
        ),
        ("sentinel-user", b""),
        ("sentinel-pass", b""),
        ("loglevel", &level),
    ];
    let patterns = call.args.from(3).map(<[u8]>::to_ascii_lowercase);
    let globs: Vec<_> = patterns.map(glob::Glob::new).collect();
    let is_requested = |name: &str| globs.iter().any(|glob| glob.matches(name.as_bytes()));
    let requested: Vec<_> = all.iter().filter(|(name, _)| is_requested(name)).collect();
    write_pairs(&mut call.reply, &requested);
    Ok(())
}

fn write_pairs(reply: &mut Reply<'_>, pairs: &[&(&str, &[u8])]) {
    reply.map(pairs.len());
    for (name, value) in pairs {
        reply.bulk(name.as_bytes());
        reply.bulk(value);
    }
}

/// SENTINEL DEBUG: reports the Sentinel timing parameters that have an equivalent here.
pub(super) fn debug(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    if let Some(option) = call.args.get(2) {
        return Err(CommandError::quoting(
            "ERR Unknown option or number of arguments for SENTINEL DEBUG '",
            option,
            "'",
        ));
    }
    let ping = almandine_cluster::failover::PING_MS.to_string();
    let down = context.records.down_after_ms.to_string();
    let all: [(&str, &[u8]); 2] = [
        ("PING-PERIOD", ping.as_bytes()),
        ("DEFAULT-DOWN-AFTER", down.as_bytes()),
    ];
    write_pairs(&mut call.reply, &all.iter().collect::<Vec<_>>());
    Ok(())
}

/// Returns the canonical IP of an `ip:port` address.
pub(super) fn ip_of(address: &str) -> Option<IpAddr> {
    let address: std::net::SocketAddr = address.parse().ok()?;
    Some(address.ip().to_canonical())
}

/// Parses an integer that is at least `min`.
pub(super) fn parse_at_least(text: &[u8], min: i64) -> Option<i64> {
    number::parse_i64(text).filter(|number| *number >= min)
}
