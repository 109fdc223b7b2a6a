//! Keeps an acknowledged TAKEOVER in force when [generations](crate::record::Generation) of the Raft log compete.
//!
//! Without a quorum, each replica that receives TAKEOVER may start a separate generation, and only the highest one
//! survives. The winning generation lacks the other takeovers, so each of those nodes proposes its takeover again after
//! rejoining.

use super::LocalNode;
use crate::record::{LocalState, Takeover};

impl LocalState {
    /// Returns the takeover to repeat, if the shard is back under the primary that this node demoted.
    pub(super) fn undone_takeover(&self, local: &LocalNode) -> Option<Takeover> {
        let done = self.takeover?;
        let now = local.pending_takeover()?;
        let is_undone = now.epoch <= done.epoch
            && Takeover { epoch: 0, ..now } == Takeover { epoch: 0, ..done };
        // If the winning generation was started within this shard, the operator has chosen its primary.
        let creator = local.member(local.identity().generation.creator);
        let is_overruled = creator.is_some_and(|creator| creator.shard == now.shard);
        (is_undone && !is_overruled).then_some(now)
    }
}
