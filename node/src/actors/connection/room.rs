//! Suspends reading a large request until enough memory is free under `maxmemory`.

use std::pin::Pin;
use std::task::{Context as Task, Poll};

use super::ConnectionActor;
use crate::actors::shard::room::Reservation;

impl ConnectionActor {
    /// Returns `Ready` when `bytes` more may be allocated or nothing more can be evicted. The caller holds the
    /// reservation until it has allocated.
    pub(super) fn poll_room(
        &mut self,
        bytes: usize,
        task: &mut Task<'_>,
    ) -> Poll<Option<Reservation>> {
        if self.asked_for_room.is_none() {
            let params = self.node.params();
            let is_limited =
                !(params.replica_ignore_maxmemory && self.node.replication.is_replica());
            if !is_limited || !self.shared.shards.room.lacks(bytes, &params) {
                return Poll::Ready(None);
            }
            self.asked_for_room = Some(self.shared.shards.room.request(bytes));
        }
        let Some(asked) = &mut self.asked_for_room else {
            return Poll::Ready(None);
        };
        let promise = Pin::new(asked).poll(task);
        if promise.is_ready() {
            self.asked_for_room = None;
        }
        promise.map(Result::ok)
    }
}
