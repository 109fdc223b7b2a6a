//! Heartbeats and other messages of the failover protocol.
//!
//! An *impaired* node is running but unable to serve.

use serde::{Deserialize, Serialize};

use super::{FailoverRecord, Gossip, LocalView, Stage, Standing};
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
    pub priority: Priority,
}

impl DataState {
    /// Whether a planned change may promote the node.
    pub(super) fn is_fit(self) -> bool {
        matches!(self.priority, Priority::Fit(_))
    }

    /// Whether the node allows its automatic promotion.
    pub(super) fn is_promotable(self) -> bool {
        matches!(self.priority, Priority::Fit(_) | Priority::Unfit(_))
    }
}

/// A node's preference for its own promotion. Among the promotable nodes, the lowest is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// It must not be promoted, as with `replica-priority 0` or `cluster-replica-no-failover`.
    Never,
    /// Its `replica-priority`.
    Fit(u32),
    /// The `replica-priority` of a node that would serve badly.
    Unfit(u32),
    /// It is a replica that has restarted and has not compared its offset with another member's, or that shuts down.
    Unverified,
}

impl Priority {
    pub fn new(replica_priority: u32, is_fit: bool) -> Priority {
        match replica_priority {
            0 => Priority::Never,
            _ if is_fit => Priority::Fit(replica_priority),
            _ => Priority::Unfit(replica_priority),
        }
    }

    /// Returns the node's `replica-priority`, or 0 if it must not be promoted.
    pub(super) fn configured(self) -> u32 {
        match self {
            Priority::Fit(priority) | Priority::Unfit(priority) => priority,
            Priority::Never | Priority::Unverified => 0,
        }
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pong {
    /// The sequence number of the ping.
    pub ping_seq: SeqNo,
    /// The length of the grant, if the claim was granted.
    pub granted_ms: Option<u64>,
    pub report: Report,
}

/// The sender's health, sent before each heartbeat unless it is the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    pub impairment: Option<Impairment>,
    /// The sender is a primary without slots or replicas, and may replace a dead member.
    pub is_spare: bool,
    /// A step of the planner could lose keys of the sender: it is a primary with keys but no slots, or a replica that has
    /// yet to save its keys. Set only while CLUSTER LAYOUT manages the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_keys_at_risk: bool,
}

/// A message of the failover protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    Ping(Ping),
    Pong(Pong),
    /// The Raft leader requests that a voter stop extending a primary's lease.
    Fence(Fence),
    /// The voter's grant has expired, and it promises not to renew it for a while.
    Fenced(Fenced),
    /// The Raft leader releases the voter from that promise.
    Unfence(Fence),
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
    Standing(Standing),
    MoveHome(MoveHome),
}

/// The Raft leader's request to stop renewing a primary's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fence {
    pub primary: NodeId,
    /// The shard epoch that the promotion will expect.
    pub epoch: u64,
    /// The leader's fencing attempt; increases monotonically.
    pub attempt: SeqNo,
}

/// A voter's promise not to renew the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced {
    pub fence: Fence,
    /// Time since the voter last received a report from the primary.
    pub silence_ms: u64,
}

/// A message of the switchover protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchoverMessage {
    /// The replica requests a write pause. `offer` is set if it responds to the primary's offer.
    Requested {
        attempt: SeqNo,
        epoch: u64,
        offer: Option<SeqNo>,
    },
    /// The primary refuses the request.
    Declined { attempt: SeqNo },
    /// The primary has paused writes at this position.
    Paused { attempt: SeqNo, position: Position },
    /// The replica has given up, so the primary may resume writes.
    Cancelled { attempt: SeqNo },
    /// The primary is shutting down and offers its role.
    Offered { offer: SeqNo, epoch: u64 },
    /// The primary wants the replica to cancel, unless it has already proposed.
    AbortRequested { attempt: SeqNo },
    /// The Raft leader asks the replica to take over from its draining primary.
    Drain,
}

/// Why a running node cannot serve clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impairment {
    /// A command thread is stuck, or is running a script.
    Stalled,
    /// The disk hangs or is full.
    Disk,
    /// Neither replicas nor writes reach the primary's data port.
    Isolated,
}

impl Impairment {
    /// The explanation in logs and health checks.
    pub fn describe(self) -> &'static str {
        match self {
            Impairment::Stalled => "a command thread is blocked by a command, a script or the disk",
            Impairment::Disk => "a disk is full, hangs or fails",
            Impairment::Isolated => "no replica reaches the primary's data port",
        }
    }
}

/// An impaired primary asks a replica to take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDown {
    pub(super) epoch: u64,
    pub(super) impairment: Impairment,
    /// Step-downs of this shard in a row, including this one.
    pub(super) step_downs: u32,
}

/// A primary asks a replica in the home region to take over. It has [named fields](crate::named_fields).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveHome {
    pub(super) epoch: u64,
    pub(super) is_ordered: bool,
}

impl MoveHome {
    /// Logs this request, unless it is the last one `logged`.
    pub(super) fn log_once(
        self,
        shard: ShardId,
        successor: NodeId,
        logged: &mut Option<MoveHome>,
        local: &mut LocalView,
    ) {
        if logged.replace(self) != Some(self) {
            local.log_step(Stage::MovingHome, shard, successor, self.reason());
        }
    }

    fn reason(self) -> &'static str {
        if self.is_ordered {
            "planned move to the home region"
        } else {
            "return to the home region, which has been healthy for cluster-region-return-delay"
        }
    }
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
            Message::Pong(Pong {
                ping_seq: SeqNo::default(),
                granted_ms: Some(820),
                report,
            }),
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
