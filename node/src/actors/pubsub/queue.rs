//! The outgoing pub/sub queue for one peer.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use almandine_cluster::id::NodeId;
use almandine_cluster::view::Direction;
use almandine_engine::cluster::publish_queue::{Reservation, gap_notice};
use tokio::sync::Notify;
use tracing::{info, warn};

use super::{Links, records};
use crate::actors::bus::messages::DialOnce;

/// Bytes that are kept for a node that is down, in case the next attempt reaches it.
const OUTAGE_BYTES_MAX: usize = 1 << 20;
/// A connection is closed after this long without a message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Queue {
    peer: NodeId,
    pub(super) links: Rc<Links>,
    state: RefCell<State>,
    filled: Notify,
}

#[derive(Default)]
struct State {
    batches: VecDeque<Batch>,
    bytes: usize,
    /// The number of messages dropped during the current outage, or `None` if the node is healthy. Publishers do not
    /// wait for a dead or stalled node.
    outage: Option<u64>,
}

/// Encoded messages, shared by the queues of all nodes. The reservation counts them toward the limit at which
/// publishers wait.
struct Batch {
    records: Rc<Vec<u8>>,
    count: u64,
    /// Whether it is a notice of the messages that were dropped before it.
    is_gap: bool,
    _reservation: Option<Rc<Reservation>>,
}

impl Queue {
    pub(super) fn new(peer: NodeId, links: Rc<Links>) -> Queue {
        Queue {
            peer,
            links,
            state: RefCell::default(),
            filled: Notify::new(),
        }
    }

    /// Returns the node's current bus address, if it is still a member.
    pub(super) fn target(&self) -> Option<DialOnce> {
        let view = self.links.cluster().cluster_view();
        DialOnce::member(&view.topology, self.peer)
    }

    pub(super) fn push(&self, records: Rc<Vec<u8>>, count: u64, reservation: &Rc<Reservation>) {
        let state = &mut *self.state.borrow_mut();
        if state.outage.is_some() && state.bytes > OUTAGE_BYTES_MAX {
            return self.count_dropped(state, count);
        }
        state.bytes += records.len();
        let _reservation = state.outage.is_none().then(|| reservation.clone());
        state.batches.push_back(Batch {
            records,
            count,
            is_gap: false,
            _reservation,
        });
        self.filled.notify_one();
    }

    /// Takes the next records, and the number of messages in them.
    pub(super) fn pop(&self) -> Option<(Rc<Vec<u8>>, u64)> {
        let mut state = self.state.borrow_mut();
        let Batch { records, count, .. } = state.batches.pop_front()?;
        state.bytes -= records.len();
        self.links.count_traffic(Direction::To, count);
        Some((records, count))
    }

    /// Waits for a message. Returns `false` if none arrives within [`IDLE_TIMEOUT`].
    pub(super) async fn wait(&self) -> bool {
        let is_empty = || self.state.borrow().batches.is_empty();
        while is_empty()
            && tokio::time::timeout(IDLE_TIMEOUT, self.filled.notified())
                .await
                .is_ok()
        {}
        !is_empty()
    }

    /// Drops the queued messages. `lost` more were sent but not acknowledged.
    pub(super) fn fail(&self, lost: u64, reason: &dyn Display) {
        let state = &mut *self.state.borrow_mut();
        let had_gap = state.batches.iter().any(|batch| batch.is_gap);
        let messages = state.batches.drain(..).filter(|batch| !batch.is_gap);
        let count = lost + messages.map(|batch| batch.count).sum::<u64>();
        state.bytes = 0;
        if had_gap {
            self.report_gap(state);
        }
        if count == 0 {
            return;
        }
        if state.outage.is_none() {
            let address = self.target().map(|target| target.address);
            warn!(node = %self.peer.short(), address, %reason, "Dropping pub/sub messages for a node");
        }
        self.count_dropped(state, count);
    }

    /// Records that the node accepts messages, which ends an outage.
    pub(super) fn record_progress(&self) {
        if let Some(dropped) = self.state.borrow_mut().outage.take() {
            let node = self
                .links
                .cluster()
                .cluster_view()
                .topology
                .label(self.peer);
            info!(%node, dropped, "Resumed pub/sub delivery to a node");
        }
    }

    /// Only the endpoint promises its subscribers every message, so only its deployments keep trying to deliver this.
    fn report_gap(&self, state: &mut State) {
        if self.links.node.params().has_endpoint()
            && self.links.cluster().publish_queue.can_leave_gap()
            && !state.batches.back().is_some_and(|last| last.is_gap)
            && self.target().is_some()
        {
            let records = Rc::new(records::encode(&[gap_notice()]));
            state.bytes += records.len();
            state.batches.push_back(Batch {
                records,
                count: 1,
                is_gap: true,
                _reservation: None,
            });
        }
    }

    fn count_dropped(&self, state: &mut State, count: u64) {
        self.report_gap(state);
        *state.outage.get_or_insert(0) += count;
        self.links
            .cluster()
            .publish_queue
            .dropped
            .fetch_add(count, Ordering::Relaxed);
    }
}
