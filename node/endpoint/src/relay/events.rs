//! Handles what the owners send.

use almandine_cluster::id::ShardId;
use almandine_forwarding::state::is_event_channel;
use almandine_forwarding::wire::{Access, Answer, AttachmentId, End, Event, Mode, Obstacle};
use almandine_protocol::decode;
use bytes::Bytes;

use super::{Blocked, Phase, Relay};
use crate::lane::{Lane, Source, Work};
use crate::messages::Message;
use crate::stall::Stall;
use crate::{Incident, Routes};

impl Relay {
    /// Handles an event. A broken link counts as [`Event::Dropped`]. `answered` comes from the link's last status before it.
    pub fn handle(
        &mut self,
        attachment: AttachmentId,
        event: Event,
        answered: u64,
        now_ms: u64,
        routes: &mut impl Routes,
    ) {
        let lane = self
            .lanes
            .iter()
            .position(|lane| lane.attachment() == Some(attachment));
        let Some(lane) = lane.filter(|_| !self.is_closed()) else {
            // The source's late messages outlast their attachment. Its events are no longer about this site's keys.
            if let Event::Push(0, bytes) = event
                && let Some(message) =
                    Message::parse(&bytes).filter(|it| !is_event_channel(&it.channel))
            {
                self.push_late(&message, &bytes);
            }
            return;
        };
        match event {
            Event::Attached(history) => self.lanes[lane].on_attached(history),
            Event::Answer(answer) => self.on_answer(lane, answer, now_ms, routes),
            Event::Push(offset, bytes) => {
                self.lanes[lane].hear(offset);
                self.release_events(now_ms, routes);
                let lane = &self.lanes[lane];
                let may_repeat = self.policies.is_cluster
                    && self.session.listens_everywhere()
                    && lane.is_foreign();
                if self.presence.is_spreading && routes.journals_messages() {
                    self.push_subscribed(bytes);
                } else if !may_repeat
                    || self.duplicates.admit(
                        lane.shard,
                        &bytes,
                        now_ms + self.timeouts.request_ms,
                        routes,
                    )
                {
                    self.push(bytes);
                }
            }
            Event::Blocked(streams) => {
                self.lanes[lane].on_blocked();
                self.first.blocked.get_or_insert(Blocked {
                    since_ms: now_ms,
                    streams,
                });
                self.stall = Stall::default();
                if self.phase == Phase::Stopping {
                    routes.interrupt(attachment);
                }
            }
            Event::Busy => self.lanes[lane].on_busy(),
            Event::Dropped => self.on_lost(lane, answered, None, now_ms, routes),
            Event::Unconfirmed(obstacle) => {
                self.on_lost(lane, answered, Some(obstacle), now_ms, routes);
            }
            Event::Closed => self.phase = Phase::Closed,
        }
    }

    fn push(&mut self, bytes: Bytes) {
        match self.scatter {
            _ if self.presence.has_gap => {}
            Some(_) => self.deferred.extend_from_slice(&bytes),
            None => self.output.push(bytes),
        }
    }

