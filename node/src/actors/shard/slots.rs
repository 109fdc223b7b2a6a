//! Distributes slots from the first command thread to the other (secondary) ones, and reclaims them.
//!
//! ```text
//!   distribute   first ── AssignSlots ──▶ each secondary; then the new routing is published
//!   reclaim      the routing is withdrawn; first ── ReturnSlots ──▶ each secondary ── keys ──▶ first, which blocks meanwhile
//! ```
//!
//! Secondary threads never block, so the first command thread waits only for work that they have already received.
//! Their writes are in the journal by the time their keys return, so the first command thread then sees a consistent
//! state.
//!
//! A `ShardActor` owns the keyspace of one command thread. The journal is the stream of writes that feeds the AOF and
//! the replicas.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use actix::{Addr, AsyncContext, Context, Handler};
use almandine_engine::process::moment::Moment;
use tracing::error;

use super::handle::{AbortOnPanic, LocalShard};
use super::messages::{AssignSlots, ReturnSlots};
use super::{ShardActor, TICK};

/// How long the slots stay on the first command thread after a reclaim, so that frequent cross-slot commands do not pay
/// for it each time.
const REDISTRIBUTE_DELAY: Duration = Duration::from_millis(100);
/// Ticks between a secondary thread's statistics reports.
const STATS_TICKS: u32 = 10;

impl LocalShard {
    /// Registers the secondary threads, in index order, with the first command thread.
    pub fn set_secondaries(&self, secondaries: Vec<Addr<ShardActor>>) {
        *self.0.secondaries.borrow_mut() = secondaries;
    }

    /// Reclaims all slots. Returns `false` if they are not distributed or this is not the first command thread.
    pub(super) fn reclaim_slots(&self) -> bool {
        if !self.0.shard.borrow().is_distributed() {
            return false;
        }
        let guard = AbortOnPanic;
        self.0.node.slot_distribution.consolidate();
        let secondaries = self.0.secondaries.borrow();
        let (to, returned) = mpsc::channel();
        for secondary in secondaries.iter() {
            secondary.do_send(ReturnSlots { to: to.clone() });
        }
        // Drop this sender, so that the channel closes even if a command thread has stopped.
        drop(to);
        let returned: Vec<_> = returned.iter().flatten().collect();
        if returned.len() < secondaries.len() {
            error!("A shard has stopped and its keys are lost; exiting");
            std::process::exit(1);
        }
        let mut shard = self.0.shard.borrow_mut();
        returned
            .into_iter()
            .for_each(|keys| shard.reclaim_slots(keys));
        shard.finish_reclaim();
        shard.merge_secondary_stats();
        self.0.reclaimed_at.set(Instant::now());
        std::mem::forget(guard);
        true
    }

    /// Distributes the slots, unless an operation needs all of them on one command thread.
    fn distribute_slots(&self) {
        let secondaries = self.0.secondaries.borrow();
        if secondaries.is_empty() || self.0.reclaimed_at.get().elapsed() < REDISTRIBUTE_DELAY {
            return;
        }
        let mut shard = self.0.shard.borrow_mut();
        let Some(ranges) = shard.plan_distribution() else {
            return;
        };
        let guard = AbortOnPanic;
        for (secondary, index) in secondaries.iter().zip(1..) {
            let slots = ranges.range_of(index);
            if let Some(keys) = shard.export_slots(slots.clone()) {
                secondary.do_send(AssignSlots { slots, keys });
            }
        }
        shard.restrict_to_slots(ranges.range_of(0));
        // Publish the routing last, so that requests reach each command thread after its `AssignSlots`.
        self.0.node.slot_distribution.distribute(ranges);
        std::mem::forget(guard);
    }
}

impl ShardActor {
    /// Runs the first command thread's periodic maintenance on its current slots.
    pub(super) fn maintain(&self) {
        let (is_empty, _) = self.shard.with_owned_slots(|shard| {
            if shard.is_serving() {
                shard.start_batch(Moment::now());
                shard.tick();
            }
            shard.is_distributed() && shard.key_count() == 0
        });
        self.shard.continue_expiry();
        match is_empty || self.node.slot_distribution.needs_rebalance() {
            true => drop(self.shard.reclaim_slots()),
            false => self.shard.distribute_slots(),
        }
    }

    /// Starts the periodic maintenance of a secondary thread.
    pub(super) fn start_secondary_ticks(ctx: &mut Context<Self>) {
        let mut ticks = 0;
        ctx.run_interval(TICK, move |me, _| {
            ticks += 1;
            me.record_tick();
            let (has_keys, _) = me.shard.with_owned_slots(|shard| {
                shard.start_batch(Moment::now());
                shard.tick_secondary()
            });
            me.shard.continue_expiry();
            if !has_keys {
                me.node.slot_distribution.request_rebalance();
            }
            if ticks % STATS_TICKS == 0 {
                me.publish_stats();
            }
        });
    }

    fn publish_stats(&self) {
        let (stats, _) = self
            .shard
            .with_owned_slots(|shard| shard.take_stats_delta());
        if let Some(stats) = stats {
            self.node.slot_distribution.push_stats(stats);
        }
    }
}

impl Handler<AssignSlots> for ShardActor {
    type Result = ();

    fn handle(&mut self, AssignSlots { slots, keys }: AssignSlots, _: &mut Context<Self>) {
        self.shard
            .with_owned_slots(|shard| shard.import_slots(keys, slots));
    }
}

impl Handler<ReturnSlots> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReturnSlots { to }: ReturnSlots, _: &mut Context<Self>) {
        let (keys, _) = self.shard.with_owned_slots(|shard| shard.release_slots());
        self.publish_stats();
        // This send can only fail during shutdown.
        let _ = to.send(keys);
    }
}
