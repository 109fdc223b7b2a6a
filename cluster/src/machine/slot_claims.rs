//! Slots that both a joining node and its new cluster claim.
//!
//! The Raft leader cannot know whether the node has keys, so it never takes slots away from it and refuses the request
//! instead. A node without keys then releases those slots in its own log, and joins at its next attempt. A node with
//! keys stays out and keeps serving them. [`crate::bootstrap`] pauses writes around that decision.

use super::proposals::Proposer;
use super::{JoinRequest, Machine, Proposal};
use crate::frame::Body;
use crate::record::Joining;
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::Change;

impl Machine {
    pub(super) fn refuse_slots(&mut self, request: &JoinRequest) {
        let applicant = &request.admission;
        let body = Body::SlotsTaken {
            join_seq: applicant.join_seq,
            slots: self.local.taken_slots(request),
        };
        self.local
            .send_to(applicant.node, Some(applicant.address.clone()), body);
    }

    pub(super) fn on_slots_taken(&mut self, join_seq: u64, slots: SlotSet) {
        // A member of a merging cluster cannot turn back, so it retries until the slots are free.
        let may_cancel = self.local.awaits_admission(join_seq) && self.local.is_alone();
        let sponsor = self.identity().joining.clone();
        let Some(Joining { via, address }) = sponsor.filter(|_| may_cancel) else {
            return;
        };
        let had_keys = self.join_attempt.had_keys;
        self.join_attempt.cancel(&mut self.local, &mut self.store);
        if !self.holds_keys {
            self.propose_while_alone(Change::DelSlots { slots });
        } else if had_keys {
            // With keys that are newer than the attempt, MEET continues: the other node may now be the one to join.
            let refusal = Refusal::JoinLosesSlots;
            self.meets.fail(via, &refusal, &mut self.local);
            self.local
                .send_to(via, Some(address), Body::SlotsKept(slots));
        }
    }

    pub(super) fn claim_all_slots(&mut self) {
        if self.topology().layout().is_some() {
            self.propose_while_alone(Change::AdoptSlots {
                node: self.local.id(),
                slots: SlotSet::full(),
                epoch: 1,
            });
        }
    }

    /// Appends a change to the log of this single node now, or not at all: a queued one could end up in the log of a
    /// cluster that the node joins.
    fn propose_while_alone(&mut self, change: Change) {
        if self.is_unattached()
            && self.is_leader()
            && self.proposals.is_idle()
            && !self.membership.has_admissions()
        {
            self.propose(Proposer::Internal, Proposal::Change(change));
        }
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
        let golden = include_bytes!("../../../tests/data/golden/slot-claims-8.msgpack");
        assert_eq!(encode(&messages), golden);
    }
}
