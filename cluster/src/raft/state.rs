//! The replicated state: the topology and the tables that deduplicate requests.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::encoding::DecodeError;
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::record::Retained;
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{
    AckMode, Admission, Applied, Change, Counters, ForgetAction, InSync, RaftId, Role, Topology,
    decode_snapshot, encode_snapshot,
};
use crate::version::ClusterVersion;

/// Orders the requests of one node, across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestSeq {
    pub incarnation: u64,
    pub number: u64,
}

/// An operation proposed to the Raft log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    Change(Change),
    /// CLUSTER FORGET.
    Forget(NodeId),
    /// CLUSTER RESET: the proposer gives up its slots and leaves.
    Leave,
}

impl Proposal {
    /// Returns the log format version that a node must support to decode this proposal.
    pub(crate) fn version(&self) -> ClusterVersion {
        match self {
            Proposal::Change(change) => change.version(),
            Proposal::Forget(_) | Proposal::Leave => ClusterVersion::BASE,
        }
    }
}

/// A proposal with its origin. A node has one request in flight at a time, so a request that is not newer than its last
/// applied one is a duplicate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub origin: NodeId,
    pub seq: RequestSeq,
    pub proposal: Proposal,
}

/// A node's request for admission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub admission: Admission,
    /// The node's shard, unless it becomes a replica.
    pub shard: ShardId,
    /// The slots that it owned as a single-node cluster.
    pub slots: SlotSet,
    pub epoch: u64,
}

/// A Raft membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Membership {
    /// Adds a node as a learner.
    Admit(JoinRequest),
    /// Makes a learner that has caught up a voter.
    Promote(RaftId),
    /// Makes a voter a learner, for example to keep the number of voters odd.
    Demote(RaftId),
    /// Removes the old Raft ID of a node that has lost its log, before it is admitted again.
    Supersede(RaftId),
    /// Removes a member; see [`Proposal::Forget`] and [`Proposal::Leave`].
    Remove(Request),
}

/// The result of applying a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestResult {
    pub(crate) origin: NodeId,
    pub(crate) seq: RequestSeq,
    pub(crate) outcome: Result<Applied, Refusal>,
}

/// The command that starts a [generation](crate::record::Generation).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Warrant {
    /// In durable mode a replica must be in the in-sync set, or hold a promise that is still in force.
    Force(Option<Retained>),
    Takeover,
}

/// The state that results from applying the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) topology: Topology,
    /// The last request of each node.
    last: BTreeMap<NodeId, RequestSeq>,
    /// The last join of each node, including removed ones, so that a duplicate request cannot readmit them.
    joins: BTreeMap<NodeId, u64>,
}

/// Limit on `joins`; more nodes than a cluster removes while a duplicate request is in flight.
const JOINS_MAX: usize = 4096;

