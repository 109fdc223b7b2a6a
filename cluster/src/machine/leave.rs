//! Leaving a cluster after CLUSTER FORGET or CLUSTER RESET. The node becomes a single-node cluster again.

use super::ask::Proposer;
use super::{Machine, PATIENCE, admission, group};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::raft::Engine;
use crate::raft::state::{Order, State};
use crate::record::{Generation, Identity};
use crate::refusal::Refusal;
use crate::topology::{Address, RaftId, Role, Topology};

/// The state with which a node leaves its cluster.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// Ticks until a Raft leader that has been removed steps down.
    farewell: Option<u32>,
    resetting: Option<Resetting>,
    /// Whether the node was a replica when it was last a member.
    follows: bool,
}

impl Departure {
    pub(super) fn cancel_step_down(&mut self) {
        self.farewell = None;
    }

    /// Cancels a pending CLUSTER RESET and returns its client.
    pub(super) fn cancel_reset(&mut self) -> Option<u64> {
        self.resetting.take().map(|reset| reset.client)
    }
}

/// A CLUSTER RESET in progress.
#[derive(Debug)]
struct Resetting {
    client: u64,
    is_hard: bool,
    age: u32,
}

/// Interval at which a node that receives no Raft messages checks whether it is still a member (1 s).
const LOST: u32 = 40;
/// How long a removed Raft leader remains leader (1 s).
const FAREWELL: u32 = 40;
/// How long an admitted node waits for Raft messages before it reverts to a single-node cluster (10 s).
const GIVEN_UP: u32 = 400;

impl Machine {
    /// Sends `Removed` to `from` if its Raft ID has been removed, and returns whether it has.
    pub(super) fn look_for(&mut self, from: NodeId, raft_id: RaftId) -> bool {
        let topology = self.topology();
        let is_member = topology.member_by_raft_id(raft_id).is_some();
        let is_gone = self.knows_the_log() && !is_member && raft_id < topology.next_raft_id();
        if is_gone {
            // Raft IDs are never reused, so this is safe even on a node that lags behind.
            self.send(from, Body::Removed { raft_id });
        }
        is_gone
    }

    /// Queries a peer when Raft messages stop. A learner sends nothing unprompted, so it would not otherwise learn that
    /// it was removed while it was down.
    pub(super) fn tick_lost(&mut self) {
        if self.is_adopting() {
            return;
        }
        let silence = self.contact.tick_silence(&self.engine);
        if silence == 0 || !silence.is_multiple_of(LOST) {
            return;
        }
        if self.is_a_stranger() && silence > GIVEN_UP {
            // The node has not taken part in Raft yet. If it is a member after all, the leader resends `Accepted` and
            // the node withdraws.
            return self.leave();
        }
        let raft_id = self.engine.id();
        if let Some((node, address)) = self.somebody(silence / LOST) {
            self.send_to(node, address, Body::Lost { raft_id });
        }
    }

    /// Whether the node has been admitted to another cluster but has no snapshot yet, and so knows only its sponsor.
    pub(super) fn is_a_stranger(&self) -> bool {
        !self.knows_the_log() && self.topology().cluster != self.identity.cluster
    }

    /// Picks a peer that may have newer state, round-robin by `attempt`.
    pub(super) fn somebody(&self, turn: u32) -> Option<(NodeId, Option<Address>)> {
        let mut known = Vec::new();
        if !self.knows_the_log() {
            let sponsor = self.identity.sponsor.iter();
            known.extend(sponsor.map(|sponsor| (sponsor.by, Some(sponsor.address.clone()))));
        }
        if !self.is_a_stranger() {
            let members = self.topology().members().iter();
            let others = members.filter(|&(&node, _)| node != self.identity.node);
            known.extend(others.map(|(&node, member)| (node, Some(member.address.clone()))));
        }
        let count = known.len().max(1);
        known.into_iter().nth(turn as usize % count)
    }

