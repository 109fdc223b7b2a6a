//! The steps that move this node to another cluster: its admission, its departure, and the adoption of a Redis
//! cluster. Each ends by replacing the log.

use super::adoption::Adoption;
use super::departure::{self, Reset};
use super::proposals::Proposer;
use super::{Effect, Machine, NodeOptions, Proposal};
use crate::adoption::AdoptedConfig;
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::id_generator::IdGenerator;
use crate::nodes_conf::NodesConf;
use crate::raft::RaftNode;
use crate::record::{Generation, Identity};
use crate::refusal::Refusal;
use crate::topology::RaftId;

impl Machine {
    pub(super) fn on_accepted(
        &mut self,
        via: NodeId,
        cluster: ClusterId,
        generation: Generation,
        raft_id: RaftId,
        join_seq: u64,
    ) {
        // The sponsor may have joined another cluster since and forwarded the request.
        let is_own = cluster == self.identity().cluster;
        let is_acceptable = match self.identity().newer_generation {
            Some(newer) => is_own && generation >= newer,
            None => {
                !is_own && (self.local.is_alone() || self.is_adopting() || self.local.is_merging())
            }
        };
        let is_awaited = is_acceptable && self.local.awaits_admission(join_seq);
        if raft_id == 0 || (is_own && !is_awaited) {
            return;
        }
        if !is_awaited && let Some(adoption) = &self.adoption {
            // The node has restarted since it sent the request, which was not persisted.
            return adoption.send_config(via, &mut self.local);
        }
        if !is_awaited {
            return self.local.send(via, Body::JoinWithdrawn { join_seq });
        }
        if self.local.is_merging() {
            // Any queued failover is obsolete: the primary has moved to the other cluster, not failed.
            self.drop_queued_proposals();
        }
        let identity = Identity {
            cluster,
            generation,
            raft_id,
            sponsor: self.identity().joining.clone(),
            joining: None,
            newer_generation: None,
            ..self.identity().clone()
        };
        // The node reports its old topology until the first snapshot arrives.
        let mut state = self.local.raft().state().clone();
        if self.is_adopting() {
            // The adopted topology already describes the new cluster.
            state.topology.cluster = cluster;
        }
        let log = RaftNode::empty_log(state);
        self.replace_log(identity, log, Vec::new(), None);
    }

    pub(super) fn tick_membership_query(&mut self) {
        if self.is_adopting() {
            return;
        }
        let silence = self.contact.tick_silence(self.local.raft());
        if departure::query_membership(silence, &mut self.local) {
            self.leave();
        }
    }

    pub(super) fn reset(&mut self, reset: Reset) {
        if self.departure.is_resetting() {
            return self
                .local
                .reply(reset.client, Err(Refusal::AlreadyResetting));
        }
        if self.topology().members().len() <= 1 || self.is_adopting() {
            return self.become_single_node(Some(reset));
        }
        self.departure.defer_reset(reset);
        self.propose(Proposer::Internal, Proposal::Leave);
    }

    /// Leaves the cluster and completes a pending CLUSTER RESET.
    pub(super) fn leave(&mut self) {
        let reset = self.departure.take_reset();
        if reset.is_none() && self.is_current() {
            self.departure.delay_join();
        }
        self.become_single_node(reset);
    }

    /// Starts a new single-node cluster, and replies to `reset` once it is durable.
    fn become_single_node(&mut self, reset: Option<Reset>) {
        self.fail_proposals();
        let address = self.address();
        let (identity, log) =
            self.departure
                .single_node(reset, &address, &mut self.ids, &self.local);
        self.replace_log(identity, log, Vec::new(), reset.map(|reset| reset.client));
    }

    /// Starts adopting the cluster that `conf` describes. The node keeps its node ID. Fails if the file is
    /// inconsistent.
    pub fn adopt(conf: NodesConf, options: NodeOptions) -> Result<(Machine, Vec<Effect>), String> {
        let (adoption, local) = Adoption::new(conf, &options)?;
        let ids = IdGenerator::new(options.seed);
        // The empty range means that no Raft entries are stored.
        let mut machine = Machine::from_parts(local, options.address, ids, 1..1);
        let adoption = machine.adoption.insert(adoption);
        if adoption.check(&machine.local) {
            machine.create_adopted_cluster(None);
        }
        let effects = machine.local.take_effects();
        Ok((machine, effects))
    }

    /// Handles a peer's `nodes.conf`. A node that is already in the new cluster invites the sender.
    pub(super) fn on_adopted_config(&mut self, from: NodeId, config: AdoptedConfig) {
        if config.conf.myself != from {
            self.local.drop_frame();
        } else if let Some(adoption) = &mut self.adoption {
            adoption.receive(config, &mut self.local);
        } else if let Some(member) = self.local.member(from)
            && !self.local.is_in_raft_config(member.raft_id)
        {
            // Marked as a reply (`true`), so that the peer sends no `Hello` back.
            self.local.send(from, self.hello_body(None, true));
        }
    }

    pub(super) fn create_adopted_cluster(&mut self, client: Option<u64>) {
        let cluster = ClusterId::new(self.ids.id());
        if let Some(adoption) = &self.adoption
            && let Some((identity, log)) = adoption.cluster(cluster, &self.local)
        {
            self.replace_log(identity, log, Vec::new(), client);
        }
    }
}
