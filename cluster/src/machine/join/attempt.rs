//! A node's request to join another cluster.
//!
//! ```text
//!   A ── Join ──────▶ B    retried until A is admitted; B is its sponsor
//!   A ◀── Accepted ── B    carries A's Raft ID; A discards its log and receives a snapshot
//! ```
//!
//! A joining node admits no other node, so none is left behind in a discarded log. The Raft leader's side is in
//! `membership`.

use super::meet::is_retry_due;
use super::merge::MergeProgress;
use super::{Context, Joins};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::machine::store::StoreState;
use crate::machine::{LocalNode, RETRY_TICKS};
use crate::record::Joining;

/// How long a node tries to join one cluster before it considers another (30 s).
const JOIN_TIMEOUT_TICKS: u32 = 1200;
/// How long a node tries one sponsor before it switches to another member of the same cluster (1 s).
const SPONSOR_TIMEOUT_TICKS: u32 = 40;
/// How long a join takes before the node looks for other sponsors among its seeds (5 s).
const STALLED_JOIN_TICKS: u32 = 200;

/// The part of a request to join that is not persisted; [`Identity::joining`](crate::record::Identity::joining) has the rest.
#[derive(Debug, Default)]
pub(super) struct JoinAttempt {
    /// Ticks since the attempt started.
    age: u32,
    /// The sponsor's cluster, if the attempt started with a `Hello`.
    cluster: Option<ClusterId>,
    /// Whether the node was known to have keys when the direction of the join was chosen.
    had_keys: bool,
}

impl JoinAttempt {
    /// Starts joining `cluster` through `sponsor`, if this node is free to.
    pub(super) fn start(&mut self, sponsor: Joining, cluster: ClusterId, cx: &mut Context<'_>) {
        // The first cluster may already have admitted this node, so try another only after a timeout.
        let is_joining = cx.local.is_joining() && self.age < JOIN_TIMEOUT_TICKS;
        let is_free = (cx.local.is_alone() || cx.is_adopting) && cx.may_join;
        if !is_joining && !cx.has_pending_changes && is_free {
            self.persist(sponsor, cx);
            self.cluster = Some(cluster);
            self.had_keys = cx.holds_keys;
        }
    }

    /// Starts a request with a new join number.
    pub(super) fn persist(&mut self, sponsor: Joining, cx: &mut Context<'_>) {
        cx.local.start_join(sponsor);
        *self = JoinAttempt::default();
        // A join number must never be reused, unless the node has never been in a Raft log.
        if !cx.is_adopting {
            cx.store.persist_identity(cx.local);
        }
    }

    pub(super) fn had_keys(&self) -> bool {
        self.had_keys
    }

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
    pub(super) fn breaks_mutual_join(&self, applicant: NodeId, local: &LocalNode) -> bool {
        let sponsor = local.identity().joining.as_ref().map(|joining| joining.via);
        sponsor == Some(applicant)
            && local.id() < applicant
            && local.identity().group.is_none()
            && local.is_alone()
            && !local.is_superseded()
            && self.age >= SPONSOR_TIMEOUT_TICKS
    }

    /// Sends the request when it is due.
    pub(super) fn tick(&mut self, merge: &mut MergeProgress, cx: &mut Context<'_>) {
        let local = &mut *cx.local;
        let Some(joining) = local.identity().joining.clone() else {
            return;
        };
        let age = self.age;
        let due = if !age.is_multiple_of(RETRY_TICKS) {
            None
        } else if local.is_merging() {
            merge.advance(&joining, local, cx.store)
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
                applicant: local.join_request(&cx.hello.address),
                target_generation: local.identity().newer_generation,
            };
            local.send_to(to, route, body);
        }
        self.age = age.wrapping_add(1);
    }
}

impl Joins {
    pub(in crate::machine) fn is_stalled(&self) -> bool {
        self.attempt.age >= STALLED_JOIN_TICKS
    }

    /// Whether this node has asked to join one cluster for so long that it may try another.
    pub(in crate::machine) fn has_expired(&self, local: &LocalNode) -> bool {
        local.is_joining() && local.is_alone() && self.attempt.age >= JOIN_TIMEOUT_TICKS
    }
}
