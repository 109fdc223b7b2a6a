//! What every writer of quarantine files needs from the node.

use std::io;

use almandine_cluster::id::NodeId;
use almandine_journal::journal::Id;
use almandine_journal::quarantine::{DivergentRange, FileFormat, Quarantine};
use tracing::warn;

use super::Node;

impl Node {
    /// Names a part of this node's stream. The node ID is all zeros on a standalone node.
    pub fn divergent_range(&self, replid: Id, from: u64, to: u64) -> DivergentRange {
        let myself = self.cluster.as_ref().map(|it| it.cluster_view().myself);
        let node = myself.unwrap_or(NodeId::new([0; 20])).to_hex();
        DivergentRange {
            node,
            replid,
            from,
            to,
        }
    }

    /// Removes the oldest files of this format beyond `quarantine-max-bytes`, if that is set.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn shrink_quarantine(&self, format: FileFormat) -> io::Result<()> {
        let Some(max_bytes) = self.params().quarantine_max_bytes else {
            return Ok(());
        };
        let quarantine =
            Quarantine::default().keeping(self.replication.verification.first_quarantine());
        for removed in quarantine.shrink(format, max_bytes)? {
            warn!(
                file = removed.name(),
                bytes = removed.bytes,
                "Removed a quarantine file to stay within quarantine-max-bytes"
            );
        }
        Ok(())
    }
}
