//! Queues and paces the command thread's snapshots.
//!
//! ```text
//!   TakeSnapshot ──▶ waiting ──▶ running: Started, Bytes, Bytes, ... Ended ──▶ receiver
//!                                   ▲                                           │
//!                                   └────────────── SnapshotAck ────────────────┘
//! ```
//!
//! The keyspace is walked in slices, one per event loop iteration. The walk pauses while too many bytes are
//! unacknowledged. A link is then notified of any work that waits, so that it can spill to disk or give up.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use actix::{AsyncContext, Context, Handler};
use almandine_engine::execution::Core;
use almandine_engine::execution::memory::eviction::snapshot_buffer_limit;
use almandine_engine::execution::snapshot::{Purpose, Slice};
use almandine_engine::process::scheduler::{Priority, Work};
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::moment::Moment;
use almandine_storage::keyspace::tier::Unreadable;

use super::ShardActor;
use super::messages::{
    AbortSnapshot, ContinueSnapshot, RotateAof, SnapshotAck, SnapshotPart, SnapshotPiece,
    TakeSnapshot, Urgency,
};
use crate::actors::task;

/// Slices after which the output is sent and, if clients were active, the walk sleeps.
const SLICES_PER_TURN: u32 = 5;
/// The length of a sleep; timer resolution makes it about 1 ms. A continuous walk would take an entire core from other
/// threads, including the kernel's network threads, and delay one request in ten by more than 1 ms.
const SLEEP: Duration = Duration::from_micros(300);
/// Unacknowledged bytes at which the walk pauses.
const IN_FLIGHT_MAX: usize = 8 << 20;
/// The value of [`Running::blocking_ticks`] at which the urgency is critical.
const BLOCKING_TICKS_MAX: u32 = 100;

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
    request: Option<TakeSnapshot>,
    /// Bytes sent but not acknowledged. Must exclude `unsent`, or the walk would wait for an acknowledgement that never
    /// arrives.
    in_flight: usize,
    /// Exempts `in_flight` and `unsent` from `maxmemory`.
    charge: MemoryCharge,
    /// Whether a [`ContinueSnapshot`] is scheduled.
    is_walking: bool,
    /// The output of the slices since the last send.
    unsent: Vec<u8>,
    walk_rate: WalkRate,
    /// Rises with each tick on which the receiver blocks other work, and falls with each other tick. A reset would let
    /// a receiver that takes a few bytes now and then block for ever.
    blocking_ticks: u32,
}

/// Paces the walk: at full speed on an idle command thread, and with sleeps under load.
#[derive(Debug, Default)]
struct WalkRate {
    /// The command thread's batch count after the last slice.
    batches: u64,
    /// Slices since the last sleep.
    slices: u32,
    /// Whether any client batch has run since the last sleep.
    saw_clients: bool,
    /// Whether a full resync or a migration waits for the walk, so that it never sleeps.
    is_urgent: bool,
    should_sleep: bool,
}

impl WalkRate {
    /// Records a slice. `batches` is the command thread's total batch count, and `is_awaited` is whether clients are
    /// blocked by the snapshot.
    fn record(&mut self, batches: u64, is_awaited: bool) {
        let before = std::mem::replace(&mut self.batches, batches);
        self.saw_clients |= batches != before;
        self.slices = self.slices.saturating_add(1);
        self.should_sleep =
            self.saw_clients && !is_awaited && !self.is_urgent && self.slices >= SLICES_PER_TURN;
        if self.should_sleep {
            (self.slices, self.saw_clients) = (0, false);
        }
    }

    /// Returns whether the output should be sent now.
    fn ends_turn(&self) -> bool {
        self.should_sleep || self.slices.is_multiple_of(SLICES_PER_TURN)
    }

