//! The command thread's handlers for replication and role changes. Requests from the link to the primary are rejected
//! after a role change. The check runs on the command thread, so that it is atomic with the operation.

use std::time::Duration;

use actix::{AsyncContext, Context, Handler};
use almandine_cluster::id::{ClusterId, ShardId};
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::execution::Engine;
use almandine_engine::execution::replication::replica_stream::Refill;
use almandine_engine::node::role::RoleMessage;
use almandine_resources::moment::{Moment, steady_ms};

use super::ShardActor;
use super::handle::LocalEngine;
use super::messages::{
    AcceptData, Acknowledged, AdvanceFailover, CancelFullResync, ChangeRole, ContinueStream,
    DiscardDataset, DiscardMode, DistrustData, EndFailover, EndStartup, HasData, InstallDataset,
    NotifyClients, PauseWrites, Preserved, ReplicaError, ResumeWrites, WritesPaused,
};
use crate::actors::pubsub::messages::Published;

/// How long requests wait for a restarted primary to serve again. It must first find out which replicas are down, which
/// takes two seconds by default.
const RESUMPTION_MS: i64 = 2800;

/// Exists while a replica or a standby's primary loads a complete snapshot in place of its data. Role changes wait,
/// because one would leave the node empty, and the snapshot's source may be gone for good.
#[derive(Debug)]
pub(super) struct DeferredRoles {
    /// Identifies the link that has received the snapshot.
    role_epoch: u64,
    /// The shard whose data it is.
    shard: (ClusterId, ShardId),
    messages: Vec<RoleMessage>,
}

impl LocalEngine {
    pub fn has_suspended_script(&self) -> bool {
        self.0.engine.borrow().core.has_suspended_script()
    }

    /// Waits until the suspended script has finished.
    pub async fn script_finished(&self) {
        self.0.no_script.notified().await;
    }

    /// Runs `work` if the node's count of role changes still equals `role_epoch`.
    pub fn if_role_unchanged<T>(
        &self,
        role_epoch: u64,
        work: impl FnOnce(&mut Engine) -> Result<T, ReplicaError>,
    ) -> Result<T, ReplicaError> {
        if self.0.node.replication.role_epoch() != role_epoch {
            return Err(ReplicaError::RoleChanged);
        }
        self.with(work).0
    }
}

impl ShardActor {
    pub(super) fn change_role(&self, message: &RoleMessage) {
        self.engine.in_batch(|engine| engine.change_role(message));
        // Writes paused during a failover resume once the new primary is known. `Unassigned` makes this node a
        // replica whose primary is not known yet.
        if *message != RoleMessage::Unassigned {
            self.node.pause.end(Purpose::Promotion);
        }
    }

    fn apply_deferred_roles(&mut self) {
        let deferred = self.deferred_roles.take();
        for message in deferred.into_iter().flat_map(|it| it.messages) {
            self.change_role(&message);
        }
    }

    /// Checks that replacing the data loses no write: `preserved` is the offset up to which every write is on the
    /// primary or copied to the `quarantine/` directory. A standalone node needs no such proof.
    pub(super) fn check_preserved(&self, preserved: Option<Preserved>) -> Result<(), ReplicaError> {
        let offset = self.node.journal.offset();
        match self.node.cluster.is_none() || preserved == Some(Preserved { offset }) {
            true => Ok(()),
            false => Err(ReplicaError::Unpreserved),
        }
    }
}

impl Handler<HasData> for ShardActor {
    type Result = bool;

    fn handle(&mut self, _: HasData, _: &mut Context<Self>) -> bool {
        self.engine.with(|engine| engine.core.has_data()).0
    }
}

impl Handler<DistrustData> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: DistrustData, _: &mut Context<Self>) {
        // A sync has replaced or continued that data, or is about to.
        if !self.node.replication.is_linked() && self.deferred_roles.is_none() {
            self.engine
                .with(|engine| engine.core.set_dataset_complete(false));
        }
    }
}

impl Handler<AcceptData> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: AcceptData, _: &mut Context<Self>) {
        // The failure detector asks again if the data is still incomplete after the load.
        if self.deferred_roles.is_some() || self.rewinding.is_some() {
            return;
        }
        self.node.replication.verification.clear();
        if self.node.cluster.as_ref().is_some_and(|cluster| {
            cluster.has_complete_dataset() == Some(false)
                && cluster.cluster_view().mirror_state().is_some()
        }) {
            self.node.replication.set_lost_copy(true);
        }
        self.engine
            .with(|engine| engine.core.set_dataset_complete(true));
    }
}

impl Handler<ContinueStream> for ShardActor {
    type Result = Result<(), ReplicaError>;

    fn handle(
        &mut self,
        ContinueStream {
            role_epoch,
            id,
            history,
        }: ContinueStream,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.engine.if_role_unchanged(role_epoch, |engine| {
            engine.continue_stream(id, history);
            Ok(())
        })
    }
}

impl Handler<DiscardDataset> for ShardActor {
    type Result = Result<bool, ReplicaError>;

