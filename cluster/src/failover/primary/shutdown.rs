//! Switchover before shutdown: the primary offers its role to a replica, which proceeds as if it had received CLUSTER
//! FAILOVER.
//!
//! ```text
//!   primary                                 replica
//!   Offered, resent every 100 ms ─────────▶ requests a pause, catches up, proposes (replica/switchover.rs)
//!     └── no request within 2 s, or cancelled: try the next replica
//!   a replica has the data but is not in the in-sync set yet: wait for it
//!   demoted and replicating from the new primary ──▶ ShutdownReady
//! ```
//!
//! A primary that keeps its role tells its peers, just before it exits, that its files hold all of its writes. The shard
//! then waits for it; see `waiting.rs`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Primary;
use crate::failover::standing::Stop;
use crate::failover::{
    Context, Detector, Effect, LocalView, Message, Priority, RETRY_MS, SeqNo, SwitchoverMessage,
};
use crate::id::{NodeId, ShardId};

/// How long a replica has to respond to an offer.
const OFFER_MS: u64 = 2000;
/// How long a primary without a candidate waits for newer heartbeats. A replica reports itself ready to its probe before
/// its next heartbeat does so to the primary.
const HEARTBEAT_WAIT_MS: u64 = 1000;
/// How long a primary waits for the defect of a replica to end. Those that follow a sync or a restart are brief.
const DEFECT_WAIT_MS: u64 = 3000;
/// How long a stopping primary waits for its peers to receive that news.
const ANNOUNCE_MS: u64 = 500;
/// How long the demoted node waits for its replication link to the new primary.
const RECONNECT_MS: u64 = 2000;

/// A switchover that is in progress because this primary is shutting down.
#[derive(Debug)]
struct ShutdownSwitchover {
    shard: ShardId,
    /// Distinguishes this offer from withdrawn ones.
    offer: SeqNo,
    started_at: u64,
    deadline: u64,
    /// The replicas that have received the offer, in order.
    offered: Vec<NodeId>,
    offered_at: u64,
    sent_at: u64,
    /// When this node was demoted.
    demoted_at: Option<u64>,
}

/// The result of a step before shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// The node owns no slots, so no switchover is needed.
    NotNeeded,
    /// The given replica was promoted.
    Replaced(NodeId),
    /// No replica was promoted, for the given reason.
    Failed(&'static str),
    /// The peers know of the stop, if they need to.
    Announced,
}

/// The announcement of a stop, until the peers have replied to a ping after `cycle`.
#[derive(Debug, Clone, Copy)]
struct Announcement {
    cycle: u64,
    deadline: u64,
}

/// The switchover in progress, if any.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    switchover: Option<ShutdownSwitchover>,
    /// Number of switchovers started; identifies offers.
    count: u64,
    is_requested: bool,
    stop: Option<Stop>,
    announcement: Option<Announcement>,
}

impl Shutdown {
    /// Whether the node is shutting down.
    pub(super) fn is_requested(&self) -> bool {
        self.is_requested
    }

    pub(super) fn stop(&self) -> Option<Stop> {
        self.stop
    }

    pub(super) fn is_current_offer(&self, offer: SeqNo) -> bool {
        self.switchover.as_ref().map(|switchover| switchover.offer) == Some(offer)
    }
}

impl Primary {
    pub(in crate::failover) fn prepare_shutdown(&mut self, timeout_ms: u64, cx: &mut Context<'_>) {
        let (now, local) = (cx.now, &mut *cx.local);
        self.shutdown.is_requested = true;
        let Some(shard) = local.shard_with_data(local.id()) else {
            return local.emit(Effect::ShutdownReady(ShutdownOutcome::NotNeeded));
        };
        self.shutdown.count += 1;
        self.shutdown.switchover = Some(ShutdownSwitchover {
            shard,
            offer: local.seq_no(self.shutdown.count),
            started_at: now,
            deadline: now.saturating_add(timeout_ms),
            offered: Vec::new(),
            offered_at: 0,
            sent_at: 0,
            demoted_at: None,
        });
    }

    /// Cancels the switchover. A committed promotion is not undone.
    pub(in crate::failover) fn cancel_shutdown(&mut self, cx: &mut Context<'_>) {
        self.shutdown.is_requested = false;
        if self.shutdown.switchover.take().is_some() {
            self.abort(None, cx);
        }
    }

    /// Returns whether there are peers to tell.
    pub(in crate::failover) fn announce_stop(&mut self, offset: u64, cx: &mut Context<'_>) -> bool {
        let shard = cx.local.shard_with_data(cx.local.id());
        let has_replica = shard.is_some_and(|id| cx.local.replicas(id).next().is_some());
        if !has_replica || !cx.local.can_lose_voter() {
            let outcome = ShutdownOutcome::Announced;
            cx.local.emit(Effect::ShutdownReady(outcome));
            return false;
        }
        let seq = cx.local.seq();
        self.shutdown.stop = Some(Stop {
            incarnation: seq.incarnation,
            offset,
        });
        self.shutdown.announcement = Some(Announcement {
            cycle: seq.number,
            deadline: cx.now + ANNOUNCE_MS,
        });
        true
    }

    pub(in crate::failover) fn check_shutdown(&mut self, cx: &mut Context<'_>) {
        self.check_switchover(cx);
        if (self.shutdown.announcement).is_some_and(|it| is_announced(it, cx)) {
            self.shutdown.announcement = None;
            let outcome = ShutdownOutcome::Announced;
            cx.local.emit(Effect::ShutdownReady(outcome));
        }
    }

