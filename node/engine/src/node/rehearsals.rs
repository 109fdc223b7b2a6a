//! The results of rehearsals, in which a node tries what a failover would need.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_cluster::id::NodeId;
use almandine_health::defect::Defect;
use almandine_health::{Capabilities, DiskVitals};
use arc_swap::ArcSwap;

use super::Node;
use crate::cluster::Cluster;

#[derive(Debug, Default)]
pub struct Rehearsals {
    started: AtomicU64,
    /// The number of the last rehearsal that HEALTH REHEARSE has requested.
    requested: AtomicU64,
    latest: ArcSwap<Outcome>,
    /// Measured at the start of a rehearsal, whose comparisons use it.
    disk: ArcSwap<Option<DiskVitals>>,
    /// The fingerprint of `aclfile` when the node last read or wrote it.
    acl_file: ArcSwap<Option<String>>,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// Rehearsals are numbered from 1.
    pub number: u64,
    pub defects: Vec<Defect>,
    /// The last primary with which this node was compared while it had that primary's data.
    pub compared_with: Option<NodeId>,
    /// The last report of a primary that this node has replicated from.
    pub primary: Option<Capabilities>,
    /// Whether this primary was compared with its counterpart while both had their data. Otherwise the lack of
    /// defects says nothing about the standby.
    pub has_compared_sites: bool,
    /// Why a new connection to the other site has failed.
    pub link_error: Option<String>,
    /// Why a switch could not stop the writes of a Redis or Valkey source.
    pub fence_obstacle: Option<String>,
}

impl Rehearsals {
    /// Returns the number of the next rehearsal to start.
    pub(crate) fn next(&self) -> u64 {
        self.started.load(Ordering::SeqCst) + 1
    }

    /// Like [`Rehearsals::next`], for an operator.
    pub(crate) fn request(&self) -> u64 {
        let number = self.next();
        self.requested.store(number, Ordering::SeqCst);
        number
    }

    /// Whether an operator waits for the rehearsal with this number.
    pub fn is_requested(&self, number: u64) -> bool {
        self.requested.load(Ordering::SeqCst) >= number
    }

    /// Returns `None` if the node stores nothing, or its volume reports no size.
    pub fn disk(&self) -> Option<DiskVitals> {
        **self.disk.load()
    }

    pub fn set_disk(&self, disk: Option<DiskVitals>) {
        self.disk.store(Arc::new(disk));
    }

    pub fn acl_file(&self) -> Arc<Option<String>> {
        self.acl_file.load_full()
    }

    pub(crate) fn set_acl_file(&self, fingerprint: Option<String>) {
        self.acl_file.store(Arc::new(fingerprint));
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
            && !self.awaits_comparison()
    }

    /// Whether this node is a replica whose promotion would lose data or fail requests.
    pub fn is_harmful_successor(&self) -> bool {
        let latest = self.rehearsals.latest.load();
        self.replication.is_replica()
            && (self.indexes.is_rebuilding.load(Ordering::Relaxed)
                || latest.defects.iter().any(|it| it.kind.is_harmful()))
    }

    /// Whether this node is a primary, and has found that its shard at the standby could not take over.
    pub fn has_unfit_standby(&self) -> bool {
        let latest = self.rehearsals.latest.load();
        let view = self.cluster.as_ref().map(Cluster::cluster_view);
        view.and_then(|it| it.is_primary_at_standby())
            .is_some_and(|is_at_standby| {
                let mut defects = latest.defects.iter();
                defects.any(|it| it.kind.rules_out_standby(is_at_standby))
            })
    }

    /// Whether the planner could promote this replica before any rehearsal has compared it with its primary.
    pub fn awaits_comparison(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| {
            let view = cluster.cluster_view();
            view.topology.goal().is_some()
                && view.primary().is_some()
                && view.primary() != self.rehearsals.latest.load().compared_with
        })
    }
}
