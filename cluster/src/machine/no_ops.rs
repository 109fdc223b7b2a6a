//! Confirms changes that are already in effect without appending a log entry. Tools send the same CLUSTER SETSLOT NODE
//! to every primary. The first one commits it; the rest only need a ReadIndex request to prove that their topology is
//! current.
//!
//! A log entry also invalidates the node's earlier, abandoned proposals. If there may be any, the change goes through
//! the log.

use super::read_index::ReadIndexState;
use super::{LocalNode, REQUEST_TIMEOUT_TICKS};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::topology::{Applied, Change};

/// Maximum number of pending confirmations. Further changes go through the log.
const PENDING_MAX: usize = 256;

/// A client's change that appears to be a no-op and waits for a ReadIndex response.
#[derive(Debug)]
pub(super) struct PendingNoOp {
    pub(super) client: u64,
    pub(super) change: Change,
    /// Number of the earliest ReadIndex request that can confirm the change.
    request_number: u64,
    /// The commit index from the response.
    read_index: Option<u64>,
    age: u32,
}

/// The changes that wait for confirmation, oldest first.
#[derive(Debug, Default)]
pub(super) struct NoOps {
    pending: Vec<PendingNoOp>,
}

impl NoOps {
    /// Starts confirming `change` if it appears to be a no-op. Returns false if it must go through the log.
    pub(super) fn try_confirm(
        &mut self,
        client: u64,
        change: &Change,
        local: &mut LocalNode,
        read_index: &mut ReadIndexState,
    ) -> bool {
        let is_member = local.has_log() && !local.is_joining();
        if !is_member || self.pending.len() >= PENDING_MAX || !local.topology().is_no_op(change) {
            return false;
        }
        if Bug::UnconfirmedNoOp.is_planted() {
            local.reply(client, Ok(Applied::Done));
            return true;
        }
        let request_number = read_index.request(local);
        self.pending.push(PendingNoOp {
            client,
            change: change.clone(),
            request_number,
            read_index: None,
            age: 0,
        });
        true
    }

    /// Records the response to a ReadIndex request.
    pub(super) fn set_read_index(&mut self, request_number: u64, index: u64) {
        for pending in &mut self.pending {
            if pending.request_number <= request_number {
                pending.read_index.get_or_insert(index);
            }
        }
    }

    /// Removes the changes whose read index is at most `applied`.
    pub(super) fn take_applied(&mut self, applied: u64) -> Vec<PendingNoOp> {
        let is_applied = |it: &mut PendingNoOp| it.read_index.is_some_and(|at| at <= applied);
        self.pending.extract_if(.., is_applied).collect()
    }

    pub(super) fn take_all(&mut self) -> Vec<PendingNoOp> {
        std::mem::take(&mut self.pending)
    }

    pub(super) fn fail_all(&mut self, local: &mut LocalNode) {
        for PendingNoOp { client, .. } in self.take_all() {
            local.reply(client, Err(Refusal::Unconfirmed));
        }
    }

    /// Times out confirmations and retries ReadIndex requests, which can be lost.
    pub(super) fn tick(&mut self, local: &mut LocalNode, read_index: &mut ReadIndexState) {
        self.pending.iter_mut().for_each(|pending| pending.age += 1);
        let is_timed_out = |pending: &mut PendingNoOp| pending.age > REQUEST_TIMEOUT_TICKS;
        for PendingNoOp { client, .. } in self.pending.extract_if(.., is_timed_out) {
            local.reply(client, Err(Refusal::Unconfirmed));
        }
        let is_due = |pending: &PendingNoOp| {
            pending.age.is_multiple_of(super::RETRY_TICKS) && pending.read_index.is_none()
        };
        if self.pending.iter().any(is_due) {
            read_index.request(local);
        }
    }
}
