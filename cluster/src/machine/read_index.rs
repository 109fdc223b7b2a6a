//! Determines whether the local topology is current. The state recovered from disk may be stale: another primary may
//! have been promoted in the meantime. The node therefore sends a ReadIndex request to the Raft leader and applies the
//! log up to the returned index. It retries until it succeeds, because requests and responses can be lost.

use super::Machine;
use crate::raft::state::{decode, encode};
use crate::switches::{Rule, test_disables};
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
}

impl Machine {
    /// Whether [`Machine::topology`] has caught up with the commit index at least once since startup or the last log
    /// replacement.
    pub fn is_current(&self) -> bool {
        self.read_index.is_current
    }

    pub(super) fn tick_read_index(&mut self) {
        // Each request makes the leader send heartbeats, so a node that is only catching up sends no more.
        if self.read_index.is_current || self.read_index.commit_index.is_some() || !self.has_log() {
            return;
        }
        let interval = READ_INDEX_RETRY_TICKS
            * if self.topology().is_very_large() {
                4
            } else {
                1
            };
        let age = self.read_index.age.map_or(interval, |age| age + 1);
        self.read_index.age = Some(age % interval);
        if age >= interval {
            self.request_read_index();
        }
    }

    /// Sends a ReadIndex request and returns its number.
    pub(super) fn request_read_index(&mut self) -> u64 {
        self.read_index.last_request += 1;
        let context = (
            self.engine.id(),
            self.identity.incarnation,
            self.read_index.last_request,
        );
        self.engine.read_index(encode(&context));
        self.read_index.last_request
    }

    /// Handles a ReadIndex response.
    pub(super) fn on_read_index(&mut self, context: &[u8], index: u64) {
        let Ok((id, incarnation, number)) = decode::<(RaftId, u64, u64)>(context) else {
            return;
        };
        let is_own = id == self.engine.id() && incarnation == self.identity.incarnation;
        if is_own && number > self.read_index.stale_up_to {
            self.read_index.commit_index.get_or_insert(index);
            self.set_no_op_read_index(number, index);
        }
    }

    /// Marks the topology as current once the read index is applied, or if this node is the leader and the only voter.
    pub(super) fn check_read_index(&mut self) {
        let applied = self.engine.log().applied();
        let commit_index = self.read_index.commit_index;
        let is_reached = commit_index.is_some_and(|commit_index| applied >= commit_index)
            || (test_disables(Rule::FreshnessNeedsReadIndex) && self.has_log());
        if !self.read_index.is_current && (is_reached || self.engine.is_established_sole_leader()) {
            self.read_index.is_current = true;
            self.effects.push(super::Effect::Changed);
        }
    }
}
