//! Applies CONFIG SET of `port`, `tls-port` and `bind`. The old sockets close first, because the new addresses may
//! overlap with theirs.

use actix::{ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use almandine_engine::node::effects::Rebind;
use tracing::{error, warn};

use super::NodeActor;
use super::messages::RebindRequest;
use crate::actors::listener::messages::{Accept, StopAccepting};

impl Handler<RebindRequest> for NodeActor {
    type Result = ();

    fn handle(&mut self, RebindRequest(request): RebindRequest, ctx: &mut Context<Self>) {
        // During a shutdown, dropping the request reports the failure.
        let Some(listener) = self.listener.clone() else {
            return;
        };
        let Rebind {
            before,
            after,
            result,
        } = request;
        // A listener that has exited holds no sockets either, and is restarted with the new ones.
        let stopped = listener.send(StopAccepting).into_actor(self);
        ctx.wait(stopped.map(move |_, me, _| {
            let Some(sockets) = &mut me.sockets else {
                return;
            };
            let bound = sockets.rebind(&before, &after);
            if let Err(reason) = &bound {
                warn!(reason, "Cannot listen on the new addresses");
                if let Err(reason) = sockets.rebind(&after, &before) {
                    error!(reason, "Cannot listen on the previous addresses again");
                }
            }
            listener.do_send(Accept(sockets.try_clone()));
            // The command thread is waiting, so this can only fail during shutdown.
            let _ = result.send(bound.is_ok());
        }));
    }
}
