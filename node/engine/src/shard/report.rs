//! What the shard tells of itself when no command asks.

use super::Shard;
use crate::report::{Detail, ShardReport, Shared, Source};

impl Shard {
    /// All that only this thread knows, if this is the first shard. What other shards count and hold is as old as their last
    /// word, a tenth of a second.
    pub fn report(&mut self, detail: Detail) -> ShardReport {
        let mut source = Source {
            shared: Shared::of(&self.node, &self.params, self.cluster.cluster_view()),
            dbs: &mut self.dbs,
            changes: self.changes.total,
            rng: &mut self.rng,
            others: &self.others,
            scripting: &mut self.scripting,
            stats: &mut self.stats,
            now_ms: self.now_ms,
        };
        ShardReport::take(&mut source, detail)
    }
}
