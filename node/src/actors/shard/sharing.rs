//! Distributes slots from the first shard to the secondary shards, and reclaims them.
//!
//! ```text
//!   distribute   first ── AssignSlots ──▶ each secondary; then the new routing is published
//!   reclaim      the routing is withdrawn; first ── ReturnSlots ──▶ each secondary ── keys ──▶ first, which blocks meanwhile
//! ```
//!
//! Secondary shards never block, so the first shard waits only for work that they have already received. Their writes
//! are in the journal by the time their keys return, so the first shard then sees a consistent state.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use actix::{Addr, AsyncContext, Context, Handler};
use almandine_engine::process::moment::Moment;
use tracing::error;

use super::handle::{AbortOnPanic, LocalShard};
use super::messages::{AssignSlots, ReturnSlots};
use super::{ShardActor, TICK};

/// How long the slots stay on the first shard after a reclaim, so that frequent cross-slot commands do not pay for it
/// each time.
const REST: Duration = Duration::from_millis(100);
/// Ticks between a secondary shard's statistics reports.
const TICKS_PER_TALLY: u32 = 10;

impl LocalShard {
    /// Registers the secondary shards, in index order, with the first shard.
    pub fn lead(&self, others: Vec<Addr<ShardActor>>) {
        *self.0.others.borrow_mut() = others;
    }

    /// Reclaims all slots. Returns `false` if they are not distributed or this is not the first shard.
    pub(super) fn gather(&self) -> bool {
        if !self.0.shard.borrow().is_spread() {
            return false;
        }
        let guard = AbortOnPanic;
        self.0.node.spread.end();
        let others = self.0.others.borrow();
        let (to, given) = mpsc::channel();
        for other in others.iter() {
            other.do_send(ReturnSlots { to: to.clone() });
        }
        // Drop this sender, so that the channel closes even if a shard has stopped.
        drop(to);
        let given: Vec<_> = given.iter().flatten().collect();
        if given.len() < others.len() {
            error!("a shard is gone, and its keys with it: the node stops");
            std::process::exit(1);
        }
        let mut shard = self.0.shard.borrow_mut();
        given
            .into_iter()
            .for_each(|portion| shard.take_back(portion));
        shard.keep_all();
        shard.absorb_tallies();
        self.0.gathered.set(Instant::now());
        std::mem::forget(guard);
        true
    }

    /// Distributes the slots, unless an operation needs all of them on one shard.
    fn spread(&self) {
        let others = self.0.others.borrow();
        if others.is_empty() || self.0.gathered.get().elapsed() < REST {
            return;
        }
        let mut shard = self.0.shard.borrow_mut();
        let Some(stretches) = shard.divide() else {
            return;
        };
        let guard = AbortOnPanic;
        for (other, number) in others.iter().zip(1..) {
            let slots = stretches.of(number);
            if let Some(portion) = shard.give(slots.clone()) {
                other.do_send(AssignSlots { slots, portion });
            }
        }
        shard.keep(stretches.of(0));
        // Publish the routing last, so that requests reach each shard after its `AssignSlots`.
        self.0.node.spread.begin(stretches);
        std::mem::forget(guard);
    }
}

impl ShardActor {
    /// Runs the first shard's periodic maintenance on its current slots.
    pub(super) fn keep_house(&self) {
        let (is_empty, _) = self.shard.with_share(|shard| {
            if shard.is_serving() {
                shard.begin(Moment::now());
                shard.tick();
            }
            shard.is_spread() && shard.key_count() == 0
        });
        self.shard.go_on_expiring();
        match is_empty || self.node.spread.is_to_end() {
            true => drop(self.shard.gather()),
            false => self.shard.spread(),
        }
    }

    /// Starts the periodic maintenance of a secondary shard.
    pub(super) fn keep_house_beside(ctx: &mut Context<Self>) {
        let mut ticks = 0;
        ctx.run_interval(TICK, move |me, _| {
            ticks += 1;
            me.note_tick();
            let (has_keys, _) = me.shard.with_share(|shard| {
                shard.begin(Moment::now());
                shard.tick_beside()
            });
            me.shard.go_on_expiring();
            if !has_keys {
                me.node.spread.ask_to_end();
            }
            if ticks % TICKS_PER_TALLY == 0 {
                me.tell_tally();
            }
        });
    }

    fn tell_tally(&self) {
        let (tally, _) = self.shard.with_share(|shard| shard.take_tally());
        if let Some(tally) = tally {
            self.node.spread.add_tally(tally);
        }
    }
}

impl Handler<AssignSlots> for ShardActor {
    type Result = ();

    fn handle(&mut self, AssignSlots { slots, portion }: AssignSlots, _: &mut Context<Self>) {
        self.shard
            .with_share(|shard| shard.take_stretch(portion, slots));
    }
}

impl Handler<ReturnSlots> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReturnSlots { to }: ReturnSlots, _: &mut Context<Self>) {
        let (portion, _) = self.shard.with_share(|shard| shard.give_back());
        self.tell_tally();
        // This send can only fail during shutdown.
        let _ = to.send(portion);
    }
}
