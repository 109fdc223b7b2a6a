//! FAILOVER in a replication group: the primary picks a replica and offers it the role. That replica then runs the
//! switchover itself (`failover/replica/switchover.rs`).
//!
//! ```text
//!   primary ── Offered, every 200 ms ──▶ replica
//!           ◀───────── Accepted ───────
//!           ────────── Confirmed ──────▶ acts as if it had received CLUSTER FAILOVER
//! ```
//!
//! The extra round trip keeps a replica that was paused from acting on an offer that has since been withdrawn.

use crate::failover::{Now, SWITCHOVER_TIMEOUT_MS};
use crate::frame::{Body, SwitchoverStep};
use crate::id::{NodeId, ShardId};
use crate::topology::{Change, Shard, Topology};

/// Interval between offers.
const OFFER_MS: u64 = 200;
/// After this long another replica is tried, unless the client named one.
const CANDIDATE_TIMEOUT_MS: u64 = 2000;
/// How long a replica waits for the confirmation.
const CONFIRMATION_MS: u64 = 500;

/// A client's switchover request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchoverRequest {
    /// Promote a replica. No write is lost unless the promotion is forced.
    Start {
        /// `None` picks the replica with the highest offset, in the same region if possible.
        to: Option<NodeId>,
        timeout_ms: Option<u64>,
        /// Promote the replica at the deadline even if it is behind.
        is_forced: bool,
    },
    /// FAILOVER ABORT.
    Abort,
}

impl SwitchoverRequest {
    /// The request for SENTINEL FAILOVER.
    pub const SENTINEL: SwitchoverRequest = SwitchoverRequest::Start {
        to: None,
        timeout_ms: Some(2 * SWITCHOVER_TIMEOUT_MS),
        is_forced: false,
    };
}

/// An input of [`SwitchoverOffer`].
#[derive(Debug, Clone)]
pub enum Event {
    /// Time has passed. Lists the reachable, online replicas, the best successor first.
    Tick(Vec<NodeId>),
    /// A client of this node has sent a request.
    Request(SwitchoverRequest),
    /// A replica has forwarded SENTINEL FAILOVER.
    Forwarded,
    /// A `Switchover` frame has arrived.
    Received {
        from: NodeId,
        offer: u64,
        step: SwitchoverStep,
    },
}

/// An output of [`SwitchoverOffer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Send {
        to: NodeId,
        body: Body,
    },
    /// Start a planned failover to this node.
    StartSwitchover,
    /// Abort the planned failover, if there is one, for this reason.
    Abort(&'static str),
    /// Propose this forced promotion.
    Propose(Change),
}

/// The primary's side of a switchover.
#[derive(Debug)]
struct Attempt {
    offer: u64,
    to: Option<NodeId>,
    has_explicit_target: bool,
    deadline_ms: Option<u64>,
    is_forced: bool,
    /// When `to` was chosen, and when it was last sent an offer.
    chosen_at: u64,
    offered_at: Option<u64>,
    /// Replicas that did not take over.
    tried: Vec<NodeId>,
}

/// Both sides of a switchover.
#[derive(Debug, Default)]
pub struct SwitchoverOffer {
    attempt: Option<Attempt>,
    /// The offer that this replica has accepted, and when.
    accepted: Option<(u64, u64)>,
}

impl SwitchoverOffer {
    /// Whether this node is a primary that is trying to hand over.
    pub fn is_in_progress(&self) -> bool {
        self.attempt.is_some()
    }

    /// Stops offering the primary's role.
    pub fn cancel(&mut self) {
        self.attempt = None;
    }

