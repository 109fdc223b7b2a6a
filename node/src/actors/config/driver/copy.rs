//! Exports the committed topology to `cluster-config-file` for operators. The node never recovers from this file.

use std::path::PathBuf;
use std::sync::Arc;

use almandine_cluster::nodes_conf;
use almandine_cluster::topology::Topology;

use super::ClusterDriver;
use crate::actors::vault::messages::Export;

/// Minimum ticks between exports (1 s). An export costs as much disk time as several commits and is not urgent.
const AGAIN: u32 = 40;
/// Ticks to wait after a commit (0.2 s), which leaves the disk free for further commits, as in a failover.
const LATER: u32 = 8;

/// The state of the periodic export.
#[derive(Debug)]
pub(super) struct Copy {
    /// Fixed at startup, so that the file stays next to the metadata store after CONFIG SET dir.
    path: PathBuf,
    /// The topology that was last exported.
    shown: Option<Arc<Topology>>,
    /// Ticks until the next export is allowed.
    pause: u32,
}

impl Copy {
    pub(super) fn at(path: PathBuf) -> Copy {
        Copy {
            path,
            shown: None,
            pause: 0,
        }
    }
}

impl ClusterDriver {
    pub(super) fn tick_copy(&mut self, ticks: u32) {
        self.copy.pause = self.copy.pause.saturating_sub(ticks);
        self.write_copy();
    }

    /// Delays the next export after a commit.
    pub(super) fn postpone_copy(&mut self) {
        if self.copy.pause == 0 {
            self.copy.pause = LATER;
        }
    }

    /// Exports immediately, for CLUSTER SAVECONFIG.
    pub(super) fn write_copy_anew(&mut self) {
        (self.copy.shown, self.copy.pause) = (None, 0);
        self.write_copy();
    }

    /// Exports the topology if it has changed. A file written by Redis or Valkey is kept until its import is complete.
    fn write_copy(&mut self) {
        if self.copy.pause > 0 || self.machine.awaits().is_some() {
            return;
        }
        let Some(cluster) = self.shared() else {
            return;
        };
        let cluster_view = cluster.cluster_view();
        let shown = Some(cluster_view.topology.clone());
        if self.copy.shown == shown {
            // Keep the newer `Arc`, so that the next comparison succeeds on pointer equality.
            self.copy.shown = shown;
            return;
        }
        let text = nodes_conf::write(&cluster_view.view(&cluster.heard()));
        (self.copy.shown, self.copy.pause) = (shown, AGAIN);
        let path = self.copy.path.clone();
        self.vault.do_send(Export { path, text });
    }
}
