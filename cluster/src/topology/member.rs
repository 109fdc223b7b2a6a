//! Cluster members and their addresses.

use std::net::IpAddr;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::id::{NodeId, ShardId};

/// A node's Raft ID; never 0.
pub type RaftId = u64;

/// Whether a node holds data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Data,
    /// Votes, holds no data, and clients never see it.
    Witness,
}

/// A node's network address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// Not known before the first contact with a peer.
    pub ip: Option<IpAddr>,
    pub port: u16,
    pub bus_port: u16,
    /// `cluster-announce-hostname`, or empty. It appears in replies that clients split at spaces and commas, so
    /// deserialization checks [`Address::is_hostname`].
    #[serde(deserialize_with = "hostname")]
    pub hostname: String,
    /// The TLS client port, or 0 if there is none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tls_port: u16,
}

/// Maximum hostname length in bytes, as in Redis.
const HOSTNAME_MAX: usize = 255;

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(port: &u16) -> bool {
    *port == 0
}

impl Address {
    /// Returns the port to report to a client. Falls back to the TLS port if there is no plaintext port.
    pub fn port_for(&self, over_tls: bool) -> u16 {
        match over_tls || self.port == 0 {
            true => self.tls_port,
            false => self.port,
        }
    }

    /// Returns whether the text is a valid hostname.
    pub fn is_hostname(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        text.len() <= HOSTNAME_MAX && text.bytes().all(is_allowed)
    }
}

fn hostname<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    match Address::is_hostname(&text) {
        true => Ok(text),
        false => Err(D::Error::custom("invalid hostname")),
    }
}

/// A node's description of itself when it joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    pub node: NodeId,
    /// Numbers this node's join requests. A new request replaces the node's membership, so delayed copies of old ones
    /// must be recognized and ignored.
    pub join_seq: u64,
    pub kind: Kind,
    pub address: Address,
}

/// A node's entry in the topology.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub raft_id: RaftId,
    pub join_seq: u64,
    pub kind: Kind,
    pub address: Address,
    /// The shard whose primary or replica it is; meaningless for a witness.
    pub shard: ShardId,
}

impl Member {
    pub(super) fn new(raft_id: RaftId, shard: ShardId, admission: Admission) -> Member {
        Member {
            raft_id,
            join_seq: admission.join_seq,
            kind: admission.kind,
            address: admission.address,
            shard,
        }
    }
}
