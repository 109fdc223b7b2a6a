//! Takes over the primary's sample times after the shard has stopped replicating from Redis.
//!
//! Redis before 8.10 leaves the time of a TS.INCRBY to each node. The primary cannot add it to the stream without changing
//! the offsets, nor correct it with RESTORE, on which a Redis that has become its replica would drop the rules.

use std::cell::Cell;

use almandine_cluster::topology::AckMode;
use almandine_cluster::view::Verdict;

use super::{Link, LinkError, healing};

/// The seconds between the turns of two replicas. The second has heard of the first one's resync by then.
const TURN_SECONDS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// A resync has been possible for this many seconds.
    Waiting(usize),
    Due,
    /// A resync that fails is not repeated on this link, because it would keep the replica from replicating.
    Requested,
}

#[derive(Debug)]
pub(super) struct Resync(Cell<State>);

impl Default for Resync {
    fn default() -> Self {
        Resync(Cell::new(State::Waiting(0)))
    }
}

impl Resync {
    /// Ends the connection when a resync is due. Called every second.
    pub(super) fn check(&self, link: &Link) -> Result<(), LinkError> {
        let are_local = link.local.if_role_unchanged(link.role_epoch, |engine| {
            Ok(engine.core.has_local_sample_times())
        })?;
        self.0.set(match self.0.get() {
            _ if !are_local => State::Waiting(0),
            State::Waiting(seconds) => match turn(link) {
                None => State::Waiting(0),
                Some(turn) if seconds <= turn * TURN_SECONDS => State::Waiting(seconds + 1),
                Some(_) => State::Due,
            },
            other => other,
        });
        match self.is_due() {
            true => Err(LinkError::LocalSampleTimes),
            false => Ok(()),
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.0.get() == State::Due
    }

    /// Records that the primary has accepted PSYNC.
    pub(super) fn start(&self) {
        if self.is_due() {
            self.0.set(State::Requested);
        }
    }
}

/// Returns this member's position among the replicas, if the others are linked and the shard can accept writes without it.
fn turn(link: &Link) -> Option<usize> {
    let cluster = link.node.cluster.as_ref()?;
    let view = cluster.cluster_view();
    let params = link.node.params();
    let shard = view
        .own_shard()
        .filter(|shard| shard.external_primary.is_none() && healing::is_enabled(&params))?;
    let replicas = Vec::from_iter(
        view.topology
            .replicas(view.shard_id()?)
            .map(|(node, _)| node),
    );
    let detector = cluster.detector.get();
    let are_linked = replicas
        .iter()
        .filter(|node| **node != view.myself)
        .all(|node| {
            detector
                .peers
                .get(node)
                .is_some_and(|peer| peer.is_linked && peer.verdict == Verdict::Reachable)
        });
    let is_needed = shard.ack_mode == AckMode::Durable
        && shard.in_sync.len() < replicas.len().max(params.min_insync as usize);
    replicas
        .iter()
        .position(|node| *node == view.myself)
        .filter(|_| are_linked && !is_needed)
}
