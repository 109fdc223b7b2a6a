//! Confirms changes that are already in effect without appending a log entry. Tools send the same CLUSTER SETSLOT NODE
//! to every primary. The first one commits it; the rest only need a ReadIndex request to prove that their topology is
//! current.
//!
//! A log entry also invalidates the node's earlier, abandoned proposals. If there may be any, the change goes through
//! the log.

use super::ask::Proposer;
use super::{Machine, PATIENCE};
use crate::raft::state::Order;
use crate::refusal::Refusal;
use crate::switches::{Rule, is_off};
use crate::topology::{Applied, Change};

/// Maximum number of pending confirmations. Further changes go through the log.
const WAITING_MAX: usize = 256;

/// A client's change that appears to be a no-op and waits for a ReadIndex response.
#[derive(Debug)]
pub(super) struct Confirming {
    client: u64,
    change: Change,
    /// Number of the earliest ReadIndex request that can confirm the change.
    question: u64,
    /// The commit index from the response.
    decided: Option<u64>,
    age: u32,
}

impl Machine {
    /// Starts confirming `change` if it appears to be a no-op. Returns false if it must go through the log.
    pub(super) fn is_confirmed(&mut self, client: u64, change: &Change) -> bool {
        let is_in = self.knows_the_log() && self.identity.joining.is_none();
        let may_ask = is_in && self.asks.is_settled();
        if !may_ask || self.confirming.len() >= WAITING_MAX || !self.topology().has(change) {
            return false;
        }
        if is_off(Rule::MadeIsConfirmed) {
            self.answer(client, Ok(Applied::Done));
            return true;
        }
        let question = self.ask_majority();
        self.confirming.push(Confirming {
            client,
            change: change.clone(),
            question,
            decided: None,
            age: 0,
        });
        true
    }

    /// Records the response to a ReadIndex request.
    pub(super) fn note_decided(&mut self, question: u64, index: u64) {
        for waiting in &mut self.confirming {
            if waiting.question <= question {
                waiting.decided.get_or_insert(index);
            }
        }
    }

    /// Replies to clients whose read index has been applied. A change that is no longer a no-op is proposed instead.
    pub(super) fn look_at_confirming(&mut self) {
        let applied = self.engine.log().applied();
        let is_known =
            |waiting: &mut Confirming| waiting.decided.is_some_and(|decided| decided <= applied);
        let known: Vec<Confirming> = self.confirming.extract_if(.., is_known).collect();
        for Confirming { client, change, .. } in known {
            match self.topology().has(&change) {
                true => self.answer(client, Ok(Applied::Done)),
                false => self.ask_log(Proposer::Client(client), Order::Change(change)),
            }
        }
    }

    /// Proposes all pending no-ops. Called when the log is replaced, which invalidates their read indexes.
    pub(super) fn ask_log_instead(&mut self) {
        for Confirming { client, change, .. } in std::mem::take(&mut self.confirming) {
            self.ask_log(Proposer::Client(client), Order::Change(change));
        }
    }

    /// Times out confirmations and retries ReadIndex requests, which can be lost.
    pub(super) fn tick_confirming(&mut self) {
        self.confirming
            .iter_mut()
            .for_each(|waiting| waiting.age += 1);
        let is_late = |waiting: &mut Confirming| waiting.age > PATIENCE;
        let late: Vec<Confirming> = self.confirming.extract_if(.., is_late).collect();
        for Confirming { client, .. } in late {
            self.answer(client, Err(Refusal::Unconfirmed));
        }
        let is_due = |waiting: &Confirming| {
            waiting.age.is_multiple_of(super::AGAIN) && waiting.decided.is_none()
        };
        if self.confirming.iter().any(is_due) {
            self.ask_majority();
        }
    }
}
