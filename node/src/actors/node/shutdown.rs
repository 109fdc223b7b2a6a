//! Graceful shutdown: hands over the primary role, pauses writes, saves a snapshot if needed, lets replicas catch up,
//! flushes the AOF, records and announces the clean stop, and stops the threads.
//!
//! ```text
//!   request ──▶ hand over ──▶ save ──▶ catch up ──▶ stop ──▶ announce ──▶ exit
//!                 └─────────────────────┴── bounded by shutdown-timeout; skipped with NOW or FORCE
//! ```
//!
//! A supervisor kills a process that takes too long, by default after about as long as `shutdown-timeout`. The snapshot
//! therefore comes before the wait for replicas.

use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, System, WrapFuture};
use almandine_catalog::params::ShutdownOptions;
use almandine_cluster::failover::ShutdownOutcome;
use almandine_cluster::topology::AckMode;
use almandine_engine::clients::pause::{FOREVER_MS, PauseScope, Purpose};
use almandine_engine::node::effects::{Shutdown, ShutdownParams};
use almandine_resources::moment::steady_ms;
use tracing::{error, info, warn};

use super::NodeActor;
use super::messages::ShutdownRequest;
use crate::actors::config::clean_stop::{CleanStop, FinalFile};
use crate::actors::config::saved_limit::SavedLimit;
use crate::actors::endpoint;
use crate::actors::failure_detector::messages::{PrepareShutdown, ShutdownReady};
use crate::actors::persistence::messages::{FinalSave, FinalSaveDone, Finish};
use crate::actors::replication::messages::{AnnounceShutdown, RequestAcks};
use crate::actors::shard::graph_cache::StoreGraphs;
use crate::actors::shard::messages::{Drain, UnblockClient};

/// How long to wait for a running command. A slower one can be abandoned, because it has not been acknowledged.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the files of HNSW graphs. They are a cache, and the previous ones stay usable.
const GRAPHS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of lagging replicas.
const CATCH_UP_POLL: Duration = Duration::from_millis(10);
/// Time for clients whose writes were paused by the switchover to receive their redirect before they are disconnected.
const REDIRECT_GRACE: Duration = Duration::from_millis(100);
/// How long a replica waits for its removal from the in-sync set.
const LEAVE_IN_SYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the failure detector to announce the stop. It needs at most half of this.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The options that skip the switchover and the wait for replicas.
const IMMEDIATE: ShutdownOptions = ShutdownOptions::NOW.union(ShutdownOptions::FORCE);

/// The state of the snapshot that a shutdown saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FinalSnapshot {
    None,
    /// Writes were paused at this offset, and the snapshot has been requested.
    Running {
        offset: u64,
    },
    /// The snapshot of a cancelled shutdown is still running, and lacks the writes since then.
    Abandoned {
        is_needed_again: bool,
    },
    Saved {
        offset: u64,
    },
}

impl NodeActor {
    fn start_shutdown(&mut self, request: ShutdownParams, ctx: &mut Context<Self>) {
        let is_first = self.shutdown_requests.is_empty();
        self.shutdown_requests.push(request);
        if !is_first {
            return;
        }
        info!("User requested shutdown...");
        self.node.set_shutting_down(true);
        self.report_stage();
        let timeout = self.wait_limit();
        self.shutdown_attempt += 1;
        // A node that is still loading has no unreplicated writes.
        let waits = !request.options.intersects(IMMEDIATE)
            && self.persistence.is_some()
            && !timeout.is_zero();
        self.shutdown_deadline = waits.then(|| Instant::now() + timeout);
        match (&self.config, &self.node.cluster) {
            (Some(config), Some(_)) if waits => config.do_send(PrepareShutdown::Start {
                attempt: self.shutdown_attempt,
                timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
                reply_to: ctx.address().recipient(),
            }),
            _ => self.pause_and_save(ctx),
        }
    }

    /// Returns how long the switchover and the wait for replicas may take together.
    fn wait_limit(&self) -> Duration {
        let timeout = Duration::from_secs(self.node.params().shutdown_timeout);
        let Some(view) = self.node.cluster.as_ref().map(|it| it.cluster_view()) else {
            return timeout;
        };
        // A member needs time to save and to announce its stop. If it is killed before that, an async shard promotes a
        // lagging replica instead of waiting for these files.
        let is_async = view
            .own_shard()
            .is_some_and(|it| it.ack_mode == AckMode::Async);
        let has_aof = self.node.persistence.aof().is_some();
        match self.depends_on_final_snapshot() || (is_async && has_aof) {
            true => timeout / 2,
            false => timeout,
        }
    }

