//! Handles the failure detector's messages.

use actix::{Context, Handler};
use almandine_cluster::driver::DetectorInput;
use almandine_cluster::failover::{Event, Message, ShutdownOutcome, SwitchoverMessage};

use super::messages::{Detect, PrepareShutdown};
use super::{FailureDetectorActor, inputs};
use crate::actors::shard::messages::WritesPaused;

impl Handler<Detect> for FailureDetectorActor {
    type Result = ();

    fn handle(&mut self, Detect(input): Detect, ctx: &mut Context<Self>) {
        let DetectorInput::Event(event) = input else {
            return self.handle_event(input);
        };
        match &event {
            Event::Tick | Event::LastTickOfCycle => {
                self.tick(event);
                self.update_solo_record(ctx);
                return self.schedule_lease_tick(ctx);
            }
            Event::Received {
                message: Message::Switchover(SwitchoverMessage::Paused { position, .. }),
                ..
            } => self.refresh_at_offset(position.offset, ctx),
            // A defect that `status` has shown must count, even before the next tick.
            Event::Received {
                message: Message::Switchover(SwitchoverMessage::Offered { .. }),
                ..
            } => self.handle_event(Event::Observed(inputs::health_sample(
                &self.node, &self.solo,
            ))),
            Event::LinkUp { node } => drop(self.exited.remove(node)),
            Event::ProcessExited { node } => drop(self.exited.insert(*node)),
            _ => {}
        }
        let changes_link = matches!(event, Event::LinkUp { .. } | Event::LinkLost { .. });
        self.handle_event(event);
        if changes_link {
            self.publish_peers();
        }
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
                match self.driver.failover() {
                    Some(_) => self.handle_event(Event::PrepareShutdown { timeout_ms }),
                    None => self.notify_shutdown_ready(ShutdownOutcome::NotNeeded),
                }
            }
            PrepareShutdown::Announce {
                attempt,
                offset,
                reply_to,
            } => {
                self.pending_shutdown = Some((attempt, reply_to));
                match self.driver.failover() {
                    Some(_) => self.handle_event(Event::AnnounceStop { offset }),
                    None => self.notify_shutdown_ready(ShutdownOutcome::Announced),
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

    fn handle(&mut self, WritesPaused { attempt, offset }: WritesPaused, _: &mut Context<Self>) {
        self.handle_event(DetectorInput::WritesPaused(attempt, offset));
    }
}
