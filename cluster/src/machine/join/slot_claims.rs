//! Slots that both a joining node and its new cluster claim.
//!
//! The Raft leader cannot know whether the node has keys, so it never takes slots away from it and refuses the request
//! instead. A node without keys then releases those slots in its own log, and joins at its next attempt. A node with
//! keys stays out and keeps serving them. [`crate::bootstrap`] pauses writes around that decision.

use super::{Context, Joins};
use crate::frame::Body;
use crate::id::NodeId;
use crate::machine::LocalNode;
use crate::record::Joining;
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::Change;

impl Joins {
    /// Handles the refusal of request `join_seq`. Returns the change that releases the slots, if the node has no keys.
    pub(in crate::machine) fn on_slots_taken(
        &mut self,
        join_seq: u64,
        slots: SlotSet,
        cx: &mut Context<'_>,
    ) -> Option<Change> {
        // A member of a merging cluster cannot turn back, so it retries until the slots are free.
        let may_cancel = cx.local.awaits_admission(join_seq) && cx.local.is_alone();
        let sponsor = cx.local.identity().joining.clone();
        let Joining { via, address } = sponsor.filter(|_| may_cancel)?;
        let had_keys = self.attempt.had_keys();
        self.attempt.cancel(cx.local, cx.store);
        if !cx.holds_keys {
            return Some(Change::DelSlots { slots });
        }
        // With keys that are newer than the attempt, MEET continues: the other node may now be the one to join.
        if had_keys {
            self.meets.fail(via, &Refusal::JoinLosesSlots, cx.local);
            cx.local.send_to(via, Some(address), Body::SlotsKept(slots));
        }
        None
    }

    pub(in crate::machine) fn on_slots_kept(&mut self, from: NodeId, local: &mut LocalNode) {
        self.meets.fail(from, &Refusal::JoinLosesSlots, local);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::encode;

    #[test]
    fn the_messages_keep_their_bytes() {
        let messages = [
            Body::SlotsTaken {
                join_seq: 7,
                slots: SlotSet::full(),
            },
            Body::SlotsKept(SlotSet::full()),
        ];
        let golden = include_bytes!("../../../../tests/data/golden/slot-claims-8.msgpack");
        assert_eq!(encode(&messages), golden);
    }
}