    fn wants_final_snapshot(&self) -> bool {
        let first = self.shutdown_requests.first();
        let options = first.map_or(ShutdownOptions::empty(), |request| request.options);
        // Do not overwrite the snapshot with an empty dataset during a full resync.
        let by_default = !self.node.replication.is_flushed_for_resync()
            && !self.node.params().save.is_empty()
            && !options.contains(ShutdownOptions::NOSAVE);
        by_default || options.contains(ShutdownOptions::SAVE)
    }

    /// Whether a kill before the final snapshot would lose writes.
    fn depends_on_final_snapshot(&self) -> bool {
        let aof = self.node.persistence.aof();
        self.wants_final_snapshot() && aof.is_none_or(|aof| aof.is_disk_full)
    }

    /// Whether a replica lacks writes, and this shutdown waits for that.
    fn awaits_replicas(&self) -> bool {
        let (in_sync, count) = self.count_caught_up_replicas();
        self.shutdown_deadline.is_some() && in_sync < count
    }

    /// Returns the number of replicas that have acknowledged every write, fsynced or not, and the number of all
    /// replicas.
    fn count_caught_up_replicas(&self) -> (usize, usize) {
        let (replication, offset) = (&self.node.replication, self.node.journal.offset());
        let in_sync = replication.count_acknowledged(offset, false);
        (in_sync, replication.replicas().len())
    }

    /// Waits for the primary to remove this replica from the in-sync set, the replicas that must acknowledge each
    /// write. The replica keeps acknowledging until then, so that no write stalls.
    fn leave_in_sync(&mut self, ctx: &mut Context<Self>) {
        if !self.is_removable_from_in_sync() {
            return self.pause_and_save(ctx);
        }
        if let Some(replication) = &self.replication {
            replication.do_send(AnnounceShutdown);
        }
        let started = Instant::now();
        self.shutdown_timer = Some(ctx.run_interval(CATCH_UP_POLL, move |me, ctx| {
            if (!me.is_removable_from_in_sync() || started.elapsed() > LEAVE_IN_SYNC_TIMEOUT)
                && let Some(poll) = me.shutdown_timer.take()
            {
                ctx.cancel_future(poll);
                me.pause_and_save(ctx);
            }
        }));
    }

    fn is_removable_from_in_sync(&self) -> bool {
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        // The last replica stays promotable while no write waits for it, if it can trust its files afterwards.
        let params = self.node.params();
        let kept = match params.durability() {
            almandine_catalog::params::AofDurability::Synced => 2,
            _ => 1,
        };
        view.is_some_and(|it| {
            it.in_sync.contains(&it.myself)
                && it.in_sync_count > Some(it.min_insync(&params).max(kept))
        })
    }

    /// Pauses writes until the exit, so that the snapshot and the replicas get every acknowledged write.
    fn pause_and_save(&mut self, ctx: &mut Context<Self>) {
        let (pause, scope) = (&self.node.pause, PauseScope::Writers);
        pause.start(Purpose::Shutdown, FOREVER_MS, scope, steady_ms());
        let Some(replication) = self.replication.as_ref().filter(|_| self.awaits_replicas()) else {
            return self.save(ctx);
        };
        // The request is part of the stream. After the snapshot, it would put the replicas ahead of that file.
        let requested = replication.send(RequestAcks).timeout(COMMAND_TIMEOUT);
        let attempt = self.shutdown_attempt;
        ctx.spawn(requested.into_actor(self).map(move |_, me, ctx| {
            if attempt == me.shutdown_attempt {
                me.save(ctx);
            }
        }));
    }

    fn save(&mut self, ctx: &mut Context<Self>) {
        match (&self.persistence, self.final_snapshot) {
            (Some(_), FinalSnapshot::Abandoned { .. }) if self.wants_final_snapshot() => {
                self.final_snapshot = FinalSnapshot::Abandoned {
                    is_needed_again: true,
                };
            }
            (Some(persistence), _) if self.wants_final_snapshot() => {
                let offset = self.node.journal.offset();
                self.final_snapshot = FinalSnapshot::Running { offset };
                persistence.do_send(FinalSave(ctx.address().recipient()));
            }
            // This includes a node that is still loading, which must not overwrite its files.
            _ => self.after_save(ctx),
        }
    }

    fn after_save(&mut self, ctx: &mut Context<Self>) {
        match self.shutdown_deadline.is_some() && self.drain == endpoint::Drain::Off {
            true => self.drain_endpoint(Self::catch_up, ctx),
            false => self.catch_up(ctx),
        }
    }

