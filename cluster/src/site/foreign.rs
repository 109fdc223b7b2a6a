//! Interprets the replies of a Redis or Valkey source.

use super::{Mismatch, PeerShard, PollResult};
use crate::id::{NodeId, ShardId};
use crate::nodes_conf::{NodeEntry, NodesConf};
use crate::replication_ids::{History, Id};
use crate::slot::SlotSet;
use crate::topology::{ExternalPrimary, PeerNode, Site, SwitchStage};

/// Added to `min-replicas-to-write`, so that any node can restore the original value. Unlike a pause, this fence
/// neither expires nor ends with a failover.
const FENCE_REPLICAS: u64 = 1_000_000;

/// The state that the source's nodes must be in for the switch with this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fence {
    /// They accept writes, and have shown that they can be fenced.
    Tested(u64),
    Raised(u64),
    Lifted(u64),
}

impl Fence {
    pub fn needed(site: &Site) -> Option<Fence> {
        let number = site.switch.number;
        match site.switch.stage {
            SwitchStage::Idle => None,
            SwitchStage::Preparing => Some(Fence::Tested(number)),
            SwitchStage::Draining => Some(Fence::Raised(number)),
            SwitchStage::Aborted(_) => Some(Fence::Lifted(number)),
        }
    }

    /// Returns the new value of `min-replicas-to-write`.
    pub fn applied_to(self, current: u64) -> u64 {
        current % FENCE_REPLICAS + FENCE_REPLICAS * u64::from(matches!(self, Fence::Raised(_)))
    }
}

/// The counters of a primary that change when it receives keys from another shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Imports {
    pub(super) config_epoch: u64,
    /// The keys that MIGRATE has brought. A migration that is undone leaves the config epoch as it was.
    keys: Option<u64>,
    /// Changes with a restart, which resets `keys`.
    replid: Option<Id>,
}

impl Imports {
    /// `field` reads INFO, which omits the statistics of commands that have not run.
    pub fn new<'a>(config_epoch: u64, field: impl Fn(&str) -> Option<&'a str>) -> Imports {
        let calls = |stats: &str| {
            stats
                .strip_prefix("calls=")?
                .split(',')
                .next()?
                .parse()
                .ok()
        };
        let keys = field("cmdstat_restore-asking").and_then(calls);
        let replid = field("master_replid").and_then(|id| id.parse().ok());
        Imports {
            config_epoch,
            keys,
            replid,
        }
    }
}

/// Reads a primary's history and offset from the fields of INFO. Returns `None` for a replica.
pub fn position<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<(History, u64)> {
    let id = field("master_replid").filter(|_| field("role") == Some("master"))?;
    let earlier = || {
        let next: u64 = field("second_repl_offset")?.parse().ok()?;
        Some((field("master_replid2")?.parse().ok()?, next.checked_sub(1)?))
    };
    let history = History::restore(id.parse().ok()?, Vec::from_iter(earlier()));
    Some((history, field("master_repl_offset")?.parse().ok()?))
}

/// Describes a primary without cluster mode. Each replica comes with whether it is down.
pub fn single_shard(
    primary: ExternalPrimary,
    mut replicas: Vec<(ExternalPrimary, bool)>,
) -> PeerShard {
    replicas.sort();
    let nodes = [(primary, false)].into_iter().chain(replicas);
    let id = NodeId::new([0; 20]);
    PeerShard {
        id: ShardId::new([0; 20]),
        slots: SlotSet::full(),
        nodes: nodes
            .map(|(address, is_failed)| PeerNode {
                id,
                address,
                is_failed,
            })
            .collect(),
    }
}

/// Whether a reply to CLUSTER NODES shows most primaries as failing, so that its sender may have been replaced.
pub fn is_in_minority(nodes: &str) -> bool {
    let lines = nodes
        .lines()
        .map(|line| Vec::from_iter(line.split_ascii_whitespace()));
    let with_slots = lines.filter(|words| words.len() > 8);
    with_slots
        .map(|words| {
            if words[2].split(',').any(|flag| flag.starts_with("fail")) {
                -1
            } else {
                1
            }
        })
        .sum::<i64>()
        < 0
}

/// Fills in the shards from the reply of `host` to CLUSTER NODES.
///
/// # Errors
/// Fails if the cluster has no node in common with the one that the standby has followed.
pub fn read_cluster(
    site: &Site,
    conf: &NodesConf,
    host: &str,
    poll_result: &mut PollResult,
) -> Result<(), Mismatch> {
    let known = &site.peer_shards;
    if !known.is_empty()
        && !known
            .values()
            .flatten()
            .any(|node| conf.nodes.contains_key(&node.id))
    {
        return Err(Mismatch::Stranger);
    }
    let peer_node = |(&id, entry): (&NodeId, &NodeEntry)| {
        let host = match entry.address.ip {
            Some(ip) => ip.to_string(),
            None => entry.host.as_deref().unwrap_or(host).to_owned(),
        };
        let port = entry.address.port;
        PeerNode {
            id,
            address: ExternalPrimary { host, port },
            is_failed: entry.is_failed || port == 0,
        }
    };
    let is_primary = |id: &NodeId| {
        conf.nodes
            .get(id)
            .is_some_and(|entry| entry.primary.is_none() && !entry.slots.is_empty())
    };
    let mut shards: Vec<PeerShard> = Vec::new();
    for (primary, entry) in conf.nodes.iter().filter(|(id, _)| is_primary(id)) {
        // Redis 7.0 has no shard IDs, so a shard is recognized by its primary, or by the replica that has replaced it.
        let is_free = |id: &ShardId| shards.iter().all(|shard| shard.id != *id);
        let candidates = known.iter().filter(|(id, _)| is_free(id));
        let same = candidates
            .clone()
            .find(|(_, nodes)| nodes.first().is_some_and(|first| first.id == *primary));
        let replaced = candidates.clone().find(|(_, nodes)| {
            nodes.first().is_some_and(|first| !is_primary(&first.id))
                && nodes.iter().any(|node| node.id == *primary)
        });
        let mut unused =
            (0..=u8::MAX).map(|salt| ShardId::new(primary.bytes().map(|byte| byte ^ salt)));
        let id = same
            .or(replaced)
            .map(|(&id, _)| id)
            .or_else(|| unused.find(|id| is_free(id) && !known.contains_key(id)));
        let replicas = conf
            .nodes
            .iter()
            .filter(|(_, other)| other.primary == Some(*primary));
        shards.push(PeerShard {
            id: id.ok_or(Mismatch::Stranger)?,
            slots: entry.slots.clone(),
            nodes: [(primary, entry)]
                .into_iter()
                .chain(replicas)
                .map(peer_node)
                .collect(),
        });
    }
    let idle = conf
        .nodes
        .iter()
        .filter(|&(id, entry)| !is_primary(&entry.primary.unwrap_or(*id)));
    poll_result.idle_nodes = idle.map(peer_node).collect();
    poll_result.shards = Some(shards);
    Ok(())
}
