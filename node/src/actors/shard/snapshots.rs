//! Queues and paces the shard's snapshots.
//!
//! ```text
//!   TakeSnapshot ──▶ waiting ──▶ running: Started, Bytes, Bytes, ... Ended ──▶ receiver
//!                                   ▲                                           │
//!                                   └────────────── SnapshotAck ────────────────┘
//! ```
//!
//! The keyspace is walked in slices, one per event loop iteration. The walk pauses while too many bytes are
//! unacknowledged.

use std::collections::VecDeque;
use std::time::Duration;

use actix::{AsyncContext, Context, Handler};
use almandine_engine::process::buffers::{Account, Charge};
use almandine_engine::process::moment::Moment;
use almandine_engine::shard::eviction::room_for_snapshot;
use almandine_engine::shard::snapshot::{Purpose, Slice};

use super::ShardActor;
use super::messages::{
    AbortSnapshot, CutLog, SnapshotPart, SnapshotPiece, SnapshotTaken, TakeSnapshot, Walk,
};

/// How long the walk runs before it yields.
const WALK_SLICE: Duration = Duration::from_micros(20);
/// The slice length while eviction, and therefore writers, are waiting for the snapshot.
const EVICTION_SLICE: Duration = Duration::from_micros(200);
/// Slices after which the output is sent and, if clients were active, the walk sleeps.
const SLICES_PER_TURN: u32 = 5;
/// Slices between sleeps for a full resync. It is more urgent: redundancy is reduced and the stream accumulates until
/// it ends.
const SLICES_FOR_REPLICA: u32 = 60;
/// The length of a sleep; timer resolution makes it about 1 ms. A continuous walk would take an entire core from other
/// threads, including the kernel's network threads, and delay one request in ten by more than 1 ms.
const REST: Duration = Duration::from_micros(300);
/// Unacknowledged bytes at which the walk pauses.
const UNDER_WAY_MAX: usize = 8 << 20;

/// The running snapshot and the queued requests.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    running: Option<Running>,
    waiting: VecDeque<TakeSnapshot>,
}

impl Snapshots {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}

#[derive(Debug)]
struct Running {
    /// `None` once the snapshot is cancelled.
    order: Option<TakeSnapshot>,
    /// Bytes sent but not acknowledged. Must exclude `unsent`, or the walk would wait for an acknowledgement that never
    /// arrives.
    under_way: usize,
    /// Exempts `in_flight` and `unsent` from `maxmemory`.
    charge: Charge,
    /// Whether a [`ContinueSnapshot`] is scheduled.
    is_walking: bool,
    /// The output of the slices since the last send.
    found: Vec<u8>,
    walk_rate: WalkRate,
}

/// Paces the walk: at full speed on an idle shard, and with sleeps under load.
#[derive(Debug, Default)]
struct WalkRate {
    /// The shard's batch count after the last slice.
    batches: u64,
    /// Slices since the last sleep.
    slices: u32,
    /// Whether any client batch has run since the last sleep.
    sees_others: bool,
    slices_per_rest: u32,
    rests: bool,
}

impl WalkRate {
    /// Records a slice. `batches` is the shard's total batch count, and `is_awaited` is whether clients are blocked by
    /// the snapshot.
    fn note(&mut self, batches: u64, is_awaited: bool) {
        let before = std::mem::replace(&mut self.batches, batches);
        self.sees_others |= batches != before;
        self.slices = self.slices.saturating_add(1);
        self.rests = self.sees_others && !is_awaited && self.slices >= self.slices_per_rest;
        if self.rests {
            (self.slices, self.sees_others) = (0, false);
        }
    }

    /// Returns whether the output should be sent now.
    fn ends_turn(&self) -> bool {
        self.rests || self.slices.is_multiple_of(SLICES_PER_TURN)
    }

    /// Waits until the next slice.
    async fn pause(rests: bool) {
        match rests {
            true => tokio::time::sleep(REST).await,
            false => tokio::task::yield_now().await,
        }
    }
}

impl TakeSnapshot {
    /// Sends a part. Returns `false` if the receiver has stopped.
    fn send(&self, piece: SnapshotPiece) -> bool {
        let part = SnapshotPart { id: self.id, piece };
        self.to.do_send(part);
        self.to.connected()
    }
}

impl ShardActor {
    pub(super) fn begin_next(&mut self, ctx: &mut Context<Self>) {
        while self.snapshots.running.is_none()
            && !self.snapshots.waiting.is_empty()
            && !self.shard.with_share(|shard| shard.is_busy()).0
            && let Some(order) = self.snapshots.waiting.pop_front()
        {
            let (begun, _) = self.shard.with(|shard| {
                if !shard.holds_data() {
                    return SnapshotPiece::Refused;
                }
                let now = Moment::now();
                shard.begin(now);
                let offset = shard.begin_snapshot(order.purpose, now.ms);
                SnapshotPiece::Begun {
                    offset,
                    keys: shard.key_count(),
                    changes: shard.change_count(),
                }
            });
            let has_begun = matches!(begun, SnapshotPiece::Begun { .. });
            let is_heard = order.send(begun);
            if has_begun {
                let slices_per_rest = match order.purpose {
                    Purpose::Replica(..) => SLICES_FOR_REPLICA,
                    Purpose::File | Purpose::Base(_) => SLICES_PER_TURN,
                };
                self.snapshots.running = Some(Running {
                    order: Some(order),
                    under_way: 0,
                    charge: Charge::new(Account::Replication, 0),
                    is_walking: false,
                    found: Vec::new(),
                    walk_rate: WalkRate {
                        slices_per_rest,
                        ..WalkRate::default()
                    },
                });
                if !is_heard {
                    self.discard();
                }
                self.go_on(ctx);
            }
        }
    }

