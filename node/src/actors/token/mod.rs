//! Verifies clients' tokens, and keeps the issuer's keys current.
//!
//! `NodeActor` starts `TokenActor` if `token-issuer` is set. It has a dedicated thread of low priority, so that a flood of
//! tokens delays no connected client. It is the only writer of `Node::tokens`, and accepts `Verify` and `Refresh`. If it
//! stops, the process exits.

mod source;

use std::collections::VecDeque;
use std::iter::from_fn;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Instant;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use almandine_engine::node::Node;
use almandine_platform::process;
use almandine_resources::moment::now_ms;
use almandine_token::{Check, KeySet, Verdict};
use tokio::task::yield_now;
use tracing::{info, warn};

pub use self::source::Source;
use super::exit_guard::ExitGuard;

pub(super) struct TokenActor {
    node: Arc<Node>,
    source: Rc<Source>,
    queue: VecDeque<Weak<Check>>,
    /// The checks that await the running load of the keys. `None` if no load runs.
    waiting: Option<Vec<Weak<Check>>>,
    /// The end of the last load.
    loaded_at: Option<Instant>,
    timer: Option<SpawnHandle>,
    /// The last result of a load, so that only a change is logged.
    last: Result<Vec<u8>, String>,
    _exit_guard: ExitGuard,
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Verify(pub(super) Weak<Check>);

/// Loads the keys again, unless that has just been done.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Refresh;

impl TokenActor {
    pub(super) fn new(node: Arc<Node>, source: Source, exit_guard: ExitGuard) -> Self {
        TokenActor {
            node,
            source: Rc::new(source),
            queue: VecDeque::new(),
            waiting: None,
            loaded_at: None,
            timer: None,
            last: Ok(Vec::new()),
            _exit_guard: exit_guard,
        }
    }

    fn verify(&self, check: &Check) -> Verdict {
        let params = self.node.params();
        self.node.tokens.verify(check.token(), &params, now_ms())
    }

    /// Actix empties a mailbox before it runs anything else, so verifying in the handler would let a flood stop the loads.
    fn schedule_next(&self, ctx: &mut Context<Self>) {
        ctx.spawn(yield_now().into_actor(self).map(|(), me, ctx| {
            // Clients that have disconnected take no turn.
            if let Some(check) = from_fn(|| me.queue.pop_front()).find_map(|it| it.upgrade()) {
                me.decide(&check, ctx);
            }
            if !me.queue.is_empty() {
                me.schedule_next(ctx);
            }
        }));
    }

    fn decide(&mut self, check: &Arc<Check>, ctx: &mut Context<Self>) {
        let verdict = self.verify(check);
        if verdict.as_ref().is_err_and(|it| it.may_need_new_keys()) {
            self.load_if_allowed(ctx);
            if let Some(waiting) = &mut self.waiting {
                return waiting.push(Arc::downgrade(check));
            }
        }
        check.finish(verdict);
    }

    /// Any client can cause this, so the pause between loads is what protects the issuer.
    fn load_if_allowed(&mut self, ctx: &mut Context<Self>) {
        let pause = self.source.pause();
        if self.loaded_at.is_none_or(|at| at.elapsed() >= pause) {
            self.load(ctx);
        }
    }

    fn load(&mut self, ctx: &mut Context<Self>) {
        if self.waiting.is_some() {
            return;
        }
        self.waiting = Some(Vec::new());
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let source = self.source.clone();
        let load = async move { source.load().await }.into_actor(self);
        ctx.spawn(load.map(|loaded, me, ctx| me.finish_load(loaded, ctx)));
    }

    fn finish_load(&mut self, loaded: Result<(KeySet, Vec<u8>), String>, ctx: &mut Context<Self>) {
        let delay = self.source.interval(loaded.is_err());
        let result = loaded.map(|(keys, text)| {
            self.node.tokens.replace_keys(keys);
            text
        });
        let keys = self.node.tokens.key_count();
        match &result {
            _ if result == self.last => {}
            Ok(text) => {
                info!(keys, "Loaded the keys of the token issuer");
                self.source.store(text);
            }
            Err(error) => warn!(
                keys,
                error, "Cannot load the keys of the token issuer; keeping the current ones"
            ),
        }
        (self.last, self.loaded_at) = (result, Some(Instant::now()));
        let waiting = self.waiting.take().unwrap_or_default();
        for check in waiting.iter().filter_map(Weak::upgrade) {
            check.finish(self.verify(&check));
        }
        self.timer = Some(ctx.run_later(delay, |me, ctx| {
            me.timer = None;
            me.load(ctx);
        }));
    }
}

impl Actor for TokenActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Err(error) = process::run_in_background() {
            warn!(%error, "Cannot lower the priority of the thread that verifies tokens");
        }
        self.load(ctx);
    }
}

impl Handler<Verify> for TokenActor {
    type Result = ();

    fn handle(&mut self, Verify(request): Verify, ctx: &mut Context<Self>) {
        self.queue.push_back(request);
        if self.queue.len() == 1 {
            self.schedule_next(ctx);
        }
    }
}

impl Handler<Refresh> for TokenActor {
    type Result = ();

    fn handle(&mut self, _: Refresh, ctx: &mut Context<Self>) {
        self.load_if_allowed(ctx);
    }
}
