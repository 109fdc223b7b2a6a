//! When each replica last had all writes of its shard, as a voter has seen it in the heartbeats.
//!
//! An async replica is normally promoted only after a sync with the current primary. Between regions that sync takes a
//! second or two, and the hosts of a failing region seldom stop at the same instant: the primary's neighbour takes over
//! and fails too. The other region may then take over with the former primary's data, if this record proves that it
//! lacks no more than the validity limit permits.

use std::collections::BTreeMap;

use crate::failover::{Context, DataState, Leader, Position};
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

impl Leader {
    pub(in crate::failover) fn sample_recency(&mut self, cx: &Context<'_>) {
        if cx.now < self.recency.next_sample_at || !cx.local.has_regions() {
            return;
        }
        self.recency.next_sample_at = cx.now + SAMPLE_INTERVAL_MS;
        let mut before = std::mem::take(&mut self.recency.shards);
        let Some(log_view) = cx.local.log() else {
            return;
        };
        for (&id, shard) in log_view.topology.shards() {
            if shard.ack_mode == AckMode::Durable || !cx.local.is_voter(cx.local.id()) {
                continue;
            }
            let kept = before.remove(&id).filter(|it| it.slots == shard.slots);
            let mut record = kept.unwrap_or_else(|| ShardRecency {
                slots: shard.slots.clone(),
                replicas: BTreeMap::new(),
            });
            record
                .replicas
                .retain(|&node, _| cx.local.role(node).is_some());
            if let Some(latest) = latest_checkpoint(shard, cx) {
                for replica in cx.local.replicas(id) {
                    if let Some(data) = cx.fresh_report(replica) {
                        record.record(replica, data, latest);
                    }
                }
            }
            self.recency.shards.insert(id, record);
        }
    }
}

impl Recency {
    /// Returns the latest time at which the primary is known to have had no more than the replica has in `data`.
    pub(super) fn current_at(
        &self,
        id: ShardId,
        shard: &Shard,
        replica: NodeId,
        data: DataState,
    ) -> Option<u64> {
        let record = self.shards.get(&id).filter(|it| it.slots == shard.slots)?;
        let reached = record.replicas.get(&replica)?.reached?;
        reached.is_reached_by(data).then_some(reached.at)
    }
}

fn latest_checkpoint(shard: &Shard, cx: &Context<'_>) -> Option<Checkpoint> {
    let data = cx.fresh_report(shard.primary)?;
    let at = if shard.primary == cx.local.id() {
        cx.now
    } else {
        cx.detector.reported_at(shard.primary)
    };
    let position = data.position;
    (data.is_complete && position.epoch == shard.epoch).then_some(Checkpoint { position, at })
}
