//! CLUSTER NODES and REPLICAS.

use std::collections::BTreeMap;
use std::fmt;

use super::{Verdict, View, ip};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::topology::{Kind, Member, Role};

impl View<'_> {
    /// CLUSTER NODES. Witnesses (voters without data) are omitted, except that a witness lists itself because tools
    /// need a `myself` line.
    pub fn nodes(&self) -> String {
        self.nodes_except(&[])
    }

    /// CLUSTER NODES without the lines of the `hidden` peers.
    pub fn nodes_except(&self, hidden: &[NodeId]) -> String {
        let mut text = String::new();
        for (&node, member) in self.topology.members() {
            if (member.kind == Kind::Data && !hidden.contains(&node)) || node == self.myself {
                text += &self.line(node, member).to_string();
                text.push('\n');
            }
        }
        text
    }

    /// CLUSTER REPLICAS.
    pub fn replicas(&self, primary: NodeId) -> Result<Vec<String>, Refusal> {
        match self.topology.role(primary) {
            Some(Role::Primary(shard)) => {
                let replicas = self.topology.replicas(shard);
                let lines = replicas.map(|(node, member)| self.line(node, member).to_string());
                Ok(lines.collect())
            }
            Some(Role::Replica(_)) => Err(Refusal::NotPrimary),
            Some(Role::Witness) | None => Err(Refusal::UnknownNode(primary)),
        }
    }

    fn line<'a>(&'a self, node: NodeId, member: &'a Member) -> Line<'a> {
        let view = self;
        Line { view, node, member }
    }
}

/// One node's line, without the newline.
struct Line<'a> {
    view: &'a View<'a>,
    node: NodeId,
    member: &'a Member,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.member.address;
        let (port, bus_port) = (address.port_for(self.view.over_tls), address.bus_port);
        write!(f, "{} {}:{port}@{bus_port}", self.node, ip(address))?;
        if !address.hostname.is_empty() {
            write!(f, ",{}", address.hostname)?;
        }
        let shard = self.view.topology.shards().get(&self.member.shard);
        let shard = shard.filter(|_| self.member.kind == Kind::Data);
        write!(f, " {} ", self.flags())?;
        match shard.map(|shard| shard.primary) {
            Some(primary) if primary != self.node => write!(f, "{primary}")?,
            _ => f.write_str("-")?,
        }
        let peer = self.view.peer(self.node);
        let (ping, pong, is_connected) = match self.is_myself() {
            true => (0, 0, true),
            false => (peer.ping_sent_ms, peer.pong_received_ms, peer.is_connected),
        };
        let epoch = shard.map_or(0, |shard| shard.epoch);
        let link = if is_connected {
            "connected"
        } else {
            "disconnected"
        };
        write!(f, " {ping} {pong} {epoch} {link}")?;
        let Some(shard) = shard.filter(|shard| shard.primary == self.node) else {
            return Ok(());
        };
        for range in shard.slots.ranges() {
            match range.start() == range.end() {
                true => write!(f, " {}", range.start())?,
                false => write!(f, " {}-{}", range.start(), range.end())?,
            }
        }
        match self.is_myself() {
            true => self.open_slots(f),
            false => Ok(()),
        }
    }
}

impl Line<'_> {
    fn is_myself(&self) -> bool {
        self.node == self.view.myself
    }

    fn flags(&self) -> String {
        let is_unknown = self.member.address.ip.is_none() && !self.is_myself();
        let role = match self.view.topology.role(self.node) {
            Some(Role::Primary(_)) => Some("master"),
            Some(Role::Replica(_)) => Some("slave"),
            Some(Role::Witness) | None => None,
        };
        let verdict = match self.view.verdict(self.node) {
            Verdict::Reachable => None,
            Verdict::Suspected => Some("fail?"),
            Verdict::Failed => Some("fail"),
        };
        // In a shard without data, every node reports priority 0.
        let declines_promotion = self.view.peer(self.node).declines_promotion
            && (self.is_myself() || self.view.topology.holds_data(self.member.shard));
        let flags = [
            self.is_myself().then_some("myself"),
            role,
            verdict,
            is_unknown.then_some("noaddr"),
            declines_promotion.then_some("nofailover"),
        ];
        flags.into_iter().flatten().collect::<Vec<_>>().join(",")
    }

    /// Writes the shard's migrating and importing slots, in slot order.
    fn open_slots(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(shard) = self.view.topology.shards().get(&self.member.shard) else {
            return Ok(());
        };
        let migrating = shard
            .migrating
            .iter()
            .map(|(&slot, to)| (slot, ("->-", to)));
        let importing = shard
            .importing
            .iter()
            .map(|(&slot, from)| (slot, ("-<-", from)));
        let open: BTreeMap<_, _> = migrating.chain(importing).collect();
        for (slot, (arrow, other)) in open {
            if let Some(primary) = self.primary_of(*other) {
                write!(f, " [{slot}{arrow}{primary}]")?;
            }
        }
        Ok(())
    }

    fn primary_of(&self, shard: ShardId) -> Option<NodeId> {
        let shard = self.view.topology.shards().get(&shard)?;
        Some(shard.primary)
    }
}