    /// Notifies a replica link when its slow socket is about to block writers.
    pub(super) fn urge_receiver(&self) {
        let running = self.snapshots.running.as_ref();
        let resting = running.filter(|running| running.under_way >= self.under_way_max());
        if let Some(order) = resting.and_then(|running| running.order.as_ref())
            && matches!(order.purpose, Purpose::Replica(..))
            && self.shard.with(|shard| shard.snapshot_delays_writers()).0
        {
            order.send(SnapshotPiece::Urgent);
        }
    }

    fn under_way_max(&self) -> usize {
        room_for_snapshot(UNDER_WAY_MAX, &self.node.params())
    }

    /// Schedules the next slice, unless too many bytes are in flight.
    fn go_on(&mut self, ctx: &mut Context<Self>) {
        let most = self.under_way_max();
        if let Some(running) = &mut self.snapshots.running {
            let buffered = running.under_way + running.found.capacity();
            running.charge.set(buffered);
        }
        if let Some(running) = &mut self.snapshots.running
            && running.under_way < most
            && !std::mem::replace(&mut running.is_walking, true)
        {
            let (me, rests) = (ctx.address(), running.walk_rate.rests);
            actix_rt::spawn(async move {
                WalkRate::pause(rests).await;
                me.do_send(Walk);
            });
        }
    }

    fn discard(&mut self) {
        if let Some(running) = &mut self.snapshots.running {
            // The link may have closed before the snapshot attached its reader.
            if let Some(Purpose::Replica(_, reader)) = running.order.take().map(|it| it.purpose) {
                self.node.journal.detach(reader);
            }
            running.under_way = 0;
            running.found = Vec::new();
            self.shard.with(|shard| shard.discard_snapshot());
        }
    }
}

impl Handler<TakeSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, order: TakeSnapshot, ctx: &mut Context<Self>) {
        self.snapshots.waiting.push_back(order);
        self.begin_next(ctx);
    }
}

impl Handler<SnapshotTaken> for ShardActor {
    type Result = ();

    fn handle(&mut self, SnapshotTaken { id, bytes }: SnapshotTaken, ctx: &mut Context<Self>) {
        if let Some(running) = &mut self.snapshots.running
            && running.order.as_ref().is_some_and(|order| order.id == id)
        {
            running.under_way = running.under_way.saturating_sub(bytes);
            self.go_on(ctx);
        }
    }
}

impl Handler<AbortSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, AbortSnapshot { id }: AbortSnapshot, ctx: &mut Context<Self>) {
        self.snapshots.waiting.retain(|order| order.id != id);
        let running = self.snapshots.running.as_ref();
        let order = running.and_then(|running| running.order.as_ref());
        if order.is_some_and(|order| order.id == id) {
            self.discard();
            self.go_on(ctx);
        }
    }
}

impl Handler<Walk> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Walk, ctx: &mut Context<Self>) {
        let most = self.under_way_max();
        let Some(running) = &mut self.snapshots.running else {
            return;
        };
        running.is_walking = false;
        let walk_rate = &mut running.walk_rate;
        let (slice, _) = self.shard.with(|shard| {
            shard.begin(Moment::now());
            let holds_eviction = shard.eviction_waits();
            let slice = shard.walk_snapshot(if holds_eviction {
                EVICTION_SLICE
            } else {
                WALK_SLICE
            });
            walk_rate.note(
                shard.batch_count(),
                holds_eviction || shard.snapshot_is_awaited(),
            );
            slice
        });
        let (bytes, is_last) = match slice {
            Some(Slice::Part(bytes)) => (bytes, false),
            Some(Slice::Last(bytes)) => (bytes, true),
            Some(Slice::Discarded) | None => (Vec::new(), true),
        };
        let mut is_heard = true;
        if let Some(order) = &running.order {
            running.found.extend_from_slice(&bytes);
            let is_full = running.under_way + running.found.len() >= most;
            if (is_last || is_full || running.walk_rate.ends_turn()) && !running.found.is_empty() {
                let found = std::mem::take(&mut running.found);
                running.under_way += found.len();
                is_heard = order.send(SnapshotPiece::Bytes(found));
            }
            if is_last {
                order.send(SnapshotPiece::Ended);
            }
        }
        if is_last {
            self.snapshots.running = None;
            return self.begin_next(ctx);
        }
        if !is_heard {
            self.discard();
        }
        self.go_on(ctx);
    }
}

impl Handler<CutLog> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: CutLog, _: &mut Context<Self>) {
        self.shard.with(|shard| shard.cut_log());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_walk_rests_while_others_are_served_and_nobody_waits_for_it() {
        let mut walk_rate = WalkRate {
            slices_per_rest: SLICES_PER_TURN,
            ..WalkRate::default()
        };
        let mut rests = |batches, is_awaited| {
            walk_rate.note(batches, is_awaited);
            walk_rate.rests
        };
        for _ in 0..10 {
            assert!(!rests(0, false), "nobody is there");
        }
        assert!(rests(7, false));
        for slice in 1..SLICES_PER_TURN {
            assert!(!rests(8, false), "a turn begins, {slice}");
        }
        assert!(rests(8, false), "others were there in this turn");
        for _ in 0..10 {
            assert!(!rests(8, false), "they have gone");
        }
        assert!(!rests(9, true), "one of them waits");
        assert!(rests(9, false));
    }
}
