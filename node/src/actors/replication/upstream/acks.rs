//! Decides when the primary is waiting for news from this replica's AOF.

use std::future::{pending, poll_fn};
use std::task::Poll;

use almandine_engine::node::Node;

/// The offsets in the last acknowledgement of one connection.
#[derive(Debug, Default)]
pub(super) struct Acks {
    offset: u64,
    synced: u64,
    /// The offset at the last request for an acknowledgement.
    requested: u64,
}

impl Acks {
    pub(super) fn record_sent(&mut self, offset: u64, synced: u64) {
        (self.offset, self.synced) = (offset, synced);
    }

    /// GETACK does not say whether its client is in WAITAOF, so each one also requests the fsyncs up to its offset.
    pub(super) fn record_request(&mut self, offset: u64) {
        self.requested = offset;
    }

    /// Returns whether an acknowledgement would release a client. `is_awaited` means that all of the primary's replies wait.
    pub(super) fn is_due(&self, node: &Node, is_awaited: bool) -> bool {
        (is_awaited && node.confirmable_offset() > self.offset)
            || (node.journal.synced_offset()).is_some_and(|it| self.must_report(it))
    }

    /// An fsync that ends before the request counts too, because it may cover the write of an earlier request.
    fn must_report(&self, synced: u64) -> bool {
        self.synced < synced.min(self.requested)
    }

    /// Waits until the progress of the AOF makes an acknowledgement due.
    pub(super) async fn wait_until_due(&self, node: &Node, is_awaited: bool) {
        let is_behind = is_awaited && self.offset < node.journal.offset();
        let owes_fsync = self.synced < self.requested && node.journal.has_aof();
        if !is_behind && !owes_fsync {
            return pending().await;
        }
        poll_fn(|task| {
            if (node.journal).poll_aof(task.waker(), || self.is_due(node, is_awaited)) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fsyncs_are_reported_only_until_they_cover_the_last_request() {
        let mut acks = Acks::default();
        assert!(!acks.must_report(10), "there is no request");
        acks.record_request(30);
        acks.record_sent(30, 10);
        assert!(!acks.must_report(10), "there is no new fsync");
        assert!(acks.must_report(20));
        acks.record_sent(30, 20);
        assert!(acks.must_report(40));
        acks.record_sent(40, 40);
        assert!(!acks.must_report(50), "the request is covered");
    }
}
