//! Keeps an acknowledged TAKEOVER in force when [generations](crate::record::Generation) of the Raft log compete.
//!
//! Without a quorum, each replica that receives TAKEOVER may start a separate generation, and only the highest one
//! survives. The winning generation lacks the other takeovers, so each of those nodes proposes its takeover again after
//! rejoining.

use super::Machine;
use super::proposals::Proposer;
use crate::raft::state::Proposal;
use crate::record::Takeover;
use crate::topology::{Change, Role};

impl Machine {
    /// Returns the takeover that this node would perform now, if it is a replica.
    pub(super) fn pending_takeover(&self) -> Option<Takeover> {
        let Some(Role::Replica(id)) = self.topology().role(self.identity.node) else {
            return None;
        };
        let shard = self.topology().shards().get(&id)?;
        Some(Takeover {
            cluster: self.identity.cluster,
            shard: id,
            demoted: shard.primary,
            epoch: shard.epoch,
        })
    }

    /// Returns the takeover to repeat, if the shard is back under the primary that this node demoted.
    pub(super) fn undone_takeover(&self) -> Option<Takeover> {
        let (done, now) = (self.local_state.takeover?, self.pending_takeover()?);
        let is_undone = now.epoch <= done.epoch
            && Takeover { epoch: 0, ..now } == Takeover { epoch: 0, ..done };
        // If the winning generation was started within this shard, the operator has chosen its primary.
        let creator = self.topology().member(self.identity.generation.creator);
        let is_overruled = creator.is_some_and(|creator| creator.shard == now.shard);
        (is_undone && !is_overruled).then_some(now)
    }

    pub(super) fn repeat_takeover(&mut self) {
        if self.is_current()
            && self.proposals.is_idle()
            && let Some(Takeover { shard, epoch, .. }) = self.undone_takeover()
        {
            let change = Change::forced(shard, epoch, self.identity.node, true);
            self.propose(Proposer::Internal, Proposal::Change(change));
        }
    }
}
