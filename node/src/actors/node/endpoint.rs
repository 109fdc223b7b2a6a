//! Starts the endpoint's actors, and hands its clients over before the node stops.
//!
//! ```text
//!   start                      half of endpoint-drain-time                 all of it
//!   MOVING is sent ──────────▶ unaware clients close ────────────────────▶ the port and all clients close
//! ```
//!
//! Notified clients reconnect at half of the time. The port stays open in case their address still leads here: redis-py
//! reports a refused connection as the failure of its last request, which has been applied.

use std::time::{Duration, Instant};

use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, WrapFuture};
use almandine_resources::moment::now_ms;
use tracing::{error, info};

use super::NodeActor;
use crate::actors::bus::channel::{self, Service};
use crate::actors::config::messages::GetBus;
use crate::actors::endpoint::{Drain, EndpointActor, UseBus};
use crate::actors::exit_guard::{Child, ExitGuard};
use crate::actors::listener::messages::{Accept, StopAccepting};
use crate::actors::owner::OwnerActor;
use crate::actors::task;

const POLL: Duration = Duration::from_millis(10);
/// How long the last requests may take.
const LAST_REPLIES: Duration = Duration::from_secs(1);
/// A client that reconnects is gone for a moment.
const RECONNECT_TIME: Duration = Duration::from_millis(250);

impl NodeActor {
    pub(super) fn start_endpoint(&mut self, me: &Addr<Self>) {
        let Some(config) = self
            .config
            .clone()
            .filter(|_| self.node.params().has_endpoint())
        else {
            return;
        };
        let parts = |child| {
            (
                self.node.clone(),
                ExitGuard::new(child, me.clone().recipient()),
            )
        };
        let (node, guard) = parts(Child::Owner);
        let owner = OwnerActor::start_in_arbiter(self.workers[0].thread(), |_| {
            OwnerActor::new(node, guard)
        });
        super::register(&self.connections.owner, &owner.clone().recipient());
        let endpoints = Vec::from_iter(self.workers.iter().enumerate().map(|(index, worker)| {
            let (node, guard) = parts(Child::Endpoint);
            let (owner, handshakes) = (owner.clone(), self.handshakes(me));
            EndpointActor::start_in_arbiter(worker.thread(), move |_| {
                EndpointActor::new(node, index, owner, handshakes, guard)
            })
        }));
        self.endpoints.clone_from(&endpoints);
        task::spawn(async move {
            if let Ok(Some(bus)) = config.send(GetBus).await {
                bus.actor
                    .do_send(channel::Accept(Service::Endpoint, owner.recipient()));
                endpoints
                    .iter()
                    .for_each(|endpoint| endpoint.do_send(UseBus(bus.clone())));
            }
        });
    }

    /// Runs `then` once the endpoint has no clients. The time does not count toward `shutdown-timeout`.
    pub(super) fn drain_endpoint(
        &mut self,
        then: fn(&mut Self, &mut Context<Self>),
        ctx: &mut Context<Self>,
    ) {
        let clients = self.node.clients.entry_count();
        if clients == 0 {
            self.set_drain(Drain::CloseAll, ctx);
            return then(self, ctx);
        }
        let seconds = self.node.params().endpoint_drain_time;
        info!(clients, seconds, "Handing the clients of the endpoint over");
        // Clients ignore a notification whose number they have seen, even from another node.
        let id = (now_ms() % i64::from(i32::MAX)) as u32;
        self.set_drain(Drain::Announce { id, seconds }, ctx);
        let time = Duration::from_secs(seconds);
        let started = Instant::now();
        let mut used_at = started;
        self.shutdown_timer = Some(ctx.run_interval(POLL, move |me, ctx| {
            let elapsed = started.elapsed();
            if me.node.clients.entry_count() > 0 {
                used_at = Instant::now();
            }
            let is_done = used_at.elapsed() >= RECONNECT_TIME || elapsed >= time + LAST_REPLIES;
            if is_done || elapsed >= time {
                me.set_drain(Drain::CloseAll, ctx);
            } else if elapsed + 2 * POLL >= time / 2 {
                // The new connections of notified clients must not count as unaware.
                me.set_drain(Drain::CloseUnaware, ctx);
            }
            if let Some(timer) = me.shutdown_timer.take_if(|_| is_done) {
                ctx.cancel_future(timer);
                me.shutdown_deadline = me.shutdown_deadline.map(|deadline| deadline + elapsed);
                then(me, ctx);
            }
        }));
    }

    pub(super) fn set_drain(&mut self, drain: Drain, ctx: &mut Context<Self>) {
        let before = std::mem::replace(&mut self.drain, drain);
        let Some(listener) = self
            .listener
            .clone()
            .filter(|_| before != drain && !self.endpoints.is_empty())
        else {
            return;
        };
        // The port closes first, so that no client reconnects to it.
        ctx.wait(
            listener
                .send(StopAccepting)
                .into_actor(self)
                .map(move |_, me, _| {
                    if let Some(sockets) = &mut me.sockets {
                        if drain == Drain::CloseAll {
                            sockets.close_endpoint();
                        } else if let Err(reason) = sockets.bind_endpoint(&me.node.params()) {
                            error!(reason, "Cannot open the endpoint again");
                        }
                        listener.do_send(Accept(sockets.try_clone()));
                    }
                    me.endpoints
                        .iter()
                        .for_each(|endpoint| endpoint.do_send(drain));
                }),
        );
    }
}
