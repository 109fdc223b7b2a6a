//! Turns the failure detector's messages into events of its state machine.

use std::collections::BTreeSet;

use actix::{Context, Handler};
use almandine_cluster::dataset::Dataset;
use almandine_cluster::failover::{self, Event, Failover, Message, Position, ShutdownOutcome};

use super::messages::{
    AbortHandover, Configure, DataChanged, LinkChanged, PeerMessage, PrepareShutdown,
    ProcessExited, ProcessReplaced, Reconfigured, RequestForcedFailover, RequestHandover, Tick,
    ZoneAnnounced,
};
use super::{FailureDetectorActor, inputs};
use crate::actors::shard::messages::WritesPaused;

impl Handler<Tick> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, tick: Tick, ctx: &mut Context<Self>) {
        self.tick(tick);
        self.schedule_lease_tick(ctx);
    }
}

impl Handler<Reconfigured> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, reconfigured: Reconfigured, _: &mut Context<Self>) {
        let Reconfigured {
            myself,
            incarnation,
            provenance,
            log_view,
        } = reconfigured;
        if self.myself != Some(myself) {
            self.myself = Some(myself);
            self.data_state = None;
            self.provenance_tracker = Dataset::new(provenance);
            let (settings, now) = (inputs::settings(&self.node.params()), self.now());
            // A node with a new ID has no replicas to wait for.
            self.await_replicas(BTreeSet::new());
            self.failover = Some(Failover::new(myself, incarnation, settings, now));
        }
        self.log_view = Some(log_view.clone());
        // A node that has just been named primary may be discarding its data at this moment.
        self.refresh_data_state();
        self.handle_event(Event::LogChanged(log_view));
    }
}

impl Handler<PeerMessage> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, PeerMessage { from, message }: PeerMessage, ctx: &mut Context<Self>) {
        let message = *message;
        if let Message::Handover(failover::HandoverMessage::Paused { position, .. }) = &message {
            self.refresh_at_offset(position.offset, ctx);
        }
        // A ping without a lease request (`claim`) may come from a restarted member of this shard, which compares its
        // offset with the one in the reply.
        let is_shard_peer = self
            .own_shard()
            .is_some_and(|(shard, _)| shard.primary == from || shard.in_sync.contains(&from));
        let needs_offset =
            is_shard_peer && matches!(&message, Message::Ping(ping) if ping.claim.is_none());
        if needs_offset || matches!(message, Message::Handover(_)) {
            // The reply must reflect the current offset and whether the data is being discarded.
            self.refresh_data_state();
        }
        self.handle_event(Event::Received { from, message });
    }
}

impl Handler<LinkChanged> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, LinkChanged { node, is_up }: LinkChanged, _: &mut Context<Self>) {
        if is_up {
            self.exited.remove(&node);
        }
        self.handle_event(match is_up {
            true => Event::LinkUp { node },
            false => Event::LinkLost { node },
        });
    }
}

impl Handler<ProcessExited> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, ProcessExited { node }: ProcessExited, _: &mut Context<Self>) {
        self.exited.insert(node);
        self.handle_event(Event::ProcessExited { node });
    }
}

impl Handler<ProcessReplaced> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, ProcessReplaced { node }: ProcessReplaced, _: &mut Context<Self>) {
        self.handle_event(Event::ProcessReplaced { node });
    }
}

impl Handler<DataChanged> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, _: DataChanged, _: &mut Context<Self>) {
        self.refresh_data_state();
    }
}

impl Handler<RequestHandover> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, request: RequestHandover, _: &mut Context<Self>) {
        self.refresh_data_state();
        let client = request.client;
        self.handle_event(match request.is_forced_if_down {
            true => Event::RequestHandoverOrForce { client },
            false => Event::RequestHandover { client },
        });
    }
}

impl Handler<RequestForcedFailover> for FailureDetectorActor {
    type Result = ();

    fn handle(
        &mut self,
        RequestForcedFailover {
            client,
            is_takeover,
        }: RequestForcedFailover,
        _: &mut Context<Self>,
    ) {
        self.refresh_data_state();
        self.handle_event(Event::Forced {
            client,
            is_takeover,
        });
    }
}

impl Handler<AbortHandover> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, AbortHandover { client }: AbortHandover, _: &mut Context<Self>) {
        self.handle_event(Event::Abort { client });
    }
}

impl Handler<PrepareShutdown> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, request: PrepareShutdown, _: &mut Context<Self>) {
        match request {
            PrepareShutdown::Start {
                attempt,
                timeout_ms,
                reply_to,
            } => {
                self.pending_shutdown = Some((attempt, reply_to));
                match self.failover {
                    Some(_) => self.handle_event(Event::PrepareShutdown { timeout_ms }),
                    None => self.notify_shutdown_ready(ShutdownOutcome::NotNeeded),
                }
            }
            PrepareShutdown::Cancel => {
                self.pending_shutdown = None;
                self.handle_event(Event::CancelShutdown);
            }
        }
    }
}

impl Handler<WritesPaused> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, WritesPaused { round, offset }: WritesPaused, _: &mut Context<Self>) {
        // The node may have become primary since the last refresh.
        self.refresh_data_state();
        let epoch = self
            .data_state
            .map_or(0, |data_state| data_state.position.epoch);
        let position = Position { epoch, offset };
        self.handle_event(Event::Paused { round, position });
    }
}

impl Handler<Configure> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, _: Configure, _: &mut Context<Self>) {
        self.handle_event(Event::Configure(inputs::settings(&self.node.params())));
    }
}

impl Handler<ZoneAnnounced> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, ZoneAnnounced(node, zone): ZoneAnnounced, _: &mut Context<Self>) {
        self.handle_event(Event::Zone(node, zone));
    }
}
