//! A *marker* tells a standby which slots a shard owns from a point of its stream on. It precedes the deletion of the keys
//! of a migrated slot. As the argument of a PING, it means nothing to other readers of the stream.

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::topology::{Claim, Role, Topology};

const MAGIC: &[u8] = b"ALS1";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub site_epoch: u64,
    pub claim: Claim,
    /// Whether the claim leaves out slots that are leaving key by key, and so have no new owner yet.
    pub has_open_slots: bool,
}

impl Marker {
    /// Returns the current marker of `node`, if it is a primary of an active site.
    pub fn of(topology: &Topology, node: NodeId) -> Option<Marker> {
        let site = topology.site().filter(|site| !site.is_standby())?;
        let Role::Primary(shard) = topology.role(node)? else {
            return None;
        };
        let shard = topology.shards().get(&shard)?;
        Some(Marker {
            has_open_slots: !shard.migrating.is_empty(),
            site_epoch: site.epoch,
            claim: Claim {
                version: site.slot_revision,
                slots: shard.stable_slots(),
            },
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let body = rmp_serde::to_vec(self).expect("encoding to memory cannot fail");
        [MAGIC, &body].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Marker> {
        rmp_serde::from_slice(bytes.strip_prefix(MAGIC)?).ok()
    }
}
