//! Collects the command thread's metrics outside of a command.

use super::Engine;
use crate::report::diagnosis::Diagnosis;
use crate::report::{CommandThreadReport, Detail, Shared, Source};

impl Engine {
    /// Returns the metrics that only the command thread can read.
    pub fn report(&mut self, detail: Detail) -> CommandThreadReport {
        let export = self.slot_transfers.export_progress();
        CommandThreadReport::collect(&mut self.report_source(), detail, export)
    }

    /// Returns the causes of slowness, and keeps their measurements running.
    pub fn diagnose(&mut self) -> Diagnosis {
        let is_replica = self.core.role.is_replica();
        Diagnosis::collect(&mut self.report_source(), is_replica)
    }

    fn report_source(&mut self) -> Source<'_> {
        Source {
            is_endpoint: false,
            db: None,
            mode: self.core.node.mode(),
            shared: Shared::new(
                &self.core.node,
                &self.core.params,
                self.core.cluster.cluster_view(),
            ),
            dbs: &mut self.core.keyspace.dbs,
            changes: self.core.keyspace.changes.total,
            rng: &mut self.core.keyspace.rng,
            registries: &self.core.registries,
            scripting: &mut self.core.scripting,
            stats: &mut self.core.stats,
            now_ms: self.core.keyspace.now_ms,
        }
    }
}
