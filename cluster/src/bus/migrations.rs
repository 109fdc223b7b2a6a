//! The form of a [`Body`] on the bus, where some messages keep the names that they had in the first release.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::frame::{Body, Hello, Merge, SwitchoverStep};
use crate::adoption::AdoptedConfig;
use crate::encoding::encode_as;
use crate::failover;
use crate::id::NodeId;
use crate::location::Location;
use crate::raft::state::{JoinRequest, Request, RequestSeq};
use crate::record::Generation;
use crate::slot::SlotSet;
use crate::topology::{RaftId, SettingsDigest};

/// A variant is sent by its name, and its fields in this order. The compiler checks the rows against [`Body`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Body")]
#[rustfmt::skip]
enum SentBody {
    Hello(Hello),
    Join { applicant: JoinRequest, target_generation: Option<Generation> },
    Accepted { raft_id: RaftId, join_seq: u64 },
    #[serde(rename = "Elsewhere")]
    JoinWithdrawn { join_seq: u64 },
    #[serde(rename = "Lost")]
    MembershipQuery { raft_id: RaftId },
    Removed { raft_id: RaftId },
    #[serde(rename = "Call")]
    Rejoin,
    #[serde(rename = "Dismissed")]
    RejoinRejected { join_seq: u64 },
    #[serde(rename = "Ask")]
    Propose(Request),
    Raft(#[serde(with = "serde_bytes")] Vec<u8>),
    Failover(Box<failover::Message>),
    Moved(Vec<(NodeId, SocketAddr)>),
    #[serde(rename = "Legacy")]
    Adoption(Box<AdoptedConfig>),
    SentinelPort(u16),
    #[serde(rename = "Switch")]
    SentinelFailover,
    #[serde(rename = "Succeed")]
    Switchover { offer: u64, step: SwitchoverStep },
    Dataset { hello: Hello, history: String },
    Disband,
    Merge(Merge),
    SettingsDigest(SettingsDigest),
    Unsupported { seq: RequestSeq, node: NodeId },
    SlotsTaken { join_seq: u64, slots: SlotSet },
    SlotsKept(SlotSet),
    Location(#[serde(with = "crate::named_fields")] Location),
}

encode_as!(Body, SentBody);
