//! The requests with which a standby reads and fences a Redis or Valkey source.

use std::collections::BTreeMap;
use std::io;

use almandine_cluster::nodes_conf::{self, ParsedFile};
use almandine_cluster::site::foreign::{self, Fence, Imports};
use almandine_cluster::site::{Mismatch, PollResult, Sample};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{ExternalPrimary, PeerKind, Site};
use almandine_cluster::version::UPGRADE_STEP;
use almandine_protocol::{Value, info_field};

use super::poller::mismatch;
use crate::actors::site_link::{Client, accept};

const INFO: &[&[u8]] = &[b"INFO", b"replication"];

/// Why a node is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PollTarget {
    /// It should be the counterpart's primary.
    Primary,
    Other,
}

fn unexpected() -> io::Error {
    io::Error::other("its reply is not understood")
}

fn text(reply: Value) -> io::Result<String> {
    accept(reply)?.text().ok_or_else(unexpected)
}

fn elements(reply: Value) -> io::Result<Vec<Value>> {
    accept(reply)?.elements().ok_or_else(unexpected)
}

/// Reads a list of alternating names and values.
fn fields(reply: Value) -> io::Result<BTreeMap<String, String>> {
    let words = elements(reply)?;
    let pairs = words.as_chunks().0.iter();
    Ok(pairs
        .filter_map(|[name, value]| name.text().zip(value.text()))
        .collect())
}

pub(super) async fn identify(client: &mut Client, is_sharded: bool) -> io::Result<PeerKind> {
    let info = text(client.call(&[b"INFO"]).await?)?;
    if info_field(&info, "sentinel_masters").is_some() {
        return Err(io::Error::other(
            "it is a Sentinel; name its primary with --sentinel",
        ));
    }
    if ["group_state", "shard_state"]
        .iter()
        .any(|name| info_field(&info, name).is_some())
    {
        return Err(io::Error::other(UPGRADE_STEP));
    }
    // Redis before 6 has no users, and is not supported. A missing permission should show now, too.
    read_users(client).await?;
    match (
        info_field(&info, "cluster_enabled") == Some("1"),
        is_sharded,
    ) {
        (true, true) => Ok(PeerKind::Cluster),
        (false, false) if info_field(&info, "role") == Some("master") => Ok(PeerKind::Server),
        (false, false) => Err(io::Error::other("it is a replica")),
        _ => Err(mismatch(Mismatch::Mode)),
    }
}

pub(super) async fn read_server(
    client: &mut Client,
    site: &Site,
    (to, poll_target): (&ExternalPrimary, PollTarget),
    poll_result: &mut PollResult,
) -> io::Result<()> {
    let (info, slots, imports) = if site.peer == PeerKind::Cluster {
        // The offset comes last, so that it covers the imports which the other replies show.
        let [nodes, stats, info] = client
            .pipeline([&[b"CLUSTER", b"NODES"], &[b"INFO", b"commandstats"], INFO])
            .await?;
        let (info, stats) = (text(info)?, text(stats)?);
        let (slots, config_epoch) = read_nodes(&text(nodes)?, site, to, poll_result)?;
        let imports = Imports::new(config_epoch, |name| {
            info_field(&stats, name).or_else(|| info_field(&info, name))
        });
        (info, slots, Some(imports))
    } else {
        let [server, info] = client.pipeline([&[b"INFO", b"server"], INFO]).await?;
        poll_result.is_stopping |= text(server)?.contains("shutdown_in_milliseconds:");
        (text(info)?, SlotSet::full(), None)
    };
    let position = foreign::position(|name| info_field(&info, name));
    if site.peer == PeerKind::Server {
        position
            .as_ref()
            .ok_or_else(|| io::Error::other("it is a replica"))?;
        poll_result.shards = Some(vec![foreign::single_shard(to.clone(), Vec::new())]);
    }
    if poll_target == PollTarget::Primary {
        poll_result.sample = position.map(|(history, offset)| Sample {
            history,
            offset,
            slots,
            imports,
        });
    }
    Ok(())
}

/// Returns the slots of which the answering node has all keys, and its config epoch.
fn read_nodes(
    nodes: &str,
    site: &Site,
    from: &ExternalPrimary,
    poll_result: &mut PollResult,
) -> io::Result<(SlotSet, u64)> {
    let ParsedFile::Foreign(conf) = nodes_conf::read(nodes).map_err(io::Error::other)? else {
        return Err(unexpected());
    };
    if foreign::is_in_minority(nodes) {
        return Err(io::Error::other("it is cut off from most of its cluster"));
    }
    foreign::read_cluster(site, &conf, &from.host, poll_result).map_err(mismatch)?;
    let own = &conf.nodes[&conf.myself];
    let migrating = own.migrating.keys().copied().collect();
    Ok((own.slots.without(&migrating), own.epoch))
}

pub(super) async fn read_users(client: &mut Client) -> io::Result<Vec<Vec<u8>>> {
    let lines = elements(client.call(&[b"ACL", b"LIST"]).await?)?;
    Ok(lines
        .iter()
        .filter_map(Value::bytes)
        .map(Vec::from)
        .collect())
}

pub(super) async fn read_sentinel(
    client: &mut Client,
    name: &str,
    poll_result: &mut PollResult,
) -> io::Result<()> {
    let requests =
        ["MASTER", "REPLICAS", "SENTINELS"].map(|what| ["SENTINEL", what, name].map(str::as_bytes));
    let [primary, replicas, sentinels] = client
        .pipeline(requests.each_ref().map(|request| &request[..]))
        .await?;
    let instance = |reply: Value| {
        let fields = fields(reply).ok()?;
        let address =
            ExternalPrimary::parse(&format!("{}:{}", fields.get("ip")?, fields.get("port")?))?;
        Some((address, fields.get("flags")?.contains("_down")))
    };
    let (primary, _) = instance(accept(primary)?).ok_or_else(unexpected)?;
    let replicas = elements(replicas)?
        .into_iter()
        .filter_map(instance)
        .collect();
    let sentinels = elements(sentinels)?.into_iter().filter_map(instance);
    poll_result.kind = Some(PeerKind::Sentinel(name.to_owned()));
    poll_result.sentinels = sentinels.map(|(address, _)| address).collect();
    poll_result.shards = Some(vec![foreign::single_shard(primary, replicas)]);
    Ok(())
}

pub(super) async fn set_fence(
    client: &mut Client,
    fence: Fence,
    is_replica: bool,
) -> io::Result<()> {
    const COUNT: &str = "min-replicas-to-write";
    let current = fields(client.call(&[b"CONFIG", b"GET", b"min-replicas-*"]).await?)?;
    let number = |name: &str| {
        current
            .get(name)
            .and_then(|value| value.parse::<u64>().ok())
            .ok_or_else(unexpected)
    };
    let count = fence.applied_to(number(COUNT)?).to_string();
    let [set, info] = client
        .pipeline([
            &[b"CONFIG", b"SET", COUNT.as_bytes(), count.as_bytes()],
            INFO,
        ])
        .await?;
    accept(set)?;
    if matches!(fence, Fence::Lifted(_)) {
        Ok(())
    } else if number("min-replicas-max-lag")? == 0 {
        Err(io::Error::other(
            "it cannot be fenced while min-replicas-max-lag is 0",
        ))
    } else if is_replica && info_field(&text(info)?, "role") == Some("master") {
        // It may have taken writes that the standby's source lacks.
        Err(io::Error::other("it has just been promoted"))
    } else {
        Ok(())
    }
}
