//! Graceful shutdown: hands over the primary role, lets replicas catch up, saves a snapshot if needed, flushes the AOF
//! and stops the threads.
//!
//! ```text
//!   request ──▶ hand over ──▶ catch up ──▶ save ──▶ stop
//!                 └────────────┴── bounded by shutdown-timeout; skipped with NOW or FORCE
//! ```

use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, System, WrapFuture};
use almandine_catalog::params::ShutdownOptions;
use almandine_cluster::failover::Departed;
use almandine_engine::clients::pause::{FOR_EVER_MS, PauseScope, Purpose};
use almandine_engine::node::orders::{Ending, Shutdown};
use almandine_engine::process::moment::now_ms;
use tracing::{error, info, warn};

use super::NodeActor;
use super::messages::End;
use crate::actors::failure_detector::messages::{Depart, HasDeparted};
use crate::actors::persistence::messages::{Finish, SaveForEnd, SavedForEnd};
use crate::actors::replication::messages::{AnnounceShutdown, AskForAcknowledgements};
use crate::actors::shard::messages::{AnswerWaiter, Settle};

/// How long to wait for a running command. A slower one can be abandoned, because it has not been acknowledged.
const PATIENCE: Duration = Duration::from_secs(2);
/// The interval between checks of lagging replicas.
const CATCH_UP_POLL: Duration = Duration::from_millis(10);
/// Time for clients whose writes were paused by the handover to receive their redirect before they are disconnected.
const FAREWELL: Duration = Duration::from_millis(100);
/// How long a replica waits for its removal from the in-sync set.
const LEAVING: Duration = Duration::from_secs(1);
/// The options that skip the handover and the wait for replicas.
const AT_ONCE: ShutdownOptions = ShutdownOptions::NOW.union(ShutdownOptions::FORCE);

impl NodeActor {
    fn begin_end(&mut self, ending: Ending, ctx: &mut Context<Self>) {
        let is_first = self.endings.is_empty();
        self.endings.push(ending);
        if !is_first {
            return;
        }
        info!("User requested shutdown...");
        self.node.set_ending(true);
        self.tell_stage();
        let patience = Duration::from_secs(self.node.params().shutdown_timeout);
        self.end_number += 1;
        self.end_by = Some(Instant::now() + patience);
        // A node that is still loading has no unreplicated writes.
        let waits = !ending.how.intersects(AT_ONCE) && self.persistence.is_some();
        match (&self.config, &self.node.cluster) {
            _ if !waits || patience.is_zero() => self.save(ctx),
            (Some(config), Some(_)) => config.do_send(Depart::Begin {
                number: self.end_number,
                patience_ms: u64::try_from(patience.as_millis()).unwrap_or(u64::MAX),
                tell: ctx.address().recipient(),
            }),
            _ => self.catch_up(ctx),
        }
    }

    fn count_in_sync(&self) -> (usize, usize) {
        let (replication, offset) = (&self.node.replication, self.node.journal.offset());
        let in_sync = replication.count_acknowledged(offset, false);
        (in_sync, replication.replicas().len())
    }

    /// A replica keeps acknowledging writes until the primary has removed it from the in-sync set, so that none waits for it.
    fn leave_in_sync(&mut self, ctx: &mut Context<Self>) {
        if !self.is_removable_from_in_sync() {
            return self.catch_up(ctx);
        }
        if let Some(replication) = &self.replication {
            replication.do_send(AnnounceShutdown);
        }
        let began = Instant::now();
        self.catching_up = Some(ctx.run_interval(CATCH_UP_POLL, move |me, ctx| {
            if (!me.is_removable_from_in_sync() || began.elapsed() > LEAVING)
                && let Some(poll) = me.catching_up.take()
            {
                ctx.cancel_future(poll);
                me.catch_up(ctx);
            }
        }));
    }

    fn is_removable_from_in_sync(&self) -> bool {
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        let min_insync = self.node.params().min_insync as usize;
        view.is_some_and(|it| {
            it.in_sync.contains(&it.myself) && it.in_sync_count > Some(min_insync)
        })
    }

    /// Waits until the replicas have all acknowledged writes.
    fn catch_up(&mut self, ctx: &mut Context<Self>) {
        let (in_sync, count) = self.count_in_sync();
        if in_sync == count {
            return self.save(ctx);
        }
        info!("Waiting for replicas before shutting down.");
        let pause = &self.node.pause;
        pause.begin(Purpose::Ending, FOR_EVER_MS, PauseScope::Writers, now_ms());
        if let Some(replication) = &self.replication {
            replication.do_send(AskForAcknowledgements);
        }
        self.catching_up = Some(ctx.run_interval(CATCH_UP_POLL, Self::look_at_replicas));
    }

