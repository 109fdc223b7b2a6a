//! Reports the node's lifecycle stage to the service manager. The report is repeated during loading and shutdown, so
//! that a long stage does not look like a hang.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use almandine_engine::node::Stage;
use tracing::info;

use super::{NodeActor, Sockets};
use crate::actors::shard::messages::Drain;

impl NodeActor {
    /// Reports the initial stage, and then periodically any stage other than `Ready`.
    pub(super) fn start_stage_reports(&self, ctx: &mut Context<Self>) {
        self.report_stage();
        ctx.run_interval(Stage::REPORT_INTERVAL, |me, _| {
            if me.stage() != Stage::Ready {
                me.report_stage();
            }
        });
    }

    /// Reports readiness once the command thread has started serving requests.
    pub(super) fn report_when_ready(&self, ctx: &mut Context<Self>) {
        let Some(shard) = self.shard.as_ref() else {
            return;
        };
        // `Drain` does nothing; its reply shows that all earlier messages have been handled.
        let served = shard.send(Drain).into_actor(self);
        // If the command thread has stopped, the process is exiting anyway.
        ctx.spawn(served.map(|_, me, _| {
            info!("{}", me.node.promise());
            let kinds = me.sockets.as_ref().map(Sockets::kinds);
            for kind in kinds.into_iter().flatten() {
                info!("Ready to accept connections {kind}");
            }
            me.report_stage();
        }));
    }

    pub(super) fn report_stage(&self) {
        (self.node.process.report_stage)(self.stage());
    }

    fn stage(&self) -> Stage {
        match &self.persistence {
            _ if self.is_stopping => Stage::Exiting,
            _ if !self.shutdown_requests.is_empty() => Stage::ShuttingDown,
            None => Stage::Loading,
            Some(_) => Stage::Ready,
        }
    }
}
