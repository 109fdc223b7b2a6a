//! Handles what the owners send.

use almandine_forwarding::state::is_event_channel;
use almandine_forwarding::wire::{Answer, AttachmentId, End, Event, Mode};

use super::{Blocked, Phase, Relay};
use crate::lane::{Source, Work};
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
                if !may_repeat
                    || self
                        .duplicates
                        .admit(lane.shard, &bytes, now_ms + self.timeout_ms, routes)
                {
                    self.push(&bytes);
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
            Event::Dropped => self.on_lost(lane, answered, now_ms, routes),
            Event::Closed => self.phase = Phase::Closed,
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        match self.scatter {
            Some(_) => self.deferred.extend_from_slice(bytes),
            None => self.output.extend_from_slice(bytes),
        }
    }

    /// Delivers a message that was encoded for an earlier state of the session.
    fn push_late(&mut self, message: &Message, bytes: &[u8]) {
        if !self.is_closed() && self.session.has_subscription(&message.subscription) {
            self.push(if self.session.options().is_resp3 {
                b">"
            } else {
                b"*"
            });
            self.push(&bytes[1..]);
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

    fn on_lost(&mut self, lane: usize, floor: u64, now_ms: u64, routes: &mut impl Routes) {
        let may_write = self.lanes[lane]
            .work()
            .is_some_and(|work| self.may_write(work));
        // The timeout keeps running while the next owner has the requests. One that stalls every primary is thus sent only twice.
        if self.lanes[lane].is_sent() {
            self.stall.back_off(now_ms);
            if may_write {
                routes.count(Incident::Retried);
            }
        }
        self.lanes[lane].on_lost(floor, may_write);
        self.absence.back_off(now_ms);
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
        self.session.invalidate_cache(&mut self.output);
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
        if end == End::Close {
            self.phase = Phase::Closed;
        } else {
            self.is_spreading |= self.session.revision().feeds != feeds;
        }
        if work.source == Source::Presence {
            return;
        }
        if end != End::Unavailable {
            self.access = answer.access;
        }
        if answer.outcome.count > 0 || (work.mode == Mode::Check && end == End::Continue) {
            self.stall = Stall::default();
        } else {
            self.stall.back_off(now_ms);
        }
        let accepted = match work.source {
            Source::Parts(parts) => self.on_parts_answered(&parts, answer),
            Source::Backlog(count) => self.on_serial_answered(count, answer),
            Source::Presence => None,
        };
        match end {
            _ if accepted.is_none() => self.phase = Phase::Closed,
            End::Replayed => {
                routes.count(Incident::Replayed);
                self.invalidate_cache();
            }
            End::Unknown => routes.count(Incident::Uncertain),
            End::Declined(error) => self.stall.error = Some(error),
            _ => {}
        }
    }

    /// Returns `None` if the answer does not fit the `sent` requests.
    fn on_serial_answered(
        &mut self,
        sent: usize,
        Answer { outcome, end, .. }: Answer,
    ) -> Option<()> {
        let left = sent.checked_sub(outcome.count)?;
        if self.output.is_empty() {
            self.output = outcome.replies;
        } else {
            self.output.extend(outcome.replies);
        }
        self.consume(outcome.count);
        self.first.asked = None;
        match end {
            End::Unknown => self.uncertain = self.uncertain.max(left),
            End::Moved(slot) => self.first.slot = Some(slot),
            End::Ask(slot, shard) => {
                (self.first.slot, self.first.asked) = (Some(slot), Some(shard))
            }
            _ => {}
        }
        Some(())
    }

    fn on_parts_answered(&mut self, parts: &[usize], answer: Answer) -> Option<()> {
        let scatter = self.scatter.as_mut()?;
        scatter.on_answer(parts, answer)?;
        let count = scatter.write_complete(&mut self.output);
        if scatter.is_finished() {
            self.scatter = None;
            self.session.end_one_shot();
            self.output.append(&mut self.deferred);
        }
        self.consume(count);
        Some(())
    }
}