    /// Returns whether the topology lists this node under its current Raft ID, and if so records whether it is a
    /// replica.
    pub(super) fn note_place(&mut self) -> bool {
        let member = self.topology().member(self.identity.node);
        let is_member = member.is_some_and(|member| member.raft_id == self.engine.id());
        if is_member {
            let role = self.topology().role(self.identity.node);
            self.departure.follows = matches!(role, Some(Role::Replica(_)));
        }
        is_member
    }

    /// Leaves the cluster if the applied log has removed this node.
    pub(super) fn look_at_myself(&mut self) {
        if self.note_place() || !self.knows_the_log() {
            return;
        }
        // A leader stays for a while: with two voters, the other one can only learn from it that the removal is
        // committed.
        if self.engine.is_leader() {
            self.departure.farewell.get_or_insert(FAREWELL);
        } else {
            self.leave();
        }
    }

    pub(super) fn tick_farewell(&mut self) {
        let Some(rest) = self.departure.farewell else {
            return;
        };
        match rest {
            0 => self.leave(),
            rest => self.departure.farewell = Some(rest - 1),
        }
    }

    /// Leaves the cluster and completes a pending CLUSTER RESET.
    pub(super) fn leave(&mut self) {
        let resetting = self.departure.resetting.take();
        let is_hard = resetting
            .as_ref()
            .is_some_and(|resetting| resetting.is_hard);
        self.refound(is_hard, resetting.map(|resetting| resetting.client));
    }

    /// Starts a new single-node cluster, and replies to `client` once it is durable.
    fn refound(&mut self, is_hard: bool, client: Option<u64>) {
        self.asks.forget_leaving();
        let shard = self.identity.shard;
        let mut identity = Identity {
            cluster: ClusterId::new(self.ids.id()),
            raft_id: 1,
            joining: None,
            sponsor: None,
            superior: None,
            ..self.identity.clone()
        };
        if is_hard {
            identity.node = NodeId::new(self.ids.id());
            let own = ShardId::new(self.ids.id());
            identity.shard = identity.group.as_deref().map_or(own, group::shard);
            identity.join = 0;
        }
        identity.generation = Generation {
            counter: 1,
            maker: identity.node,
        };
        let admission = admission(&identity, &self.address());
        let mut topology = match is_hard {
            true => Topology::alone(identity.cluster, identity.shard, admission),
            false => {
                // Unapplied entries count too: they may have been committed while the node was down. A group removes
                // only replicas, whatever role this node last knew of.
                let was_removed =
                    identity.group.is_some() && client.is_none() && !self.is_a_stranger();
                let follows = self.departure.follows
                    || was_removed
                    || self.engine.may_follow(self.identity.node);
                let topology = self.topology();
                topology.refounded(identity.cluster, shard, admission, follows)
            }
        };
        if identity.group.is_some() && topology.owns_keys(identity.node) {
            topology.own_everything(identity.node);
        }
        // A layout is still set only if the old cluster never finished forming. It carries over.
        topology.plan(self.topology().layout());
        let log = Engine::first_log(1, State::new(topology));
        self.begin_log(identity, log, Vec::new(), client);
    }

    pub(super) fn reset(&mut self, client: u64, is_hard: bool) {
        if self.departure.resetting.is_some() {
            return self.answer(client, Err(Refusal::AlreadyResetting));
        }
        if self.topology().members().len() <= 1 || self.is_adopting() {
            return self.refound(is_hard, Some(client));
        }
        self.departure.resetting = Some(Resetting {
            client,
            is_hard,
            age: 0,
        });
        self.ask(Proposer::Nobody, Order::Leave);
    }

    pub(super) fn tick_reset(&mut self) {
        let Some(resetting) = &mut self.departure.resetting else {
            return;
        };
        resetting.age += 1;
        if resetting.age > PATIENCE {
            // Leave without waiting for the removal to commit.
            self.asks.forget();
            self.leave();
        }
    }
}