    fn handle(
        &mut self,
        DiscardDataset {
            role_epoch,
            preserved,
            mode,
        }: DiscardDataset,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let is_discarded = self.engine.if_role_unchanged(role_epoch, |engine| {
            self.check_preserved(preserved)?;
            let may_discard = mode != DiscardMode::IfEmpty || engine.core.keyspace.key_count() == 0;
            if may_discard {
                engine.clear_for_full_resync(match mode {
                    DiscardMode::KeepingRole(_) => Refill::FromDisk,
                    DiscardMode::Always | DiscardMode::IfEmpty => Refill::FromPrimary,
                });
            }
            Ok(may_discard)
        })?;
        if is_discarded && let DiscardMode::KeepingRole(shard) = mode {
            self.deferred_roles = Some(DeferredRoles {
                role_epoch,
                shard,
                messages: Vec::new(),
            });
        }
        Ok(is_discarded)
    }
}

impl Handler<InstallDataset> for ShardActor {
    type Result = Result<(), ReplicaError>;

    fn handle(
        &mut self,
        InstallDataset {
            role_epoch,
            preserved,
            dataset,
        }: InstallDataset,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.engine.if_role_unchanged(role_epoch, |engine| {
            self.check_preserved(preserved)?;
            engine.start_batch(Moment::now());
            engine.install_full_resync(*dataset);
            Ok(())
        })?;
        self.apply_deferred_roles();
        Ok(())
    }
}

impl Handler<CancelFullResync> for ShardActor {
    type Result = Result<(), ReplicaError>;

    fn handle(
        &mut self,
        CancelFullResync { role_epoch }: CancelFullResync,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let cancelled = self.engine.if_role_unchanged(role_epoch, |engine| {
            engine.start_batch(Moment::now());
            engine.abort_full_resync();
            Ok(())
        });
        if (self.deferred_roles.as_ref()).is_some_and(|it| it.role_epoch == role_epoch) {
            self.apply_deferred_roles();
        }
        cancelled
    }
}

impl Handler<EndFailover> for ShardActor {
    type Result = Result<(), ReplicaError>;

    fn handle(
        &mut self,
        EndFailover {
            role_epoch,
            is_promoted,
        }: EndFailover,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.engine.if_role_unchanged(role_epoch, |engine| {
            engine.start_batch(Moment::now());
            engine.core.finish_failover(is_promoted);
            Ok(())
        })
    }
}

impl Handler<AdvanceFailover> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: AdvanceFailover, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.advance_failover());
    }
}

impl Handler<Acknowledged> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Acknowledged, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.serve_acknowledged());
    }
}

impl Handler<ChangeRole> for ShardActor {
    type Result = ();

    fn handle(&mut self, ChangeRole(message): ChangeRole, _: &mut Context<Self>) {
        if let Some(deferred) = &mut self.deferred_roles {
            deferred.messages.push(message);
            // A node that is reset or moved must not get its former shard's keys afterwards.
            let cluster = self.node.cluster.as_ref();
            if cluster.and_then(|it| it.cluster_view().shard_key()) != Some(deferred.shard) {
                self.apply_deferred_roles();
            }
            return;
        }
        // The node is reloading its AOF to undo writes that the primary never received. A promotion waits for that.
        if let Some(rewinding) = &mut self.rewinding {
            rewinding.defers_promotion = message == RoleMessage::BecomePrimary;
            if rewinding.defers_promotion {
                return;
            }
        }
        self.change_role(&message);
    }
}

impl Handler<EndStartup> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: EndStartup, _: &mut Context<Self>) {
        // The engine ends a promotion pause when it notices that it has become a replica, so it must notice that first.
        self.engine.in_batch(|_| ());
        let (node, now_ms) = (&self.node, steady_ms());
        let restarted = node.cluster.as_ref().filter(|cluster| !cluster.is_new);
        let view = restarted.map(|cluster| cluster.cluster_view());
        let is_primary = view.is_some_and(|view| view.topology.is_primary(view.myself));
        if is_primary && node.replication.is_replica() {
            let until_ms = now_ms + RESUMPTION_MS;
            (node.pause).start(Purpose::Promotion, until_ms, PauseScope::Writers, now_ms);
        }
        node.pause.end(Purpose::Startup);
    }
}

impl Handler<PauseWrites> for ShardActor {
    type Result = ();

    /// No command runs concurrently with this handler, so the offset covers every executed write.
    fn handle(&mut self, pause: PauseWrites, ctx: &mut Context<Self>) {
        let is_paused = self
            .engine
            .in_batch(|engine| engine.core.pause_writes(pause.until_ms));
        if !is_paused.0 {
            // A script or a MIGRATE can still change the data, so try again.
            ctx.notify_later(pause, Duration::from_millis(1));
            return;
        }
        pause.reply_to.do_send(WritesPaused {
            attempt: pause.attempt,
            offset: self.node.journal.offset(),
        });
    }
}

impl Handler<ResumeWrites> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: ResumeWrites, _: &mut Context<Self>) {
        self.node.pause.end(Purpose::Failover);
    }
}

impl Handler<Published> for ShardActor {
    type Result = ();

    fn handle(&mut self, Published(messages): Published, _: &mut Context<Self>) {
        self.engine.with(|engine| {
            messages
                .iter()
                .for_each(|it| engine.core.deliver_remote_publish(it))
        });
    }
}

impl Handler<NotifyClients> for ShardActor {
    type Result = ();

    fn handle(&mut self, NotifyClients(notice): NotifyClients, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.notify_clients(notice));
    }
}
