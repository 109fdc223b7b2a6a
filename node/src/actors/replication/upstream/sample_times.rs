//! Takes over the primary's sample times after the shard has stopped replicating from Redis.
//!
//! Redis before 8.10 leaves the time of a TS.INCRBY to each node. The primary cannot add it to the stream without changing
//! the offsets, nor correct it with RESTORE, on which a Redis that has become its replica would drop the rules.

use std::cell::Cell;

use almandine_cluster::view::Verdict;
use almandine_link::replacement::optional_turn;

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

fn turn(link: &Link) -> Option<usize> {
    let (cluster, params) = (link.node.cluster.as_ref()?, link.node.params());
    let (view, detector) = (cluster.cluster_view(), cluster.detector.get());
    let is_linked = |node| {
        let peer = detector.peers.get(&node);
        peer.is_some_and(|it| it.is_linked && it.verdict == Verdict::Reachable)
    };
    let turn = optional_turn(
        &view.topology,
        view.myself,
        view.min_insync(&params),
        is_linked,
    );
    turn.filter(|_| healing::is_enabled(&params))
}
