//! A node goes: others have forgotten it, or it was reset. It is a cluster of one again.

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

/// A client that waits for the end of its CLUSTER RESET.
#[derive(Debug)]
struct Resetting {
    client: u64,
    is_hard: bool,
    age: u32,
}

/// Ticks without a word of the log after which a node asks whether it is still a member, and between two such questions (1 s).
const LOST: u32 = 40;
/// Ticks for which a leader that is out goes on to lead (1 s).
const FAREWELL: u32 = 40;
/// Ticks after which a node that was taken in, and has heard nothing of the log since, is on its own again (10 s).
const GIVEN_UP: u32 = 400;

impl Machine {
    /// A node speaks of itself under a name of the log; whether it was removed, and is told.
    pub(super) fn look_for(&mut self, from: NodeId, raft_id: RaftId) -> bool {
        let topology = self.topology();
        let is_member = topology.member_by_raft_id(raft_id).is_some();
        let is_gone = self.knows_the_log() && !is_member && raft_id < topology.next_raft_id();
        if is_gone {
            // Names never come back, so even one who lags behind may say so.
            self.send(from, Body::Removed { raft_id });
        }
        is_gone
    }

    /// A learner says nothing by itself, so nobody would tell it that it was removed while it was away.
    pub(super) fn tick_lost(&mut self) {
        if self.is_adopting() {
            return;
        }
        let silence = self.contact.tick_silence(&self.engine);
        if silence == 0 || !silence.is_multiple_of(LOST) {
            return;
        }
        if self.is_a_stranger() && silence > GIVEN_UP {
            // It has no part in anything yet. Should it be a member after all, it will be told again, and say that it has gone.
            return self.leave();
        }
        let raft_id = self.engine.id();
        if let Some((node, address)) = self.somebody(silence / LOST) {
            self.send_to(node, address, Body::Lost { raft_id });
        }
    }

    /// Whether the node knows nobody of its cluster but the one who took it in.
    pub(super) fn is_a_stranger(&self) -> bool {
        !self.knows_the_log() && self.topology().cluster != self.identity.cluster
    }

    /// One of those who may know more than this node; with each turn another one.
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

    /// Whether the log has a place for this node; which, is remembered.
    pub(super) fn note_place(&mut self) -> bool {
        let member = self.topology().member(self.identity.node);
        let is_member = member.is_some_and(|member| member.raft_id == self.engine.id());
        if is_member {
            let role = self.topology().role(self.identity.node);
            self.departure.follows = matches!(role, Some(Role::Replica(_)));
        }
        is_member
    }

    /// Whether the log says that this node is out of it.
    pub(super) fn look_at_myself(&mut self) {
        if self.note_place() || !self.knows_the_log() {
            return;
        }
        // One that leads goes on for a while: of two voters the other cannot learn from anybody else that this is decided.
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

    /// The node is out: it is a cluster of one again.
    pub(super) fn leave(&mut self) {
        let resetting = self.departure.resetting.take();
        let is_hard = resetting
            .as_ref()
            .is_some_and(|resetting| resetting.is_hard);
        self.refound(is_hard, resetting.map(|resetting| resetting.client));
    }

    /// Begins a cluster of one; who waits for that is told.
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
                // The last that it has heard may be decided, though it was stopped before it heard that.
                // A group removes only replicas, whatever role this node last knew of.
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
        // What it leaves was never complete.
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
            // It leaves without the others' word.
            self.asks.forget();
            self.leave();
        }
    }
}
