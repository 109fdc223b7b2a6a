//! What two Almandine sites tell each other. A poll sends one report and receives one, as MessagePack with named fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{PeerShard, PollResult, Sample};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::replication_ids::History;
use crate::slot::SlotSet;
use crate::topology::{
    DatabaseLayout, ExternalPrimary, IpFamily, Kind, PeerKind, PeerNode, Settings, Site, SiteCause,
    SiteChange, SiteRole, Switch, SwitchStage, Topology,
};
use crate::view::EndpointType;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub cluster: ClusterId,
    pub is_sharded: bool,
    /// Whether the sender is in contact with its quorum.
    pub is_current: bool,
    pub site: Option<Summary>,
    nodes: BTreeMap<NodeId, Endpoint>,
    /// The slots and the nodes of each shard with keys. The primary comes first.
    shards: BTreeMap<ShardId, (SlotSet, Vec<NodeId>)>,
    /// Set by an acting primary.
    pub position: Option<Position>,
    /// Whether the reply should have the settings, unless the sender has copied them.
    pub wants_settings: bool,
    pub settings: Option<Arc<Settings>>,
    /// `None` from a replication group, and from a cluster that does not support databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) databases: Option<DatabaseLayout>,
    /// Whether some node of the sender's site may not know that layout yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_announcing: bool,
}

/// A part of [`Site`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub epoch: u64,
    pub role: SiteRole,
    paired_ms: u64,
    cause: SiteCause,
    peer: PeerKind,
    /// Maps the receiver's shards to the sender's.
    pub(super) pairs: BTreeMap<ShardId, ShardId>,
    pub(super) switch: Switch,
    pub copied_revision: Option<u64>,
}

impl Summary {
    /// See [`Site::is_paired`].
    pub fn is_paired(&self) -> bool {
        self.epoch > 0
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub shard: ShardId,
    /// See [`History::encode`]. A standby ends it at the offset that would survive its own failover.
    pub history: String,
    pub slots: SlotSet,
    pub lag_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Endpoint {
    /// Empty if a lone node does not know its own address.
    host: String,
    port: u16,
    tls_port: u16,
}

/// Why two deployments are not each other's peers. The text is for the node that polls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("it is a node of this deployment")]
    Same,
    #[error(
        "it is another kind of deployment: a cluster needs a cluster as its standby and a single primary needs a replication group"
    )]
    Mode,
    #[error(
        "it is another deployment or has been paired again; run `almandine standby detach` here to end the old pairing"
    )]
    Stranger,
    #[error("it is already paired; run `almandine standby detach` there first")]
    Taken,
    #[error("it has ended the pairing or has not recorded it yet")]
    Detached,
    #[error("the standby runs a release without databases in a cluster; upgrade it")]
    Databases,
}

