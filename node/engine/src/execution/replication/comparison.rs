//! Read access to the dataset for the comparison of a replica with its primary.

use almandine_journal::replication::verification::{Dataset, may_change_replicated_keys};

use crate::execution::Core;

impl Core {
    /// Returns the keys and functions.
    pub fn dataset(&self, now_ms: i64) -> Dataset<'_> {
        Dataset {
            dbs: &self.keyspace.dbs,
            libraries: self.scripting.functions.codes().collect(),
            now_ms,
            is_exempt: may_change_replicated_keys(&self.node.params()),
        }
    }

    /// Returns the offset at which the stream produces exactly the current dataset, or `None` while the dataset is being
    /// loaded or has changes that are not in the journal yet.
    pub fn dataset_offset(&self) -> Option<u64> {
        let is_journalled = self
            .keyspace
            .changes
            .writes
            .as_ref()
            .is_none_or(|it| it.is_empty())
            && !self.has_suspended_script()
            && !self.keyspace.dbs.iter().any(|db| db.events.are_pending());
        (self.has_valid_dataset() && is_journalled).then(|| self.node.journal.offset())
    }
}