    /// Waits until the next slice.
    async fn pause(should_sleep: bool) {
        match should_sleep {
            true => tokio::time::sleep(SLEEP).await,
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
    pub(super) fn start_next_snapshot(&mut self, ctx: &mut Context<Self>) {
        while self.snapshots.running.is_none()
            && !self.snapshots.waiting.is_empty()
            && !self
                .engine
                .with(|engine| engine.core.has_suspended_script())
                .0
            && let Some(request) = self.take_next_request()
        {
            let (first_piece, _) = self.engine.with(|engine| {
                if !engine.core.has_valid_dataset() {
                    return SnapshotPiece::Refused;
                }
                let now = Moment::now();
                engine.start_batch(now);
                let offset = engine.start_snapshot(request.purpose, now.ms);
                SnapshotPiece::Started {
                    offset,
                    keys: engine.core.keyspace.key_count(),
                    change_count: engine.core.keyspace.change_count(),
                }
            });
            let has_started = matches!(first_piece, SnapshotPiece::Started { .. });
            let is_connected = request.send(first_piece);
            if has_started {
                let is_urgent = matches!(request.purpose, Purpose::Replica(..))
                    || self
                        .node
                        .persistence
                        .lock()
                        .lacks_required_snapshot(&self.node.params());
                self.snapshots.running = Some(Running {
                    request: Some(request),
                    in_flight: 0,
                    charge: MemoryCharge::new(Account::Replication, 0),
                    is_walking: false,
                    unsent: Vec::new(),
                    blocking_ticks: 0,
                    walk_rate: WalkRate {
                        is_urgent,
                        ..WalkRate::default()
                    },
                });
                if !is_connected {
                    self.discard();
                }
                self.schedule_slice(ctx);
            }
        }
    }

    /// Removes the oldest request from the queue, but lets the node's own snapshots go before downloads.
    fn take_next_request(&mut self) -> Option<TakeSnapshot> {
        let mut waiting = self.snapshots.waiting.iter();
        let next = waiting.position(|request| !self.is_download(request));
        self.snapshots.waiting.remove(next.unwrap_or(0))
    }

    fn is_download(&self, request: &TakeSnapshot) -> bool {
        matches!(request.purpose, Purpose::Replica(_, link, _) if self.node.replication.is_download(link))
    }

    fn may_postpone(&self, request: &TakeSnapshot) -> bool {
        match request.purpose {
            Purpose::File | Purpose::Base(_) => self.node.persistence.lock().may_postpone,
            Purpose::Replica(..) => self.is_download(request),
            Purpose::Quarantine => false,
        }
    }

    /// Returns how urgent the running snapshot is, if it waits for a link's socket.
    fn urgency(&self) -> Option<Urgency> {
        let running = self.snapshots.running.as_ref()?;
        let is_for_link = matches!(running.request.as_ref()?.purpose, Purpose::Replica(..));
        if !is_for_link || running.in_flight < self.in_flight_max() {
            return None;
        }
        let waiting = &self.snapshots.waiting;
        // A dataset that is being loaded needs the memory of the previous one, which the snapshot retains.
        let is_needed = self.node.lacks_dataset()
            || waiting.iter().any(|request| !self.may_postpone(request))
            || self
                .engine
                .with(|engine| engine.snapshot_blocks_writers())
                .0;
        if is_needed && running.blocking_ticks == BLOCKING_TICKS_MAX {
            Some(Urgency::Critical)
        } else if is_needed {
            Some(Urgency::Needed)
        } else {
            let is_overdue = self.engine.with(|engine| engine.snapshot_is_overdue()).0;
            (is_overdue || !waiting.is_empty()).then_some(Urgency::Wanted)
        }
    }

    /// Notifies a link whose slow socket delays other work. Called on every tick.
    pub(super) fn signal_backpressure(&mut self) {
        let urgency = self.urgency();
        let Some(running) = &mut self.snapshots.running else {
            return;
        };
        running.blocking_ticks = match urgency {
            Some(Urgency::Needed | Urgency::Critical) => {
                BLOCKING_TICKS_MAX.min(running.blocking_ticks + 1)
            }
            Some(Urgency::Wanted) | None => running.blocking_ticks.saturating_sub(1),
        };
        if let Some((request, urgency)) = running.request.as_ref().zip(urgency) {
            request.send(SnapshotPiece::Urgent(urgency));
        }
    }

    fn in_flight_max(&self) -> usize {
        snapshot_buffer_limit(IN_FLIGHT_MAX, &self.node.params())
    }

    /// Schedules the next slice, unless too many bytes are in flight.
    fn schedule_slice(&mut self, ctx: &mut Context<Self>) {
        let limit = self.in_flight_max();
        if let Some(running) = &mut self.snapshots.running {
            let buffered = running.in_flight + running.unsent.capacity();
            running.charge.set(buffered);
        }
        if let Some(running) = &mut self.snapshots.running
            && running.in_flight < limit
            && !std::mem::replace(&mut running.is_walking, true)
        {
            let (me, should_sleep) = (ctx.address(), running.walk_rate.should_sleep);
            task::spawn(async move {
                WalkRate::pause(should_sleep).await;
                me.do_send(ContinueSnapshot);
            });
        }
    }

    fn discard(&mut self) {
        if let Some(running) = &mut self.snapshots.running {
            // Starting the snapshot registered the replica as a reader of the replication backlog. If its link had
            // closed by then, nothing else would unregister it.
            if let Some(Purpose::Replica(_, reader, _)) =
                running.request.take().map(|it| it.purpose)
            {
                self.node.journal.detach(reader);
            }
            running.in_flight = 0;
            running.unsent = Vec::new();
            self.engine.with(|engine| engine.core.discard_snapshot());
        }
    }
}

/// Returns why the running snapshot has failed. A quarantine saves what it can, or a damaged node could never resync.
fn failure(core: &mut Core, request: Option<&TakeSnapshot>) -> Option<Unreadable> {
    let error = core.snapshot_failure()?;
    if request.is_none_or(|it| it.purpose != Purpose::Quarantine)
        || !core.omit_unreadable_from_snapshot()
    {
        return Some(error);
    }
    tracing::warn!(%error, "The quarantined snapshot omits unreadable values");
    None
}

impl Handler<TakeSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, request: TakeSnapshot, ctx: &mut Context<Self>) {
        self.snapshots.waiting.push_back(request);
        self.start_next_snapshot(ctx);
    }
}