    /// Takes an event on the node `myself` and returns its effects.
    pub fn handle(
        &mut self,
        myself: NodeId,
        topology: &Topology,
        now: Now,
        event: Event,
    ) -> Vec<Effect> {
        // A group has one shard.
        let Some((&id, shard)) = topology.shards().iter().next() else {
            return Vec::new();
        };
        let is_primary = shard.primary == myself;
        self.attempt.take_if(|_| !is_primary);
        match event {
            Event::Tick(replicas) => self.tick((id, shard), &replicas, now),
            Event::Request(SwitchoverRequest::Abort) => {
                self.attempt = None;
                vec![Effect::Abort("Failover manually aborted")]
            }
            Event::Request(_) if !is_primary => vec![send(shard.primary, Body::SentinelFailover)],
            Event::Request(SwitchoverRequest::Start {
                to,
                timeout_ms,
                is_forced,
            }) => {
                self.attempt = Some(Attempt {
                    offer: now.unix_ms,
                    to,
                    has_explicit_target: to.is_some(),
                    deadline_ms: timeout_ms.map(|it| now.ms.saturating_add(it)),
                    is_forced,
                    chosen_at: now.ms,
                    offered_at: None,
                    tried: Vec::new(),
                });
                Vec::new()
            }
            Event::Forwarded if is_primary && self.attempt.is_none() => {
                let request = SwitchoverRequest::SENTINEL;
                self.handle(myself, topology, now, Event::Request(request))
            }
            Event::Forwarded => Vec::new(),
            Event::Received { from, offer, step } => {
                let is_from_primary = from == shard.primary && !is_primary;
                let effect = self.receive(from, is_from_primary, (offer, step), now.ms);
                effect.into_iter().collect()
            }
        }
    }

    fn tick(
        &mut self,
        (id, shard): (ShardId, &Shard),
        replicas: &[NodeId],
        now: Now,
    ) -> Vec<Effect> {
        let has_timed_out = |attempt: &mut Attempt| {
            (attempt.deadline_ms).is_some_and(|deadline| now.ms >= deadline)
        };
        if let Some(attempt) = self.attempt.take_if(has_timed_out) {
            let forced = attempt.to.filter(|_| attempt.is_forced);
            let forced =
                forced.map(|to| Effect::Propose(Change::forced(id, shard.epoch, to, true)));
            let abort = Effect::Abort("Replica never caught up before timeout");
            return std::iter::once(abort).chain(forced).collect();
        }
        let Some(attempt) = &mut self.attempt else {
            return Vec::new();
        };
        if !attempt.has_explicit_target && now.ms >= attempt.chosen_at + CANDIDATE_TIMEOUT_MS {
            attempt.tried.extend(attempt.to.take());
        }
        if attempt.to.is_none() {
            let is_untried = |node: &NodeId| !attempt.tried.contains(node);
            attempt.to = replicas.iter().copied().find(is_untried);
            (attempt.chosen_at, attempt.offered_at) = (now.ms, None);
        }
        let Some(to) = attempt.to else {
            attempt.tried.clear();
            return Vec::new();
        };
        if attempt.offered_at.is_some_and(|at| now.ms < at + OFFER_MS) {
            return Vec::new();
        }
        attempt.offered_at = Some(now.ms);
        vec![reply(to, attempt.offer, SwitchoverStep::Offered)]
    }

    fn receive(
        &mut self,
        from: NodeId,
        is_from_primary: bool,
        (offer, step): (u64, SwitchoverStep),
        now: u64,
    ) -> Option<Effect> {
        match step {
            SwitchoverStep::Offered if is_from_primary => {
                self.accepted = Some((offer, now));
                Some(reply(from, offer, SwitchoverStep::Accepted))
            }
            SwitchoverStep::Accepted => {
                let attempt = self.attempt.as_ref()?;
                let is_current = (attempt.offer, attempt.to) == (offer, Some(from));
                is_current.then(|| reply(from, offer, SwitchoverStep::Confirmed))
            }
            SwitchoverStep::Confirmed if is_from_primary => {
                let (accepted, at) = self.accepted.take()?;
                (accepted == offer && now < at + CONFIRMATION_MS).then_some(Effect::StartSwitchover)
            }
            SwitchoverStep::Offered | SwitchoverStep::Confirmed => None,
        }
    }
}

fn send(to: NodeId, body: Body) -> Effect {
    Effect::Send { to, body }
}

fn reply(to: NodeId, offer: u64, step: SwitchoverStep) -> Effect {
    send(to, Body::Switchover { offer, step })
}
