//! CLUSTER MEET, and the greetings that decide which side joins the other.
//!
//! ```text
//!   A ── Hello ─────▶ B    each side reports its member count and whether it holds data
//!   A ◀── Hello ───── B    both compute the same join direction
//! ```
//!
//! A single node joins the other side (`attempt.rs`); `merge.rs` handles two clusters of several nodes.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Context, Joins};
use crate::frame::{ClusterSummary, Hello};
use crate::id::NodeId;
use crate::machine::{LocalNode, REQUEST_TIMEOUT_TICKS, RETRY_TICKS};
use crate::refusal::Refusal;
use crate::topology::Applied;

/// Timeout of MEET once the other node has replied (20 s). Admissions are serial, and slow on a busy host.
const ADMISSION_TIMEOUT_TICKS: u32 = 800;
/// Maximum number of pending MEET commands.
const PENDING_MEETS_MAX: usize = 1024;

/// A CLUSTER MEET that waits until the target node and this one are in the same cluster.
#[derive(Debug)]
struct PendingMeet {
    client: u64,
    ip: IpAddr,
    bus_port: u16,
    /// The target's ID, once it has replied.
    node: Option<NodeId>,
    age: u32,
}

impl PendingMeet {
    fn is_timed_out(&self) -> bool {
        match self.node {
            Some(_) => self.age >= ADMISSION_TIMEOUT_TICKS,
            None => self.age >= REQUEST_TIMEOUT_TICKS,
        }
    }
}

/// The pending CLUSTER MEET commands, oldest first. Each gets one reply.
#[derive(Debug, Default)]
pub(super) struct Meets {
    pending: Vec<PendingMeet>,
}

impl Joins {
    pub(in crate::machine) fn meet(
        &mut self,
        client: u64,
        ip: IpAddr,
        bus_port: u16,
        cx: &mut Context<'_>,
    ) {
        if self.meets.pending.len() >= PENDING_MEETS_MAX {
            return cx.local.reply(client, Err(Refusal::TooManyMeets));
        }
        self.meets.pending.push(PendingMeet {
            client,
            ip,
            bus_port,
            node: None,
            age: 0,
        });
        cx.dial(ip, bus_port);
    }

    /// Completes every pending MEET with an address of this node. Setup scripts send the same MEET to all nodes.
    pub(in crate::machine) fn on_reached_self(
        &mut self,
        ip: IpAddr,
        bus_port: u16,
        local: &mut LocalNode,
    ) {
        for meet in &mut self.meets.pending {
            if (meet.ip, meet.bus_port) == (ip, bus_port) {
                meet.node = Some(local.id());
            }
        }
        self.meets.check(local);
    }
}

impl Meets {
    pub(super) fn targets(&self, node: NodeId) -> bool {
        self.pending.iter().any(|meet| meet.node == Some(node))
    }

    pub(super) fn identify_target(
        &mut self,
        from: NodeId,
        hello: &Hello,
        source_ip: Option<IpAddr>,
    ) {
        for meet in &mut self.pending {
            let is_target = meet.bus_port == hello.address.bus_port
                && [source_ip, hello.address.ip].contains(&Some(meet.ip));
            if is_target {
                meet.node = Some(from);
            }
        }
    }

    /// Fails every pending MEET that targets `from`.
    pub(super) fn fail(&mut self, from: NodeId, refusal: &Refusal, local: &mut LocalNode) {
        for meet in self.pending.extract_if(.., |meet| meet.node == Some(from)) {
            local.reply(meet.client, Err(refusal.clone()));
        }
    }

