//! Tells a failover at the source, which loses the last moments of its stream, from a source that has returned with
//! older data.

use std::collections::VecDeque;

use crate::replication_ids::{History, Id};

/// A write that the source has had for this long survives any failover that works as it should.
pub(super) const SETTLING_MS: u64 = 10_000;

/// Where the source's stream was during its last moments in contact. The oldest mark comes first.
#[derive(Debug, Default)]
pub(super) struct Marks(VecDeque<(u64, Id, u64)>);

impl Marks {
    /// Whether a stream has become shorter under one ID, as when a virtual machine resumes from a snapshot.
    pub(super) fn has_shrunk(&self, id: Id, offset: u64) -> bool {
        (self.0.back()).is_some_and(|last| last.1 == id && last.2 > offset)
    }

    pub(super) fn record(&mut self, at_ms: u64, id: Id, offset: u64) {
        if self.has_shrunk(id, offset) {
            return;
        }
        self.0.push_back((at_ms, id, offset));
        while self.0.get(1).is_some_and(|it| it.0 + SETTLING_MS <= at_ms) {
            self.0.pop_front();
        }
    }

    /// Returns the offset up to which a stream with this history has settled. Without a mark in it, all of it has.
    pub(super) fn settled(&mut self, now_ms: u64, history: &History, offset: u64) -> u64 {
        self.0.retain(|(_, id, _)| history.has(*id));
        if self.0.is_empty() {
            self.record(now_ms, history.id(), offset);
        }
        let (_, id, offset) = self.0[0];
        let shared = history.common_offset(u64::MAX, &History::new(id), offset);
        shared.unwrap_or(offset)
    }
}
