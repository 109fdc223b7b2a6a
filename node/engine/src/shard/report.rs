//! Collects the command thread's metrics outside of a command.

use super::Shard;
use crate::report::{CommandThreadReport, Detail, Shared, Source};

impl Shard {
    /// Returns the metrics that only the command thread can read.
    pub fn report(&mut self, detail: Detail) -> CommandThreadReport {
        let mut source = Source {
            shared: Shared::new(&self.node, &self.params, self.cluster.cluster_view()),
            dbs: &mut self.dbs,
            changes: self.changes.total,
            rng: &mut self.rng,
            registries: &self.registries,
            scripting: &mut self.scripting,
            stats: &mut self.stats,
            now_ms: self.now_ms,
        };
        CommandThreadReport::collect(&mut source, detail, self.slot_transfers.export_progress())
    }
}
