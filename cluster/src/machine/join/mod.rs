//! Brings this node and another into one cluster, up to the request that the other cluster's Raft leader admits.
//!
//! | module | contents |
//! |---|---|
//! | `attempt` | this node's request to join another cluster |
//! | `group` | join rules for replication groups |
//! | `meet` | CLUSTER MEET |
//! | `merge` | merging two clusters of several nodes |
//! | `slot_claims` | slots that both a joining node and its new cluster claim |

mod attempt;
pub(super) mod group;
mod meet;
mod merge;
mod slot_claims;

use std::net::IpAddr;

use self::attempt::JoinAttempt;
use self::meet::{JoinDirection, Meets};
use self::merge::MergeProgress;
use super::peers::Peers;
use super::store::StoreState;
use super::{Effect, LocalNode};
use crate::frame::{Body, Hello, Merge};
use crate::id::{ClusterId, NodeId};
use crate::record::Joining;
use crate::refusal::Refusal;
use crate::topology::Address;

/// The parts of the node that a step of [`Joins`] uses, and the facts that it decides by.
pub(super) struct Context<'a> {
    pub(super) local: &'a mut LocalNode,
    pub(super) store: &'a mut StoreState,
    pub(super) peers: &'a Peers,
    /// What this node reports about itself.
    pub(super) hello: Hello,
    pub(super) holds_keys: bool,
    pub(super) is_adopting: bool,
    pub(super) is_current: bool,
    /// False for a while after the node was removed from a cluster.
    pub(super) may_join: bool,
    /// Joining discards this log, so a change that committed after the join request would be acknowledged and then lost.
    pub(super) has_pending_changes: bool,
}

impl Context<'_> {
    fn hello_body(&self, receiver_ip: Option<IpAddr>, is_reply: bool) -> Body {
        Body::Hello(Hello {
            receiver_ip,
            is_reply,
            ..self.hello.clone()
        })
    }

    fn dial(&mut self, ip: IpAddr, bus_port: u16) {
        let frame = self.local.frame(self.hello_body(Some(ip), false));
        self.local.emit(Effect::Dial {
            ip,
            bus_port,
            frame,
        });
    }
}

/// The MEET commands, the join request and the merge that are in progress.
#[derive(Debug, Default)]
pub(super) struct Joins {
    meets: Meets,
    attempt: JoinAttempt,
    merge: MergeProgress,
}

impl Joins {
    pub(super) fn on_topology_change(&mut self, local: &mut LocalNode) {
        self.meets.check(local);
    }

    pub(super) fn on_log_replaced(&mut self) {
        self.merge = MergeProgress::default();
    }

    /// Restarts the timers for the request to join a higher generation.
    pub(super) fn on_superseded(&mut self) {
        self.attempt = JoinAttempt::default();
    }

    pub(super) fn start(&mut self, sponsor: Joining, cluster: ClusterId, cx: &mut Context<'_>) {
        self.attempt.start(sponsor, cluster, cx);
    }

    /// Repeats the request under a new join number.
    pub(super) fn renew(&mut self, cx: &mut Context<'_>) {
        if let Some(sponsor) = cx.local.identity().joining.clone() {
            self.attempt.persist(sponsor, cx);
        }
    }

    /// Gives up this node's request if it keeps `applicant` from joining this node. Returns whether it did.
    pub(super) fn yield_to(
        &mut self,
        applicant: NodeId,
        local: &mut LocalNode,
        store: &mut StoreState,
    ) -> bool {
        // Without a sponsor, this node would keep the applicant waiting until a third node appears.
        let has_given_up = self.has_expired(local) && !local.is_superseded();
        let must_yield = has_given_up || self.attempt.breaks_mutual_join(applicant, local);
        if must_yield {
            self.attempt.cancel(local, store);
        }
        must_yield
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        self.attempt.tick(&mut self.merge, cx);
        self.meets.tick(cx);
    }

