//! The heartbeat failure detector. Safety never depends on it.
//!
//! A partition can be one-way, so a node that we ping is judged by its pongs, which prove both directions. A node that
//! only pings us is judged by its pings.
//!
//! An explicit `cluster-node-timeout` is used as is. Otherwise the timeout adapts to heartbeat jitter, from
//! [`FLOOR_MS`] up to that parameter's default. A lost link alone causes no suspicion, but shortens the timeout by a
//! quarter (to 300 ms at the floor), because a live peer reconnects at once. A node that has never responded gets
//! `cluster-node-timeout`, or [`FLOOR_MS`] from the loss of its link. A node whose process is known to have exited is
//! suspected immediately; see `process_exit.rs`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Failover, Now, Own, PING_MS, Report, Settings, Timeout, VoterSets};
use crate::id::NodeId;
use crate::view::{Peer, Verdict};

/// Minimum adaptive timeout: four ping intervals.
const FLOOR_MS: u64 = 400;
/// Minimum adaptive timeout in a large cluster.
const LARGE_FLOOR_MS: u64 = 1000;
/// Interval of the pings in a large cluster that no lease depends on. Earlier releases suspect a node after [`FLOOR_MS`].
const SLOW_PING_MS: u64 = 280;
/// Lower bound on the effective `cluster-node-timeout`.
const CAP_MIN_MS: u64 = 250;
/// A gap this long between ticks means that this node stalled and may have missed heartbeats.
const LATE_MS: u64 = 200;
/// Age at which a peer's reported suspicions expire.
const STALE_MS: u64 = 1000;
/// The adaptive timeout is the mean interval plus this many mean deviations.
const DEVIATIONS: u64 = 8;

/// Smoothed mean and deviation of heartbeat intervals, in 1/16 ms.
#[derive(Debug, Clone, Copy, Default)]
struct HeartbeatIntervals {
    mean: u64,
    deviation: u64,
}

impl HeartbeatIntervals {
    /// Adds a sample, using TCP's RTT estimator (Jacobson 1988).
    fn add(&mut self, gap_ms: u64) {
        let gap = gap_ms * 16;
        let deviation = gap.abs_diff(self.mean);
        self.mean = (self.mean * 15 + gap) / 16;
        self.deviation = (self.deviation * 15 + deviation) / 16;
    }

    fn limit_ms(self) -> u64 {
        (self.mean + DEVIATIONS * self.deviation) / 16
    }
}

/// Why pings are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    Periodic,
    News,
}

/// The detector's state for one peer.
#[derive(Debug, Clone, Default)]
struct Track {
    shown: Peer,
    is_pinged: bool,
    is_in_large_cluster: bool,
    /// Whether this node expects heartbeats from the peer.
    is_judged: bool,
    /// Time of the last heartbeat, or of the start of monitoring.
    heard_at: u64,
    has_spoken: bool,
    /// The peer's incarnation at the last heartbeat.
    start: u64,
    gaps: HeartbeatIntervals,
    lost_at: Option<u64>,
    is_suspected: bool,
    /// Whether its process is known to have exited, with no heartbeat since.
    has_ended: bool,
    report: Option<Report>,
    reported_at: u64,
    /// The latest ping round that it replied to, and its dataset state in that reply.
    answer: Option<(u64, Option<Own>)>,
    /// When its replication link was last up; initially the start of monitoring.
    linked_at: u64,
    suspects: BTreeSet<NodeId>,
    /// Since when it has been a primary without claiming its lease.
    idle_since: Option<u64>,
    /// The last incarnation in which it claimed the lease.
    claimed: Option<u64>,
    /// When the verdict last changed.
    judged_at: u64,
}

impl Track {
    /// Records a heartbeat and returns whether it cleared a suspicion.
    ///
    /// A gap across a restart is not sampled: it would inflate the timeout and delay the next detection.
    fn hear(&mut self, start: u64, now: u64) -> bool {
        if self.has_spoken && self.start == start {
            self.gaps.add(now.saturating_sub(self.heard_at));
        }
        self.start = start;
        self.has_spoken = true;
        self.heard_at = now;
        self.has_ended = false;
        std::mem::take(&mut self.is_suspected)
    }

