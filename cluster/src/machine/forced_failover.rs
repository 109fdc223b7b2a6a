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

use super::leader_contact::{LeaderContact, QUORUM_TIMEOUT_TICKS};
use super::peers::Peers;
use super::proposals::Proposals;
use super::status::{self, Voters};
use super::{LocalNode, REQUEST_TIMEOUT_TICKS};
use crate::failover::VoterSets;
use crate::id::NodeId;
use crate::planted::Bug;
use crate::raft::state::Warrant;
use crate::raft::{LogGap, NewGeneration};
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

/// The parts of the node that a step of [`ForcedFailover`] uses.
pub(super) struct Context<'a> {
    pub(super) local: &'a mut LocalNode,
    pub(super) local_state: &'a mut LocalState,
    pub(super) proposals: &'a mut Proposals,
    pub(super) peers: &'a Peers,
    pub(super) contact: &'a LeaderContact,
    pub(super) is_current: bool,
}

/// What the node must do to become primary.
pub(super) enum Step {
    Propose(Change),
    ReplaceLog(Box<(Identity, NewGeneration)>),
}

/// The forced failover in progress, if any.
#[derive(Debug, Default)]
pub(super) struct ForcedFailover {
    attempt: Option<Attempt>,
}

#[derive(Debug)]
struct Attempt {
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

impl Context<'_> {
    /// Whether this node is the primary of a pair whose other node is unreachable.
    fn is_lone_primary(&self) -> bool {
        let (myself, topology) = (self.local.id(), self.local.topology());
        let partner = Voters::of(self.local).partner(myself, topology);
        topology.is_primary(myself)
            && partner.is_some_and(|node| self.peers.silence(node).is_some())
    }
}

impl ForcedFailover {
    pub(super) fn start(&mut self, request: ForceRequest, cx: &mut Context<'_>) -> Option<Step> {
        // A node that its own topology lists as primary accepts the request if that topology may be stale, and it
        // accepts TAKEOVER to recover from a lost quorum.
        let accepts_as_primary = !cx.is_current
            || cx.is_lone_primary()
            || (request.is_takeover && cx.contact.has_lost_quorum());
        let outcome = match cx.local.topology().role(cx.local.id()) {
            _ if self.attempt.is_some() => Err(Refusal::AlreadyForcing),
            Some(Role::Primary(_)) if !accepts_as_primary => Err(Refusal::NotReplica),
            Some(Role::Primary(_) | Role::Replica(_)) => Ok(()),
            Some(Role::Witness) => Err(Refusal::Witness),
            None => Err(Refusal::NotMember),
        };
        if let Err(refusal) = outcome {
            cx.local.reply(request.client, Err(refusal));
            return None;
        }
        self.attempt = Some(Attempt {
            request,
            age: 0,
            stage: Stage::Waiting,
        });
        self.advance(cx)
    }

    /// Skips the wait for a Raft leader if the exited primary is the other of two voters, so that none can be elected.
    pub(super) fn on_primary_drained(
        &mut self,
        primary: NodeId,
        cx: &mut Context<'_>,
    ) -> Option<Step> {
        let attempt = self.attempt.as_ref()?;
        let voters = VoterSets::settled([cx.local.id(), primary]);
        if attempt.stage == Stage::GenerationStarted || status::voter_sets(cx.local) != voters {
            return None;
        }
        self.start_generation(attempt.request, cx)
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        self.attempt.as_mut()?.age += 1;
        self.advance(cx)
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let Attempt {
            request,
            age,
            ref stage,
        } = *self.attempt.as_ref()?;
        let is_waiting = matches!(stage, Stage::Waiting | Stage::OutcomeUnknown(_));
        if matches!(stage, Stage::OutcomeUnknown(_))
            && cx.local.topology().is_primary(cx.local.id())
        {
            return self.on_result(Ok(Applied::Done), cx);
        }
        if *stage == Stage::GenerationStarted {
            return None;
        }
        // A node that is joining a newer generation is about to have a leader.
        let is_rejoining = cx.local.is_superseded() || !cx.local.has_log();
        let lacks_quorum = match request.is_takeover {
            true => (cx.contact.is_leaderless() && !is_rejoining) || age >= QUORUM_TIMEOUT_TICKS,
            false => cx.contact.has_lost_quorum(),
        };
        if lacks_quorum {
            self.start_generation(request, cx)
        } else if age > REQUEST_TIMEOUT_TICKS {
            self.finish(Err(Refusal::ForceUncommitted), cx)
        } else if is_waiting && cx.is_current && !cx.is_lone_primary() {
            self.propose_promotion(request, cx)
        } else {
            None
        }
    }