    pub(super) fn on_hello(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        hello: Hello,
        source_ip: Option<IpAddr>,
        cx: &mut Context<'_>,
    ) {
        self.meets.identify_target(from, &hello, source_ip);
        if cx.peers.is_older_than(from, cx.local.topology().version()) {
            let refusal = Refusal::NeedsUpgrade(from);
            return self.meets.fail(from, &refusal, cx.local);
        }
        let sender = sponsor(from, &hello.address, source_ip);
        self.attempt
            .replace_sponsor(cluster, sender.clone(), cx.local);
        if let Some(obstacle) = cx.local.join_obstacle(cluster, &hello, cx.holds_keys) {
            let refusal = Refusal::Incompatible(obstacle);
            self.meets.fail(from, &refusal, cx.local);
        }
        let is_same_group = hello.group == cx.local.identity().group;
        let is_ours = cluster == cx.local.identity().cluster;
        // Nodes that are still waiting to adopt a Redis cluster's `nodes.conf` files do not admit each other.
        let awaits_adoption = cx.is_adopting && hello.summary.members <= 1;
        let us = (cx.hello.summary, cx.local.id());
        let them = (hello.summary, from);
        let direction = match (&hello.group, is_ours || awaits_adoption || !is_same_group) {
            (_, true) => None,
            (None, false) => Some(meet::join_direction(us, them)),
            (Some(_), false) => Some(group::join_direction(us, them)),
        };
        match direction {
            Some(JoinDirection::WeJoin) if !cx.local.topology().databases().homes().is_empty() => {
                let refusal = Refusal::MergeLosesDatabase;
                self.meets.fail(from, &refusal, cx.local);
            }
            Some(JoinDirection::WeJoin) => self.start(sender, cluster, cx),
            // Only an operator's MEET starts a merge, not a `Hello` from an unrelated cluster whose node has taken over
            // a member's address.
            Some(JoinDirection::Neither) if self.meets.targets(from) => {
                merge::offer(from, false, cx)
            }
            Some(JoinDirection::TheyJoin | JoinDirection::Neither) | None => {}
        }
        if !hello.is_reply {
            cx.local.send(from, cx.hello_body(source_ip, true));
        }
        self.meets.check(cx.local);
    }

    /// Handles a merge message. `is_ours` is true if the frame is from this node's cluster and
    /// [generation](crate::record::Generation).
    pub(super) fn on_merge(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        is_ours: bool,
        message: Merge,
        cx: &mut Context<'_>,
    ) {
        if !cx.local.may_merge() {
            return;
        }
        let is_foreign = cluster != cx.local.identity().cluster;
        let is_member = cx.local.member(from).is_some();
        match message {
            Merge::Offer { topology, is_reply } if is_foreign => {
                if !is_reply {
                    merge::offer(from, true, cx);
                }
                match merge::consider_offer(from, &topology, cx.local) {
                    Ok(Some(via)) => match cx.local.leader() {
                        Some(leader) if !cx.local.raft().is_leader() => {
                            cx.local.send(leader, Body::Merge(Merge::Start(via)))
                        }
                        _ => merge::start(via, &mut self.attempt, cx),
                    },
                    Ok(None) => {}
                    Err(refusal) => self.meets.fail(from, &refusal, cx.local),
                }
            }
            Merge::Start(via) if is_ours => merge::start(via, &mut self.attempt, cx),
            Merge::Frozen { via, applied } if is_ours && is_member => {
                self.merge.record_frozen(from, applied);
                merge::freeze(via, &mut self.attempt, cx);
            }
            Merge::Frozen { .. } if is_foreign => {
                cx.local.send(from, Body::Merge(Merge::Left(cluster)))
            }
            Merge::Left(left) if left == cx.local.identity().cluster && is_member => {
                self.merge.record_arrival(from);
            }
            _ => cx.local.drop_frame(),
        }
    }
}

pub(super) fn sponsor(via: NodeId, address: &Address, source_ip: Option<IpAddr>) -> Joining {
    let address = Address {
        ip: address.ip.or(source_ip),
        ..address.clone()
    };
    Joining { via, address }
}