impl Report {
    /// Describes `topology`. The caller adds what only the node knows.
    pub fn of(topology: &Topology, endpoint_type: EndpointType, is_sharded: bool) -> Report {
        let members = topology.members().iter();
        let nodes = members
            .filter(|(_, member)| member.kind == Kind::Data)
            .map(|(&id, member)| {
                let family = match member.address.ip {
                    Some(ip) if ip.is_ipv6() => IpFamily::V6,
                    _ => IpFamily::V4,
                };
                let address = topology
                    .client_address(id)
                    .applied_to(&member.address, family);
                let host = match endpoint_type == EndpointType::Ip || address.hostname.is_empty() {
                    true => address.ip.map(|ip| ip.to_string()).unwrap_or_default(),
                    false => address.hostname,
                };
                (
                    id,
                    Endpoint {
                        host,
                        port: address.port,
                        tls_port: address.tls_port,
                    },
                )
            });
        let with_keys = topology
            .shards()
            .iter()
            .filter(|&(&id, _)| topology.may_have_keys(id));
        let shards = with_keys.map(|(&id, shard)| {
            let replicas = topology.replicas(id).map(|(node, _)| node);
            (
                id,
                (
                    shard.slots.clone(),
                    [shard.primary].into_iter().chain(replicas).collect(),
                ),
            )
        });
        let site = topology.site().map(|site| Summary {
            epoch: site.epoch,
            role: site.role,
            paired_ms: site.paired_ms,
            cause: site.cause,
            peer: site.peer.clone(),
            pairs: site
                .pairs
                .iter()
                .map(|(&id, pair)| (pair.peer, id))
                .collect(),
            switch: site.switch.clone(),
            copied_revision: site.copied_revision,
        });
        Report {
            cluster: topology.cluster,
            is_sharded,
            is_current: false,
            site,
            nodes: nodes.collect(),
            shards: shards.collect(),
            position: None,
            wants_settings: false,
            settings: None,
            databases: is_sharded.then(|| topology.databases().layout.clone()),
            is_announcing: topology.databases().is_announcing(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("encoding to memory cannot fail")
    }

    /// Decodes a report that came from `host`, and selects the ports that this node would connect to.
    pub fn decode(bytes: &[u8], host: &str, over_tls: bool) -> Option<Report> {
        let mut report: Report = rmp_serde::from_slice(bytes).ok()?;
        for endpoint in report.nodes.values_mut() {
            if endpoint.host.is_empty() {
                host.clone_into(&mut endpoint.host);
            }
            if over_tls {
                endpoint.port = endpoint.tls_port;
            }
        }
        let is_valid = report
            .nodes
            .values()
            .all(|endpoint| ExternalPrimary::is_host(&endpoint.host))
            && report.shards.values().all(|(_, nodes)| {
                !nodes.is_empty() && nodes.iter().all(|node| report.nodes.contains_key(node))
            });
        is_valid.then_some(report)
    }

    /// Returns the number of data nodes that are in no shard with keys.
    pub(super) fn spare_nodes(&self) -> usize {
        let used: usize = self.shards.values().map(|(_, nodes)| nodes.len()).sum();
        self.nodes.len().saturating_sub(used)
    }

    /// Checks that the sender is the peer of `topology`, or that the two are about to be paired.
    pub fn check(&self, topology: &Topology, is_sharded: bool) -> Result<(), Mismatch> {
        if self.cluster == topology.cluster {
            return Err(Mismatch::Same);
        } else if self.is_sharded != is_sharded {
            return Err(Mismatch::Mode);
        }
        let uses_databases = topology.databases().layout != DatabaseLayout::default();
        if uses_databases && topology.site().is_none() && self.databases.is_none() {
            return Err(Mismatch::Databases);
        }
        let own = topology.site().filter(|site| site.is_paired());
        if own.is_some_and(|site| site.peer != PeerKind::Almandine(self.cluster)) {
            return Err(Mismatch::Stranger);
        }
        let theirs = self.site.as_ref().ok_or(Mismatch::Detached)?;
        if theirs.is_paired() && own.is_some_and(|site| site.paired_ms != theirs.paired_ms) {
            return Err(Mismatch::Stranger);
        }
        let is_known = theirs.peer == PeerKind::Almandine(topology.cluster);
        let matches = match topology.site() {
            _ if !theirs.is_paired() => topology.standby().is_none(),
            None => return Err(Mismatch::Detached),
            Some(site) => is_known && (site.is_paired() || theirs.role == SiteRole::Active),
        };
        matches.then_some(()).ok_or(Mismatch::Taken)
    }

    /// Returns the change that any node may propose on receiving this report, which must have passed [`Report::check`].
    pub fn reaction(&self, topology: &Topology) -> Option<SiteChange> {
        let theirs = self.site.as_ref()?;
        let addresses = || self.nodes.values().map(Endpoint::address);
        let seeds = || addresses().take(Site::SEEDS_MAX).collect();
        let Some(site) = topology.site() else {
            return self.is_current.then(|| SiteChange::Accept {
                cluster: self.cluster,
                seeds: seeds(),
            });
        };
        // S6 and P5 in `docs/site-safety.md`: the higher epoch decides, and this site takes the role that it leaves.
        if theirs.epoch > site.epoch {
            return Some(SiteChange::Adopt {
                epoch: theirs.epoch,
                role: match theirs.role {
                    SiteRole::Standby => SiteRole::Active,
                    SiteRole::Active | SiteRole::Detached => SiteRole::Standby,
                },
                paired_ms: theirs.paired_ms,
                cause: theirs.cause,
                peer: PeerKind::Almandine(self.cluster),
                pairs: theirs.pairs.clone(),
            });
        }
        let has_moved = !addresses().any(|address| site.addresses().any(|known| *known == address));
        if has_moved && self.is_current && !site.peer_shards.is_empty() {
            return Some(SiteChange::SetSeeds(seeds()));
        }
        let number = theirs.switch.number;
        let is_new = number > site.switch.number;
        match &theirs.switch.stage {
            _ if theirs.epoch != site.epoch => None,
            SwitchStage::Preparing if is_new && self.is_current => {
                Some(SiteChange::StartSwitch { number })
            }
            SwitchStage::Aborted(reason)
                if is_new || (number == site.switch.number && site.switch.is_running()) =>
            {
                Some(SiteChange::AbortSwitch {
                    number,
                    reason: reason.clone(),
                })
            }
            _ => None,
        }
    }

    /// Fills in a poll result for a node whose counterpart is the shard `counterpart`.
    pub fn into_poll_result(
        self,
        site: &Site,
        counterpart: Option<ShardId>,
        poll_result: &mut PollResult,
    ) {
        let node = |&id: &NodeId| PeerNode {
            id,
            address: self.nodes[&id].address(),
            is_failed: false,
        };
        let shards = self.shards.iter().map(|(&id, (slots, nodes))| PeerShard {
            id,
            slots: slots.clone(),
            nodes: nodes.iter().map(node).collect(),
        });
        poll_result.shards = self.is_current.then(|| shards.collect());
        let is_same_epoch = self
            .site
            .as_ref()
            .is_some_and(|theirs| theirs.epoch == site.epoch);
        let position = self
            .position
            .as_ref()
            .filter(|position| is_same_epoch && Some(position.shard) == counterpart);
        poll_result.sample = position.and_then(|position| {
            let (history, offset) = History::parse(&position.history).ok()?;
            Some(Sample {
                history,
                offset,
                slots: position.slots.clone(),
                imports: None,
            })
        });
        poll_result.report = Some(Box::new(self));
    }
}

impl Endpoint {
    fn address(&self) -> ExternalPrimary {
        ExternalPrimary {
            host: self.host.clone(),
            port: self.port,
        }
    }
}
