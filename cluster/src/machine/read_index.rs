//! Determines whether the local topology is current. The state recovered from disk may be stale: another primary may
//! have been promoted in the meantime. The node therefore sends a ReadIndex request to the Raft leader and applies the
//! log up to the returned index. It retries until it succeeds, because requests and responses can be lost.

use super::LocalNode;
use crate::encoding::{decode, encode};
use crate::planted::Bug;
use crate::topology::RaftId;

/// Interval between ReadIndex requests (150 ms).
const READ_INDEX_RETRY_TICKS: u32 = 6;

/// The state of this node's ReadIndex requests.
#[derive(Debug, Default)]
pub(super) struct ReadIndexState {
    is_current: bool,
    /// Number of requests since the process started.
    last_request: u64,
    /// Requests up to this number were sent before the log was replaced, for example by joining another cluster.
    stale_up_to: u64,
    /// Ticks since the last request, or `None` if one is due.
    age: Option<u32>,
    /// The commit index from the first response.
    commit_index: Option<u64>,
}

impl ReadIndexState {
    pub(super) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Starts over after the log has been replaced.
    pub(super) fn reset(&mut self) {
        *self = ReadIndexState {
            last_request: self.last_request,
            stale_up_to: self.last_request,
            ..ReadIndexState::default()
        };
    }

    /// Makes the next tick send a request. Called when the Raft leader changes.
    pub(super) fn retry_now(&mut self) {
        self.age = None;
    }

    pub(super) fn tick(&mut self, local: &mut LocalNode) {
        // Each request makes the leader send heartbeats, so a node that is only catching up sends no more.
        if self.is_current || self.commit_index.is_some() || !local.has_log() {
            return;
        }
        let is_very_large = local.topology().is_very_large();
        let interval = READ_INDEX_RETRY_TICKS * if is_very_large { 4 } else { 1 };
        let age = self.age.map_or(interval, |age| age + 1);
        self.age = Some(age % interval);
        if age >= interval {
            self.request(local);
        }
    }

    /// Sends a ReadIndex request and returns its number.
    pub(super) fn request(&mut self, local: &mut LocalNode) -> u64 {
        self.last_request += 1;
        let incarnation = local.identity().incarnation;
        let context = (local.raft().id(), incarnation, self.last_request);
        local.raft_mut().read_index(encode(&context));
        self.last_request
    }

    /// Handles a ReadIndex response. Returns the number of its request, unless that is obsolete.
    pub(super) fn on_response(
        &mut self,
        context: &[u8],
        index: u64,
        local: &LocalNode,
    ) -> Option<u64> {
        let (id, incarnation, number) = decode::<(RaftId, u64, u64)>(context).ok()?;
        let is_own = id == local.raft().id() && incarnation == local.identity().incarnation;
        (is_own && number > self.stale_up_to).then(|| {
            self.commit_index.get_or_insert(index);
            number
        })
    }

    /// Marks the topology as current once the read index is applied, or if this node is the leader and the only voter.
    pub(super) fn check(&mut self, local: &mut LocalNode) {
        let applied = local.raft().log().applied();
        let commit_index = self.commit_index;
        let is_reached = commit_index.is_some_and(|commit_index| applied >= commit_index)
            || (Bug::SkippedReadIndex.is_planted() && local.has_log());
        if !self.is_current && (is_reached || local.raft().is_established_sole_leader()) {
            self.is_current = true;
            local.emit(super::Effect::Changed);
        }
    }
}
