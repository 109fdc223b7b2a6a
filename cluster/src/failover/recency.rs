//! When each replica last had all writes of its shard, as a voter has seen it in the heartbeats.
//!
//! An async replica is normally promoted only after a sync with the current primary. Between regions that sync takes a
//! second or two, and the hosts of a failing region seldom stop at the same instant: the primary's neighbour takes over
//! and fails too. The other region may then take over with the former primary's data, if this record proves that it
//! lacks no more than the validity limit permits.

use std::collections::BTreeMap;

use super::{DataState, Failover, Position};
use crate::id::{NodeId, ShardId};
use crate::slot::SlotSet;
use crate::topology::{AckMode, Shard};

const SAMPLE_INTERVAL_MS: u64 = 250;

#[derive(Debug, Default)]
pub(super) struct Recency {
    shards: BTreeMap<ShardId, ShardRecency>,
    next_sample_at: u64,
}

#[derive(Debug)]
struct ShardRecency {
    /// The record ends when they change. A slot brings keys of any age, which a replica may lack.
    slots: SlotSet,
    replicas: BTreeMap<NodeId, Pursuit>,
}

/// A position that a primary has reported, and when the report arrived.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    position: Position,
    at: u64,
}

/// A replica is never level with a busy primary, so it is compared with the positions that the primary had before.
#[derive(Debug, Clone, Copy)]
struct Pursuit {
    next: Checkpoint,
    reached: Option<Checkpoint>,
}

impl Checkpoint {
    fn is_reached_by(self, data: DataState) -> bool {
        let Position { epoch, offset } = self.position;
        data.is_complete && data.position.epoch == epoch && data.position.offset >= offset
    }
}

impl ShardRecency {
    fn record(&mut self, replica: NodeId, data: DataState, latest: Checkpoint) {
        let pursuit = self.replicas.entry(replica).or_insert(Pursuit {
            next: latest,
            reached: None,
        });
        if data.is_linked && pursuit.next.is_reached_by(data) {
            pursuit.reached = Some(pursuit.next);
            pursuit.next = latest;
        } else if pursuit.next.position.epoch != latest.position.epoch {
            pursuit.next = latest;
        }
    }
}

impl Failover {
    pub(super) fn sample_recency(&mut self, now: u64) {
        if now < self.recency.next_sample_at || !self.local.has_regions() {
            return;
        }
        self.recency.next_sample_at = now + SAMPLE_INTERVAL_MS;
        let mut before = std::mem::take(&mut self.recency.shards);
        let Some(log_view) = self.local.log() else {
            return;
        };
        for (&id, shard) in log_view.topology.shards() {
            if shard.ack_mode == AckMode::Durable || !self.local.is_voter(self.local.id()) {
                continue;
            }
            let kept = before.remove(&id).filter(|it| it.slots == shard.slots);
            let mut record = kept.unwrap_or_else(|| ShardRecency {
                slots: shard.slots.clone(),
                replicas: BTreeMap::new(),
            });
            record
                .replicas
                .retain(|&node, _| self.local.role(node).is_some());
            if let Some(latest) = self.latest_checkpoint(shard, now) {
                for replica in self.local.replicas(id) {
                    if let Some(data) = self.fresh_report(replica, now) {
                        record.record(replica, data, latest);
                    }
                }
            }
            self.recency.shards.insert(id, record);
        }
    }

    fn latest_checkpoint(&self, shard: &Shard, now: u64) -> Option<Checkpoint> {
        let data = self.fresh_report(shard.primary, now)?;
        let at = if shard.primary == self.local.id() {
            now
        } else {
            self.detector.reported_at(shard.primary)
        };
        let position = data.position;
        (data.is_complete && position.epoch == shard.epoch).then_some(Checkpoint { position, at })
    }

    /// Returns whether a replica in another region is within the validity limit, whichever primary its data comes from.
    pub(super) fn was_recently_current(
        &self,
        shard: &Shard,
        replica: NodeId,
        data: DataState,
    ) -> bool {
        let primary = shard.primary;
        let Some(id) = self.local.shard_of_primary(primary) else {
            return false;
        };
        let record = self.recency.shards.get(&id);
        let record = record.filter(|it| it.slots == shard.slots);
        let reached = record.and_then(|it| it.replicas.get(&replica)?.reached);
        let Some(reached) = reached.filter(|it| it.is_reached_by(data)) else {
            return false;
        };
        // The checkpoint was under way for a while, and the primary's lease has outlasted its last heartbeat.
        let margin_ms = self.detector.longest_allowance_ms() + self.local.lease_limit_ms();
        let span_ms = self.last_seen_at(id, primary).saturating_sub(reached.at) + margin_ms;
        // Only the silence of a primary shows that it has acknowledged nothing since.
        self.detector.suspects_node(primary)
            && !self.local.are_neighbours(primary, replica)
            && !shard.is_stale(replica)
            && span_ms <= self.local.settings().replica_validity_ms()
    }
}