    /// Dials the targets again, and fails the commands that have timed out.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let mut redial = BTreeSet::new();
        let is_joining = cx.local.is_joining() || !cx.local.has_log();
        for meet in &mut self.pending {
            meet.age += 1;
            // Do not redial once the join is under way: each attempt opens a new connection, and the target may be
            // busy admitting many nodes.
            let is_under_way = is_joining && meet.node.is_some();
            if !meet.is_timed_out() && !is_under_way && is_retry_due(meet.age) {
                redial.insert((meet.ip, meet.bus_port));
            }
        }
        for (ip, bus_port) in redial {
            cx.dial(ip, bus_port);
        }
        for meet in self.pending.extract_if(.., |meet| meet.is_timed_out()) {
            let refusal = match meet.node {
                Some(_) => Refusal::JoinTimedOut,
                None => Refusal::BusUnreachable,
            };
            cx.local.reply(meet.client, Err(refusal));
        }
    }

    /// Completes every pending MEET whose target is now a member.
    pub(super) fn check(&mut self, local: &mut LocalNode) {
        let is_member = |node| local.member(node).is_some() && local.has_log();
        let is_met = |meet: &&PendingMeet| meet.node.is_some_and(is_member);
        let met = self.pending.iter().filter(is_met);
        let met: Vec<u64> = met.map(|meet| meet.client).collect();
        self.pending.retain(|meet| !met.contains(&meet.client));
        for client in met {
            local.reply(client, Ok(Applied::Done));
        }
    }
}

/// Which side of a MEET joins the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinDirection {
    WeJoin,
    TheyJoin,
    Neither,
}

pub(super) fn join_direction(
    us: (ClusterSummary, NodeId),
    them: (ClusterSummary, NodeId),
) -> JoinDirection {
    match (us.0.members > 1, them.0.members > 1) {
        (true, true) => return JoinDirection::Neither,
        (false, true) => return JoinDirection::WeJoin,
        (true, false) => return JoinDirection::TheyJoin,
        (false, false) => {}
    }
    // The side that holds data stays. Ties go to the higher precedence, then to the lower node ID.
    let weight = |(summary, _): (ClusterSummary, NodeId)| (summary.holds_data, summary.precedence);
    match weight(us).cmp(&weight(them)).then(them.1.cmp(&us.1)) {
        Ordering::Less => JoinDirection::WeJoin,
        _ => JoinDirection::TheyJoin,
    }
}

/// Retries slow down to one a second, because many nodes may be waiting for the same few.
pub(super) fn is_retry_due(age: u32) -> bool {
    let slow = 5 * RETRY_TICKS;
    age.is_multiple_of(if age < slow { RETRY_TICKS } else { slow })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(members: u32, holds_data: bool, precedence: u64) -> ClusterSummary {
        ClusterSummary {
            members,
            holds_data,
            precedence,
        }
    }

    #[test]
    fn both_sides_agree_on_join_direction() {
        let summaries = [
            summary(1, false, 0),
            summary(1, false, 5),
            summary(1, true, 0),
            summary(1, true, 2),
            summary(3, false, 0),
        ];
        let (a, b) = (NodeId::new([1; 20]), NodeId::new([2; 20]));
        for us in summaries {
            for them in summaries {
                let (ours, theirs) = (
                    join_direction((us, a), (them, b)),
                    join_direction((them, b), (us, a)),
                );
                let expected = match ours {
                    JoinDirection::WeJoin => JoinDirection::TheyJoin,
                    JoinDirection::TheyJoin => JoinDirection::WeJoin,
                    JoinDirection::Neither => JoinDirection::Neither,
                };
                assert_eq!(theirs, expected, "{us:?} {them:?}");
            }
        }
        let join_direction = |us, them| join_direction((us, b), (them, a));
        assert_eq!(
            join_direction(summaries[0], summaries[4]),
            JoinDirection::WeJoin
        );
        assert_eq!(
            join_direction(summaries[2], summaries[1]),
            JoinDirection::TheyJoin
        );
        assert_eq!(
            join_direction(summaries[3], summaries[2]),
            JoinDirection::TheyJoin
        );
        assert_eq!(
            join_direction(summaries[0], summaries[0]),
            JoinDirection::WeJoin
        );
        assert_eq!(
            join_direction(summaries[4], summaries[4]),
            JoinDirection::Neither
        );
    }
}
