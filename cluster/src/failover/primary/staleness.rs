//! The primary's record of its stale replicas in async mode: those that lack a write older than the validity limit.
//!
//! The lag is measured in data, whatever the state of a link, and the record is in the Raft log, so it survives the
//! restart of every node. A replica is marked somewhat before the limit, which leaves time for the commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::failover::{Context, Detector, LocalView, ReplicationProgress};
use crate::id::{NodeId, ShardId};
use crate::topology::{AckMode, CopiesUpdate, Role, Shard};

/// The share of the validity limit, in percent, at which a replica is marked.
const MARK_PERCENT: u64 = 85;
/// Replicas acknowledge only once a second, so a shorter lag cannot be measured.
const LAG_MIN_MS: u64 = 3000;
/// A restarted primary does not know how old its replicas are. They get this share of the lag to catch up.
const RESTART_DIVISOR: u64 = 16;
/// How many of the primary's offsets are kept for the span of the lag.
const SAMPLES: u64 = 64;
/// Interval between proposals of the same set.
const PROPOSAL_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Staleness {
    /// Whether this process has been a replica. Any replica that syncs with it after its promotion is recent.
    has_been_replica: bool,
    lags: Option<Lags>,
}

/// The lag of each replica, while this node is the primary.
#[derive(Debug)]
struct Lags {
    shard: ShardId,
    /// Counts only the time in which this primary could acknowledge writes. All times below are on this clock.
    clock: u64,
    sampled_at: u64,
    /// Times and the primary's offsets at them, oldest first.
    samples: VecDeque<(u64, u64)>,
    replicas: BTreeMap<NodeId, Lag>,
    /// The last proposal, and its time.
    proposed: Option<(BTreeSet<NodeId>, u64)>,
}

#[derive(Debug, Clone, Copy)]
struct Lag {
    /// The last offset that the replica is known to have reached.
    offset: Option<u64>,
    /// The replica is stale from this time on, unless it advances.
    stale_at: u64,
}

impl Staleness {
    pub(super) fn update_role(&mut self, local: &LocalView) {
        let is_replica = matches!(local.role(local.id()), Some(Role::Replica(_)));
        // A promotion in a replayed log may be days old.
        self.has_been_replica |= is_replica && local.is_current();
        self.lags
            .take_if(|lags| Some(lags.shard) != local.primary_shard());
    }

    /// Proposes the set of stale replicas if it has changed. Call this only while the primary can claim its lease.
    pub(super) fn on_progress(&mut self, progress: &ReplicationProgress, cx: &mut Context<'_>) {
        let (now, local, detector) = (cx.now, &mut *cx.local, cx.detector);
        let Some((id, topology)) = local.own_shard() else {
            return;
        };
        let shard = &topology.shards()[&id];
        let limit = local.settings().replica_validity_ms();
        let lag_ms = (limit / 100 * MARK_PERCENT).max(LAG_MIN_MS);
        let has_restarted = local.seq().incarnation > 1 && !self.has_been_replica;
        let first_lag_ms = match self.lags.is_none() && has_restarted {
            true => lag_ms / RESTART_DIVISOR,
            false => lag_ms,
        };
        let lags = self.lags.get_or_insert_with(|| Lags::new(id, now));
        lags.advance_clock(now, local.lease_limit_ms());
        lags.sample(progress.offset, lag_ms);
        let replicas = BTreeSet::from_iter(local.replicas(id));
        lags.replicas.retain(|node, _| replicas.contains(node));
        let mut stale = BTreeSet::new();
        for node in replicas {
            let reached = reached_offset(node, shard, progress, detector, now);
            let left_ms = lags.update(node, reached, progress.offset, (first_lag_ms, lag_ms));
            let is_stale = match shard.copies.stale.contains(&node) {
                // The margin keeps a replica at the limit from filling the log.
                true => reached.is_none() || left_ms < lag_ms / 2,
                // Without a voter to spare there is no automatic failover, and an absent replica is needed to commit.
                false => left_ms == 0 && local.can_lose_voter(),
            };
            let is_limited = local.settings().replica_validity_factor.is_some();
            stale.extend((is_stale && is_limited).then_some(node));
        }
        let is_pending = (lags.proposed.as_ref())
            .is_some_and(|(set, at)| *set == stale && lags.clock < at + PROPOSAL_MS);
        let is_due = shard.ack_mode == AckMode::Async && stale != shard.copies.stale;
        if is_due && !is_pending && local.holds_data(id) && detector.reaches_quorum(local) {
            lags.proposed = Some((stale.clone(), lags.clock));
            local.propose(CopiesUpdate::Stale(shard.epoch, stale).into_change(id));
        }
    }
}

/// Returns the offset of a linked replica. Its heartbeats are more frequent than its acknowledgements, but either can fail.
fn reached_offset(
    node: NodeId,
    shard: &Shard,
    progress: &ReplicationProgress,
    detector: &Detector,
    now: u64,
) -> Option<u64> {
    let report = detector.report(node).and_then(|report| report.data);
    let report = report.filter(|data| {
        let is_current = data.position.epoch == shard.epoch && detector.is_responsive(node, now);
        is_current && data.is_linked && data.is_complete && data.position.offset <= progress.offset
    });
    let acknowledged = progress.replicas.get(&node).copied();
    acknowledged.max(report.map(|data| data.position.offset))
}

impl Lags {
    fn new(shard: ShardId, now: u64) -> Lags {
        Lags {
            shard,
            clock: 0,
            sampled_at: now,
            samples: VecDeque::new(),
            replicas: BTreeMap::new(),
            proposed: None,
        }
    }

    fn advance_clock(&mut self, now: u64, lease_ms: u64) {
        // In a longer gap, the lease has expired.
        self.clock += now.saturating_sub(self.sampled_at).min(lease_ms);
        self.sampled_at = now;
    }

    fn sample(&mut self, offset: u64, lag_ms: u64) {
        let clock = self.clock;
        // The stream of a primary that replicates from elsewhere can become shorter.
        self.samples
            .retain(|&(at, earlier)| clock - at < lag_ms && earlier <= offset);
        let last = self.samples.back();
        if last.is_none_or(|&(at, _)| clock - at >= lag_ms / SAMPLES) {
            self.samples.push_back((clock, offset));
        }
    }

    /// Returns the time until the replica is stale. One that is seen for the first time starts with `first_lag_ms`.
    fn update(
        &mut self,
        node: NodeId,
        reached: Option<u64>,
        own_offset: u64,
        (first_lag_ms, lag_ms): (u64, u64),
    ) -> u64 {
        let lag = self.replicas.entry(node).or_insert(Lag {
            offset: None,
            stale_at: self.clock.saturating_add(first_lag_ms),
        });
        lag.offset = reached.or(lag.offset);
        let now = [(self.clock, own_offset)];
        let mut newest_first = now.iter().chain(self.samples.iter().rev());
        if let Some((at, _)) = newest_first.find(|&&(_, offset)| Some(offset) <= lag.offset) {
            lag.stale_at = at.saturating_add(lag_ms);
        }
        lag.stale_at.saturating_sub(self.clock)
    }
}
