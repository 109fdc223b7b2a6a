//! Graceful shutdown: hands over the primary role, lets replicas catch up, saves a snapshot if needed, flushes the AOF,
//! records and announces the clean stop, and stops the threads.
//!
//! ```text
//!   request ──▶ hand over ──▶ catch up ──▶ save ──▶ stop ──▶ announce ──▶ exit
//!                 └────────────┴── bounded by shutdown-timeout; skipped with NOW or FORCE
//! ```

use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, System, WrapFuture};
use almandine_catalog::params::ShutdownOptions;
use almandine_cluster::failover::ShutdownOutcome;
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
        let timeout = Duration::from_secs(self.node.params().shutdown_timeout);
        self.shutdown_attempt += 1;
        self.shutdown_deadline = Some(Instant::now() + timeout);
        // A node that is still loading has no unreplicated writes.
        let waits = !request.options.intersects(IMMEDIATE) && self.persistence.is_some();
        match (&self.config, &self.node.cluster) {
            _ if !waits || timeout.is_zero() => self.save(ctx),
            (Some(config), Some(_)) => config.do_send(PrepareShutdown::Start {
                attempt: self.shutdown_attempt,
                timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
                reply_to: ctx.address().recipient(),
            }),
            _ => self.catch_up(ctx),
        }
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
            return self.catch_up(ctx);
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

    /// Waits until the replicas have received every acknowledged write.
    fn catch_up(&mut self, ctx: &mut Context<Self>) {
        let (in_sync, count) = self.count_caught_up_replicas();
        if in_sync == count {
            return self.save(ctx);
        }
        info!("Waiting for replicas before shutting down.");
        let pause = &self.node.pause;
        pause.start(
            Purpose::Shutdown,
            FOREVER_MS,
            PauseScope::Writers,
            steady_ms(),
        );
        if let Some(replication) = &self.replication {
            replication.do_send(RequestAcks);
        }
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
        self.save(ctx);
    }

    fn save(&mut self, ctx: &mut Context<Self>) {
        let first = self
            .shutdown_requests
            .first()
            .map(|request| request.options);
        let (options, params) = (
            first.unwrap_or(ShutdownOptions::empty()),
            self.node.params(),
        );
        // Do not overwrite the snapshot with an empty dataset during a full resync.
        let has_data = !self.node.replication.is_flushed_for_resync();
        let by_default =
            has_data && !params.save.is_empty() && !options.contains(ShutdownOptions::NOSAVE);
        match &self.persistence {
            Some(persistence) if by_default || options.contains(ShutdownOptions::SAVE) => {
                // Later writes would be missing from the snapshot.
                let pause = &self.node.pause;
                pause.start(
                    Purpose::Shutdown,
                    FOREVER_MS,
                    PauseScope::Writers,
                    steady_ms(),
                );
                persistence.do_send(FinalSave(ctx.address().recipient()));
            }
            // This includes a node that is still loading, which must not overwrite its files.
            _ => self.stop(ctx),
        }
    }

    /// Cancels the shutdown and resumes service.
    fn cancel_shutdown(&mut self, ctx: &mut Context<Self>) {
        self.node.set_shutting_down(false);
        self.shutdown_attempt += 1;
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
        let is_saved = self.has_final_snapshot && files.changes() == files.lock().saved_changes;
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
                self.drain_endpoint(Self::catch_up, ctx);
            }
        }
    }
}

impl Handler<FinalSaveDone> for NodeActor {
    type Result = ();

    fn handle(&mut self, FinalSaveDone(is_saved): FinalSaveDone, ctx: &mut Context<Self>) {
        if self.shutdown_requests.is_empty() {
            return;
        }
        let requests = self.shutdown_requests.iter();
        let options = requests.fold(ShutdownOptions::empty(), |all, request| {
            all.union(request.options)
        });
        self.has_final_snapshot = is_saved;
        if is_saved {
            self.stop(ctx);
        } else if options.contains(ShutdownOptions::FORCE) {
            warn!("Error trying to save the DB, exit anyway.");
            self.stop(ctx);
        } else {
            error!("Error trying to save the DB, can't exit.");
            self.cancel_shutdown(ctx);
        }
    }
}
