//! CLUSTER FAILOVER FORCE and TAKEOVER. The client gets its reply once the node is primary, or an error with the
//! reason.
//!
//! With a quorum, the promotion is a normal Raft proposal. Without one, the node may start a new
//! [generation](crate::record::Generation): it restarts Raft from its own log, as the only voter. FORCE does so only if
//! the local log cannot lack a committed entry; TAKEOVER does so regardless. "One return" in
//! `docs/architecture.md` follows a reverse failover through this module and `generation.rs`.
//!
//! The primary of a pair accepts FORCE too while the other node is unreachable. It cannot otherwise settle a switchover
//! that was interrupted, or take that node out of the in-sync set.

use super::leader_contact::QUORUM_TIMEOUT_TICKS;
use super::proposals::Proposer;
use super::{LocalNode, Machine, REQUEST_TIMEOUT_TICKS};
use crate::failover::VoterSets;
use crate::id::NodeId;
use crate::raft::state::{Proposal, Warrant};
use crate::record::{Generation, Identity, LocalState, Retained, Takeover};
use crate::refusal::Refusal;
use crate::topology::{Applied, Change, Role};

/// A client's request for a forced failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ForceRequest {
    pub(super) client: u64,
    pub(super) is_takeover: bool,
    /// Whether the replica has every write that was acknowledged.
    pub(super) is_in_sync: bool,
}

/// A forced failover in progress.
#[derive(Debug)]
pub(super) struct ForcedFailover {
    request: ForceRequest,
    age: u32,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// Waiting for the local topology to catch up with the Raft commit index.
    Waiting,
    /// The promotion has been proposed. Holds the takeover to record if it succeeds.
    Proposed(Option<Takeover>),
    /// The result was lost because the node caught up from a snapshot. The topology shows whether to propose again.
    OutcomeUnknown(Option<Takeover>),
    /// The node has started a new generation.
    GenerationStarted,
}

impl LocalState {
    /// Records a successor's promise, so that FORCE can rely on it after a restart too.
    pub(super) fn retain(&mut self, successor: NodeId, revision: u64, local: &LocalNode) {
        self.retained = Some(Retained {
            cluster: local.identity().cluster,
            generation: local.identity().generation,
            successor,
            revision,
        });
    }

    fn warrant(&self, request: ForceRequest, identity: &Identity) -> Warrant {
        let is_of_this_log =
            |it: &Retained| (it.cluster, it.generation) == (identity.cluster, identity.generation);
        match request.is_takeover {
            true => Warrant::Takeover,
            false => Warrant::Force(self.retained.filter(is_of_this_log)),
        }
    }
}

/// Whether this node is the primary of a pair whose other node is unreachable.
fn is_lone_primary(machine: &Machine) -> bool {
    let (myself, topology) = (machine.local.id(), machine.topology());
    let partner = machine.voters().partner(myself, topology);
    topology.is_primary(myself) && partner.is_some_and(|node| machine.peers.silence(node).is_some())
}

impl Machine {
    pub(super) fn start_forced_failover(&mut self, request: ForceRequest) {
        if self.is_adopting() && request.is_takeover {
            // Create the cluster without the missing nodes.
            return self.create_adopted_cluster(Some(request.client));
        }
        // A node that its own topology lists as primary accepts the request if that topology may be stale, and it
        // accepts TAKEOVER to recover from a lost quorum.
        let accepts_as_primary = !self.is_current()
            || is_lone_primary(self)
            || (request.is_takeover && self.contact.has_lost_quorum());
        let outcome = match self.topology().role(self.local.id()) {
            _ if self.is_adopting() => Err(Refusal::AdoptionIncomplete),
            _ if self.forced_failover.is_some() => Err(Refusal::AlreadyForcing),
            Some(Role::Primary(_)) if !accepts_as_primary => Err(Refusal::NotReplica),
            Some(Role::Primary(_) | Role::Replica(_)) => Ok(()),
            Some(Role::Witness) => Err(Refusal::Witness),
            None => Err(Refusal::NotMember),
        };
        if let Err(refusal) = outcome {
            return self.local.reply(request.client, Err(refusal));
        }
        self.forced_failover = Some(ForcedFailover {
            request,
            age: 0,
            stage: Stage::Waiting,
        });
        self.advance_forced_failover();
    }

    /// Skips the wait for a Raft leader if the exited primary is the other of two voters, so that none can be elected.
    pub(super) fn on_primary_drained(&mut self, primary: NodeId) {
        let voters = VoterSets::settled([self.local.id(), primary]);
        if let Some(failover) = &self.forced_failover
            && failover.stage != Stage::GenerationStarted
            && self.voter_sets() == voters
        {
            self.start_generation(failover.request);
        }
    }