    fn is_silent(&self, now: u64, settings: &Settings) -> bool {
        let cap = settings.node_timeout_ms.max(CAP_MIN_MS);
        let silence = now.saturating_sub(self.heard_at);
        if settings.timeout == Timeout::Fixed {
            return silence >= cap;
        }
        let floor = if self.is_in_large_cluster {
            LARGE_FLOOR_MS
        } else {
            FLOOR_MS
        }
        .min(cap);
        let (limit, hint) = match self.has_spoken {
            true => {
                let limit = self.gaps.limit_ms().clamp(floor, cap);
                (limit, limit - limit / 4)
            }
            // The peer may still be connecting, unless it already had a link.
            false => (cap, floor),
        };
        let is_cut = |at: u64| now.saturating_sub(at) >= hint;
        silence >= limit || (silence >= hint && self.lost_at.is_some_and(is_cut))
    }
}

/// Tracks heartbeats and suspicions for all peers.
#[derive(Debug, Default)]
pub(super) struct Detector {
    tracks: BTreeMap<NodeId, Track>,
    /// Connected nodes, including those that are not members yet.
    links: BTreeSet<NodeId>,
    /// The members that are pinged only every [`SLOW_PING_MS`], and when that was last done.
    slow: BTreeSet<NodeId>,
    slow_round_at: u64,
    /// Whether this node's suspicions have changed since the last check.
    has_changed: bool,
    /// Whether the verdicts must be recomputed.
    is_due: bool,
}

impl Detector {
    /// Sets the peers to track, each with whether this node pings it. A voter expects pings from all the rest.
    fn watch(&mut self, others: &BTreeMap<NodeId, bool>, is_voter: bool, now: u64) {
        self.tracks.retain(|node, _| others.contains_key(node));
        for (&node, &is_pinged) in others {
            let is_connected = self.links.contains(&node);
            let track = self.tracks.entry(node).or_insert_with(|| {
                let mut track = Track {
                    linked_at: now,
                    ..Track::default()
                };
                track.shown.is_connected = is_connected;
                track
            });
            let is_judged = is_pinged || is_voter;
            if (is_pinged, is_judged) != (track.is_pinged, track.is_judged) {
                // The expected kind of heartbeat has changed, so reset the statistics.
                (track.is_pinged, track.is_judged) = (is_pinged, is_judged);
                track.heard_at = now;
                track.has_spoken = false;
                track.gaps = HeartbeatIntervals::default();
                // A dead node stays suspected when it loses its vote or its role.
                if !is_judged {
                    self.has_changed |= std::mem::take(&mut track.is_suspected);
                }
            }
            if !is_pinged {
                track.shown.ping_sent_ms = 0;
            }
        }
        self.is_due = true;
    }

    /// Returns the peer states to show to clients.
    ///
    /// Unmonitored peers appear connected and with a non-zero offset: tools treat disconnected nodes as dead, and
    /// clients do not read from replicas at offset 0. This node only learns of such peers when they fail.
    pub(super) fn peers(&self) -> BTreeMap<NodeId, Peer> {
        let show = |track: &Track| match track.is_judged {
            true => track.shown,
            false => Peer {
                is_connected: true,
                offset: track.shown.offset.max(1),
                ..track.shown
            },
        };
        let tracks = self.tracks.iter();
        tracks.map(|(&node, track)| (node, show(track))).collect()
    }

    pub(super) fn hears(&self, node: NodeId) -> bool {
        let track = self.tracks.get(&node);
        track.is_some_and(|track| track.has_spoken && !track.is_suspected)
    }

    pub(super) fn suspects_node(&self, node: NodeId) -> bool {
        self.tracks
            .get(&node)
            .is_some_and(|track| track.is_suspected)
    }

    pub(super) fn suspects(&self) -> Vec<NodeId> {
        let tracks = self.tracks.iter().filter(|(_, track)| track.is_suspected);
        tracks.map(|(&node, _)| node).collect()
    }

