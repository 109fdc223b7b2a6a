//! The last stage in the export of a slot whose large values keep changing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use super::{EncodeCursor, Entry, RequestEncoder, WHOLE_VALUE_MAX, write_part};
use crate::keyspace::tier::{Tier, Unreadable};
use crate::types::node_deque::Ends;

/// What the target lacks of a slot at one moment, and all later writes to the slot.
#[derive(Debug, Default)]
pub(super) struct Capture {
    /// Frozen values. The last is being sent, up to `at`.
    values: Vec<Entry>,
    at: EncodeCursor,
    /// Each block holds complete requests.
    writes: VecDeque<Vec<u8>>,
    newly_queued: usize,
    /// The bytes of `writes`.
    memory: usize,
}

impl Capture {
    pub(super) fn new(values: Vec<Entry>) -> Capture {
        Capture {
            values,
            ..Capture::default()
        }
    }

    pub(super) fn queue(&mut self, request: &[u8]) {
        self.newly_queued += request.len();
        self.memory += request.len();
        match self.writes.back_mut() {
            Some(block) if block.len() < WHOLE_VALUE_MAX => block.extend_from_slice(request),
            full => {
                full.into_iter().for_each(Vec::shrink_to_fit);
                self.writes.push_back(request.to_vec());
            }
        }
    }

    pub(super) fn newly_queued(&self) -> usize {
        self.newly_queued
    }

    pub(super) fn take_newly_queued(&mut self) -> usize {
        std::mem::take(&mut self.newly_queued)
    }

    pub(super) fn memory(&self) -> usize {
        self.memory + self.values.iter().map(Entry::frozen_memory).sum::<usize>()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.values.is_empty() && self.writes.is_empty()
    }

    pub(super) fn load_part(&mut self) -> Poll<Result<(), Unreadable>> {
        self.values
            .last_mut()
            .map_or(Poll::Ready(Ok(())), |entry| entry.load_for(&mut self.at))
    }

    pub(super) fn spill(&mut self, tier: &Arc<Tier>) -> bool {
        let mut values = self.values.iter_mut().filter_map(Entry::parted_mut);
        values.any(|parted| parted.spill(Ends::Stay, tier).is_some())
    }

    /// Appends the next part of a value, or else the next writes. Returns a value that is no longer needed.
    pub(super) fn advance(
        &mut self,
        encoder: &mut RequestEncoder,
        out: &mut Vec<u8>,
    ) -> Option<Entry> {
        if self.values.is_empty() {
            let block = self.writes.pop_front()?;
            self.memory -= block.len();
            out.extend_from_slice(&block);
        }
        let sent = self
            .values
            .pop_if(|entry| write_part(encoder, entry, &mut self.at, out))?;
        self.at = EncodeCursor::default();
        Some(sent)
    }
}
