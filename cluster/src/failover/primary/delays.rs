//! Finds a replica that keeps delaying replies, although it never lags for `isr-timeout`.
//!
//! A removal costs a copy of the next writes, so it needs evidence that the fault is the replica's: other members must
//! have confirmed the same writes much sooner. Those members take its place, and it may return as soon as they cannot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::in_sync::ReplicationProgress;
use super::lags::STALL_MS;
use crate::failover::{Context, DataState, LocalView, size_allowance_ms};
use crate::id::NodeId;

/// A longer `isr-timeout` extends all [`Limits`], but a shorter one would let scheduling noise reach them.
const TIMEOUT_MIN_MS: u64 = 1000;

/// The recent waits for a primary's replicas, and the replicas that are out of the in-sync set because of them.
#[derive(Debug, Default)]
pub(super) struct Delays {
    /// The waits for each connected replica, including those outside the set.
    waits: BTreeMap<NodeId, Waits>,
    /// The connected members of the set. Their waits cover the same period.
    members: BTreeSet<NodeId>,
    sampled_at: u64,
    /// The replicas that stay out, and when each was last seen to be slow.
    slow: BTreeMap<NodeId, u64>,
}

/// The result of [`Delays::review`].
#[derive(Debug)]
pub(super) struct Review {
    /// The member that must now leave the set.
    pub(super) removed: Option<NodeId>,
    /// Slow replicas that the set needs again.
    pub(super) recalled: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy)]
struct Limits {
    /// A longer wait is a delay.
    delay_ms: u64,
    /// Earlier waits are forgotten.
    window_ms: u64,
    /// A member leaves after this much delay within the window.
    removal_ms: u64,
    /// This much delay within the window is ordinary. The gap to `removal_ms` prevents flapping.
    noise_ms: u64,
    /// A slow replica may return after this long with only ordinary delays.
    recovery_ms: u64,
}

/// Consecutive waits for one replica, which do not overlap.
#[derive(Debug, Default)]
struct Waits {
    finished: VecDeque<Wait>,
    current: Option<Wait>,
}

/// The time that a replica takes to confirm `offset`.
#[derive(Debug, Clone, Copy)]
struct Wait {
    offset: u64,
    since: u64,
    until: u64,
    /// The part that the replica's distance and the size of the writes can explain.
    excused_ms: u64,
}

impl Limits {
    fn of(local: &LocalView) -> Limits {
        let timeout_ms = local.settings().isr_timeout_ms.max(TIMEOUT_MIN_MS);
        let window_ms = timeout_ms.saturating_mul(5);
        Limits {
            delay_ms: timeout_ms / 5,
            window_ms,
            removal_ms: window_ms / 2,
            noise_ms: window_ms / 10,
            recovery_ms: window_ms.saturating_mul(2),
        }
    }
}

impl Wait {
    fn ms(self) -> u64 {
        self.until.saturating_sub(self.since)
    }
}

impl Waits {
    fn record(&mut self, acked: u64, offset: u64, allowance_ms: u64, limits: Limits, now: u64) {
        if let Some(wait) = &mut self.current {
            wait.until = now;
        }
        // The primary's stream can become shorter, by a rewind or a full resync.
        let finished = self.current.take_if(|it| acked >= it.offset.min(offset));
        // No comparison counts a shorter wait.
        let finished = finished.filter(|it| it.ms() > limits.delay_ms / 2);
        self.finished.extend(finished);
        let is_old = |it: &mut Wait| now.saturating_sub(it.until) > limits.window_ms;
        while self.finished.pop_front_if(is_old).is_some() {}
        if acked < offset {
            self.current.get_or_insert(Wait {
                offset,
                since: now,
                until: now,
                excused_ms: allowance_ms + size_allowance_ms(offset - acked),
            });
        }
    }

    fn iter(&self) -> impl Iterator<Item = Wait> {
        self.finished.iter().copied().chain(self.current)
    }

    /// Returns the total and the mean length of the delays, if there are any.
    fn delays_ms(&self, limits: Limits) -> Option<(u64, u64)> {
        let is_delay = |it: &Wait| it.ms() > limits.delay_ms + it.excused_ms;
        let delays = self.iter().filter(is_delay);
        let (total, count) = delays.fold((0, 0), |(total, count), it| (total + it.ms(), count + 1));
        Some((total, u64::checked_div(total, count)?))
    }

