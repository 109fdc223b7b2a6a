//! The heartbeat failure detector. Safety never depends on it.
//!
//! A partition can be one-way, so a node that we ping is judged by its pongs, which prove both directions. A node that
//! only pings us is judged by its pings.
//!
//! An explicit `cluster-node-timeout` is used as is. Otherwise the timeout adapts to heartbeat jitter, from
//! [`FLOOR_MS`] up to that parameter's default. Between regions the floor is higher; see `round_trip.rs`.
//!
//! A lost link alone causes no suspicion, but shortens the timeout by a
//! quarter (to 300 ms at the floor), because a live peer reconnects at once. A node that has never responded gets
//! `cluster-node-timeout`, or [`FLOOR_MS`] from the loss of its link. A node whose process is known to have exited is
//! suspected immediately; see `leader/process_exit.rs`.
//!
//! A primary *claims* (requests) its lease in each ping.

mod gossip;
mod intervals;
mod peer_selection;
mod round_trip;

use std::collections::{BTreeMap, BTreeSet};

pub use self::gossip::Gossip;
use self::gossip::{Hearsay, Polling, Table};
use self::intervals::HeartbeatIntervals;
pub(super) use self::round_trip::ALLOWANCE_MAX_MS;
use self::round_trip::{Distances, RoundTrip};
use super::{DataState, Now, PING_MS, Priority, Report, Settings, Timeout, VoterSets};
use crate::id::NodeId;
use crate::view::{Peer, Verdict};

/// Minimum adaptive timeout: four ping intervals.
const FLOOR_MS: u64 = 400;
/// Minimum adaptive timeout in a large cluster.
const LARGE_FLOOR_MS: u64 = 1000;
/// In a large cluster, the interval of those pings that renew no lease. It stays below [`FLOOR_MS`], after which a peer
/// that does not count the cluster as large suspects a node.
const SLOW_PING_MS: u64 = 280;
/// How long a ping to a lagging peer waits for the previous pong. Stays below [`LARGE_FLOOR_MS`].
const BACKOFF_MS: u64 = 550;
/// Lower bound on the effective `cluster-node-timeout`.
const CAP_MIN_MS: u64 = 250;
/// A gap this long between ticks means that this node stalled and may have missed heartbeats.
const STALL_MS: u64 = 200;
/// Age at which a peer's reported suspicions expire.
const STALE_MS: u64 = 1000;
/// A primary that has claimed its lease for this long has reached every voter that can hear it.
const ESTABLISHED_MS: u64 = 1000;

/// Why pings are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PingKind {
    Periodic,
    Urgent,
}

/// The claims of a primary's lease, in the last incarnation that made any.
#[derive(Debug, Clone, Copy)]
struct Claims {
    incarnation: u64,
    first_at: u64,
    last_at: u64,
}

/// The detector's state for one peer.
#[derive(Debug, Clone, Default)]
struct PeerState {
    view: Peer,
    hearsay: Hearsay,
    is_pinged: bool,
    is_in_large_cluster: bool,
    /// Whether this node expects heartbeats from the peer.
    is_monitored: bool,
    /// Time of the last heartbeat, or of the start of monitoring.
    last_seen_at: u64,
    has_responded: bool,
    /// The peer's incarnation at the last heartbeat.
    incarnation: u64,
    gaps: HeartbeatIntervals,
    round_trip: RoundTrip,
    lost_at: Option<u64>,
    is_suspected: bool,
    /// Whether its process is known to have exited, with no heartbeat since.
    has_exited: bool,
    report: Option<Report>,
    reported_at: u64,
    /// When the bus last refused it for its cluster version, which shows that it runs.
    refused_at: u64,
    /// The cycle and time of the last ping that [`Detector::try_ping`] allowed.
    last_ping: Option<(u64, u64)>,
    /// The latest ping cycle that it replied to, and its dataset state in that reply.
    last_pong: Option<(u64, Option<DataState>)>,
    /// When its replication link was last up; initially the start of monitoring.
    linked_at: u64,
    /// The nodes that it suspects, sorted.
    suspects: Vec<NodeId>,
    /// Since when it has been a primary without claiming its lease.
    no_claim_since: Option<u64>,
    claimed: Option<Claims>,
    /// When its process first reported, or last reported that it was loading.
    started_at: u64,
    /// When the verdict last changed.
    verdict_at: u64,
}

