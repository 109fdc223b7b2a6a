//! The shard's handlers for replication and role changes. Requests from the link to the primary are rejected after a
//! role change. The check runs on the shard's thread, so that it is atomic with the operation.

use std::time::Duration;

use actix::{AsyncContext, Context, Handler};
use almandine_engine::clients::pause::Purpose;
use almandine_engine::node::role::RoleMessage;
use almandine_engine::process::moment::Moment;
use almandine_engine::shard::Shard;

use super::ShardActor;
use super::handle::LocalShard;
use super::messages::{
    AcceptData, Acknowledged, Adopt, AdvanceFailover, CancelCopy, ChangeRole, ContinueStream,
    EndFailover, EndStartup, FollowError, HasData, MakeRoom, NotifyClients, PauseWrites, Preserved,
    ResumeWrites, Room, WritesPaused,
};
use crate::actors::pubsub::messages::Published;

impl LocalShard {
    /// Runs `work` if the node's count of role changes still equals `role_epoch`.
    pub fn if_still<T>(
        &self,
        changes: u64,
        work: impl FnOnce(&mut Shard) -> Result<T, FollowError>,
    ) -> Result<T, FollowError> {
        if self.0.node.replication.changes() != changes {
            return Err(FollowError::Outdated);
        }
        self.with(work).0
    }
}

impl ShardActor {
    pub(super) fn change_role(&self, message: &RoleMessage) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.change_role(message);
        });
        // Writers that wait for a promotion resume once the primary is known.
        if *message != RoleMessage::StandBy {
            self.node.pause.end(Purpose::Accession);
        }
    }

    /// Checks that a member's data is in the primary's history or in quarantine before it is replaced.
    pub(super) fn check_preserved(&self, preserved: Option<Preserved>) -> Result<(), FollowError> {
        let offset = self.node.journal.offset();
        match self.node.cluster.is_none() || preserved == Some(Preserved { offset }) {
            true => Ok(()),
            false => Err(FollowError::Unpreserved),
        }
    }
}

impl Handler<HasData> for ShardActor {
    type Result = bool;

    fn handle(&mut self, _: HasData, _: &mut Context<Self>) -> bool {
        self.shard.with(|shard| shard.has_data()).0
    }
}

impl Handler<AcceptData> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: AcceptData, _: &mut Context<Self>) {
        self.shard.with(|shard| shard.set_whole(true));
    }
}

impl Handler<ContinueStream> for ShardActor {
    type Result = Result<(), FollowError>;

    fn handle(
        &mut self,
        ContinueStream {
            changes,
            id,
            history,
        }: ContinueStream,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.shard.if_still(changes, |shard| {
            shard.continue_stream(id, history);
            Ok(())
        })
    }
}

impl Handler<MakeRoom> for ShardActor {
    type Result = Result<bool, FollowError>;

    fn handle(
        &mut self,
        MakeRoom {
            changes,
            preserved,
            room,
        }: MakeRoom,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.shard.if_still(changes, |shard| {
            self.check_preserved(preserved)?;
            let may_go = room == Room::Always || shard.key_count() == 0;
            if may_go {
                shard.make_room_for_copy();
            }
            Ok(may_go)
        })
    }
}

impl Handler<Adopt> for ShardActor {
    type Result = Result<(), FollowError>;

    fn handle(
        &mut self,
        Adopt {
            changes,
            preserved,
            copy,
        }: Adopt,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.shard.if_still(changes, |shard| {
            self.check_preserved(preserved)?;
            shard.begin(Moment::now());
            shard.adopt(*copy);
            Ok(())
        })
    }
}

impl Handler<CancelCopy> for ShardActor {
    type Result = Result<(), FollowError>;

    fn handle(
        &mut self,
        CancelCopy { changes }: CancelCopy,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.shard.if_still(changes, |shard| {
            shard.begin(Moment::now());
            shard.give_copy_up();
            Ok(())
        })
    }
}

impl Handler<EndFailover> for ShardActor {
    type Result = Result<(), FollowError>;

    fn handle(
        &mut self,
        EndFailover { changes, leads }: EndFailover,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.shard.if_still(changes, |shard| {
            shard.begin(Moment::now());
            shard.end_failover(leads);
            Ok(())
        })
    }
}

impl Handler<AdvanceFailover> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: AdvanceFailover, _: &mut Context<Self>) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.advance_failover();
        });
    }
}

impl Handler<Acknowledged> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Acknowledged, _: &mut Context<Self>) {
        self.shard.with_share(|shard| {
            shard.begin(Moment::now());
            shard.serve_acknowledged();
        });
    }
}

impl Handler<ChangeRole> for ShardActor {
    type Result = ();

    fn handle(&mut self, ChangeRole(message): ChangeRole, _: &mut Context<Self>) {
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
        self.node.pause.end(Purpose::Startup);
    }
}

impl Handler<PauseWrites> for ShardActor {
    type Result = ();

    /// No command runs concurrently with this handler, so the offset covers every executed write.
    fn handle(&mut self, pause: PauseWrites, ctx: &mut Context<Self>) {
        let is_still = self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.pause_writes(pause.until_ms)
        });
        if !is_still.0 {
            ctx.notify_later(pause, Duration::from_millis(1));
            return;
        }
        pause.tell.do_send(WritesPaused {
            round: pause.round,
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
        self.shard
            .with_share(|shard| messages.iter().for_each(|it| shard.tell_listeners(it)));
    }
}

impl Handler<NotifyClients> for ShardActor {
    type Result = ();

    fn handle(&mut self, NotifyClients(notice): NotifyClients, _: &mut Context<Self>) {
        self.shard.with_share(|shard| {
            shard.begin(Moment::now());
            shard.notify_clients(notice);
        });
    }
}
