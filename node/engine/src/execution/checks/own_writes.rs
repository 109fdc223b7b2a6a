//! The writes that a node makes without a client's request, and the permits for the journal. The table in `admission.rs`
//! says which conditions stop each writer.

use almandine_journal::journal::Permit;

use super::admission::Restrictions;
use crate::execution::Core;

/// A source of writes that no admitted request covers.
#[derive(Debug, Clone, Copy)]
pub enum Writer {
    /// Removes the expired keys that a read finds.
    LazyExpiry,
    ActiveExpiry,
    Eviction,
    /// Journals the kept scripts.
    Scripts,
    /// Applies cluster-wide function libraries.
    Libraries,
    /// Journals a member's index definitions.
    Indexes,
    /// Imports and deletes the keys of migrating slots.
    Migration,
    /// Deletes the copies that a migration has left behind, when clients would otherwise see them. It cannot wait.
    UrgentTrim,
    /// Deletes documents for FT.DROPINDEX DD. It has a client, so the role and disk errors fail it instead.
    DropIndex,
    /// Tells a standby which slots this shard owns.
    SiteMarker,
    /// Ends the stream, which is paused by then, for a switch of sites.
    SiteSeal,
    /// Keeps the replication links alive.
    Ping,
    /// Asks the replicas for their offsets.
    GetAck,
    /// The same, as the last command before a standalone node's FAILOVER.
    FailoverGetAck,
}

impl Writer {
    /// Whether no restriction stops this writer in the current batch.
    #[inline(always)]
    pub(in crate::execution) fn may_write(self, core: &Core) -> bool {
        Restrictions::of_writer(self, core).is_empty()
    }

    /// Returns a permit to append to the journal directly, unless a restriction stops this writer. It holds until the
    /// command thread does other work.
    pub fn permit(self, core: &Core) -> Option<Permit> {
        self.may_write(core).then(Permit::grant)
    }
}

/// Returns the permit for the command thread's write buffer. That holds only the writes of admitted requests, those of a
/// [`Writer`] that may write, and a replayed stream, which was admitted where it first ran. They have changed the
/// dataset, so no later restriction may keep them from the journal.
pub(in crate::execution) fn permit_for_buffer() -> Permit {
    Permit::grant()
}
