//! Heartbeats and other messages of the failover protocol.
//!
//! An *impaired* node is running but unable to serve.

use serde::{Deserialize, Serialize};

use super::{
    FailoverRecord, Fence, Fenced, Gossip, Impairment, LEASE_MAX_MS, LEASE_MS, MoveHome, Standing,
    StepDown, SwitchoverMessage,
};
use crate::id::{NodeId, ShardId};

/// A sequence number that increases across restarts. Links may duplicate and reorder messages; the higher number is
/// newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct SeqNo {
    /// How many times the node has been started.
    pub incarnation: u64,
    pub number: u64,
}

/// A node's position in its shard's replication stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Position {
    /// The shard's config epoch when the node last had the data of its primary; see [`crate::dataset`].
    pub epoch: u64,
    pub offset: u64,
}

/// The state of a node's dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataState {
    pub position: Position,
    /// Whether the node is a replica whose replication link is up.
    pub is_linked: bool,
    /// Whether it has all data up to its position. False before its first sync with the shard's primary, during a full
    /// resync, and after a restart that lost acknowledged data.
    pub is_complete: bool,
    /// `replica-priority`: lower is preferred, and 0 prevents promotion. Also 0 with `cluster-replica-no-failover`.
    pub priority: u32,
}

impl DataState {
    /// Reported instead of the priority while a restarted replica has not compared its offset with another member's, and
    /// while a replica shuts down.
    /// Earlier releases cannot decode an additional field, and treat this value as the least preferred priority.
    pub(super) const UNVERIFIED: u32 = u32::MAX;

    /// Added to the priority of a node that would serve badly, so that every release ranks it after the fit ones.
    const UNFIT: u32 = 1 << 31;

    /// Returns the priority that such a node reports.
    pub fn unfit_priority(priority: u32) -> u32 {
        match priority {
            0 => 0,
            _ => (priority | DataState::UNFIT).min(DataState::UNVERIFIED - 1),
        }
    }

    /// Whether a planned change may promote the node.
    pub(super) fn is_fit(self) -> bool {
        self.is_promotable() && self.priority & DataState::UNFIT == 0
    }

    /// Returns the node's `replica-priority`, or 0 if it must not be promoted.
    pub(super) fn configured_priority(self) -> u32 {
        match self.is_promotable() {
            true => self.priority & !DataState::UNFIT,
            false => 0,
        }
    }

    /// Whether the node allows its automatic promotion.
    pub(super) fn is_promotable(self) -> bool {
        !matches!(self.priority, 0 | DataState::UNVERIFIED)
    }
}

/// The sender's state, included in every ping and pong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The sender's latest ping cycle.
    pub seq: SeqNo,
    /// `None` while the sender is loading its files.
    pub data: Option<DataState>,
    /// The nodes that the sender suspects. Only counted if it is a voter.
    pub suspects: Vec<NodeId>,
}

/// A primary's request to extend its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub shard: ShardId,
    /// The voters as of the end of the sender's log.
    pub voters: Vec<NodeId>,
    /// The failover that promoted the sender.
    pub last_failover: Option<FailoverRecord>,
}

/// A heartbeat. A ping without a claim releases the sender's lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    pub report: Report,
    pub claim: Option<Claim>,
}

/// The reply to every ping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pong {
    /// The sequence number of the ping.
    pub ping_seq: SeqNo,
    /// The claim was granted.
    pub is_lease_granted: bool,
    pub report: Report,
    /// The length of the grant, unless it is [`LEASE_MS`]. Earlier releases cannot decode it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

impl Pong {
    /// `granted_ms` is the length of the grant, if there is one.
    pub(super) fn new(ping_seq: SeqNo, granted_ms: Option<u64>, report: Report) -> Pong {
        Pong {
            ping_seq,
            is_lease_granted: granted_ms.is_some(),
            report,
            lease_ms: granted_ms.filter(|&it| it != LEASE_MS),
        }
    }

    pub(super) fn granted_ms(&self) -> Option<u64> {
        let length_ms = self.lease_ms.unwrap_or(LEASE_MS).min(LEASE_MAX_MS);
        self.is_lease_granted.then_some(length_ms)
    }
}

/// The sender's health, sent before each heartbeat unless it is the default. It is separate from [`Report`] because
/// earlier releases cannot decode new fields there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    pub impairment: Option<Impairment>,
    /// The sender is a primary without slots or replicas, and may replace a dead member.
    pub is_spare: bool,
    /// A step of the planner could lose keys of the sender: it is a primary with keys but no slots, or a replica that has
    /// yet to save its keys. Set only while CLUSTER LAYOUT manages the cluster. Omitted when false, because earlier
    /// releases cannot decode it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_keys_at_risk: bool,
}

/// A message of the failover protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Ping(Ping),
    Pong(Pong),
    /// The Raft leader requests that a voter stop extending a primary's lease.
    Fence(Fence),
    /// The voter's grant has expired, and it promises not to renew it for a while.
    Fenced(Fenced),
    /// The Raft leader releases the voter from that promise.
    #[serde(rename = "Spare")]
    Unfence(Fence),
    #[serde(rename = "HandOver")]
    Switchover(SwitchoverMessage),
    Status(Status),
    StepDown(StepDown),
    /// How many nodes the sender needs to accept writes. A primary that misses a replica sends it to the planner.
    WriteQuorum(usize),
    /// If the sender is promoted from this revision of the shard, its primary may stay in the in-sync set.
    Retain(u64),
    /// A learner requests the changes of a voter's table after this revision, or all of it.
    GossipRequest(Option<SeqNo>),
    Gossip(Gossip),
    Standing(#[serde(with = "crate::named_fields")] Standing),
    MoveHome(#[serde(with = "crate::named_fields")] MoveHome),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_cluster_version_18_keep_their_bytes() {
        let report = Report {
            seq: SeqNo::default(),
            data: None,
            suspects: Vec::new(),
        };
        let messages = [
            Message::Pong(Pong::new(SeqNo::default(), Some(820), report)),
            Message::MoveHome(MoveHome {
                epoch: 7,
                is_ordered: true,
            }),
        ];
        let golden = include_bytes!("../../../tests/data/golden/regions-18.msgpack");
        assert_eq!(rmp_serde::to_vec(&messages).unwrap(), golden);
    }

    #[test]
    fn the_message_of_cluster_version_10_keeps_its_bytes() {
        let golden = include_bytes!("../../../tests/data/golden/retain-10.msgpack");
        assert_eq!(rmp_serde::to_vec(&Message::Retain(7)).unwrap(), golden);
    }

    #[test]
    fn the_message_of_cluster_version_5_keeps_its_bytes() {
        let golden = include_bytes!("../../../tests/data/golden/write-quorum-5.msgpack");
        assert_eq!(rmp_serde::to_vec(&Message::WriteQuorum(2)).unwrap(), golden);
    }
}
