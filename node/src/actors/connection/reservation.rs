//! Suspends reading a large request until enough memory is free under `maxmemory`.

use std::pin::Pin;
use std::task::{Context as Task, Poll};

use super::ConnectionActor;
use crate::actors::shard::eviction::Reservation;

impl ConnectionActor {
    /// Returns `Ready` when `bytes` more may be allocated or nothing more can be evicted. The caller holds the
    /// reservation until it has allocated.
    pub(super) fn poll_reserve(
        &mut self,
        bytes: usize,
        task: &mut Task<'_>,
    ) -> Poll<Option<Reservation>> {
        if self.memory_request.is_none() {
            let params = self.node.params();
            let is_limited =
                !(params.replica_ignore_maxmemory && self.node.replication.is_replica());
            if !is_limited
                || !self
                    .shared
                    .shard
                    .reservations
                    .needs_eviction(bytes, &params)
            {
                return Poll::Ready(None);
            }
            self.memory_request = Some(self.shared.shard.reservations.request(bytes));
        }
        let Some(request) = &mut self.memory_request else {
            return Poll::Ready(None);
        };
        let reservation = Pin::new(request).poll(task);
        if reservation.is_ready() {
            self.memory_request = None;
        }
        reservation.map(Result::ok)
    }
}
