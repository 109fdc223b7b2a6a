//! Handover before shutdown: the primary offers its role to a replica, which proceeds as if it had received CLUSTER
//! FAILOVER.
//!
//! ```text
//!   primary                                 replica
//!   Offered, resent every 100 ms ─────────▶ requests a pause, catches up, proposes (handover.rs)
//!     └── no request within 2 s, or cancelled: try the next replica
//!   a replica has the data but is not in the in-sync set yet: wait for it
//!   demoted and replicating from the new primary ──▶ ShutdownReady
//! ```

use super::{AGAIN_MS, Beat, Effect, Failover, HandOver, Message, Own};
use crate::id::{NodeId, ShardId};
use crate::topology::Role;

/// How long a replica has to respond to an offer.
const OFFER_MS: u64 = 2000;
/// How long the demoted node waits for its replication link to the new primary.
const STREAM_MS: u64 = 2000;

/// A handover that is in progress because this primary is shutting down.
#[derive(Debug)]
pub(super) struct Departure {
    shard: ShardId,
    /// Distinguishes this offer from withdrawn ones.
    offer: Beat,
    deadline: u64,
    /// The replicas that have received the offer, in order.
    offered: Vec<NodeId>,
    offered_at: u64,
    said_at: u64,
    /// When this node was demoted.
    deposed_at: Option<u64>,
}

/// The result of a handover before shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departed {
    /// The node owns no slots, so no handover is needed.
    Idle,
    /// The given replica was promoted.
    Replaced(NodeId),
    /// No replica was promoted, for the given reason.
    Unreplaced(&'static str),
}

impl Failover {
    pub(super) fn depart(&mut self, patience_ms: u64, now: u64) {
        let led = self.led_by(self.myself);
        match led.filter(|&shard| self.has_slots(shard)) {
            Some(shard) => {
                self.departures += 1;
                let offer = Beat {
                    start: self.beat.start,
                    number: self.departures,
                };
                self.departure = Some(Departure {
                    shard,
                    offer,
                    deadline: now.saturating_add(patience_ms),
                    offered: Vec::new(),
                    offered_at: 0,
                    said_at: 0,
                    deposed_at: None,
                });
            }
            None => self.effects.push(Effect::Departed(Departed::Idle)),
        }
    }

    /// Cancels the handover. A committed promotion is not undone.
    pub(super) fn stay(&mut self, now: u64) {
        if self.departure.take().is_some() {
            self.recall(None, now);
        }
    }

    pub(super) fn offers(&self, offer: Beat) -> bool {
        let departure = self.departure.as_ref();
        departure.is_some_and(|departure| departure.offer == offer)
    }

    pub(super) fn look_at_departure(&mut self, now: u64) {
        let Some(departure) = &self.departure else {
            return;
        };
        let departed = match self.role(self.myself) {
            Some(Role::Primary(shard)) if shard == departure.shard => self.offer(now),
            _ => self.leave(now),
        };
        if let Some(departed) = departed {
            self.departure = None;
            self.effects.push(Effect::Departed(departed));
        }
    }

    /// Completes the handover once this node has been demoted or its shard removed.
    fn leave(&mut self, now: u64) -> Option<Departed> {
        let departure = self.departure.as_mut()?;
        let deposed_at = *departure.deposed_at.get_or_insert(now);
        let is_late = now >= departure.deadline || now >= deposed_at + STREAM_MS;
        let shards = self.log_view.as_ref()?.topology.shards();
        let Some(led) = shards.get(&departure.shard) else {
            return Some(Departed::Idle);
        };
        let is_in_charge = self.own.is_some_and(|own| own.is_linked);
        (is_in_charge || is_late).then_some(Departed::Replaced(led.primary))
    }

    fn offer(&mut self, now: u64) -> Option<Departed> {
        let departure = self.departure.as_ref()?;
        if now >= departure.deadline {
            return Some(Departed::Unreplaced("no replica has taken over in time"));
        }
        if self.is_handing_over() {
            return None;
        }
        if !self.hears_majority() {
            return Some(Departed::Unreplaced(
                "no majority of the voters is heard, and without one nothing is decided",
            ));
        }
        let is_over = now >= departure.offered_at + OFFER_MS;
        let successor = match departure.offered.last() {
            Some(&last) if !is_over => last,
            _ => match self.successor(departure, now) {
                Some(successor) => successor,
                None if self.is_somebody_coming(departure, now) => return None,
                None => return Some(Departed::Unreplaced(self.why_no_successor(departure))),
            },
        };
        let epoch = self.shard(departure.shard)?.epoch;
        let departure = self.departure.as_mut()?;
        if departure.offered.last() != Some(&successor) {
            departure.offered.push(successor);
            (departure.offered_at, departure.said_at) = (now, 0);
        }
        if now >= departure.said_at + AGAIN_MS {
            departure.said_at = now;
            let offer = departure.offer;
            let offered = HandOver::Offered { offer, epoch };
            self.send(successor, Message::HandOver(offered));
        }
        None
    }

    /// Picks the next replica to offer the role to. Priority ranks above offset, because the replica catches up first.
    fn successor(&self, departure: &Departure, now: u64) -> Option<NodeId> {
        let led = self.shard(departure.shard)?;
        let able = self.able(departure, now).into_iter();
        let able = able.filter(|(node, _)| led.may_succeed(*node));
        able.min_by_key(|(node, own)| (own.priority, std::cmp::Reverse(own.position), *node))
            .map(|(node, _)| node)
    }

    /// Returns whether a candidate only needs to be added to the in-sync set, as after its restart.
    fn is_somebody_coming(&self, departure: &Departure, now: u64) -> bool {
        let led = self.shard(departure.shard);
        let able = self.able(departure, now);
        led.is_some_and(|led| able.iter().any(|(node, _)| !led.may_succeed(*node)))
    }

    /// Returns the untried replicas that could be promoted, ignoring the in-sync set.
    fn able(&self, departure: &Departure, now: u64) -> Vec<(NodeId, Own)> {
        let Some(log_view) = &self.log_view else {
            return Vec::new();
        };
        let replicas = log_view.topology.replicas(departure.shard);
        let able = replicas.filter_map(|(node, _)| {
            let own = self.detector.report(node)?.own?;
            let is_able = own.is_whole && own.is_linked && own.priority > 0;
            let is_new = !departure.offered.contains(&node);
            (is_new && is_able && self.is_there(node, now)).then_some((node, own))
        });
        able.collect()
    }

    fn why_no_successor(&self, departure: &Departure) -> &'static str {
        let log_view = self.log_view.as_ref();
        let has_replicas =
            log_view.is_some_and(|at| at.topology.replicas(departure.shard).next().is_some());
        match (has_replicas, departure.offered.is_empty()) {
            (false, _) => "the shard has no replica",
            (true, true) => "no replica is in sync and may lead",
            (true, false) => "no replica takes over",
        }
    }
}