    fn look_at_replicas(&mut self, ctx: &mut Context<Self>) {
        let (in_sync, count) = self.count_in_sync();
        let is_late = self.end_by.is_none_or(|end_by| Instant::now() >= end_by);
        if in_sync < count && !is_late {
            return;
        }
        if let Some(poll) = self.catching_up.take() {
            ctx.cancel_future(poll);
        }
        for replica in self.node.replication.replicas() {
            if !replica.has(self.node.journal.offset(), false) {
                let (ip, port) = (&replica.ip, replica.port);
                let (offset, lag) = (replica.acknowledged(), replica.lag_s(now_ms()));
                let state = replica.state().name();
                warn!(ip, port, offset, lag, state, "Lagging replica");
            }
        }
        info!("{in_sync} of {count} replicas are in sync when shutting down.");
        self.save(ctx);
    }

    fn save(&mut self, ctx: &mut Context<Self>) {
        let first = self.endings.first().map(|ending| ending.how);
        let (how, params) = (
            first.unwrap_or(ShutdownOptions::empty()),
            self.node.params(),
        );
        // Do not overwrite the snapshot with an empty dataset during a full resync.
        let has_data = !self.node.replication.is_emptied();
        let by_default =
            has_data && !params.save.is_empty() && !how.contains(ShutdownOptions::NOSAVE);
        match &self.persistence {
            Some(persistence) if by_default || how.contains(ShutdownOptions::SAVE) => {
                // Later writes would be missing from the snapshot.
                let pause = &self.node.pause;
                pause.begin(Purpose::Ending, FOR_EVER_MS, PauseScope::Writers, now_ms());
                persistence.do_send(SaveForEnd(ctx.address().recipient()));
            }
            // This includes a node that is still loading, which must not overwrite its files.
            _ => self.stop(ctx),
        }
    }

    /// Cancels the shutdown and resumes service.
    fn go_on(&mut self, ctx: &mut Context<Self>) {
        self.node.set_ending(false);
        self.end_number += 1;
        if let (Some(config), Some(_)) = (&self.config, &self.node.cluster) {
            config.do_send(Depart::GiveUp);
        }
        if let Some(poll) = self.catching_up.take() {
            ctx.cancel_future(poll);
        }
        self.node.pause.end(Purpose::Ending);
        let Some(shard) = self.shards.first() else {
            return;
        };
        for client in self.endings.drain(..).filter_map(|ending| ending.client) {
            shard.do_send(AnswerWaiter {
                client,
                answer: b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n",
            });
        }
        self.tell_stage();
    }

    /// Stops accepting clients and running commands, flushes the journal to disk, and stops the threads.
    fn stop(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_stopping, true) {
            return;
        }
        self.listener = None;
        let pause = &self.node.pause;
        pause.begin(Purpose::Ending, FOR_EVER_MS, PauseScope::All, now_ms());
        let shard = self.shards.first().cloned();
        let persistence = self.persistence.clone();
        let written = async move {
            // An actor that has already stopped has nothing left to write.
            if let Some(shard) = shard {
                let _ = shard.send(Settle).timeout(PATIENCE).await;
            }
            if let Some(persistence) = persistence {
                let _ = persistence.send(Finish).await;
            }
        };
        ctx.spawn(written.into_actor(self).map(|(), me, _| {
            me.replication = None;
            me.shards.clear();
            me.persistence = None;
            for arbiter in me.arbiters.drain(..).rev() {
                arbiter.stop();
            }
            info!("Almandine is now ready to exit, bye bye...");
            System::current().stop_with_code(0);
        }));
    }
}

impl Handler<End> for NodeActor {
    type Result = ();

    fn handle(&mut self, End(order): End, ctx: &mut Context<Self>) {
        match order {
            _ if self.is_stopping => {}
            Shutdown::Begin(ending) => self.begin_end(ending, ctx),
            Shutdown::Abort if self.endings.is_empty() => {}
            Shutdown::Abort => {
                warn!("Shutdown manually aborted");
                self.go_on(ctx);
            }
        }
    }
}

impl Handler<HasDeparted> for NodeActor {
    type Result = ();

    fn handle(&mut self, answer: HasDeparted, ctx: &mut Context<Self>) {
        let HasDeparted { number, departed } = answer;
        if number != self.end_number || self.is_stopping {
            return;
        }
        match departed {
            Departed::Idle => self.leave_in_sync(ctx),
            Departed::Replaced(primary) => {
                info!(primary = %self.node.label(primary), "Another node leads the shard");
                ctx.run_later(FAREWELL, move |me, ctx| {
                    if number == me.end_number {
                        me.leave_in_sync(ctx);
                    }
                });
            }
            Departed::Unreplaced(reason) => {
                warn!(reason, "The shard is left without a primary");
                self.catch_up(ctx);
            }
        }
    }
}

impl Handler<SavedForEnd> for NodeActor {
    type Result = ();

    fn handle(&mut self, SavedForEnd(is_saved): SavedForEnd, ctx: &mut Context<Self>) {
        if self.endings.is_empty() {
            return;
        }
        let endings = self.endings.iter();
        let is_forced = endings.fold(ShutdownOptions::empty(), |all, ending| {
            all.union(ending.how)
        });
        if is_saved {
            self.stop(ctx);
        } else if is_forced.contains(ShutdownOptions::FORCE) {
            warn!("Error trying to save the DB, exit anyway.");
            self.stop(ctx);
        } else {
            error!("Error trying to save the DB, can't exit.");
            self.go_on(ctx);
        }
    }
}
