//! A request that is too long for the memory that is free below `maxmemory` is read on when there is room.

use std::pin::Pin;
use std::task::{Context as Task, Poll};

use super::ConnectionActor;
use crate::actors::shard::room::Reservation;

impl ConnectionActor {
    /// Ready when so many bytes more may be allocated, or nothing can be done about it. The promise is held until they are.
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