    /// Waits until the replicas have received every acknowledged write.
    fn catch_up(&mut self, ctx: &mut Context<Self>) {
        if !self.awaits_replicas() {
            return self.stop(ctx);
        }
        info!("Waiting for replicas before shutting down.");
        self.shutdown_timer = Some(ctx.run_interval(CATCH_UP_POLL, Self::check_replicas));
    }

    fn check_replicas(&mut self, ctx: &mut Context<Self>) {
        let (in_sync, count) = self.count_caught_up_replicas();
        let timed_out = self
            .shutdown_deadline
            .is_none_or(|deadline| Instant::now() >= deadline);
        if in_sync < count && !timed_out {
            return;
        }
        if let Some(poll) = self.shutdown_timer.take() {
            ctx.cancel_future(poll);
        }
        for replica in self.node.replication.replicas() {
            if !replica.has_reached(self.node.journal.offset(), false) {
                let (ip, port) = (&replica.ip, replica.port);
                let (offset, lag) = (replica.acknowledged(), replica.lag_s(steady_ms()));
                let state = replica.state().name();
                warn!(ip, port, offset, lag, state, "Lagging replica");
            }
        }
        info!("{in_sync} of {count} replicas are in sync when shutting down.");
        self.shutdown_deadline = None;
        // The stream can grow during the wait: a replica applies its primary's writes, and WAIT requests acknowledgements.
        match self.final_snapshot {
            FinalSnapshot::Saved { offset } if offset != self.node.journal.offset() => {
                self.save(ctx)
            }
            _ => self.stop(ctx),
        }
    }

    /// Cancels the shutdown and resumes service.
    fn cancel_shutdown(&mut self, ctx: &mut Context<Self>) {
        self.node.set_shutting_down(false);
        self.shutdown_attempt += 1;
        self.final_snapshot = match self.final_snapshot {
            FinalSnapshot::None | FinalSnapshot::Saved { .. } => FinalSnapshot::None,
            FinalSnapshot::Running { .. } | FinalSnapshot::Abandoned { .. } => {
                FinalSnapshot::Abandoned {
                    is_needed_again: false,
                }
            }
        };
        if let (Some(config), Some(_)) = (&self.config, &self.node.cluster) {
            config.do_send(PrepareShutdown::Cancel);
        }
        if let Some(poll) = self.shutdown_timer.take() {
            ctx.cancel_future(poll);
        }
        self.set_drain(endpoint::Drain::Off, ctx);
        self.node.pause.end(Purpose::Shutdown);
        let Some(shard) = self.shard.as_ref() else {
            return;
        };
        for client in self
            .shutdown_requests
            .drain(..)
            .filter_map(|request| request.client)
        {
            shard.do_send(UnblockClient {
                client,
                reply: b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n",
            });
        }
        self.report_stage();
    }