    fn check_switchover(&mut self, cx: &mut Context<'_>) {
        let (now, local) = (cx.now, &*cx.local);
        let Some(switchover) = &mut self.shutdown.switchover else {
            return;
        };
        let outcome = if local.primary_shard() != Some(switchover.shard) {
            switchover.finish(now, local)
        } else if now >= switchover.deadline {
            let reason = "no replica took over before the timeout";
            Some(ShutdownOutcome::Failed(reason))
        } else if self.pause.is_some() {
            None
        } else {
            let failure = switchover.offer(cx);
            failure.map(ShutdownOutcome::Failed)
        };
        if let Some(outcome) = outcome {
            self.shutdown.switchover = None;
            cx.local.emit(Effect::ShutdownReady(outcome));
        }
    }
}

impl ShutdownSwitchover {
    /// Completes the switchover once this node has been demoted or its shard removed.
    fn finish(&mut self, now: u64, local: &LocalView) -> Option<ShutdownOutcome> {
        let demoted_at = *self.demoted_at.get_or_insert(now);
        let has_timed_out = now >= self.deadline || now >= demoted_at + RECONNECT_MS;
        let Some(shard) = local.shard(self.shard) else {
            return Some(ShutdownOutcome::NotNeeded);
        };
        (local.is_linked() || has_timed_out).then_some(ShutdownOutcome::Replaced(shard.primary))
    }

    /// Offers the role to a replica. Returns the reason if the switchover has failed.
    fn offer(&mut self, cx: &mut Context<'_>) -> Option<&'static str> {
        let (now, local, detector) = (cx.now, &*cx.local, cx.detector);
        if !detector.reaches_quorum(local) {
            return Some("no quorum is reachable, so a promotion cannot be committed");
        }
        let shard = local.shard(self.shard)?;
        if self.offered.is_empty() || now >= self.offered_at + OFFER_MS {
            let mut candidates = self.candidates(now, local, detector);
            // Without files, even a harmful successor keeps more than a stop would.
            let is_harmful =
                |node: &NodeId| cx.standing_of(*node).is_harmful && !local.health().is_diskless;
            let has_harmful = candidates.iter().any(is_harmful);
            candidates.retain(|node| !is_harmful(node));
            let Some(&successor) = candidates.iter().find(|&&node| shard.may_promote(node)) else {
                // Any candidate only needs to be added to the in-sync set, as after its restart.
                let is_waiting = !candidates.is_empty()
                    || self.awaits_heartbeat(now, local, detector)
                    || (has_harmful && now < self.started_at + DEFECT_WAIT_MS);
                let reason = match has_harmful {
                    true => "the replicas are unfit; see `almandine status`",
                    false => self.no_successor_reason(local),
                };
                return (!is_waiting).then_some(reason);
            };
            self.offered.push(successor);
            (self.offered_at, self.sent_at) = (now, 0);
        }
        if now >= self.sent_at + RETRY_MS {
            self.sent_at = now;
            let offered = SwitchoverMessage::Offered {
                offer: self.offer,
                epoch: shard.epoch,
            };
            cx.local
                .send(*self.offered.last()?, Message::Switchover(offered));
        }
        None
    }

    /// Returns whether a connected replica may have become a candidate since its last heartbeat.
    fn awaits_heartbeat(&self, now: u64, local: &LocalView, detector: &Detector) -> bool {
        now < self.started_at + HEARTBEAT_WAIT_MS
            && local.replicas(self.shard).any(|node| {
                let data = detector.report(node).and_then(|report| report.data);
                detector.has_link(node) && data.is_none_or(|data| data.priority != Priority::Never)
            })
    }

    /// Returns the untried replicas that could be promoted, ignoring the in-sync set, best first. The region and the
    /// priority rank above the offset, because the replica catches up first.
    fn candidates(&self, now: u64, local: &LocalView, detector: &Detector) -> Vec<NodeId> {
        let ranks = BTreeSet::from_iter(local.replicas(self.shard).filter_map(|node| {
            let data = detector.report(node)?.data?;
            let is_eligible = data.is_complete && data.is_linked && data.is_promotable();
            let is_new = !self.offered.contains(&node);
            let remoteness = local.remoteness(local.id(), node);
            let rank = (remoteness, data.priority, Reverse(data.position), node);
            (is_new && is_eligible && detector.is_responsive(node, now)).then_some(rank)
        }));
        ranks.into_iter().map(|(.., node)| node).collect()
    }

    fn no_successor_reason(&self, local: &LocalView) -> &'static str {
        let has_replicas = local.replicas(self.shard).next().is_some();
        match (has_replicas, self.offered.is_empty()) {
            (false, _) => "the shard has no replica",
            (true, true) => "no replica is in sync and eligible for promotion",
            (true, false) => "no replica completed the switchover",
        }
    }
}

fn is_announced(announcement: Announcement, cx: &Context<'_>) -> bool {
    let shard = cx.local.primary_shard().into_iter();
    let replicas = shard.flat_map(|id| cx.local.replicas(id));
    let mut peers = cx.local.voters().chain(replicas);
    let is_informed = |node| {
        let reply = cx.detector.data_in_pong_after(node, announcement.cycle);
        reply.is_some() || !cx.detector.has_link(node)
    };
    cx.now >= announcement.deadline || peers.all(is_informed)
}