impl State {
    pub(crate) fn new(topology: Topology) -> State {
        State {
            topology,
            last: BTreeMap::new(),
            joins: BTreeMap::new(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        encode_snapshot(self, &self.topology)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<State, DecodeError> {
        decode_snapshot(bytes, |state: &mut State| &mut state.topology)
    }

    /// Returns the last request of the node that has been applied or refused.
    pub(crate) fn last_request(&self, origin: NodeId) -> Option<RequestSeq> {
        self.last.get(&origin).copied()
    }

    /// Runs `change`. A debug build then asserts that the topology is a valid successor of the previous one.
    fn checked<T>(&mut self, change: impl FnOnce(&mut State) -> T) -> T {
        let before = cfg!(debug_assertions).then(|| Counters::of(&self.topology));
        let outcome = change(self);
        if let Some(before) = before {
            assert_eq!(before.check_successor(&self.topology), Ok(()));
        }
        outcome
    }

    /// Applies a committed request. Returns `None` if it is a duplicate or comes from a non-member.
    pub(super) fn apply_request(&mut self, request: &Request) -> Option<RequestResult> {
        // Even a refused entry stays in the log, where every member must be able to read it.
        self.topology.raise_version(request.proposal.version());
        if !self.is_new(request) {
            return None;
        }
        Some(RequestResult {
            origin: request.origin,
            seq: request.seq,
            outcome: self.checked(|state| state.apply_proposal(request)),
        })
    }

    fn apply_proposal(&mut self, request: &Request) -> Result<Applied, Refusal> {
        match &request.proposal {
            Proposal::Change(change) => self.topology.apply(change),
            Proposal::Forget(node) => match self.topology.may_remove(request.origin, *node)? {
                ForgetAction::Remove => self.remove_member(*node),
                ForgetAction::AlreadyRemoved => Ok(Applied::Done),
            },
            Proposal::Leave => {
                let node = request.origin;
                let flush = Change::FlushSlots { node };
                // This fails for a replica, which owns no slots.
                let _ = self.topology.apply(&flush);
                self.remove_member(node)
            }
        }
    }

    fn remove_member(&mut self, node: NodeId) -> Result<Applied, Refusal> {
        let join_seq = self.topology.member(node).map(|member| member.join_seq);
        self.topology.remove_member(node)?;
        self.last.remove(&node);
        // A duplicate of its join request must not readmit the node.
        self.joins.extend(join_seq.map(|join_seq| (node, join_seq)));
        Ok(Applied::Done)
    }

    /// Returns whether this request, or a later one from the same node, has been applied or refused.
    pub(crate) fn has_processed(&self, origin: NodeId, seq: RequestSeq) -> bool {
        let last = self.last.get(&origin);
        last.is_some_and(|&last| seq <= last) && !Bug::RepeatedRequest.is_planted()
    }

    fn is_new(&mut self, request: &Request) -> bool {
        if self.has_processed(request.origin, request.seq) {
            return false;
        }
        // Ignore non-members, whose entries in `last` would never be removed.
        if self.topology.member(request.origin).is_none() {
            return false;
        }
        self.last.insert(request.origin, request.seq);
        true
    }

    /// Returns whether the node was admitted by this request or a later one.
    pub(crate) fn has_joined(&self, node: NodeId, join_seq: u64) -> bool {
        self.joins.get(&node).is_some_and(|&last| join_seq <= last)
    }

    /// Applies a membership change to Raft ID `id`. Returns whether it is valid, which is the same on all nodes, and
    /// the result of its request, if any.
    pub(super) fn change_members(
        &mut self,
        id: RaftId,
        membership: &Membership,
    ) -> (bool, Option<RequestResult>) {
        match membership {
            Membership::Admit(JoinRequest { admission, .. })
                if (self.topology.next_raft_id() != id && !Bug::ReusedRaftId.is_planted())
                    || self.has_joined(admission.node, admission.join_seq) =>
            {
                (false, None)
            }
            Membership::Admit(applicant) => {
                self.checked(|state| state.admit(applicant));
                (true, None)
            }
            Membership::Promote(id) | Membership::Demote(id) => {
                (self.topology.member_by_raft_id(*id).is_some(), None)
            }
            Membership::Supersede(id) => {
                // The data of the node may be as old as its log.
                if let Some((node, _)) = self.topology.member_by_raft_id(*id) {
                    self.topology.mark_stale(node);
                }
                (true, None)
            }
            Membership::Remove(request) => {
                let result = self.apply_request(request);
                (self.topology.member_by_raft_id(id).is_none(), result)
            }
        }
    }

    /// Starts a [generation](crate::record::Generation) with `node` as the only Raft member and as the primary of its
    /// shard, and voids its join requests up to `join_seq`. The other nodes stay in the topology and may be readmitted with
    /// their latest request.
    pub(super) fn start_generation(
        &mut self,
        node: NodeId,
        join_seq: u64,
        warrant: Warrant,
    ) -> Result<(), Refusal> {
        self.topology.record_join(node, join_seq);
        if warrant == Warrant::Takeover {
            self.checked(|state| state.topology.suspend_resharding());
        }
        if let Some(change) = self.forced_change(node, warrant) {
            self.checked(|state| state.topology.apply(&change))?;
        }
        let topology = &self.topology;
        self.joins
            .retain(|&other, _| other == node || topology.member(other).is_none());
        Ok(())
    }

    /// Returns the change that lets `node` serve its shard without the other members.
    fn forced_change(&self, node: NodeId, warrant: Warrant) -> Option<Change> {
        let id = self.topology.role(node).and_then(Role::shard)?;
        let shard = self.topology.shards().get(&id)?;
        let has_kept_promise =
            |it: Retained| (shard.primary, shard.revision) == (it.successor, it.revision + 1);
        if shard.primary != node {
            let waives_in_sync_set = match warrant {
                Warrant::Force(retained) => retained.is_some_and(has_kept_promise),
                Warrant::Takeover => true,
            };
            return Some(Change::forced(id, shard.epoch, node, waives_in_sync_set));
        }
        // A restarted primary would otherwise wait to compare its offset with the unreachable replica's.
        let must_clear = warrant != Warrant::Takeover && shard.ack_mode == AckMode::Durable;
        must_clear.then_some(Change::SetInSync(InSync {
            shard: id,
            expected_epoch: shard.epoch,
            expected_revision: shard.revision,
            ack_mode: AckMode::Durable,
            replicas: BTreeSet::new(),
        }))
    }

    /// Admits a node and returns its Raft ID.
    fn admit(&mut self, applicant: &JoinRequest) -> RaftId {
        let node = applicant.admission.node;
        if self.joins.len() >= JOINS_MAX {
            let topology = &self.topology;
            self.joins
                .retain(|&node, _| topology.member(node).is_some());
        }
        self.joins.insert(node, applicant.admission.join_seq);
        let is_known = self.topology.member(node).is_some();
        let raft_id = self
            .topology
            .admit(applicant.shard, applicant.admission.clone());
        if !is_known {
            let claim = Change::AdoptSlots {
                node,
                slots: applicant.slots.clone(),
                epoch: applicant.epoch,
            };
            // This fails for a witness (a voter without data), which has no slots.
            let _ = self.topology.apply(&claim);
            self.topology.apply_layout();
        }
        raft_id
    }
}