    /// Stops accepting clients and running commands, flushes the journal to disk, and stops the threads.
    fn stop(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_stopping, true) {
            return;
        }
        self.report_stage();
        self.listener = None;
        let pause = &self.node.pause;
        pause.start(Purpose::Shutdown, FOREVER_MS, PauseScope::All, steady_ms());
        let shard = self.shard.clone();
        let persistence = self.persistence.clone();
        let written = async move {
            // An actor that has already stopped has nothing left to write.
            let responsive = match shard {
                Some(shard) if shard.send(Drain).timeout(COMMAND_TIMEOUT).await.is_ok() => {
                    Some(shard)
                }
                _ => None,
            };
            if let Some(shard) = &responsive
                && shard
                    .send(StoreGraphs)
                    .timeout(GRAPHS_TIMEOUT)
                    .await
                    .is_err()
            {
                warn!("Exiting before all graph files are up to date");
            }
            let is_flushed = match persistence {
                Some(persistence) => persistence.send(Finish).await.is_ok(),
                None => false,
            };
            is_flushed && responsive.is_some()
        };
        ctx.spawn(written.into_actor(self).map(|is_written, me, ctx| {
            let is_clean = is_written && me.record_clean_stop();
            let mut requests = me.shutdown_requests.iter();
            match is_clean && !requests.any(|it| it.options.intersects(IMMEDIATE)) {
                true => me.announce_stop(ctx),
                false => me.exit(),
            }
        }));
    }

    /// Records the stop of a member whose files have all of its data, and returns whether they do.
    fn record_clean_stop(&self) -> bool {
        let (params, files) = (self.node.params(), &self.node.persistence);
        let cluster = self.node.cluster.as_ref();
        let Some(cluster) = cluster.filter(|it| it.has_complete_dataset() == Some(true)) else {
            return false;
        };
        // A replica goes on applying writes while it saves.
        let is_saved = matches!(self.final_snapshot, FinalSnapshot::Saved { .. })
            && files.changes() == files.lock().saved_changes;
        let file = match files.aof() {
            Some(aof) if !aof.is_disk_full => Ok(FinalFile::Aof),
            None if is_saved => FinalFile::snapshot(&params),
            _ => return false,
        };
        let record = file.map(|file| CleanStop {
            file,
            limit: SavedLimit::of(&self.node),
        });
        let view = cluster.cluster_view();
        let written = record.and_then(|it| it.write(&params, view.myself, view.incarnation));
        if let Err(error) = written {
            warn!(%error, "Cannot record the clean stop; the next start treats it as a crash");
        }
        true
    }

    /// Lets the peers know that the shard loses nothing by waiting for this node.
    fn announce_stop(&mut self, ctx: &mut Context<Self>) {
        let Some(config) = &self.config else {
            return self.exit();
        };
        config.do_send(PrepareShutdown::Announce {
            attempt: self.shutdown_attempt,
            offset: self.node.journal.offset(),
            reply_to: ctx.address().recipient(),
        });
        ctx.run_later(ANNOUNCE_TIMEOUT, |me, _| me.exit());
    }

    fn exit(&mut self) {
        self.replication = None;
        self.shard = None;
        self.persistence = None;
        for arbiter in self.arbiters.drain(..).rev() {
            arbiter.stop();
        }
        info!("Almandine is now ready to exit, bye bye...");
        System::current().stop_with_code(0);
    }
}

impl Handler<ShutdownRequest> for NodeActor {
    type Result = ();

    fn handle(&mut self, ShutdownRequest(action): ShutdownRequest, ctx: &mut Context<Self>) {
        match action {
            _ if self.is_stopping => {}
            Shutdown::Start(request) => self.start_shutdown(request, ctx),
            Shutdown::Abort if self.shutdown_requests.is_empty() => {}
            Shutdown::Abort => {
                warn!("Shutdown manually aborted");
                self.cancel_shutdown(ctx);
            }
        }
    }
}

impl Handler<ShutdownReady> for NodeActor {
    type Result = ();

    fn handle(&mut self, reply: ShutdownReady, ctx: &mut Context<Self>) {
        let ShutdownReady { attempt, outcome } = reply;
        if attempt != self.shutdown_attempt {
            return;
        }
        match outcome {
            ShutdownOutcome::Announced => self.exit(),
            _ if self.is_stopping => {}
            ShutdownOutcome::NotNeeded => self.drain_endpoint(Self::leave_in_sync, ctx),
            ShutdownOutcome::Replaced(primary) => {
                info!(primary = %self.node.label(primary), "Handed the shard over to a new primary");
                ctx.run_later(REDIRECT_GRACE, move |me, ctx| {
                    if attempt == me.shutdown_attempt {
                        me.drain_endpoint(Self::leave_in_sync, ctx);
                    }
                });
            }
            ShutdownOutcome::Failed(reason) => {
                warn!(
                    reason,
                    "Switchover failed; the shard is left without a primary"
                );
                match self.depends_on_final_snapshot() {
                    true => self.pause_and_save(ctx),
                    false => self.drain_endpoint(Self::pause_and_save, ctx),
                }
            }
        }
    }
}

impl Handler<FinalSaveDone> for NodeActor {
    type Result = ();

    fn handle(&mut self, FinalSaveDone(is_saved): FinalSaveDone, ctx: &mut Context<Self>) {
        let offset = match std::mem::replace(&mut self.final_snapshot, FinalSnapshot::None) {
            FinalSnapshot::Running { offset } => offset,
            FinalSnapshot::Abandoned {
                is_needed_again: true,
            } => return self.save(ctx),
            _ => return,
        };
        let requests = self.shutdown_requests.iter();
        let options = requests.fold(ShutdownOptions::empty(), |all, request| {
            all.union(request.options)
        });
        if is_saved {
            self.final_snapshot = FinalSnapshot::Saved { offset };
            self.after_save(ctx);
        } else if options.contains(ShutdownOptions::FORCE) {
            warn!("Error trying to save the DB, exit anyway.");
            self.stop(ctx);
        } else {
            error!("Error trying to save the DB, can't exit.");
            self.cancel_shutdown(ctx);
        }
    }
}