impl PeerState {
    /// Records a heartbeat and returns whether it cleared a suspicion.
    ///
    /// A gap across a restart is not sampled: it would inflate the timeout and delay the next detection.
    fn record_heartbeat(&mut self, incarnation: u64, now: u64) -> bool {
        if self.has_responded && self.incarnation == incarnation {
            self.gaps.add(now.saturating_sub(self.last_seen_at));
        }
        self.incarnation = incarnation;
        self.has_responded = true;
        self.last_seen_at = now;
        self.has_exited = false;
        std::mem::take(&mut self.is_suspected)
    }

    fn is_timed_out(&self, now: u64, settings: &Settings, allowance_ms: u64) -> bool {
        let cap = settings.node_timeout_ms.max(CAP_MIN_MS);
        let silence = now.saturating_sub(self.last_seen_at);
        if settings.timeout == Timeout::Fixed {
            return silence >= cap;
        }
        let floor = if self.is_in_large_cluster {
            LARGE_FLOOR_MS
        } else {
            FLOOR_MS
        };
        let floor = (floor + allowance_ms).min(cap);
        let (limit, unlinked_limit) = match self.has_responded {
            true => {
                let limit = self.gaps.limit_ms().clamp(floor, cap);
                (limit, limit - limit / 4)
            }
            // The peer may still be connecting, unless it already had a link.
            false => (cap, floor),
        };
        let is_unlinked = |at: u64| now.saturating_sub(at) >= unlinked_limit;
        silence >= limit || (silence >= unlinked_limit && self.lost_at.is_some_and(is_unlinked))
    }
}

/// Tracks heartbeats and suspicions for all peers.
#[derive(Debug, Default)]
pub(super) struct Detector {
    peers: BTreeMap<NodeId, PeerState>,
    /// Indexes into `peers`, so that a tick need not visit every member: the peers that are monitored, those that
    /// report suspicions, and those whose verdict is not `Reachable`.
    monitored: BTreeSet<NodeId>,
    accusers: BTreeSet<NodeId>,
    unreachable: BTreeSet<NodeId>,
    /// Cache of the peers that this node suspects; stale while `has_changed` is set.
    suspected: Vec<NodeId>,
    /// The voters that the verdicts are based on.
    voters: VoterSets,
    /// Connected nodes, including those that are not members yet.
    links: BTreeSet<NodeId>,
    /// The members that are pinged only every [`SLOW_PING_MS`], and when that was last done.
    slow: BTreeSet<NodeId>,
    slow_cycle_at: u64,
    /// Whether this node's suspicions have changed since the last check.
    has_changed: bool,
    /// Whether the verdicts must be recomputed.
    verdicts_dirty: bool,
    distances: Distances,
    gossip: Table,
    /// `None` unless this node is a learner with peers that it need not monitor.
    polling: Option<Polling>,
}

impl Detector {
    /// Returns the peers that this node monitors or knows to be unreachable.
    pub(super) fn observed(&self) -> impl Iterator<Item = NodeId> {
        self.monitored.union(&self.unreachable).copied()
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        let peer = self.peers.get(&node);
        peer.is_some_and(|peer| peer.has_responded && !peer.is_suspected)
    }

