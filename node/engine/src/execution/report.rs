//! Collects the command thread's metrics outside of a command.

use super::Engine;
use crate::report::{CommandThreadReport, Detail, Shared, Source};

impl Engine {
    /// Returns the metrics that only the command thread can read.
    pub fn report(&mut self, detail: Detail) -> CommandThreadReport {
        let mut source = Source {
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
        };
        CommandThreadReport::collect(&mut source, detail, self.slot_transfers.export_progress())
    }
}