    pub(super) fn verdict(&self, node: NodeId) -> Verdict {
        let track = self.tracks.get(&node);
        track.map_or(Verdict::Reachable, |track| track.shown.verdict)
    }

    /// The members that a majority of the voters suspects, and for how long.
    pub(super) fn failed(&self, now: u64) -> impl Iterator<Item = (NodeId, u64)> {
        let failed = self
            .tracks
            .iter()
            .filter(|(_, track)| track.shown.verdict == Verdict::Failed);
        failed.map(move |(&node, track)| (node, now.saturating_sub(track.judged_at)))
    }

    /// Whether the node's latest ping claimed a lease.
    pub(super) fn claims_lease(&self, node: NodeId) -> bool {
        self.tracks
            .get(&node)
            .is_some_and(|track| track.claimed.is_some() && track.idle_since.is_none())
    }

    /// Returns whether the node has sent a report within `within_ms`.
    pub(super) fn is_fresh(&self, node: NodeId, now: u64, within_ms: u64) -> bool {
        let track = self.tracks.get(&node);
        track.is_some_and(|track| track.report.is_some() && now < track.reported_at + within_ms)
    }

    /// Returns the time of the node's last report, or 0 if there was none.
    pub(super) fn reported_at(&self, node: NodeId) -> u64 {
        self.tracks.get(&node).map_or(0, |track| track.reported_at)
    }

    /// Returns when the node last reported its replication link as up.
    pub(super) fn linked_at(&self, node: NodeId) -> u64 {
        self.tracks.get(&node).map_or(0, |track| track.linked_at)
    }

    pub(super) fn report(&self, node: NodeId) -> Option<&Report> {
        self.tracks.get(&node)?.report.as_ref()
    }

    /// Returns the dataset state from the node's reply to a ping later than `round`, or `None` if there is no such
    /// reply.
    ///
    /// Unsolicited reports are not used: they may be delayed, and a restart makes this node forget newer ones.
    pub(super) fn answered_after(&self, node: NodeId, round: u64) -> Option<Option<Own>> {
        let (answered, own) = self.tracks.get(&node)?.answer?;
        (answered > round).then_some(own)
    }

    /// Drops the reports of a process that was not the member: their sequence numbers would outrank the member's.
    pub(super) fn forget_reports(&mut self, node: NodeId) {
        if let Some(track) = self.tracks.get_mut(&node) {
            (track.report, track.answer) = (None, None);
        }
    }

    pub(super) fn link_up(&mut self, node: NodeId) {
        self.links.insert(node);
        if let Some(track) = self.tracks.get_mut(&node) {
            track.shown.is_connected = true;
            track.lost_at = None;
        }
    }

