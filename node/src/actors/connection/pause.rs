//! Suspends a connection during CLIENT PAUSE, a failover or startup, or while its cold values are read or its token is
//! verified.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use almandine_engine::clients::pause::Paused;
use almandine_engine::clients::session::Session;
use almandine_engine::node::Node;
use almandine_resources::moment::steady_ms;

use super::{ConnectionActor, State};

/// Retry delay for a request that waits for something other than a pause: eviction, or keys that are being saved or
/// migrated.
const RETRY: Duration = Duration::from_millis(5);
/// Maximum bytes to buffer from a paused publisher, or a client that waits for the tier.
const READ_AHEAD: usize = 256 << 10;

impl ConnectionActor {
    /// Returns whether to stop reading from such a client, so that TCP backpressure bounds its query buffer.
    pub(super) fn is_throttled(&self) -> bool {
        self.state == State::Paused
            && self.query_buf.len() >= READ_AHEAD
            && (self.node.tier.is_some()
                || self.session.as_ref().is_some_and(|it| it.has_published))
    }

    pub(super) fn await_fetch(&mut self, ctx: &mut Context<Self>) -> State {
        if let Some(done) = self.session.as_deref().map(wait_for_fetch) {
            ctx.spawn(
                done.into_actor(self)
                    .map(|(), me, _| me.resume(State::Paused)),
            );
        }
        State::Paused
    }

    /// Suspends the next request and marks the client as blocked.
    pub(super) fn start_pause(&mut self, ctx: &mut Context<Self>) -> State {
        self.client.profile().blocked = true;
        let end = wait_for_unpause(self.node.clone(), self.client.id).into_actor(self);
        ctx.spawn(end.map(|(), me, _| {
            me.client.profile().blocked = false;
            me.resume(State::Paused);
        }));
        State::Paused
    }
}

/// Waits until a pause expires or is lifted.
pub(in crate::actors) async fn wait_for_unpause(node: Arc<Node>, client: u64) {
    let waker = poll_fn(|task| Poll::Ready(task.waker().clone())).await;
    let paused = Paused::new(node.pause.clone(), client, waker, steady_ms());
    let ended = poll_fn(|_| match paused.was_woken_early() {
        true => Poll::Ready(()),
        false => Poll::Pending,
    });
    let remaining = Duration::from_millis(paused.remaining_ms(steady_ms()));
    // Either way the request is tried again.
    let _ = tokio::time::timeout(remaining.max(RETRY), ended).await;
}

pub(in crate::actors) fn wait_for_fetch(session: &Session) -> impl Future<Output = ()> + use<> {
    let reads = [session.cold_reads.done(), session.parts.reads.done()];
    let token_check = session.token_check.clone();
    async {
        for done in reads {
            done.await;
        }
        if let Some(check) = token_check {
            check.done().await;
        }
    }
}
