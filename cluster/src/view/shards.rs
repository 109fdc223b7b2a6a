//! CLUSTER SLOTS and SHARDS.

use std::ops::RangeInclusive;

use super::{EndpointType, ReplyValue, Verdict, View, ip};
use crate::id::{NodeId, ShardId};
use crate::topology::{Member, Shard};

impl View<'_> {
    /// CLUSTER SLOTS: the ranges in ascending order, each with its primary and available replicas.
    pub fn slots(&self) -> ReplyValue {
        let mut entries: Vec<(RangeInclusive<u16>, Vec<ReplyValue>)> = Vec::new();
        for (&id, shard) in self.topology.shards() {
            let shown = self
                .members(id)
                .filter(|&(node, _)| node == shard.primary || self.is_available(node));
            let nodes: Vec<ReplyValue> = shown
                .map(|(node, member)| self.slots_node_entry(node, member))
                .collect();
            let ranges = shard.slots.ranges().into_iter();
            entries.extend(ranges.map(|range| (range, nodes.clone())));
        }
        entries.sort_unstable_by_key(|(range, _)| *range.start());
        let entry = |(range, nodes): (RangeInclusive<u16>, Vec<ReplyValue>)| {
            let bounds = [
                ReplyValue::from(*range.start()),
                ReplyValue::from(*range.end()),
            ];
            ReplyValue::Array(bounds.into_iter().chain(nodes).collect())
        };
        ReplyValue::Array(entries.into_iter().map(entry).collect())
    }

    /// Returns whether a replica has synced and has not failed.
    fn is_available(&self, node: NodeId) -> bool {
        !self.is_lost_replica(node) && self.peer(node).has_synced()
    }

    /// A closed link confirms a suspicion, because there may be no quorum to do so, as in a pair.
    fn is_lost_replica(&self, node: NodeId) -> bool {
        match self.verdict(node) {
            Verdict::Reachable => false,
            Verdict::Suspected => !self.peer(node).is_connected,
            Verdict::Failed => true,
        }
    }

    /// Returns Valkey's field for the node's zone, if it has one.
    fn zone_field(&self, node: NodeId) -> Option<(&'static str, ReplyValue)> {
        let zone = self.zones.get(&node).filter(|zone| !zone.is_empty())?;
        Some(("availability-zone", zone.as_str().into()))
    }

    /// Builds a node entry of CLUSTER SLOTS: `[endpoint, port, id, metadata]`.
    fn slots_node_entry(&self, node: NodeId, member: &Member) -> ReplyValue {
        let address = &member.address;
        let endpoint = match self.endpoint_type {
            EndpointType::Unknown => ReplyValue::Nil,
            known => known.endpoint(address).into(),
        };
        let mut metadata = Vec::new();
        if self.endpoint_type != EndpointType::Ip {
            metadata.push(("ip", ip(address).into()));
        }
        if self.endpoint_type != EndpointType::Hostname && !address.hostname.is_empty() {
            metadata.push(("hostname", address.hostname.as_str().into()));
        }
        metadata.extend(self.zone_field(node));
        ReplyValue::Array(vec![
            endpoint,
            address.port_for(self.over_tls).into(),
            node.to_hex().into(),
            ReplyValue::Map(metadata),
        ])
    }

    /// CLUSTER SHARDS, with Redis's fields and the zone. Valkey's extra `id` field is omitted because it makes some clients
    /// (go-redis before 9.20) drop the connection; CLUSTER MYSHARDID returns that ID.
    pub fn shards(&self) -> ReplyValue {
        let shards = self.topology.shards().iter();
        ReplyValue::Array(shards.map(|(&id, shard)| self.shard(id, shard)).collect())
    }

    fn shard(&self, id: ShardId, shard: &Shard) -> ReplyValue {
        let ranges = shard.slots.ranges().into_iter();
        let bounds =
            ranges.flat_map(|range| [ReplyValue::from(*range.start()), (*range.end()).into()]);
        let members = self.members(id);
        let nodes = members.map(|(node, member)| self.shards_node_entry(shard, node, member));
        ReplyValue::Map(vec![
            ("slots", ReplyValue::Array(bounds.collect())),
            ("nodes", ReplyValue::Array(nodes.collect())),
        ])
    }

    fn shards_node_entry(&self, shard: &Shard, node: NodeId, member: &Member) -> ReplyValue {
        let address = &member.address;
        let is_replica = shard.primary != node;
        let offset = self.peer(node).offset;
        let health = match self.verdict(node) {
            Verdict::Failed => "fail",
            _ if is_replica && self.is_lost_replica(node) => "fail",
            _ if is_replica && !self.peer(node).has_synced() => "loading",
            _ => "online",
        };
        let mut fields = vec![("id", node.to_hex().into())];
        let ports = [("port", address.port), ("tls-port", address.tls_port)];
        let ports = ports.into_iter().filter(|(_, port)| *port != 0);
        fields.extend(ports.map(|(name, port)| (name, port.into())));
        fields.extend([
            ("ip", ip(address).into()),
            ("endpoint", self.endpoint_type.endpoint(address).into()),
        ]);
        if !address.hostname.is_empty() {
            fields.push(("hostname", address.hostname.as_str().into()));
        }
        let role = if is_replica { "replica" } else { "master" };
        fields.extend([
            ("role", role.into()),
            ("replication-offset", offset.into()),
            ("health", health.into()),
        ]);
        fields.extend(self.zone_field(node));
        ReplyValue::Map(fields)
    }
}