    fn propose_promotion(&mut self, request: ForceRequest, cx: &mut Context<'_>) -> Option<Step> {
        let Some(takeover) = cx.local.pending_takeover() else {
            // The current topology shows that the node is already primary.
            return self.finish(Err(Refusal::NotReplica), cx);
        };
        let is_takeover = request.is_takeover;
        if !request.is_in_sync && !is_takeover {
            return self.finish(Err(Refusal::ForcedNotInSync), cx);
        }
        self.attempt.as_mut()?.stage = Stage::Proposed(is_takeover.then_some(takeover));
        let change = Change::forced(takeover.shard, takeover.epoch, cx.local.id(), is_takeover);
        Some(Step::Propose(change))
    }

    /// Handles the result of the promotion proposal.
    pub(super) fn on_result(
        &mut self,
        outcome: Result<Applied, Refusal>,
        cx: &mut Context<'_>,
    ) -> Option<Step> {
        if let Some(attempt) = &mut self.attempt
            && let Stage::Proposed(takeover) | Stage::OutcomeUnknown(takeover) = attempt.stage
        {
            match outcome {
                Ok(_) => cx.local_state.takeover = takeover.or(cx.local_state.takeover),
                Err(Refusal::OutcomeUnknown) => {
                    attempt.stage = Stage::OutcomeUnknown(takeover);
                    return None;
                }
                Err(_) => {}
            }
        }
        self.finish(outcome, cx)
    }

    /// Replies to the client. No step follows.
    pub(super) fn finish(
        &mut self,
        outcome: Result<Applied, Refusal>,
        cx: &mut Context<'_>,
    ) -> Option<Step> {
        cx.proposals.abandon_failover();
        cx.local.reply(self.attempt.take()?.request.client, outcome);
        None
    }

    fn start_generation(&mut self, request: ForceRequest, cx: &mut Context<'_>) -> Option<Step> {
        let warrant = cx.local_state.warrant(request, cx.local.identity());
        let create = |()| next_generation(warrant, cx.local);
        let next = match may_start_generation(request, cx.local).and_then(create) {
            Ok(next) => next,
            Err(refusal) => return self.finish(Err(refusal), cx),
        };
        cx.proposals.abandon_failover();
        self.attempt.as_mut()?.stage = Stage::GenerationStarted;
        if request.is_takeover
            && let Some(takeover) = cx.local.pending_takeover()
        {
            cx.local_state.takeover = Some(takeover);
        }
        Some(Step::ReplaceLog(Box::new(next)))
    }

    /// Completes the failover once this node is the Raft leader of the generation that it started.
    pub(super) fn check(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let has_started = self.attempt.as_ref()?.stage == Stage::GenerationStarted;
        if has_started && cx.local.raft().is_established_sole_leader() {
            return self.finish(Ok(Applied::Done), cx);
        }
        None
    }
}

fn may_start_generation(request: ForceRequest, local: &LocalNode) -> Result<(), Refusal> {
    if local.is_newly_admitted() {
        return Err(Refusal::JustJoined);
    }
    let topology = local.topology();
    let shard = topology.role(local.id()).and_then(Role::shard);
    let slots = shard.and_then(|shard| topology.shards().get(&shard));
    if slots.is_none_or(|shard| shard.slots.is_empty()) {
        return Err(Refusal::NoSlotsToTake);
    }
    if request.is_takeover {
        return Ok(());
    }
    if local.is_superseded() {
        return Err(Refusal::Superseded);
    }
    match local.raft().possible_gap()? {
        Some(LogGap::Voters(count)) => Err(Refusal::NoQuorum(count)),
        Some(LogGap::NotVoter) => Err(Refusal::NotVoter),
        None if !request.is_in_sync => Err(Refusal::ForcedNotInSync),
        None => Ok(()),
    }
}

/// Returns the identity and the log with which this node continues as the only voter.
fn next_generation(
    warrant: Warrant,
    local: &LocalNode,
) -> Result<(Identity, NewGeneration), Refusal> {
    let (old, raft) = (local.identity(), local.raft());
    let new = raft.new_generation(old.node, old.join_seq, warrant)?;
    let highest_seen = old.newer_generation.map_or(0, |newer| newer.counter);
    let generation = Generation {
        counter: old.generation.counter.max(highest_seen) + 1,
        creator: old.node,
    };
    // The other members rejoin only a generation that is higher than theirs.
    assert!(generation > old.generation && Some(generation) > old.newer_generation);
    // Any other voter could elect a leader from a log that does not have the promotion.
    assert_eq!(new.log.conf().voters, [new.raft_id]);
    // The lost leader may have acknowledged any entry of the old log, and clients may have seen its epoch.
    assert!(new.log.applied() >= raft.log().last() && new.log.commit() == new.log.applied());
    let epoch = new.log.state().topology.current_epoch;
    assert!(epoch >= raft.logged_epoch() || Bug::DroppedTail.is_planted());
    let identity = Identity {
        generation,
        raft_id: new.raft_id,
        joining: None,
        sponsor: None,
        newer_generation: None,
        ..old.clone()
    };
    Ok((identity, new))
}