    pub(super) fn suspects_node(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_suspected)
    }

    pub(super) fn suspects(&self) -> Vec<NodeId> {
        match self.has_changed {
            true => self
                .monitored
                .iter()
                .copied()
                .filter(|&node| self.suspects_node(node))
                .collect(),
            false => self.suspected.clone(),
        }
    }

    pub(super) fn verdict(&self, node: NodeId) -> Verdict {
        let peer = self.peers.get(&node);
        peer.map_or(Verdict::Reachable, |peer| peer.view.verdict)
    }

    /// Returns when the verdict on the node last changed, or 0 if it never has.
    pub(super) fn verdict_at(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |it| it.verdict_at)
    }

    /// The members that a majority of the voters suspects, and for how long.
    pub(super) fn failed(&self, now: u64) -> impl Iterator<Item = (NodeId, u64)> {
        let failed = self
            .unreachable
            .iter()
            .filter_map(|node| self.peers.get_key_value(node))
            .filter(|(_, peer)| peer.view.verdict == Verdict::Failed);
        failed.map(move |(&node, peer)| (node, now.saturating_sub(peer.verdict_at)))
    }

    /// Whether the node's latest ping claimed a lease.
    pub(super) fn claims_lease(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|peer| peer.claimed.is_some() && peer.no_claim_since.is_none())
    }

    /// Returns whether the node has sent a report within `within_ms`.
    pub(super) fn is_fresh(&self, node: NodeId, now: u64, within_ms: u64) -> bool {
        let peer = self.peers.get(&node);
        peer.is_some_and(|peer| peer.report.is_some() && now < peer.reported_at + within_ms)
    }

    /// Returns the time of the node's last report, or 0 if there was none.
    pub(super) fn reported_at(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.reported_at)
    }

    /// Returns when the node last claimed its lease, if it has done so since it became a primary.
    pub(super) fn claimed_at(&self, node: NodeId) -> Option<u64> {
        Some(self.peers.get(&node)?.claimed?.last_at)
    }

    /// Returns whether the node has resumed as a primary. Its first claim does not show that: the other voters may still
    /// take it for failed, and would confirm a fence.
    pub(super) fn has_resumed(&self, node: NodeId) -> bool {
        let claimed = self.peers.get(&node).and_then(|peer| peer.claimed);
        claimed.is_some_and(|claims| claims.last_at >= claims.first_at + ESTABLISHED_MS)
    }

    /// Returns when the node's process first reported or was last loading, or 0 if it has never reported.
    pub(super) fn started_at(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |it| it.started_at)
    }

    /// Returns whether this node has no sign that the peer's last process still runs.
    pub(super) fn may_have_ended(&self, node: NodeId) -> bool {
        self.has_exited(node) || self.running_at(node) == 0
    }

    /// Returns when the peer was last known to run, or 0.
    pub(super) fn running_at(&self, node: NodeId) -> u64 {
        let peer = self.peers.get(&node);
        peer.map_or(0, |peer| peer.reported_at.max(peer.refused_at))
    }

    pub(super) fn record_refusal(&mut self, node: NodeId, now: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.refused_at = now;
        }
    }

    /// Returns when the node last reported its replication link as up.
    pub(super) fn linked_at(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.linked_at)
    }

    pub(super) fn report(&self, node: NodeId) -> Option<&Report> {
        self.peers.get(&node)?.report.as_ref()
    }

    /// Returns the dataset state from the node's reply to a ping later than `cycle`, or `None` if there is no such
    /// reply. `Some(None)` means that the node was still loading its files.
    ///
    /// Unsolicited reports are not used: they may be delayed, and a restart makes this node forget newer ones.
    pub(super) fn data_in_pong_after(&self, node: NodeId, cycle: u64) -> Option<Option<DataState>> {
        let (pong_cycle, data) = self.peers.get(&node)?.last_pong?;
        (pong_cycle > cycle).then_some(data)
    }

    /// Drops the reports of another process with this node ID. The sequence numbers of a duplicate, or of the time before
    /// a disk was restored, could make the member's reports look outdated.
    pub(super) fn forget_reports(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.report, peer.last_pong) = (None, None);
        }
    }

    pub(super) fn link_up(&mut self, node: NodeId) {
        self.links.insert(node);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.view.is_connected = true;
            peer.lost_at = None;
        }
    }

    pub(super) fn has_link(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    pub(super) fn link_lost(&mut self, node: NodeId, now: u64) {
        let was_linked = self.links.remove(&node);
        if let Some(peer) = self.peers.get_mut(&node)
            && was_linked
        {
            peer.view.is_connected = false;
            peer.lost_at = peer.lost_at.or(Some(now));
        }
    }

    /// Records that the node's process has exited.
    pub(super) fn mark_exited(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.has_exited = true;
            let was_suspected = peer.is_suspected;
            peer.is_suspected |= peer.is_monitored;
            self.has_changed |= peer.is_suspected != was_suspected;
        }
    }

    pub(super) fn suspects_one(&self) -> bool {
        self.suspected.len() == 1
    }

    pub(super) fn has_exited(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.has_exited)
    }

    /// Discounts a local stall from every peer's silence; `elapsed` is the time since the last tick. One ping interval
    /// still counts, so that a node that stalls constantly still detects failures.
    pub(super) fn discount_stall(&mut self, elapsed: u64, now: u64) {
        if elapsed < STALL_MS {
            return;
        }
        let later = |at: u64| (at + elapsed - PING_MS).min(now);
        for peer in self.peers.values_mut() {
            peer.last_seen_at = later(peer.last_seen_at);
            peer.lost_at = peer.lost_at.map(later);
        }
    }

    /// The members to ping in this cycle.
    pub(super) fn ping_targets(&mut self, kind: PingKind, Now { ms, unix_ms }: Now) -> Vec<NodeId> {
        let is_full = kind == PingKind::Urgent || ms >= self.slow_cycle_at + SLOW_PING_MS;
        if is_full {
            self.slow_cycle_at = ms;
        }
        let due = self
            .monitored
            .iter()
            .filter(|node| is_full || !self.slow.contains(node));
        let mark_sent = |node: &NodeId| {
            let peer = self.peers.get_mut(node).filter(|peer| peer.is_pinged)?;
            if peer.view.ping_sent_ms == 0 {
                peer.view.ping_sent_ms = unix_ms;
            }
            Some(*node)
        };
        due.filter_map(mark_sent).collect()
    }

    /// Returns false if the previous ping is recent and unanswered. More would only queue up on an overloaded peer.
    pub(super) fn try_ping(&mut self, node: NodeId, cycle: u64, now: u64) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else {
            return false;
        };
        let answered = peer.last_pong.map_or(0, |(cycle, _)| cycle);
        let is_due = peer
            .last_ping
            .is_none_or(|(last, at)| answered >= last || now >= at + BACKOFF_MS);
        if is_due {
            peer.last_ping = Some((cycle, now));
        }
        is_due
    }

    /// Records a ping. Returns whether it carries the node's most recent report.
    pub(super) fn record_ping(&mut self, node: NodeId, report: Report, now: u64) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else {
            return false;
        };
        if !peer.is_pinged {
            self.has_changed |= peer.record_heartbeat(report.seq.incarnation, now);
        }
        self.record_report(node, report, now)
    }

    /// Records whether the node's latest ping claimed a lease.
    pub(super) fn record_claim(&mut self, node: NodeId, is_primary: bool, claims: bool, now: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.claimed = match claims {
                true => peer.report.as_ref().map(|report| {
                    let incarnation = report.seq.incarnation;
                    let earlier = peer.claimed.filter(|it| it.incarnation == incarnation);
                    Claims {
                        incarnation,
                        first_at: earlier.map_or(now, |it| it.first_at),
                        last_at: now,
                    }
                }),
                false => peer.claimed.filter(|_| is_primary),
            };
            peer.no_claim_since = match is_primary && !claims {
                true => peer.no_claim_since.or(Some(now)),
                false => None,
            };
        }
    }

    /// Returns whether the node is a primary that has not claimed its lease for `for_ms`. There is no delay if it has
    /// restarted since its last claim: a replica with the data in memory need not wait for it to load its files.
    pub(super) fn is_not_claiming(&self, node: NodeId, now: u64, for_ms: u64) -> bool {
        let is_not_claiming = |peer: &PeerState| {
            let incarnation = peer.report.as_ref().map(|report| report.seq.incarnation);
            let has_restarted = peer
                .claimed
                .is_some_and(|claims| Some(claims.incarnation) < incarnation);
            let since = peer.no_claim_since;
            since.is_some_and(|since| has_restarted || now >= since + for_ms)
        };
        self.peers.get(&node).is_some_and(is_not_claiming)
    }

    /// Records the reply to ping cycle `cycle`.
    pub(super) fn record_pong(&mut self, node: NodeId, cycle: u64, report: Report, now: Now) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        if peer
            .last_pong
            .is_none_or(|(pong_cycle, _)| pong_cycle < cycle)
        {
            peer.last_pong = Some((cycle, report.data));
        }
        if let Some(sent_at) = self.distances.sent_at(cycle) {
            peer.round_trip.add(now.ms.saturating_sub(sent_at));
            peer.view.round_trip_ms = peer.round_trip.estimate_ms();
        }
        peer.view.ping_sent_ms = 0;
        peer.view.pong_received_ms = now.unix_ms;
        if peer.is_pinged {
            self.has_changed |= peer.record_heartbeat(report.seq.incarnation, now.ms);
        }
        self.record_report(node, report, now.ms);
    }

    fn record_report(&mut self, node: NodeId, report: Report, now: u64) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else {
            return false;
        };
        let known = peer.report.as_ref().map(|report| report.seq);
        if known.is_some_and(|known| report.seq < known) {
            return false;
        }
        if report.data.is_none() || known.is_none_or(|it| it.incarnation != report.seq.incarnation)
        {
            peer.started_at = now;
        }
        peer.reported_at = now;
        peer.view.is_linked = report.data.is_some_and(|data| data.is_linked);
        peer.view.lacks_data = !report.data.is_some_and(|data| data.is_complete);
        if let Some(data) = report.data {
            peer.view.offset = data.position.offset;
            // A node that is still joining a shard reports priority 0 too.
            peer.view.declines_promotion = data.is_linked && data.priority == Priority::Never;
            peer.view.priority = data.priority.configured();
            if data.is_linked {
                peer.linked_at = now;
            }
        }
        if peer.suspects != report.suspects {
            peer.suspects.clone_from(&report.suspects);
            peer.suspects.sort_unstable();
            self.accusers.insert(node);
            self.verdicts_dirty = true;
        }
        peer.report = Some(report);
        true
    }

    /// Suspects the peers that have timed out.
    pub(super) fn check_timeouts(&mut self, now: u64, settings: &Settings) {
        for node in self.monitored.union(&self.accusers) {
            let allowance_ms = self.allowance_ms(*node);
            let Some(peer) = self.peers.get_mut(node) else {
                continue;
            };
            let is_new = peer.is_monitored && !peer.is_suspected;
            if is_new && peer.is_timed_out(now, settings, allowance_ms) {
                peer.is_suspected = true;
                self.has_changed = true;
            }
            if !peer.suspects.is_empty() && now >= peer.reported_at + STALE_MS + allowance_ms {
                // Expire stale suspicions.
                peer.suspects.clear();
                self.verdicts_dirty = true;
            }
        }
    }

    /// Returns whether this node's suspicions have changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        if self.has_changed {
            (self.suspected, self.verdicts_dirty) = (self.suspects(), true);
        }
        std::mem::take(&mut self.has_changed)
    }

    /// Recomputes the verdicts and returns those that changed.
    pub(super) fn verdicts(&mut self, myself: NodeId, at: u64) -> Vec<(NodeId, Verdict)> {
        if !std::mem::take(&mut self.verdicts_dirty) {
            return Vec::new();
        }
        self.accusers.retain(|node| {
            self.peers
                .get(node)
                .is_some_and(|peer| !peer.suspects.is_empty())
        });
        let accusations: BTreeMap<NodeId, &Vec<NodeId>> = self
            .accusers
            .iter()
            .map(|node| (*node, &self.peers[node].suspects))
            .collect();
        let verdict = |node: NodeId, peer: &PeerState| {
            let is_suspected_by = |voter: NodeId| match voter == myself {
                true => peer.is_suspected,
                false => accusations
                    .get(&voter)
                    .is_some_and(|suspects| suspects.binary_search(&node).is_ok()),
            };
            match (self.voters.is_majority(is_suspected_by), peer.is_suspected) {
                (true, _) => Verdict::Failed,
                (false, true) => Verdict::Suspected,
                (false, false) => Verdict::Reachable,
            }
        };
        let accused = accusations
            .values()
            .copied()
            .flatten()
            .chain(&self.suspected);
        let affected: BTreeSet<&NodeId> = accused.chain(&self.unreachable).collect();
        let peers = affected
            .into_iter()
            .filter_map(|node| self.peers.get_key_value(node));
        let all = peers.map(|(&node, peer)| (node, peer.view.verdict, verdict(node, peer)));
        let changed: Vec<(NodeId, Verdict)> = all
            .filter(|(_, before, now)| before != now)
            .flat_map(|(node, before, now)| {
                // The last voter to notice skips the suspicion, whose step names the cause.
                let has_skipped = (before, now) == (Verdict::Reachable, Verdict::Failed);
                has_skipped
                    .then_some((node, Verdict::Suspected))
                    .into_iter()
                    .chain([(node, now)])
            })
            .collect();
        for &(node, verdict) in &changed {
            match verdict {
                Verdict::Reachable => self.unreachable.remove(&node),
                Verdict::Suspected | Verdict::Failed => self.unreachable.insert(node),
            };
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.view.verdict = verdict;
                peer.verdict_at = at;
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests;
