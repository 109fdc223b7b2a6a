//! Slots that both a joining node and its new cluster claim.
//!
//! The Raft leader cannot know whether the node has keys, so it never takes slots away from it and refuses the request
//! instead. A node without keys then releases those slots in its own log, and joins at its next attempt. A node with
//! keys stays out and keeps serving them. [`crate::bootstrap`] pauses writes around that decision.

use super::proposals::Proposer;
use super::{JoinRequest, Machine, Proposal};
use crate::frame::Body;
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::switches::{Rule, test_disables};
use crate::topology::Change;
use crate::version::ClusterVersion;

impl Machine {
    /// Returns the slots that the applicant would lose. In a group it becomes a replica, and `group.rs` decides.
    pub(super) fn taken_slots(&self, request: &JoinRequest) -> SlotSet {
        if request.slots.is_empty()
            || self.identity.group.is_some()
            || test_disables(Rule::KeysKeepTheirSlots)
        {
            return SlotSet::default();
        }
        let owned = self.topology().owned();
        request
            .slots
            .iter()
            .filter(|&slot| owned.contains(slot))
            .collect()
    }

    pub(super) fn refuse_slots(&mut self, request: &JoinRequest) {
        let applicant = &request.admission;
        if self.is_older_than(applicant.node, ClusterVersion::SLOT_CLAIMS) {
            return self.fail_meets(applicant.node, &Refusal::NeedsUpgrade(applicant.node));
        }
        let body = Body::SlotsTaken {
            join_seq: applicant.join_seq,
            slots: self.taken_slots(request),
        };
        self.send_to(applicant.node, Some(applicant.address.clone()), body);
    }

    /// Whether this node waits for the reply to its join request `join_seq`.
    pub(crate) fn awaits_admission(&self, join_seq: u64) -> bool {
        self.identity.joining.is_some() && self.identity.join_seq == join_seq
    }

    pub(super) fn on_slots_taken(&mut self, join_seq: u64, slots: SlotSet) {
        // A member of a merging cluster cannot turn back, so it retries until the slots are free.
        let may_cancel = self.awaits_admission(join_seq) && self.is_alone();
        let Some(sponsor) = self.identity.joining.clone().filter(|_| may_cancel) else {
            return;
        };
        let had_keys = self.join_attempt.had_keys;
        self.cancel_join();
        if !self.holds_keys {
            self.propose_while_alone(Change::DelSlots { slots });
        } else if had_keys {
            // With keys that are newer than the attempt, MEET continues: the other node may now be the one to join.
            self.fail_meets(sponsor.via, &Refusal::JoinLosesSlots);
            if !self.is_older_than(sponsor.via, ClusterVersion::SLOT_CLAIMS) {
                self.send_to(sponsor.via, Some(sponsor.address), Body::SlotsKept(slots));
            }
        }
    }

    pub(super) fn claim_all_slots(&mut self) {
        if self.topology().layout().is_some() {
            self.propose_while_alone(Change::AdoptSlots {
                node: self.identity.node,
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
    use crate::raft::state::encode;

    #[test]
    fn the_messages_of_cluster_version_8_keep_their_bytes() {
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
