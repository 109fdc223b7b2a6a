//! What a node tells its peers about its restart or its stop. It decides whether a shard waits for an absent member;
//! see `waiting.rs`.
//!
//! A clean stop must lose nothing even if no quorum is left to commit a record of it, so this knowledge is not in the
//! Raft log. A stopping primary tells every peer that runs. A replica that misses this has stopped too, and its own files
//! say so at its next start.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Detector, LocalView, Status};
use crate::id::NodeId;
use crate::provenance::LoadedSnapshot;
use crate::topology::{CopiesUpdate, Role};

/// A peer's standing or status expires if no heartbeat repeats it for this long. It outlasts the report that it came with.
const STANDING_MS: u64 = 500;
/// Interval between proposals of the same record.
const PROPOSAL_MS: u64 = 5000;

/// Sent before each heartbeat, unless it is the default. It has [named fields](crate::named_fields).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standing {
    /// Set while the sender is a replica that has not been linked since the event.
    pub(super) gap: Option<Gap>,
    /// The sender is a replica whose promotion would lose data or fail requests.
    pub(super) is_harmful: bool,
    /// The sender is a primary that is about to exit, and its files hold all of its writes.
    pub(super) stop: Option<Stop>,
    /// The absent diskless members that the sender, a voter, has seen exit or has not seen since its own start.
    pub(super) emptied: Vec<NodeId>,
    /// The sender is a primary at one of two sites, and has found that its shard at the standby could not take over.
    pub(super) has_unfit_standby: bool,
    /// The sender is a replica without an `ack-mode`, and would make its async shard durable if it were promoted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) would_change_mode: bool,
}

/// Why a replica may lack writes that an absent member has in its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Gap {
    /// Its primary has stopped cleanly, and could not hand over to it.
    PrimaryStopped,
    /// It has stopped cleanly with all of its data, and restarted.
    Stopped,
    /// It has crashed, and restarted from its AOF.
    Crashed,
    /// It has restarted from an older snapshot, or without files.
    LostTail,
}

/// A primary's clean stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stop {
    pub(super) incarnation: u64,
    /// The end of its replication stream.
    pub(super) offset: u64,
}

/// The facts behind this node's standing, and the standings and statuses of its peers.
#[derive(Debug, Default)]
pub(super) struct Standings {
    peers: BTreeMap<NodeId, (Standing, u64)>,
    statuses: BTreeMap<NodeId, (Status, u64)>,
    /// The primaries that have stopped cleanly and have not served since.
    stops: BTreeMap<NodeId, Stop>,
    /// Whether this process has replicated from a primary, or served as one.
    has_been_active: bool,
    snapshot: LoadedSnapshot,
    next_proposal_at: u64,
}

impl Standings {
    pub(super) fn record(&mut self, node: NodeId, standing: Standing, now: u64) {
        self.stops.extend(standing.stop.map(|stop| (node, stop)));
        self.peers.insert(node, (standing, now));
    }

    pub(super) fn record_status(&mut self, node: NodeId, status: Status, now: u64) {
        self.statuses.insert(node, (status, now));
    }

    pub(super) fn peer_status(&self, node: NodeId, now: u64) -> Status {
        match self.statuses.get(&node) {
            Some(&(status, at)) if now < at + STANDING_MS => status,
            _ => Status::default(),
        }
    }

    pub(super) fn peer_standing(&self, node: NodeId, now: u64) -> Standing {
        match self.peers.get(&node) {
            Some((standing, at)) if now < at + STANDING_MS => standing.clone(),
            _ => Standing::default(),
        }
    }

    /// Forgets the stop of a primary that serves again in a later process.
    pub(super) fn record_resumption(&mut self, node: NodeId, incarnation: u64) {
        if (self.stop_of(node)).is_some_and(|stop| stop.incarnation != incarnation) {
            self.stops.remove(&node);
        }
    }

    pub(super) fn record_activity(&mut self) {
        self.has_been_active = true;
    }

    pub(super) fn has_been_active(&self) -> bool {
        self.has_been_active
    }

    pub(super) fn set_snapshot(&mut self, snapshot: LoadedSnapshot) {
        self.snapshot = snapshot;
    }

    pub(super) fn snapshot(&self) -> LoadedSnapshot {
        self.snapshot
    }

    pub(super) fn stop_of(&self, primary: NodeId) -> Option<Stop> {
        self.stops.get(&primary).copied()
    }

    fn remove_expired(&mut self, now: u64, local: &LocalView) {
        self.peers.retain(|_, (_, at)| now < *at + STANDING_MS);
        self.statuses.retain(|_, (_, at)| now < *at + STANDING_MS);
        self.stops
            .retain(|&node, _| local.shard_of_primary(node).is_some());
    }

    /// Whether this node, or a peer that sends it heartbeats, has found the standby unfit.
    pub(super) fn knows_of_unfit_standby(&self, local: &LocalView) -> bool {
        let mut peers = self.peers.values();
        local.health().has_unfit_standby || peers.any(|(it, _)| it.has_unfit_standby)
    }

    /// Expires standings, and keeps the log's record of whether this node saves files up to date.
    pub(super) fn tick(&mut self, now: u64, local: &mut LocalView, detector: &Detector) {
        self.remove_expired(now, local);
        let (myself, is_diskless) = (local.id(), local.health().is_diskless);
        if is_diskless == local.is_diskless(myself) || now < self.next_proposal_at {
            return;
        }
        let Some(shard) = local.role(myself).and_then(Role::shard) else {
            return;
        };
        // The record matters only where a member of the shard can be absent while a quorum remains.
        let is_needed = local.can_lose_voter()
            && local.holds_data(shard)
            && local.replicas(shard).next().is_some();
        if is_needed && local.is_current() && detector.reaches_quorum(local) {
            self.next_proposal_at = now + PROPOSAL_MS;
            let update = match is_diskless {
                true => CopiesUpdate::Diskless(myself),
                false => CopiesUpdate::SavesFiles(myself),
            };
            local.propose(update.into_change(shard));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Message;
    use super::*;

    #[test]
    fn the_message_of_cluster_version_17_keeps_its_bytes() {
        let gaps = [
            Gap::PrimaryStopped,
            Gap::Stopped,
            Gap::Crashed,
            Gap::LostTail,
        ];
        let messages = gaps.map(|gap| {
            Message::Standing(Standing {
                gap: Some(gap),
                is_harmful: true,
                stop: Some(Stop {
                    incarnation: 2,
                    offset: 300,
                }),
                emptied: vec![NodeId::new([1; 20])],
                has_unfit_standby: true,
                would_change_mode: false,
            })
        });
        let golden = include_bytes!("../../../tests/data/golden/standing-17.msgpack");
        let bytes = rmp_serde::to_vec(&messages).unwrap();
        assert_eq!(bytes, golden);
    }
}
