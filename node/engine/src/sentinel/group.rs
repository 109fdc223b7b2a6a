//! SENTINEL subcommands that query the group.

use std::net::IpAddr;

use almandine_catalog::params::Params;
use almandine_catalog::{Args, Fault};
use almandine_protocol::{Reply, number};
use almandine_storage::glob;

use super::records::Reader;
use crate::commands::help::help;
use crate::commands::{Call, Outcome};
use crate::node::Node;

/// The state available to a Sentinel command handler.
#[derive(Clone, Copy)]
pub(super) struct PortContext<'a> {
    pub(super) reader: Reader<'a>,
    /// The data node and its parameters.
    pub(super) data: &'a Node,
    pub(super) params: &'a Params,
}

/// The handler of a Sentinel-only command.
pub(super) type Handler = fn(&PortContext<'_>, &mut Call<'_>) -> Outcome;

const UNKNOWN_NAME: Fault = Fault::new("ERR No such master with that name");

impl PortContext<'_> {
    pub(super) fn is_ours(&self, name: &[u8]) -> bool {
        self.reader.group_view.name.as_bytes() == name
    }

    /// Checks that argument `i` is the group's name.
    pub(super) fn expect_name(&self, args: Args<'_>, i: usize) -> Result<(), Fault> {
        match self.is_ours(args.at(i)) {
            true => Ok(()),
            false => Err(UNKNOWN_NAME),
        }
    }
}

pub(super) fn masters(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    call.reply.array(1);
    context.reader.primary().write(&mut call.reply);
    Ok(())
}

pub(super) fn master(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    context.expect_name(call.args, 2)?;
    context.reader.primary().write(&mut call.reply);
    Ok(())
}

pub(super) fn replicas(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    context.expect_name(call.args, 2)?;
    let replicas = &context.reader.group_view.replicas;
    call.reply.array(replicas.len());
    for replica in replicas {
        context.reader.replica(replica).write(&mut call.reply);
    }
    Ok(())
}

pub(super) fn sentinels(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    context.expect_name(call.args, 2)?;
    let sentinels = &context.reader.group_view.sentinels;
    call.reply.array(sentinels.len());
    for sentinel in sentinels {
        context.reader.sentinel(sentinel).write(&mut call.reply);
    }
    Ok(())
}

/// Replies with the primary's address. An unknown name gets a null reply, so that clients try their next Sentinel.
pub(super) fn address(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    if !context.is_ours(call.args.at(2)) {
        call.reply.null_array();
        return Ok(());
    }
    let primary = &context.reader.group_view.primary;
    call.reply.array(2);
    call.reply
        .bulk(primary.host(context.reader.here).as_bytes());
    call.reply.bulk_integer(primary.port.into());
    Ok(())
}

pub(super) fn ckquorum(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    context.expect_name(call.args, 2)?;
    let group_view = context.reader.group_view;
    let usable = group_view.voters_heard;
    if usable < group_view.quorum() {
        return Err(Fault::text(format!(
            "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the specified quorum for this \
             master. Not enough available Sentinels to reach the majority and authorize a failover"
        )));
    }
    call.reply.simple(&format!(
        "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
    ));
    Ok(())
}

pub(super) fn myid(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let myself = context.reader.group_view.myself.to_hex();
    call.reply.bulk(myself.as_bytes());
    Ok(())
}

/// Replies to a Redis Sentinel's down query. Never grants a vote, because failovers are decided by Raft.
pub(super) fn is_down(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let (port, _epoch) = (call.args.integer(3)?, call.args.integer(4)?);
    let primary = &context.reader.group_view.primary;
    let host = primary.host(context.reader.here).as_bytes();
    let is_it = call.args.at(2) == host && port == i64::from(primary.port);
    call.reply.array(3);
    call.reply.integer((is_it && primary.is_down()).into());
    call.reply.bulk(b"*");
    call.reply.integer(0);
    Ok(())
}

