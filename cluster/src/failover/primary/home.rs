//! Moves a shard's primary to `cluster-home-region`, by switchover.
//!
//! ```text
//!   primary in another region                      replica in the home region
//!   the replica has been ready for long enough
//!   MoveHome, resent every 200 ms ───────────────▶ requests a pause, catches up, proposes (replica/switchover.rs)
//! ```
//!
//! A move is *ordered* if the shard is new or an operator has changed the setting, and then starts as soon as a replica
//! is ready. Any other move is a *return*, which waits for `cluster-region-return-delay`, and twice as long for each
//! further failure of the home region.
//!
//! The primary decides, because the Raft leader tends to change exactly when a region fails. Its replicas count the
//! failures too, so the count survives a failover.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Primary;
use crate::failover::context::is_recent;
use crate::failover::{Cause, Context, DataState, Message, MoveHome};
use crate::id::{NodeId, ShardId};
use crate::topology::Shard;
use crate::view::{HomeWait, Verdict};

/// Interval between requests.
const REQUEST_MS: u64 = 200;
/// The wait after a switchover that has paused writes and then failed.
const RETRY_MS: u64 = 30_000;
/// A replica that takes longer to reach an offset of its primary is not in sync. Writes would pause for that long.
const LAG_MAX_MS: u64 = 2000;
/// Outages of the home region that are closer together count as one failure.
const SAME_FAILURE_MS: u64 = 5000;
/// The failures are forgotten after this long without another.
const FORGET_MS: u64 = 6 * 3_600_000;
const DOUBLINGS_MAX: u32 = 6;
/// A shorter suspicion by this node alone comes from lost packets. It must not postpone the return again and again.
const HICCUP_MS: u64 = 2000;

/// What this node knows about its shard's way home.
#[derive(Debug, Default)]
pub(super) struct Home {
    /// Whether the setting has changed, and the primary has not been in that region since.
    is_ordered: bool,
    /// Whether this node has ever been a replica. If not, and it has never restarted, its shard is new.
    has_been_replica: bool,
    failures: Failures,
    /// The epoch of the last failover that has counted as a failure.
    counted_epoch: u64,
    /// On a primary that is away, the replicas in the home region that could take over now.
    ready: BTreeMap<NodeId, Readiness>,
    request_at: u64,
    /// The last request that this node has logged.
    logged: Option<MoveHome>,
    wait: Option<HomeWait>,
}

/// The recent failures of the home region while the primary was elsewhere.
#[derive(Debug, Default)]
struct Failures {
    count: u32,
    /// When the region was last seen down.
    down_at: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Readiness {
    since: u64,
    /// The offset that the replica must reach next, and when the primary had it.
    target: u64,
    target_at: u64,
}

impl Failures {
    fn record_outage(&mut self, now: u64) {
        match self.down_at.replace(now).map(|at| now - at) {
            Some(..=SAME_FAILURE_MS) => {}
            Some(..FORGET_MS) => self.count = self.count.saturating_add(1),
            _ => self.count = 1,
        }
    }

    fn prolong(&self, delay_ms: u64, now: u64) -> u64 {
        let is_recent = self.down_at.is_some_and(|at| now < at + FORGET_MS);
        let doublings = if is_recent { self.count - 1 } else { 0 };
        delay_ms.saturating_mul(1 << doublings.min(DOUBLINGS_MAX))
    }
}

impl Primary {
    /// Handles an operator's change of the home region.
    pub(in crate::failover) fn order_move_home(&mut self) {
        self.home.is_ordered = true;
        self.home.failures = Failures::default();
        self.home.ready.clear();
        self.home.request_at = 0;
    }

    /// Returns what this primary waits for before it moves home, or `None` if it is no primary away from home.
    pub(in crate::failover) fn home_wait(&self) -> Option<HomeWait> {
        self.home.wait
    }

    pub(in crate::failover) fn check_home(&mut self, cx: &mut Context<'_>) {
        self.home.wait = None;
        let Some((id, primary)) = cx.local.shard_and_primary() else {
            return;
        };
        let is_primary = primary == cx.local.id();
        self.home.has_been_replica |= !is_primary;
        let is_away = cx.local.home_region().is_some() && !cx.local.is_at_home(primary);
        if !is_away {
            self.home.is_ordered = false;
        } else {
            self.home.count_failures(id, cx);
        }
        if is_away && is_primary && cx.local.holds_data(id) {
            self.home.update_ready_replicas(id, cx);
            self.home.wait = Some(self.home.move_home(id, self.is_pausing(), cx));
        } else {
            self.home.ready.clear();
            self.home.request_at = 0;
        }
    }
}

impl Home {
    fn count_failures(&mut self, id: ShardId, cx: &Context<'_>) {
        // A primary that has stepped down, or has restarted at once, was never down for long.
        let last = cx.history.latest(id);
        let departure =
            last.filter(|it| it.cause == Cause::Automatic && cx.local.is_at_home(it.from));
        let new_departure = departure.filter(|it| it.epoch > self.counted_epoch);
        if let Some(failover) = new_departure {
            self.counted_epoch = failover.epoch;
        }
        if new_departure.is_some() || is_home_down(id, cx) {
            self.failures.record_outage(cx.now);
        }
    }

