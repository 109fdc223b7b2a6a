//! The responses that wait only for their link. A message for several of its sessions is sent once.

use std::collections::{BTreeMap, VecDeque};

use almandine_forwarding::wire::{AttachmentId, Event, Response};
use bytes::Bytes;

/// A message is compared with this many of the latest ones.
const CANDIDATES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Ready {
    responses: Vec<Response>,
    bytes: usize,
    /// The positions of the latest messages.
    candidates: VecDeque<usize>,
    /// The position of each attachment's last event, once there is a candidate.
    last: BTreeMap<AttachmentId, usize>,
}

impl Ready {
    pub(super) fn push(&mut self, response: Response) {
        self.bytes += size_of::<Response>() + response.memory();
        self.responses.push(response);
    }

    pub(super) fn push_event(&mut self, attachment: AttachmentId, event: Event) {
        let mut at = self.responses.len();
        match event {
            Event::Push(offset, bytes) => {
                if let Some(joined) = self.join(attachment, offset, &bytes) {
                    at = joined;
                } else {
                    self.push(Response::Multicast(vec![attachment], offset, bytes));
                    self.candidates.truncate(CANDIDATES_MAX - 1);
                    self.candidates.push_front(at);
                }
            }
            event => self.push(Response::Event(attachment, event)),
        }
        if !self.candidates.is_empty() {
            self.last.insert(attachment, at);
        }
    }

    /// Adds the attachment to an equal message that follows all its events. Returns the position of that message.
    fn join(&mut self, attachment: AttachmentId, offset: u64, bytes: &Bytes) -> Option<usize> {
        let last = self.last.get(&attachment);
        for at in self.candidates.iter().take_while(|&at| Some(at) > last) {
            if let Response::Multicast(receivers, known_offset, known) = &mut self.responses[*at]
                && (*known_offset, known.len()) == (offset, bytes.len())
                && (known.as_ptr() == bytes.as_ptr() || known == bytes)
            {
                receivers.push(attachment);
                self.bytes += size_of::<AttachmentId>();
                return Some(*at);
            }
        }
        None
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Response> {
        self.bytes = 0;
        self.candidates.clear();
        self.last.clear();
        std::mem::take(&mut self.responses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_sent_once_but_overtakes_no_event_of_its_receiver() {
        let mut ready = Ready::default();
        let message = || Event::Push(7, "news".into());
        ready.push_event(1, message());
        ready.push_event(2, message());
        ready.push_event(3, Event::Busy);
        ready.push_event(3, message());
        ready.push_event(1, message());
        let multicast =
            |receivers: [u64; 2]| Response::Multicast(receivers.into(), 7, "news".into());
        let expected = [
            multicast([1, 2]),
            Response::Event(3, Event::Busy),
            multicast([3, 1]),
        ];
        assert_eq!(ready.take(), expected);
    }
}
