//! Verifies clients' tokens, and keeps the issuer's keys current. It also logs that the node refuses every token.
//!
//! `NodeActor` starts `TokenActor` if `token-issuer` is set. It has a dedicated thread of low priority, so that a flood of
//! tokens delays no connected client. It is the only writer of `Node::tokens`, and accepts `Verify` and `Refresh`. If it
//! stops, the process exits.

mod source;

use std::collections::VecDeque;
use std::iter::from_fn;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use almandine_engine::node::Node;
use almandine_health::defect::DefectKind;
use almandine_platform::process;
use almandine_resources::moment::now_ms;
use almandine_token::{Check, KeySet, Verdict};
use tokio::task::yield_now;
use tracing::{info, warn};

pub use self::source::Source;
use super::exit_guard::ExitGuard;

/// Logins with an unknown key wait for a load only during this first part of it.
const LOGIN_WAIT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Any client can cause the warning about refused tokens, so there is at most one in this time.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct TokenActor {
    node: Arc<Node>,
    source: Rc<Source>,
    queue: VecDeque<Weak<Check>>,
    /// The checks that await the running load of the keys. `None` if no load runs, or if it has outlasted `LOGIN_WAIT`.
    waiting: Option<Vec<Weak<Check>>>,
    is_loading: bool,
    /// The end of the last load.
    loaded_at: Option<Instant>,
    /// Starts the next load, or ends the wait for the running one.
    timer: Option<SpawnHandle>,
    /// The last result of a load, so that only a change is logged.
    last: Result<Vec<u8>, String>,
    /// The time of the last warning about refused tokens.
    warned_at: Option<Instant>,
    /// Whether the log has that warning, but not yet its end.
    has_open_warning: bool,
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
            is_loading: false,
            warned_at: None,
            has_open_warning: false,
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
        if verdict
            .as_ref()
            .is_err_and(|it| it.reason.may_need_new_keys())
        {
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
        if self.is_loading {
            return;
        }
        self.is_loading = true;
        self.waiting = Some(Vec::new());
        self.set_timer(LOGIN_WAIT, ctx, |me, _| {
            if me.loaded_at.is_none() {
                info!("Still waiting for the keys of the token issuer");
            }
            me.finish_waiting_checks();
        });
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
                self.node.token_logins.forget_refusals();
            }
            Err(error) => warn!(
                keys,
                error, "Cannot load the keys of the token issuer; keeping the current ones"
            ),
        }
        (self.last, self.loaded_at) = (result, Some(Instant::now()));
        self.is_loading = false;
        self.finish_waiting_checks();
        self.set_timer(delay, ctx, Self::load);
    }

    fn finish_waiting_checks(&mut self) {
        let waiting = self.waiting.take().unwrap_or_default();
        for check in waiting.iter().filter_map(Weak::upgrade) {
            check.finish(self.verify(&check));
        }
    }

    fn set_timer(
        &mut self,
        delay: Duration,
        ctx: &mut Context<Self>,
        action: fn(&mut Self, &mut Context<Self>),
    ) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.timer = Some(ctx.run_later(delay, move |me, ctx| {
            me.timer = None;
            action(me, ctx);
        }));
    }

    fn report_refusals(&mut self) {
        let may_warn = self
            .warned_at
            .is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
        match self.node.token_logins.defect(now_ms()) {
            Some(defect) if may_warn => {
                let remedy = DefectKind::Tokens.remedy();
                warn!(defect, remedy, "Clients cannot log in with tokens");
                self.warned_at = Some(Instant::now());
                self.has_open_warning = true;
            }
            None if self.has_open_warning => {
                info!("The refusals of tokens have ended");
                self.has_open_warning = false;
            }
            _ => {}
        }
    }
}

impl Actor for TokenActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Err(error) = process::run_in_background() {
            warn!(%error, "Cannot lower the priority of the thread that verifies tokens");
        }
        ctx.run_interval(REPORT_INTERVAL, |me, _| me.report_refusals());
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
