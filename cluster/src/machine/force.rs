//! CLUSTER FAILOVER FORCE and TAKEOVER on a replica. The client gets its reply once the node is primary, or an error
//! with the reason.
//!
//! With a quorum, the promotion is a normal Raft proposal. Without one, the node may start a new generation as its only
//! voter. FORCE does so only if the local log cannot lack a committed entry; TAKEOVER does so regardless.

use super::ask::Proposer;
use super::leader_contact::QUORUM_TIMEOUT;
use super::{Machine, PATIENCE};
use crate::raft::state::Order;
use crate::raft::{Line, LogGap};
use crate::record::{Generation, Identity, Takeover};
use crate::refusal::Refusal;
use crate::topology::{Applied, Change, Role};

/// A client's request for a forced failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Forced {
    pub(super) client: u64,
    pub(super) is_takeover: bool,
    /// Whether the replica has every write that was acknowledged.
    pub(super) is_in_sync: bool,
}

/// A forced failover in progress.
#[derive(Debug)]
pub(super) struct Forcing {
    forced: Forced,
    age: u32,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// Waiting for the local topology to be current.
    Waiting,
    /// The promotion has been proposed. Holds the takeover to record if it succeeds.
    Asked(Option<Takeover>),
    /// The result was lost because the node caught up from a snapshot. The topology shows whether to propose again.
    Unanswered(Option<Takeover>),
    /// The node has started a new generation.
    Begun,
}

impl Machine {
    pub(super) fn force(&mut self, forced: Forced) {
        if self.is_adopting() {
            return self.force_adoption(forced);
        }
        let outcome = match self.topology().role(self.identity.node) {
            _ if self.forcing.is_some() => Err(Refusal::AlreadyForcing),
            Some(Role::Primary(_)) if !self.may_be_forced_as_primary(forced) => {
                Err(Refusal::NotReplica)
            }
            Some(Role::Primary(_) | Role::Replica(_)) => Ok(()),
            Some(Role::Witness) => Err(Refusal::Witness),
            None => Err(Refusal::NotMember),
        };
        if let Err(refusal) = outcome {
            return self.answer(forced.client, Err(refusal));
        }
        self.forcing = Some(Forcing {
            forced,
            age: 0,
            stage: Stage::Waiting,
        });
        self.go_on_forcing();
    }

    /// Whether a node that its own topology lists as primary accepts the request. It does if that topology may be
    /// stale, and it accepts TAKEOVER to recover from a lost quorum.
    fn may_be_forced_as_primary(&self, forced: Forced) -> bool {
        !self.is_current() || (forced.is_takeover && self.contact.has_lost_quorum())
    }

    pub(super) fn tick_force(&mut self) {
        self.contact.tick_leaderless(&self.engine);
        if let Some(forcing) = &mut self.forcing {
            forcing.age += 1;
            self.go_on_forcing();
        }
    }

    fn go_on_forcing(&mut self) {
        let Some(Forcing { forced, age, stage }) = &self.forcing else {
            return;
        };
        let (forced, age) = (*forced, *age);
        let is_waiting = matches!(stage, Stage::Waiting | Stage::Unanswered(_));
        if matches!(stage, Stage::Unanswered(_)) && self.topology().leads(self.identity.node) {
            return self.promoted(Ok(Applied::Done));
        }
        if *stage == Stage::Begun {
            return;
        }
        // A node that is joining a newer generation is about to have a leader.
        let is_rejoining = self.is_superseded() || !self.knows_the_log();
        let is_alone = match forced.is_takeover {
            true => (self.contact.is_leaderless() && !is_rejoining) || age >= QUORUM_TIMEOUT,
            false => self.contact.has_lost_quorum(),
        };
        if is_alone {
            self.decide_alone(forced);
        } else if age > PATIENCE {
            self.end_forcing(Err(Refusal::ForceUncommitted));
        } else if is_waiting && self.is_current() {
            self.ask_for_promotion();
        }
    }