    /// Whether the replica confirms within `bound_ms`, both now and with few recent exceptions.
    fn is_within(&self, bound_ms: u64, limits: Limits) -> bool {
        let longer = self.iter().map(Wait::ms).filter(|&ms| ms > bound_ms);
        longer.sum::<u64>() <= limits.noise_ms && self.current.is_none_or(|it| it.ms() <= bound_ms)
    }
}

impl Delays {
    /// Returns whether the replica must stay out of the in-sync set.
    pub(super) fn excludes(&self, replica: NodeId) -> bool {
        self.slow.contains_key(&replica)
    }

    /// Measures the waits. `members` are the replicas that stay in the set by every other rule.
    pub(super) fn record(
        &mut self,
        mut members: BTreeSet<NodeId>,
        progress: &ReplicationProgress,
        cx: &Context<'_>,
    ) {
        members.retain(|it| progress.replicas.contains_key(it));
        let has_stalled = cx.now.saturating_sub(self.sampled_at) > STALL_MS;
        // A slow primary explains any wait, and a new member would look quick only for lack of samples.
        if has_stalled || progress.is_isr_timeout_extended || members != self.members {
            self.waits.clear();
        }
        (self.members, self.sampled_at) = (members, cx.now);
        let limits = Limits::of(cx.local);
        (self.waits).retain(|replica, _| progress.replicas.contains_key(replica));
        for (&replica, &acked) in &progress.replicas {
            let allowance_ms = cx.detector.allowance_ms(replica);
            let waits = self.waits.entry(replica).or_default();
            waits.record(acked, progress.offset, allowance_ms, limits, cx.now);
        }
    }

    /// Decides which replicas stay out. Afterwards the other members satisfy `min_insync`, or no replica is excluded.
    pub(super) fn review(&mut self, min_insync: usize, cx: &Context<'_>) -> Review {
        let limits = Limits::of(cx.local);
        let is_available = |it: &NodeId| !self.excludes(*it) && !cx.detector.suspects_node(*it);
        let available = Vec::from_iter(self.members.iter().copied().filter(is_available));
        let can_replace = |replica, others: &[NodeId]| can_replace(replica, others, min_insync, cx);
        let is_slow = |&replica: &NodeId, least_ms: u64| {
            let delays = self.waits.get(&replica).and_then(|it| it.delays_ms(limits));
            delays.is_some_and(|(total_ms, mean_ms)| {
                let is_quick =
                    |it: &NodeId| *it != replica && self.waits[it].is_within(mean_ms / 2, limits);
                let quick = Vec::from_iter(available.iter().copied().filter(is_quick));
                total_ms > least_ms && can_replace(replica, &quick)
            })
        };
        // One at a time, so that each removal is judged by the members that remain.
        let removed = (self.members.iter().copied())
            .find(|it| !self.excludes(*it) && is_slow(it, limits.removal_ms));
        let still_slow = self.slow.keys().filter(|it| is_slow(it, limits.noise_ms));
        let seen = Vec::from_iter(still_slow.copied().chain(removed));
        self.slow.extend(seen.into_iter().map(|it| (it, cx.now)));
        (self.slow).retain(|_, at| cx.now.saturating_sub(*at) < limits.recovery_ms);
        let remaining = Vec::from_iter(available.into_iter().filter(|&it| Some(it) != removed));
        let needed = (self.slow).extract_if(.., |&it, _| !can_replace(it, &remaining));
        let recalled = needed.map(|(replica, _)| replica).collect();
        Review { removed, recalled }
    }
}

/// Returns whether the `others` keep the promises of the set without `replica`: `min_insync` nodes, a second copy and a
/// successor, the last two also after the loss of the primary's region.
fn can_replace(replica: NodeId, others: &[NodeId], min_insync: usize, cx: &Context<'_>) -> bool {
    let is_remote = |node| !cx.local.are_neighbours(cx.local.id(), node);
    let is_promotable = |node| cx.reported_data(node).is_some_and(DataState::is_promotable);
    // One node must have both properties: a remote copy that is never promoted cannot take over from a lost region.
    let is_substitute = |&other: &NodeId| {
        (is_remote(other) || !is_remote(replica))
            && (is_promotable(other) || !is_promotable(replica))
    };
    others.len() + 1 >= min_insync && others.iter().any(is_substitute)
}
