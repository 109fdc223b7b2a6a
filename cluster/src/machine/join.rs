//! A node's request to join another cluster.
//!
//! ```text
//!   A ── Join ──────▶ B    retried until A is admitted; B is its sponsor
//!   A ◀── Accepted ── B    carries A's Raft ID; A discards its log and receives a snapshot
//! ```
//!
//! A joining node admits no other node, so none is left behind in a discarded log. `membership.rs` has the leader's side.

use std::net::IpAddr;

use super::meet::is_retry_due;
use super::merge::MergeProgress;
use super::store::StoreState;
use super::{LocalNode, Machine, RETRY_TICKS};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::raft::RaftNode;
use crate::raft::state::JoinRequest;
use crate::record::{Generation, Identity, Joining};
use crate::topology::{Address, RaftId};

/// How long a node tries to join one cluster before it considers another (30 s).
const JOIN_TIMEOUT_TICKS: u32 = 1200;
/// How long a node tries one sponsor before it switches to another member of the same cluster (1 s).
const SPONSOR_TIMEOUT_TICKS: u32 = 40;
/// How long a join takes before the node looks for other sponsors among its seeds (5 s).
const STALLED_JOIN_TICKS: u32 = 200;

/// The part of a request to join that is not persisted; [`Identity::joining`] has the rest.
#[derive(Debug, Default)]
pub(super) struct JoinAttempt {
    /// Ticks since the attempt started.
    age: u32,
    /// The sponsor's cluster, if the attempt started with a `Hello`.
    cluster: Option<ClusterId>,
    /// Whether the node was known to have keys when the direction of the join was chosen.
    pub(super) had_keys: bool,
}

impl JoinAttempt {
    /// Continues a stalled join through another member, because the sponsor may have died. Both forward the request to the same
    /// Raft leader, so the join number stays. If a stranger has taken the sponsor's address, as after a hard reset, the
    /// attempt expires early.
    pub(super) fn replace_sponsor(
        &mut self,
        cluster: ClusterId,
        sender: Joining,
        local: &mut LocalNode,
    ) {
        let Some(sponsor) = &local.identity().joining else {
            return;
        };
        if self.age < SPONSOR_TIMEOUT_TICKS {
            return;
        }
        let bus = |node: &Joining| (node.address.ip, node.address.bus_port);
        if self.cluster == Some(cluster) {
            local.set_sponsor(Some(sender));
        } else if local.is_alone() && sender.via != sponsor.via && bus(&sender) == bus(sponsor) {
            self.age = self.age.max(JOIN_TIMEOUT_TICKS);
        }
    }

    /// Gives up the request to join. If it is accepted after all, the node withdraws.
    pub(super) fn cancel(&mut self, local: &mut LocalNode, store: &mut StoreState) {
        local.set_sponsor(None);
        *self = JoinAttempt::default();
        store.persist_identity(local);
    }

    /// Whether this node must admit `applicant` instead of joining it. Two nodes try to join each other if one gained
    /// its first key or lost its last between their greetings.
    fn breaks_mutual_join(&self, applicant: NodeId, local: &LocalNode) -> bool {
        let sponsor = local.identity().joining.as_ref().map(|joining| joining.via);
        sponsor == Some(applicant)
            && local.id() < applicant
            && local.identity().group.is_none()
            && local.is_alone()
            && !local.is_superseded()
            && self.age >= SPONSOR_TIMEOUT_TICKS
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.age >= STALLED_JOIN_TICKS
    }

    /// Whether this node has asked to join one cluster for so long that it may try another.
    fn has_expired(&self, local: &LocalNode) -> bool {
        local.is_joining() && local.is_alone() && self.age >= JOIN_TIMEOUT_TICKS
    }

    /// Sends the request when it is due.
    pub(super) fn tick(
        &mut self,
        address: &Address,
        merge: &mut MergeProgress,
        local: &mut LocalNode,
        store: &mut StoreState,
    ) {
        let Some(joining) = local.identity().joining.clone() else {
            return;
        };
        let age = self.age;
        let due = if !age.is_multiple_of(RETRY_TICKS) {
            None
        } else if local.is_merging() {
            merge.advance(&joining, local, store)
        } else {
            (local.is_superseded() || is_retry_due(age)).then_some(joining)
        };
        if let Some(joining) = due {
            let attempt = age / RETRY_TICKS;
            // The node that reported the higher generation may be down, so alternate with other members.
            let (to, route) = match local.pick_peer(attempt / 2) {
                Some(alternate) if local.is_superseded() && attempt % 2 == 1 => alternate,
                _ => (joining.via, Some(joining.address)),
            };
            let body = Body::Join {
                applicant: local.join_request(address),
                target_generation: local.identity().newer_generation,
            };
            local.send_to(to, route, body);
        }
        self.age = age.wrapping_add(1);
    }
}

impl Machine {
    pub(super) fn start_join(&mut self, sponsor: Joining, cluster: ClusterId) {
        // The first cluster may already have admitted this node, so try another only after a timeout.
        let is_joining = self.local.is_joining() && self.join_attempt.age < JOIN_TIMEOUT_TICKS;
        let is_free = (self.local.is_alone() || self.is_adopting()) && self.departure.may_join();
        if !is_joining && self.may_start_join() && is_free {
            self.persist_joining(sponsor);
            self.join_attempt.cluster = Some(cluster);
            self.join_attempt.had_keys = self.holds_keys;
        }
    }

    /// See [`JoinAttempt::has_expired`].
    pub(crate) fn has_join_expired(&self) -> bool {
        self.join_attempt.has_expired(&self.local)
    }

    /// Whether this node is alone and has no sponsor, or one that may have died or left its cluster.
    pub fn needs_sponsor(&self) -> bool {
        self.is_unattached() || (self.local.is_alone() && self.join_attempt.is_stalled())
    }

    /// Whether no change is pending. Joining discards this log, so a change that committed after the join request would
    /// be acknowledged and then lost.
    pub(super) fn may_start_join(&self) -> bool {
        !self.proposals.is_in_flight() && !self.membership.has_admissions()
    }

    pub(super) fn persist_joining(&mut self, joining: Joining) {
        self.local.start_join(joining);
        self.join_attempt = JoinAttempt::default();
        if self.is_adopting() {
            // The node has never been in a Raft log, so reusing a join number is safe.
            return;
        }
        // Persist the join number so that it is never reused.
        self.store.persist_identity(&mut self.local);
    }

    /// Handles a join request. If `target_generation` is set, the sender is rejoining its own cluster and needs at
    /// least that generation.
    pub(super) fn on_join(
        &mut self,
        mut applicant: JoinRequest,
        target_generation: Option<Generation>,
        source_ip: Option<IpAddr>,
    ) {
        let node = applicant.admission.node;
        // Without a sponsor, this node would keep the applicant waiting until a third node appears.
        let has_given_up = self.has_join_expired() && !self.local.is_superseded();
        if has_given_up || self.join_attempt.breaks_mutual_join(node, &self.local) {
            return self.join_attempt.cancel(&mut self.local, &mut self.store);
        }
        if applicant.admission.address.ip.is_none() {
            applicant.admission.address.ip = source_ip;
        }
        if self
            .membership
            .on_join(applicant, target_generation, &mut self.local, &self.peers)
        {
            self.advance_membership();
        }
    }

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
}