    fn ask_for_promotion(&mut self) {
        let node = self.identity.node;
        match self.topology().role(node) {
            Some(Role::Replica(shard)) => {
                let expected_epoch = self.topology().shards()[&shard].epoch;
                let takeover = self.pending_takeover();
                let Some(forcing) = &mut self.forcing else {
                    return;
                };
                let Forced {
                    is_takeover,
                    is_in_sync,
                    ..
                } = forcing.forced;
                if !is_in_sync && !is_takeover {
                    return self.end_forcing(Err(Refusal::ForcedNotInSync));
                }
                forcing.stage = Stage::Asked(takeover.filter(|_| is_takeover));
                let change = Change::forced(shard, expected_epoch, node, is_takeover);
                self.ask(Proposer::Failover, Order::Change(change));
            }
            // The current topology shows that the node is already primary.
            _ => self.end_forcing(Err(Refusal::NotReplica)),
        }
    }

    /// Handles the result of the promotion proposal.
    pub(super) fn promoted(&mut self, outcome: Result<Applied, Refusal>) {
        if let Some(forcing) = &mut self.forcing
            && let Stage::Asked(takeover) | Stage::Unanswered(takeover) = forcing.stage
        {
            match outcome {
                Ok(_) => self.notes.takeover = takeover.or(self.notes.takeover),
                Err(Refusal::OutcomeUnknown) => return forcing.stage = Stage::Unanswered(takeover),
                Err(_) => {}
            }
        }
        self.end_forcing(outcome);
    }

    fn end_forcing(&mut self, outcome: Result<Applied, Refusal>) {
        self.asks.forget_failover();
        if let Some(forcing) = self.forcing.take() {
            self.answer(forcing.forced.client, outcome);
        }
    }

    fn decide_alone(&mut self, forced: Forced) {
        let line = self.may_decide_alone(forced);
        let line = line.and_then(|()| {
            let Identity { node, join, .. } = self.identity;
            self.engine.new_line(node, join, forced.is_takeover)
        });
        let Line {
            raft_id,
            log,
            answers,
        } = match line {
            Ok(line) => line,
            Err(refusal) => return self.end_forcing(Err(refusal)),
        };
        let known = self.identity.superior.map_or(0, |line| line.counter);
        let identity = Identity {
            generation: Generation {
                counter: self.identity.generation.counter.max(known) + 1,
                maker: self.identity.node,
            },
            raft_id,
            joining: None,
            sponsor: None,
            superior: None,
            ..self.identity.clone()
        };
        self.asks.forget_failover();
        if let Some(forcing) = &mut self.forcing {
            forcing.stage = Stage::Begun;
        }
        if let Some(takeover) = self.pending_takeover().filter(|_| forced.is_takeover) {
            self.notes.takeover = Some(takeover);
        }
        self.begin_log(identity, log, answers, None);
    }

    fn may_decide_alone(&self, forced: Forced) -> Result<(), Refusal> {
        if self.is_a_stranger() {
            return Err(Refusal::JustJoined);
        }
        let topology = self.topology();
        let shard = topology.role(self.identity.node).and_then(Role::shard);
        let slots = shard.and_then(|shard| topology.shards().get(&shard));
        if slots.is_none_or(|shard| shard.slots.is_empty()) {
            return Err(Refusal::NoSlotsToTake);
        }
        if forced.is_takeover {
            return Ok(());
        }
        if self.is_superseded() {
            return Err(Refusal::Superseded);
        }
        match self.engine.may_lack()? {
            Some(LogGap::Voters(count)) => Err(Refusal::NoQuorum(count)),
            Some(LogGap::NoVoter) => Err(Refusal::NotVoter),
            None if !forced.is_in_sync => Err(Refusal::ForcedNotInSync),
            None => Ok(()),
        }
    }

    /// Completes the failover once this node is the Raft leader of the generation that it started.
    pub(super) fn look_at_forcing(&mut self) {
        let is_begun = |forcing: &Forcing| forcing.stage == Stage::Begun;
        if self.forcing.as_ref().is_some_and(is_begun) && self.engine.decides_alone() {
            self.end_forcing(Ok(Applied::Done));
        }
    }
}
