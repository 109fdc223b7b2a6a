//! Exports the committed topology to `cluster-config-file` for operators. The node never recovers from this file.

use std::path::PathBuf;
use std::sync::Arc;

use almandine_cluster::nodes_conf;
use almandine_cluster::topology::Topology;

use super::ClusterDriver;
use crate::actors::config::removed_file::{export_stamp, is_missing};
use crate::actors::meta_store::messages::Export;

/// Minimum ticks between exports (1 s). An export costs as much disk time as several commits and is not urgent.
const INTERVAL_TICKS: u32 = 40;
/// Ticks to wait after a commit (0.2 s), which leaves the disk free for further commits, as in a failover.
const COMMIT_DELAY_TICKS: u32 = 8;

/// The state of the periodic export.
#[derive(Debug)]
pub(super) struct ConfigExport {
    /// Fixed at startup, so that the file stays next to the metadata store after CONFIG SET dir.
    path: PathBuf,
    /// The topology that was last exported.
    exported: Option<Arc<Topology>>,
    /// Ticks until the next export is allowed.
    delay: u32,
}

impl ConfigExport {
    pub(super) fn new(path: PathBuf) -> ConfigExport {
        ConfigExport {
            path,
            exported: None,
            delay: 0,
        }
    }
}

impl ClusterDriver {
    pub(super) fn tick_export(&mut self, ticks: u32) {
        self.config_export.delay = self.config_export.delay.saturating_sub(ticks);
        self.export_if_changed();
    }

    /// Delays the next export after a commit.
    pub(super) fn postpone_export(&mut self) {
        if self.config_export.delay == 0 {
            self.config_export.delay = COMMIT_DELAY_TICKS;
        }
    }

    /// Writes a missing file before any change is committed, so that a script can remove it right afterwards.
    pub(super) fn export_if_missing(&mut self) {
        if is_missing(&self.config_export.path) {
            self.force_export();
            self.config_export.delay = COMMIT_DELAY_TICKS;
        }
    }

    /// Exports immediately, for CLUSTER SAVECONFIG.
    pub(super) fn force_export(&mut self) {
        (self.config_export.exported, self.config_export.delay) = (None, 0);
        self.export_if_changed();
    }

    /// Exports the topology if it has changed. A file written by Redis or Valkey is kept until its import is complete.
    fn export_if_changed(&mut self) {
        if self.config_export.delay > 0 || self.machine.nodes_missing_from_import().is_some() {
            return;
        }
        let cluster = self.shared();
        let cluster_view = cluster.cluster_view();
        let exported = Some(cluster_view.topology.clone());
        if self.config_export.exported == exported {
            // Keep the newer `Arc`, so that the next comparison succeeds on pointer equality.
            self.config_export.exported = exported;
            return;
        }
        let text = nodes_conf::write(&cluster_view.view(&cluster.observations()));
        (self.config_export.exported, self.config_export.delay) = (exported, INTERVAL_TICKS);
        let path = self.config_export.path.clone();
        let stamp = export_stamp(&path, self.machine.identity().incarnation);
        self.meta_store.do_send(Export { path, text, stamp });
    }
}