    pub(super) fn has_link(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    pub(super) fn link_lost(&mut self, node: NodeId, now: u64) {
        let was_linked = self.links.remove(&node);
        if let Some(track) = self.tracks.get_mut(&node)
            && was_linked
        {
            track.shown.is_connected = false;
            track.lost_at = track.lost_at.or(Some(now));
        }
    }

    /// Records that the node's process has exited.
    pub(super) fn ended(&mut self, node: NodeId) {
        if let Some(track) = self.tracks.get_mut(&node) {
            track.has_ended = true;
            let was_suspected = track.is_suspected;
            track.is_suspected |= track.is_judged;
            self.has_changed |= track.is_suspected != was_suspected;
        }
    }

    pub(super) fn has_ended(&self, node: NodeId) -> bool {
        self.tracks.get(&node).is_some_and(|track| track.has_ended)
    }

    /// Discounts a local stall from every peer's silence; `elapsed` is the time since the last tick. One ping interval
    /// still counts, so that a node that stalls constantly still detects failures.
    pub(super) fn forgive(&mut self, passed: u64, now: u64) {
        if passed < LATE_MS {
            return;
        }
        let later = |at: u64| (at + passed - PING_MS).min(now);
        for track in self.tracks.values_mut() {
            track.heard_at = later(track.heard_at);
            track.lost_at = track.lost_at.map(later);
        }
    }

    /// The members to ping in this round.
    pub(super) fn pinged(&mut self, round: Round, Now { ms, unix_ms }: Now) -> Vec<NodeId> {
        let is_full = round == Round::News || ms >= self.slow_round_at + SLOW_PING_MS;
        if is_full {
            self.slow_round_at = ms;
        }
        let pinged = self
            .tracks
            .iter_mut()
            .filter(|(node, track)| track.is_pinged && (is_full || !self.slow.contains(node)));
        let note = |(&node, track): (&NodeId, &mut Track)| {
            if track.shown.ping_sent_ms == 0 {
                track.shown.ping_sent_ms = unix_ms;
            }
            node
        };
        pinged.map(note).collect()
    }

    /// Records a ping. Returns whether it carries the node's most recent report.
    pub(super) fn pinged_by(&mut self, node: NodeId, report: Report, now: u64) -> bool {
        let Some(track) = self.tracks.get_mut(&node) else {
            return false;
        };
        if !track.is_pinged {
            self.has_changed |= track.hear(report.beat.start, now);
        }
        self.learn(node, report, now)
    }

    /// Records whether the node's latest ping claimed a lease.
    pub(super) fn note_claim(&mut self, node: NodeId, leads: bool, claims: bool, now: u64) {
        if let Some(track) = self.tracks.get_mut(&node) {
            track.claimed = match claims {
                true => track.report.as_ref().map(|report| report.beat.start),
                false => track.claimed.filter(|_| leads),
            };
            track.idle_since = match leads && !claims {
                true => track.idle_since.or(Some(now)),
                false => None,
            };
        }
    }

    /// Returns whether the node is a primary that has not claimed its lease for `for_ms`. There is no delay if it has
    /// restarted since its last claim: a replica with the data in memory need not wait for it to load its files.
    pub(super) fn is_idle(&self, node: NodeId, now: u64, for_ms: u64) -> bool {
        let is_idle = |track: &Track| {
            let start = track.report.as_ref().map(|report| report.beat.start);
            let is_another = track.claimed.is_some_and(|before| Some(before) < start);
            let since = track.idle_since;
            since.is_some_and(|since| is_another || now >= since + for_ms)
        };
        self.tracks.get(&node).is_some_and(is_idle)
    }

    /// Records the reply to ping round `round`.
    pub(super) fn ponged_by(&mut self, node: NodeId, round: u64, report: Report, now: Now) {
        let Some(track) = self.tracks.get_mut(&node) else {
            return;
        };
        if track.answer.is_none_or(|(answered, _)| answered < round) {
            track.answer = Some((round, report.own));
        }
        track.shown.ping_sent_ms = 0;
        track.shown.pong_received_ms = now.unix_ms;
        if track.is_pinged {
            self.has_changed |= track.hear(report.beat.start, now.ms);
        }
        self.learn(node, report, now.ms);
    }

    fn learn(&mut self, node: NodeId, report: Report, now: u64) -> bool {
        let Some(track) = self.tracks.get_mut(&node) else {
            return false;
        };
        let known = track.report.as_ref().map(|report| report.beat);
        if known.is_some_and(|known| report.beat < known) {
            return false;
        }
        track.reported_at = now;
        if let Some(own) = report.own {
            track.shown.offset = own.position.offset;
            track.shown.is_linked = own.is_linked;
            track.shown.priority = if own.is_promotable() { own.priority } else { 0 };
            if own.is_linked {
                track.linked_at = now;
            }
        }
        let is_same = track.suspects.iter().eq(&report.suspects);
        if !is_same {
            track.suspects = report.suspects.iter().copied().collect();
            self.is_due = true;
        }
        track.report = Some(report);
        true
    }

    /// Suspects the peers that have timed out.
    pub(super) fn judge(&mut self, now: u64, settings: &Settings) {
        for track in self.tracks.values_mut() {
            let is_new = track.is_judged && !track.is_suspected;
            if is_new && track.is_silent(now, settings) {
                track.is_suspected = true;
                self.has_changed = true;
            }
            if !track.suspects.is_empty() && now >= track.reported_at + STALE_MS {
                // Expire stale suspicions.
                track.suspects.clear();
                self.is_due = true;
            }
        }
    }

    /// Returns whether this node's suspicions have changed since the last call.
    pub(super) fn has_changed(&mut self) -> bool {
        self.is_due |= self.has_changed;
        std::mem::take(&mut self.has_changed)
    }

    /// Recomputes the verdicts and returns those that changed.
    fn verdicts(&mut self, myself: NodeId, voters: &VoterSets, at: u64) -> Vec<(NodeId, Verdict)> {
        if !std::mem::take(&mut self.is_due) {
            return Vec::new();
        }
        let verdict = |node: NodeId, track: &Track| {
            let is_against = |voter: NodeId| match voter == myself {
                true => track.is_suspected,
                false => self
                    .tracks
                    .get(&voter)
                    .is_some_and(|voter| voter.suspects.contains(&node)),
            };
            match (voters.is_majority(is_against), track.is_suspected) {
                (true, _) => Verdict::Failed,
                (false, true) => Verdict::Suspected,
                (false, false) => Verdict::Reachable,
            }
        };
        let tracks = self.tracks.iter();
        let all = tracks.map(|(&node, track)| (node, track.shown.verdict, verdict(node, track)));
        let changed: Vec<(NodeId, Verdict)> = all
            .filter(|(_, before, now)| before != now)
            .map(|(node, _, now)| (node, now))
            .collect();
        for &(node, verdict) in &changed {
            if let Some(track) = self.tracks.get_mut(&node) {
                track.shown.verdict = verdict;
                track.judged_at = at;
            }
        }
        changed
    }
}

impl Failover {
    /// Selects the peers to ping: the voters, this node's shard and, on a voter, every primary that owns slots.
    pub(super) fn watch(&mut self, now: Now) {
        let Some(log_view) = &self.log_view else {
            return;
        };
        let topology = &log_view.topology;
        let is_voter = log_view.voter_sets.has(self.myself);
        let own_shard = topology.member(self.myself).map(|member| member.shard);
        let is_pinged = |node: NodeId| {
            let member = topology.member(node);
            let shard = member.map(|member| member.shard);
            let led = shard.and_then(|shard| topology.shards().get(&shard));
            let leads_slots = led.is_some_and(|led| led.primary == node && !led.slots.is_empty());
            log_view.voter_sets.has(node) || shard == own_shard || (is_voter && leads_slots)
        };
        let others = topology.members().keys().copied();
        let others: BTreeMap<NodeId, bool> = others
            .filter(|&node| node != self.myself && own_shard.is_some())
            .map(|node| (node, is_pinged(node)))
            .collect();
        let drops_verdict = self.detector.tracks.iter().any(|(node, track)| {
            !others.contains_key(node) && track.shown.verdict != Verdict::Reachable
        });
        self.detector.watch(&others, is_voter, now.ms);
        if drops_verdict {
            // A removed member that joins again must not still count as failed.
            self.effects.push(super::Effect::Verdicts(Vec::new()));
        }

        let is_large = topology.is_large() && self.settings.node_timeout_ms >= LARGE_FLOOR_MS;
        let needs_lease = self
            .led_by(self.myself)
            .is_some_and(|shard| self.has_slots(shard));
        let is_slow = |node: &NodeId| {
            is_large && !((needs_lease || is_voter) && log_view.voter_sets.has(*node))
        };
        self.detector.slow = others.into_keys().filter(is_slow).collect();
        self.detector
            .tracks
            .values_mut()
            .for_each(|track| track.is_in_large_cluster = is_large);
    }

    /// Returns whether a quorum is reachable, counting this node if it is a voter.
    pub fn hears_majority(&self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let is_heard = |node| node == self.myself || self.detector.hears(node);
        log_view.voter_sets.is_majority(is_heard)
    }

    /// Publishes changed verdicts. Returns whether there were any.
    pub(super) fn look_at_verdicts(&mut self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let changed = self
            .detector
            .verdicts(self.myself, &log_view.voter_sets, self.ticked_at);
        let is_different = !changed.is_empty();
        if is_different {
            self.tell_verdicts(&changed);
            self.effects.push(super::Effect::Verdicts(changed));
        }
        is_different
    }
}

#[cfg(test)]
mod tests;
