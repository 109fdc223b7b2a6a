//! Determines whether the local topology is current. The state recovered from disk may be stale: another primary may
//! have been promoted in the meantime. The node therefore sends a ReadIndex request to the Raft leader and applies the
//! log up to the returned index. It retries until it succeeds, because requests and responses can be lost.

use super::Machine;
use crate::raft::state::{decode, encode};
use crate::switches::{Rule, is_off};
use crate::topology::RaftId;

/// Interval between ReadIndex requests (150 ms).
const ASK_AGAIN: u32 = 6;

/// The state of this node's ReadIndex requests.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    is_current: bool,
    /// Number of requests since the process started.
    asked: u64,
    /// Requests up to this number belong to earlier logs.
    before: u64,
    /// Ticks since the last request, or `None` if one is due.
    age: Option<u32>,
    /// The commit index from the first response.
    decided: Option<u64>,
}

impl Freshness {
    /// Starts over after the log has been replaced.
    pub(super) fn begin(&mut self) {
        *self = Freshness {
            asked: self.asked,
            before: self.asked,
            ..Freshness::default()
        };
    }

    /// Makes the next tick send a request. Called when the Raft leader changes.
    pub(super) fn hurry(&mut self) {
        self.age = None;
    }
}

impl Machine {
    /// Whether [`Machine::topology`] has caught up with the commit index at least once since startup or the last log
    /// replacement.
    pub fn is_current(&self) -> bool {
        self.freshness.is_current
    }

    pub(super) fn tick_freshness(&mut self) {
        if self.freshness.is_current || !self.knows_the_log() {
            return;
        }
        let age = self.freshness.age.map_or(ASK_AGAIN, |age| age + 1);
        self.freshness.age = Some(age % ASK_AGAIN);
        if age >= ASK_AGAIN {
            self.ask_majority();
        }
    }

    /// Sends a ReadIndex request and returns its number.
    pub(super) fn ask_majority(&mut self) -> u64 {
        self.freshness.asked += 1;
        let question = (self.engine.id(), self.identity.start, self.freshness.asked);
        self.engine.ask_index(encode(&question));
        self.freshness.asked
    }

    /// Handles a ReadIndex response.
    pub(super) fn learn_index(&mut self, question: &[u8], index: u64) {
        let Ok((id, start, number)) = decode::<(RaftId, u64, u64)>(question) else {
            return;
        };
        let is_own = id == self.engine.id() && start == self.identity.start;
        if is_own && number > self.freshness.before {
            self.freshness.decided.get_or_insert(index);
            self.note_decided(number, index);
        }
    }

    /// Marks the topology as current once the read index is applied, or if this node commits alone.
    pub(super) fn look_at_freshness(&mut self) {
        let applied = self.engine.log().applied();
        let decided = self.freshness.decided;
        let is_reached = decided.is_some_and(|decided| applied >= decided)
            || (is_off(Rule::CurrencyIsAsked) && self.knows_the_log());
        if !self.freshness.is_current && (is_reached || self.engine.decides_alone()) {
            self.freshness.is_current = true;
            self.effects.push(super::Effect::Changed);
        }
    }
}