    pub(super) fn tick_forced_failover(&mut self) {
        self.contact.tick_leaderless(self.local.raft());
        if let Some(failover) = &mut self.forced_failover {
            failover.age += 1;
            self.advance_forced_failover();
        }
    }

    fn advance_forced_failover(&mut self) {
        let Some(ForcedFailover {
            request,
            age,
            ref stage,
        }) = self.forced_failover
        else {
            return;
        };
        let is_waiting = matches!(stage, Stage::Waiting | Stage::OutcomeUnknown(_));
        if matches!(stage, Stage::OutcomeUnknown(_)) && self.topology().is_primary(self.local.id())
        {
            return self.on_promotion_result(Ok(Applied::Done));
        }
        if *stage == Stage::GenerationStarted {
            return;
        }
        // A node that is joining a newer generation is about to have a leader.
        let is_rejoining = self.local.is_superseded() || !self.local.has_log();
        let lacks_quorum = match request.is_takeover {
            true => (self.contact.is_leaderless() && !is_rejoining) || age >= QUORUM_TIMEOUT_TICKS,
            false => self.contact.has_lost_quorum(),
        };
        if lacks_quorum {
            self.start_generation(request);
        } else if age > REQUEST_TIMEOUT_TICKS {
            self.finish_forced_failover(Err(Refusal::ForceUncommitted));
        } else if is_waiting && self.is_current() && !is_lone_primary(self) {
            self.propose_promotion();
        }
    }

    fn propose_promotion(&mut self) {
        let (Some(takeover), Some(failover)) =
            (self.local.pending_takeover(), &mut self.forced_failover)
        else {
            // The current topology shows that the node is already primary.
            return self.finish_forced_failover(Err(Refusal::NotReplica));
        };
        let is_takeover = failover.request.is_takeover;
        if !failover.request.is_in_sync && !is_takeover {
            return self.finish_forced_failover(Err(Refusal::ForcedNotInSync));
        }
        failover.stage = Stage::Proposed(is_takeover.then_some(takeover));
        let change = Change::forced(takeover.shard, takeover.epoch, self.local.id(), is_takeover);
        self.propose(Proposer::Failover, Proposal::Change(change));
    }

    /// Handles the result of the promotion proposal.
    pub(super) fn on_promotion_result(&mut self, outcome: Result<Applied, Refusal>) {
        if let Some(failover) = &mut self.forced_failover
            && let Stage::Proposed(takeover) | Stage::OutcomeUnknown(takeover) = failover.stage
        {
            match outcome {
                Ok(_) => self.local_state.takeover = takeover.or(self.local_state.takeover),
                Err(Refusal::OutcomeUnknown) => {
                    return failover.stage = Stage::OutcomeUnknown(takeover);
                }
                Err(_) => {}
            }
        }
        self.finish_forced_failover(outcome);
    }

    pub(super) fn finish_forced_failover(&mut self, outcome: Result<Applied, Refusal>) {
        self.proposals.abandon_failover();
        if let Some(failover) = self.forced_failover.take() {
            self.local.reply(failover.request.client, outcome);
        }
    }

    fn start_generation(&mut self, request: ForceRequest) {
        let Identity { node, join_seq, .. } = *self.identity();
        let raft = self.local.raft();
        let warrant = self.local_state.warrant(request, self.identity());
        let create = |()| raft.new_generation(node, join_seq, warrant);
        let generation = match self.local.may_start_generation(request).and_then(create) {
            Ok(generation) => generation,
            Err(refusal) => return self.finish_forced_failover(Err(refusal)),
        };
        let newer = self.identity().newer_generation;
        let highest_seen = newer.map_or(0, |newer| newer.counter);
        let identity = Identity {
            generation: Generation {
                counter: self.identity().generation.counter.max(highest_seen) + 1,
                creator: self.local.id(),
            },
            raft_id: generation.raft_id,
            joining: None,
            sponsor: None,
            newer_generation: None,
            ..self.identity().clone()
        };
        self.proposals.abandon_failover();
        if let Some(failover) = &mut self.forced_failover {
            failover.stage = Stage::GenerationStarted;
        }
        if request.is_takeover
            && let Some(takeover) = self.local.pending_takeover()
        {
            self.local_state.takeover = Some(takeover);
        }
        self.replace_log(identity, generation.log, generation.results, None);
    }

    /// Completes the failover once this node is the Raft leader of the generation that it started.
    pub(super) fn check_forced_failover(&mut self) {
        let has_started = |failover: &ForcedFailover| failover.stage == Stage::GenerationStarted;
        if self.forced_failover.as_ref().is_some_and(has_started)
            && self.local.raft().is_established_sole_leader()
        {
            self.finish_forced_failover(Ok(Applied::Done));
        }
    }
}
