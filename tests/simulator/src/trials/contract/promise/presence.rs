//! Whether a deployment must serve. This follows from the faults alone, and from nothing that the nodes report since.

use std::collections::BTreeSet;

use super::super::super::shards::Shard;
use super::super::stage::{Layout, Stage};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Required,
    /// The nodes that are present may or may not be able to prove that they have every write.
    Allowed,
    Forbidden,
}

/// What has happened to the nodes since all of them were in sync.
pub(super) struct Presence {
    /// As they were then, each with its primary first.
    shards: Vec<Shard>,
    /// The nodes whose process has ended.
    pub(super) stopped: BTreeSet<usize>,
    /// The nodes that may lack acknowledged writes, because they stopped before the others or have lost data.
    pub(super) incomplete: BTreeSet<usize>,
    /// The node that has lost its disk, and with it its vote.
    pub(super) wiped: Option<usize>,
}

impl Presence {
    pub(super) fn new(shards: Vec<Shard>) -> Presence {
        Presence {
            shards,
            stopped: BTreeSet::new(),
            incomplete: BTreeSet::new(),
            wiped: None,
        }
    }

    /// Returns whether every shard would still have a complete copy without this node.
    pub(super) fn can_spare(&self, node: usize) -> bool {
        let is_other_copy = |it: &usize| *it != node && !self.incomplete.contains(it);
        (self.shards.iter()).all(|shard| shard.nodes.iter().any(is_other_copy))
    }

    pub(super) fn service(&self, stage: &Stage) -> Service {
        let mut running = stage.all();
        running.retain(|&it| stage.is_running(it));
        if stage.layout == Layout::Pair {
            return self.service_of_pair(&running);
        }
        let has_enough_copies = |shard: &Shard| {
            let needed = if shard.nodes.len() >= 3 { 2 } else { 1 };
            shard.nodes.iter().filter(|it| running.contains(it)).count() >= needed
        };
        let has_complete_copy = |shard: &Shard| {
            (shard.nodes.iter()).any(|it| running.contains(it) && !self.incomplete.contains(it))
        };
        // The ledger is in the shard with the first slot, but a cluster serves only if all its shards do.
        let is_ready = |shard| has_enough_copies(shard) && has_complete_copy(shard);
        if (self.shards.iter()).any(|it| it.has_slot(0) && !has_enough_copies(it)) {
            Service::Forbidden
        } else if self.has_quorum(stage, &running) && self.shards.iter().all(is_ready) {
            Service::Required
        } else {
            Service::Allowed
        }
    }

    /// Nothing is promoted automatically in a pair, but a node that has restarted cannot rule out an operator's FORCE.
    fn service_of_pair(&self, running: &[usize]) -> Service {
        let primary = self.shards[0].nodes[0];
        let voters = running.iter().filter(|&&it| Some(it) != self.wiped);
        if !self.stopped.contains(&primary) || voters.count() == 2 {
            Service::Required
        } else if running.len() == 2 {
            Service::Allowed
        } else {
            Service::Forbidden
        }
    }

    /// Returns whether a quorum is running, whichever nodes are the voters.
    fn has_quorum(&self, stage: &Stage, running: &[usize]) -> bool {
        let mut absent = stage.all();
        absent.retain(|it| !running.contains(it) || self.wiped == Some(*it));
        // The vote of a node that has stopped earlier may have moved to another region.
        let is_one_region = || {
            let regions = absent.iter().chain(&self.incomplete);
            let regions = Vec::from_iter(regions.map(|&it| stage.wan().region(it)));
            regions.iter().all(|it| *it == regions[0])
        };
        absent.len() <= 1 || (stage.layout.has_regions() && is_one_region())
    }
}
