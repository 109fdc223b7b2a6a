//! How many in-sync nodes a primary needs to accept writes.
//!
//! `min-insync auto` asks for two in a shard of three or more data nodes. That is waived while the shard is on its way
//! there with one copy: replicas that take an hour to sync must not stop the writes of the node that they are added to,
//! and an operator's takeover must end the outage.

use crate::failover::{Context, Effect, LocalView, MinInSync};
use crate::topology::AckMode;

#[derive(Debug, Default)]
pub(super) struct Minimum {
    is_waived: bool,
}

impl Minimum {
    pub(super) fn nodes(&self, local: &LocalView) -> usize {
        let shard = local.topology().zip(local.primary_shard());
        let shard = shard.filter(|_| !self.is_waived);
        (local.settings().min_insync).nodes(shard.map(|(it, id)| (&**it, id)))
    }

    pub(super) fn update(&mut self, cx: &mut Context<'_>) {
        let is_waived = self.should_be_waived(cx);
        if is_waived != self.is_waived {
            self.is_waived = is_waived;
            cx.local.emit(Effect::MinInSyncWaived(is_waived));
        }
    }

    fn should_be_waived(&self, cx: &Context<'_>) -> bool {
        let local = &*cx.local;
        // A log that is being replayed shows the shard as it was when it was small.
        if local.settings().min_insync != MinInSync::Auto || !local.is_current() {
            return false;
        }
        let Some((topology, id)) = local.topology().zip(local.primary_shard()) else {
            return false;
        };
        let shard = &topology.shards()[&id];
        let has_second_copy = (shard.in_sync.iter()).any(|&it| !cx.detector.suspects_node(it));
        let holds_keys = local.health().holds_keys;
        // A takeover without a quorum leaves one voter. So does the founding of a group, but without keys.
        let is_forced = (local.voters().count() == 1 && holds_keys)
            || (cx.history.has_taken_over() && shard.in_sync.is_empty());
        let needed = MinInSync::Auto.nodes(Some((topology, id)));
        let is_small = shard.ack_mode == AckMode::Async || needed == 1;
        // The replicas of an empty shard sync at once, so its first write can wait for them.
        let mut replicas = local.replicas(id);
        let is_slow = holds_keys || replicas.all(|it| cx.detector.suspects_node(it));
        let is_on_its_way = self.is_waived && is_slow;
        !has_second_copy && (is_forced || is_small || is_on_its_way)
    }
}