    fn update_ready_replicas(&mut self, id: ShardId, cx: &Context<'_>) {
        let now = cx.now;
        let earlier = std::mem::take(&mut self.ready);
        let (Some(shard), Some(own)) = (cx.local.shard(id), cx.local.data()) else {
            return;
        };
        let fresh = Readiness {
            since: now,
            target: own.position.offset,
            target_at: now,
        };
        let ready = replicas_at_home(id, cx).filter_map(|node| {
            let data = successor_data(shard, node, cx)?;
            let known = earlier.get(&node).copied().unwrap_or(fresh);
            if data.position.offset >= known.target {
                let since = known.since;
                return Some((node, Readiness { since, ..fresh }));
            }
            let lag_max_ms = LAG_MAX_MS + cx.detector.allowance_ms(node);
            (now < known.target_at + lag_max_ms).then_some((node, known))
        });
        self.ready = ready.collect();
    }

    /// Sends the request if it is due.
    fn move_home(&mut self, id: ShardId, is_pausing: bool, cx: &mut Context<'_>) -> HomeWait {
        let now = cx.now;
        let is_new_shard = cx.local.seq().incarnation == 1 && !self.has_been_replica;
        let is_ordered = self.is_ordered || is_new_shard;
        let wait_ms = match cx.local.settings().region_return_delay_ms {
            _ if is_ordered => 0,
            Some(delay_ms) => self.failures.prolong(delay_ms, now),
            None => return HomeWait::Operator,
        };
        if is_pausing {
            // If this node is still the primary after the pause, the switchover has failed.
            self.request_at = now + RETRY_MS;
            return HomeWait::Switchover;
        }
        let ranked = self.ready.iter().map(|(&node, readiness)| {
            let left_ms = readiness.since.saturating_add(wait_ms).saturating_sub(now);
            let data = cx.reported_data(node);
            let rank = data.map(|it| (it.priority, Reverse(it.position.offset)));
            (left_ms, rank, node)
        });
        let Some((left_ms, _, successor)) = ranked.min() else {
            return HomeWait::Replica { is_ordered };
        };
        if left_ms > 0 {
            let seconds = left_ms.div_ceil(1000);
            return HomeWait::Delay { seconds };
        }
        let may_start = cx.own.authority.is_valid(now)
            && !cx.own.is_stopping
            && !cx.detector.suspects_node(successor);
        if may_start && now >= self.request_at {
            self.request_at = now + REQUEST_MS;
            let epoch = cx.local.shard(id).map_or(0, |shard| shard.epoch);
            let request = MoveHome { epoch, is_ordered };
            request.log_once(id, successor, &mut self.logged, cx.local);
            cx.local.send(successor, Message::MoveHome(request));
        }
        HomeWait::Switchover
    }
}

fn replicas_at_home(id: ShardId, cx: &Context<'_>) -> impl Iterator<Item = NodeId> {
    let replicas = cx.local.replicas(id);
    replicas.filter(|&node| cx.local.is_at_home(node))
}

fn is_home_down(id: ShardId, cx: &Context<'_>) -> bool {
    let mut replicas = replicas_at_home(id, cx).peekable();
    replicas.peek().is_some() && replicas.all(|node| is_down(node, cx))
}

fn is_down(node: NodeId, cx: &Context<'_>) -> bool {
    match cx.detector.verdict(node) {
        Verdict::Reachable => false,
        Verdict::Suspected => cx.now >= cx.detector.verdict_at(node) + HICCUP_MS,
        Verdict::Failed => true,
    }
}

/// Returns the report of a replica if nothing in it speaks against a planned promotion.
fn successor_data(shard: &Shard, node: NodeId, cx: &Context<'_>) -> Option<DataState> {
    let data = cx.reported_data(node)?;
    let is_healthy = !is_down(node, cx) && cx.status_of(node).impairment.is_none();
    let is_in_sync = data.is_linked && data.is_complete && is_recent(shard, node, data);
    (is_healthy && is_in_sync && data.is_fit()).then_some(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_failure_doubles_the_wait_until_they_are_forgotten() {
        let mut failures = Failures::default();
        assert_eq!(failures.prolong(60, 0), 60);
        let waits = Vec::from_iter((0..9).map(|number| {
            let now = number * 100_000;
            failures.record_outage(now);
            failures.record_outage(now + SAME_FAILURE_MS);
            failures.prolong(60, now + 50_000)
        }));
        assert_eq!(waits, [60, 120, 240, 480, 960, 1920, 3840, 3840, 3840]);
        let later = 1_000_000 + FORGET_MS;
        assert_eq!(failures.prolong(60, later), 60);
        failures.record_outage(later);
        assert_eq!(failures.prolong(60, later), 60);
    }
}
