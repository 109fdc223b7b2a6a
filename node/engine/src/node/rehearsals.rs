//! The results of rehearsals, in which a node tries what a failover would need.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_cluster::defect::Defect;
use arc_swap::ArcSwap;

use super::Node;

#[derive(Debug, Default)]
pub struct Rehearsals {
    started: AtomicU64,
    latest: ArcSwap<Outcome>,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// Rehearsals are numbered from 1.
    pub number: u64,
    pub defects: Vec<Defect>,
}

impl Rehearsals {
    /// Returns the number of the next rehearsal to start.
    pub(crate) fn next(&self) -> u64 {
        self.started.load(Ordering::SeqCst) + 1
    }

    /// Starts a rehearsal, and returns its number.
    pub fn start(&self) -> u64 {
        self.started.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn finish(&self, outcome: Outcome) {
        self.latest.store(Arc::new(outcome));
    }

    pub fn latest(&self) -> Arc<Outcome> {
        self.latest.load_full()
    }
}

impl Node {
    /// Whether this node would serve as a primary at its normal speed, as far as it knows.
    pub fn is_fit(&self) -> bool {
        let latest = self.rehearsals.latest.load();
        !self.indexes.is_rebuilding.load(Ordering::Relaxed)
            && !latest.defects.iter().any(|it| it.kind.impairs_reporter())
    }
}
