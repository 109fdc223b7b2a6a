//! Reports the node's lifecycle stage to the service manager. The report is repeated during loading and shutdown, so
//! that a long stage does not look like a hang.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use almandine_engine::node::Stage;
use tracing::info;

use super::{NodeActor, Sockets};
use crate::actors::shard::messages::Settle;

impl NodeActor {
    /// Reports the initial stage, and then periodically any stage other than `Ready`.
    pub(super) fn begin_stages(&self, ctx: &mut Context<Self>) {
        self.tell_stage();
        ctx.run_interval(Stage::REPEAT, |me, _| {
            if me.stage() != Stage::Ready {
                me.tell_stage();
            }
        });
    }

    /// Reports readiness once the shard has handled `Serve`.
    pub(super) fn tell_when_served(&self, ctx: &mut Context<Self>) {
        let Some(shard) = self.shards.first() else {
            return;
        };
        let served = shard.send(Settle).into_actor(self);
        // If the shard has stopped, the process is exiting anyway.
        ctx.spawn(served.map(|_, me, _| {
            let kinds = me.sockets.as_ref().map(Sockets::kinds);
            for kind in kinds.into_iter().flatten() {
                info!("Ready to accept connections {kind}");
            }
            me.tell_stage();
        }));
    }

    pub(super) fn tell_stage(&self) {
        (self.node.origin.tell_stage)(self.stage());
    }

    fn stage(&self) -> Stage {
        match &self.persistence {
            _ if self.is_stopping || !self.endings.is_empty() => Stage::Ending,
            None => Stage::Loading,
            Some(_) => Stage::Ready,
        }
    }
}