impl Handler<SnapshotAck> for ShardActor {
    type Result = ();

    fn handle(&mut self, SnapshotAck { id, bytes }: SnapshotAck, ctx: &mut Context<Self>) {
        if let Some(running) = &mut self.snapshots.running
            && running
                .request
                .as_ref()
                .is_some_and(|request| request.id == id)
        {
            running.in_flight = running.in_flight.saturating_sub(bytes);
            self.schedule_slice(ctx);
        }
    }
}

impl Handler<AbortSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, AbortSnapshot { id }: AbortSnapshot, ctx: &mut Context<Self>) {
        self.snapshots.waiting.retain(|request| request.id != id);
        let running = self.snapshots.running.as_ref();
        let request = running.and_then(|running| running.request.as_ref());
        if request.is_some_and(|request| request.id == id) {
            self.discard();
            self.schedule_slice(ctx);
        }
    }
}

impl Handler<ContinueSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: ContinueSnapshot, ctx: &mut Context<Self>) {
        let limit = self.in_flight_max();
        let Some(running) = &mut self.snapshots.running else {
            return;
        };
        running.is_walking = false;
        let walk_rate = &mut running.walk_rate;
        let ((is_last, failure), _) = self.engine.in_batch(|engine| {
            let holds_eviction = engine.eviction.eviction_waits();
            // Cold values cost more each, and can be many times the size of memory.
            let is_pressing =
                walk_rate.is_urgent || holds_eviction || engine.core.has_cold_values();
            let slice = engine.core.start_slice(
                Work::Snapshot,
                if is_pressing {
                    Priority::Normal
                } else {
                    Priority::Low
                },
            );
            let is_last = loop {
                match engine.walk_snapshot(slice.deadline.saturating_duration_since(Instant::now()))
                {
                    Some(Slice::Part(bytes)) => running.unsent.extend_from_slice(&bytes),
                    Some(Slice::Last(bytes)) => {
                        running.unsent.extend_from_slice(&bytes);
                        break true;
                    }
                    Some(Slice::Discarded) | None => break true,
                }
                if Instant::now() >= slice.deadline
                    || engine.core.snapshot_awaits_disk()
                    || running.in_flight + running.unsent.len() >= limit
                {
                    break false;
                }
            };
            walk_rate.record(
                engine.core.batch_count(),
                holds_eviction || engine.core.keyspace.snapshot_is_awaited(),
            );
            walk_rate.should_sleep |= engine.core.snapshot_awaits_disk();
            let pauses = is_last
                || walk_rate.should_sleep
                || running.in_flight + running.unsent.len() >= limit;
            engine.core.end_slice(&slice, !pauses);
            (is_last, failure(&mut engine.core, running.request.as_ref()))
        });
        let mut is_connected = true;
        if let Some(request) = &running.request {
            let is_full = running.in_flight + running.unsent.len() >= limit;
            if (is_last || is_full || running.walk_rate.ends_turn()) && !running.unsent.is_empty() {
                let unsent = std::mem::take(&mut running.unsent);
                running.in_flight += unsent.len();
                is_connected = request.send(SnapshotPiece::Bytes(unsent));
            }
            if let Some(failure) = &failure {
                request.send(SnapshotPiece::Failed(failure.clone()));
            } else if is_last {
                request.send(SnapshotPiece::Ended);
            }
        }
        if is_last {
            self.snapshots.running = None;
            return self.start_next_snapshot(ctx);
        }
        if !is_connected || failure.is_some() {
            self.discard();
        }
        self.schedule_slice(ctx);
    }
}

impl Handler<RotateAof> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: RotateAof, _: &mut Context<Self>) {
        self.engine.with(|engine| engine.rotate_aof());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleeps_under_load_unless_clients_wait() {
        let mut walk_rate = WalkRate::default();
        let mut pauses = |batches, is_awaited| {
            walk_rate.record(batches, is_awaited);
            walk_rate.should_sleep
        };
        for _ in 0..10 {
            assert!(!pauses(0, false), "no client is active");
        }
        assert!(pauses(7, false));
        for slice in 1..SLICES_PER_TURN {
            assert!(!pauses(8, false), "no sleep within a turn, slice {slice}");
        }
        assert!(pauses(8, false), "clients were active in this turn");
        for _ in 0..10 {
            assert!(!pauses(8, false), "the clients are idle again");
        }
        assert!(!pauses(9, true), "a client is waiting for the snapshot");
        assert!(pauses(9, false));
    }
}