    /// Leaves out the messages from a shard that has yet to learn of an UNSUBSCRIBE.
    fn push_subscribed(&mut self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            let length = decode(&bytes).ok().flatten().map_or(bytes.len(), |it| it.1);
            let first = bytes.split_to(length);
            if Message::parse(&first)
                .is_none_or(|it| self.session.has_subscription(&it.subscription))
            {
                self.push(first);
            }
        }
    }

    /// Delivers a message that was encoded for an earlier state of the session.
    fn push_late(&mut self, message: &Message, bytes: &Bytes) {
        if !self.is_closed() && self.session.has_subscription(&message.subscription) {
            let is_resp3 = self.session.options().is_resp3;
            self.push(Bytes::from_static(if is_resp3 { b">" } else { b"*" }));
            self.push(bytes.slice(1..));
        }
    }

    pub(super) fn release_events(&mut self, now_ms: u64, routes: &impl Routes) {
        if self.duplicates.is_empty() {
            return;
        }
        for bytes in self.duplicates.release(now_ms, routes) {
            if let Some(message) = Message::parse(&bytes) {
                self.push_late(&message, &bytes);
            }
        }
    }

    fn on_lost(
        &mut self,
        lane: usize,
        floor: u64,
        obstacle: Option<Obstacle>,
        now_ms: u64,
        routes: &mut impl Routes,
    ) {
        let may_write = self.lanes[lane]
            .work()
            .is_some_and(|work| self.may_write(work));
        // The timeout keeps running while the next owner has the requests.
        if self.lanes[lane].is_sent() {
            self.stall.back_off(now_ms);
            if may_write {
                routes.count(Incident::Retried);
            }
        }
        let is_elsewhere =
            self.lanes[lane].work().is_none() && self.lanes.iter().any(Lane::is_sent);
        if !self.backlog.is_empty() && !is_elsewhere {
            (self.stall.is_outage, self.stall.obstacle) = (true, obstacle);
        }
        self.stalling = (self.lanes[lane].busy_requests()).unwrap_or(self.stalling);
        self.before_loss(lane, now_ms, routes);
        self.lanes[lane].on_lost(floor, may_write);
        self.presence.absence.back_off(now_ms);
        self.invalidate_cache();
    }

    fn may_write(&self, work: &Work) -> bool {
        !work.is_uncertain
            && match &work.source {
                Source::Presence => false,
                Source::Backlog(count) => {
                    (0..*count).any(|request| self.policies.may_write(self.backlog.args(request)))
                }
                Source::Parts(parts) => self
                    .scatter
                    .as_ref()
                    .is_some_and(|scatter| scatter.may_write(parts)),
            }
    }

    /// No owner tracks what the client has read so far, including the replies that wait in the scatter.
    fn invalidate_cache(&mut self) {
        self.session.invalidate_cache(&mut self.output.tail);
        if self.scatter.is_some() {
            self.session.invalidate_cache(&mut self.deferred);
        }
    }

    fn on_answer(
        &mut self,
        lane: usize,
        mut answer: Answer,
        now_ms: u64,
        routes: &mut impl Routes,
    ) {
        let feeds = self.session.revision().feeds;
        let Some(work) = self.lanes[lane].on_answer(&mut answer, &mut self.session) else {
            return self.stall.back_off(now_ms);
        };
        let end = answer.end.clone();
        let is_logged_in = answer.access != Access::None;
        if work.source == Source::Presence {
            self.presence.is_logged_in |= is_logged_in;
            if matches!(end, End::Close | End::Refused) {
                self.lanes[lane].on_lost(0, false);
                self.report_gap(routes);
            }
            return;
        }
        if !matches!(end, End::Unavailable | End::Refused) {
            (self.access, self.presence.is_logged_in) = (answer.access, is_logged_in);
        }
        if end == End::Close {
            (self.phase, self.presence.is_spreading) = (Phase::Closed, false);
        } else if end == End::Refused {
            self.phase = Phase::Refused;
            self.report_gap(routes);
        } else if !self.presence.has_gap {
            self.presence.is_spreading |= self.session.revision().feeds != feeds;
        }
        if answer.outcome.count > 0 || (work.mode == Mode::Check && end == End::Continue) {
            self.stall = Stall::default();
        } else {
            self.stall.back_off(now_ms);
        }
        let accepted = match work.source {
            Source::Parts(parts) => self.on_parts_answered(&parts, answer, routes),
            Source::Backlog(count) => self.on_serial_answered(lane, count, answer),
            Source::Presence => None,
        };
        match end {
            _ if accepted.is_none() => self.phase = Phase::Closed,
            End::Replayed => {
                routes.count(Incident::Replayed);
                self.invalidate_cache();
            }
            End::Unknown => routes.count(Incident::Uncertain),
            End::Declined(error) => (self.stall.error, self.stall.is_outage) = (Some(error), true),
            _ => {}
        }
    }

    /// Returns `None` if the answer does not fit the `sent` requests.
    fn on_serial_answered(
        &mut self,
        lane: usize,
        sent: usize,
        Answer { outcome, end, .. }: Answer,
    ) -> Option<()> {
        let left = sent.checked_sub(outcome.count)?;
        self.output.append(outcome.replies);
        // The owner that has replayed a receipt has not seen the scripts.
        let ran_on = (!matches!(end, End::Replayed)).then_some(self.lanes[lane].shard);
        self.complete(outcome.count, |shard| ran_on == Some(shard));
        self.first.asked = None;
        match end {
            End::Unknown => self.uncertain = self.uncertain.max(left),
            End::Moved(slot) => self.first.slot = Some(slot),
            // The database may be changing its kind, after which the request takes another route.
            End::Declined(_) => self.first.slot = None,
            End::Ask(slot, shard) => {
                (self.first.slot, self.first.asked) = (Some(slot), Some(shard))
            }
            _ => {}
        }
        Some(())
    }

    fn on_parts_answered(
        &mut self,
        parts: &[usize],
        answer: Answer,
        routes: &impl Routes,
    ) -> Option<()> {
        self.scatter.as_mut()?.on_answer(parts, answer)?;
        self.write_scattered(routes);
        Some(())
    }

    /// Writes the replies of the scatter that are complete. Returns whether there were any.
    pub(super) fn write_scattered(&mut self, routes: &impl Routes) -> bool {
        let Some(scatter) = &mut self.scatter else {
            return false;
        };
        let count = scatter.write_complete(&mut self.output.tail);
        if scatter.is_finished() {
            self.scatter = None;
            self.session.end_one_shot();
            self.output.tail.append(&mut self.deferred);
        }
        self.complete(count, |shard| !routes.is_down(shard));
        count > 0
    }

    /// Removes the first `count` requests. `has_run_on` tells which owners have seen them.
    fn complete(&mut self, count: usize, has_run_on: impl Fn(ShardId) -> bool) {
        for request in (0..count).filter(|_| self.access != Access::None) {
            self.scripts.record(self.backlog.args(request), |digest| {
                let lanes = self.lanes.iter_mut().filter(|lane| has_run_on(lane.shard));
                lanes.for_each(|lane| lane.note_script(digest));
            });
        }
        self.scripts
            .follow_transaction(self.session.is_in_transaction());
        self.consume(count);
    }
}