/// Replies like a freshly started Sentinel, since nodes do not cache their peers' INFO.
pub(super) fn info_cache(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    let group_view = context.reader.group_view;
    if !call.args.from(2).any(|name| context.is_ours(name)) {
        call.reply.array(0);
        return Ok(());
    }
    call.reply.array(2);
    call.reply.bulk(group_view.name.as_bytes());
    call.reply.array(1 + group_view.replicas.len());
    for _ in group_view.data() {
        call.reply.array(2);
        call.reply.integer(0);
        call.reply.null();
    }
    Ok(())
}

pub(super) fn pending_scripts(_: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    call.reply.array(0);
    Ok(())
}

/// ROLE.
pub(super) fn role(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    call.reply.array(2);
    call.reply.bulk(b"sentinel");
    call.reply.array(1);
    call.reply.bulk(context.reader.group_view.name.as_bytes());
    Ok(())
}

/// SENTINEL CONFIG GET: reports the node's equivalent parameters.
pub(super) fn config(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    if call.args.is(2, "set") {
        return Err(Fault::new(
            "ERR A node tells of its own group: set the parameters of the node, by CONFIG SET on its own port",
        ));
    }
    if !call.args.is(2, "get") {
        return Err(Fault::new(
            "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are \
             supported.",
        ));
    }
    let params = context.params;
    let has_names = match params.cluster_preferred_endpoint_type {
        "hostname" => "yes",
        _ => "no",
    };
    let level = params.get("loglevel").unwrap_or_default();
    let all: [(&str, &[u8]); 7] = [
        ("resolve-hostnames", has_names.as_bytes()),
        ("announce-hostnames", has_names.as_bytes()),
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
    let is_asked = |name: &str| globs.iter().any(|glob| glob.matches(name.as_bytes()));
    let asked: Vec<_> = all.iter().filter(|(name, _)| is_asked(name)).collect();
    write_pairs(&mut call.reply, &asked);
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
pub(super) fn debug(context: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    if let Some(option) = call.args.get(2) {
        return Err(Fault::quoting(
            "ERR Unknown option or number of arguments for SENTINEL DEBUG '",
            option,
            "'",
        ));
    }
    let ping = almandine_cluster::failover::PING_MS.to_string();
    let down = context.reader.down_after_ms.to_string();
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
pub(super) fn number_from(text: &[u8], least: i64) -> Option<i64> {
    number::parse_i64(text).filter(|number| *number >= least)
}

pub(super) fn sentinel_help(_: &PortContext<'_>, call: &mut Call<'_>) -> Outcome {
    help(&mut call.reply, "SENTINEL", HELP);
    Ok(())
}

const HELP: &[(&str, &[&str])] = &[
    (
        "CKQUORUM <master-name>",
        &["Say whether enough nodes hear each other to replace the primary."],
    ),
    (
        "CONFIG GET <param> [<param> ...]",
        &["Return parameters of the node under the names that Sentinel has for them."],
    ),
    (
        "DEBUG",
        &["Return the times by which nodes watch each other."],
    ),
    (
        "FAILOVER <master-name> [COORDINATED]",
        &["Have a replica take over from the primary; nothing is lost."],
    ),
    (
        "FLUSHCONFIG",
        &["Do nothing: what the group has decided is on the disk."],
    ),
    (
        "GET-MASTER-ADDR-BY-NAME <master-name>",
        &["Return the address of the primary."],
    ),
    (
        "INFO-CACHE <master-name>",
        &["List the nodes with data; a node keeps no INFO of the others."],
    ),
    (
        "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
        &["Say whether this node hears the primary."],
    ),
    ("MASTER <master-name>", &["Describe the primary."]),
    ("MASTERS", &["Describe the primary, in a list."]),
    ("MYID", &["Return the id of this node."]),
    (
        "PENDING-SCRIPTS",
        &["Return nothing: a node runs no scripts."],
    ),
    ("REPLICAS <master-name>", &["Describe the replicas."]),
    (
        "RESET <pattern>",
        &["Count the groups whose name matches; nothing is changed."],
    ),
    (
        "SENTINELS <master-name>",
        &["Describe the other nodes that answer on a Sentinel port."],
    ),
    (
        "SET <master-name> <option> <value> [<option> <value> ...]",
        &["Take the options of Sentinel; the group decides without them."],
    ),
];
