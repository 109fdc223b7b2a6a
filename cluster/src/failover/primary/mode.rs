//! Which `ack-mode` a primary gives its shard.
//!
//! A primary that is configured as durable makes its shard durable. Only the cluster-wide setting, or a change on the
//! running primary, makes it async again. A deployment that has chosen async mode stays so under a successor that has no setting.

use crate::failover::{Context, LocalView};
use crate::topology::{AckMode, Shard, Topology};

/// Interval between proposals of the record.
const PROPOSAL_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct ModeChoice {
    /// The configured mode to propose, if any. Durable stays wanted, so that it is proposed again after a promotion.
    wanted: Option<AckMode>,
    next_proposal_at: u64,
}

impl ModeChoice {
    pub(super) fn new(configured: AckMode) -> ModeChoice {
        ModeChoice {
            wanted: (configured == AckMode::Durable).then_some(configured),
            next_proposal_at: 0,
        }
    }

    pub(super) fn request(&mut self, mode: AckMode, local: &LocalView) {
        let is_primary = local.primary_shard().is_some();
        self.wanted = (mode == AckMode::Durable || is_primary).then_some(mode);
    }

    /// Call this once the shard is async, or this node is no longer its primary.
    pub(super) fn forget_downgrade(&mut self) {
        self.wanted.take_if(|mode| *mode == AckMode::Async);
    }

    /// Returns the mode that the shard should have.
    pub(super) fn wanted(&self, shard: &Shard, local: &LocalView) -> AckMode {
        // The primary may have failed before it could act on the setting.
        let is_set_to_async = local.topology().is_some_and(|it| it.is_set_to_async());
        if is_set_to_async && local.is_current() && local.settings().ack_mode == AckMode::Async {
            return AckMode::Async;
        }
        let yields_to_choice = local.settings().is_durable_by_default()
            && local.topology().is_some_and(|it| it.has_chosen_async());
        match self.wanted {
            Some(mode) if !yields_to_choice => mode,
            _ => shard.ack_mode,
        }
    }

    /// Stores this primary's choice of async mode, once a replica without a setting could undo it.
    pub(super) fn record_async_choice(&mut self, cx: &mut Context<'_>) {
        let local = &*cx.local;
        let Some((topology, id)) = local.topology().zip(local.primary_shard()) else {
            return;
        };
        let is_due = local.settings().ack_mode == AckMode::Async
            && cx.now >= self.next_proposal_at
            && (local.replicas(id)).any(|it| cx.standing_of(it).would_change_mode)
            && topology.is_async()
            && !topology.has_chosen_async();
        if is_due {
            self.next_proposal_at = cx.now + PROPOSAL_MS;
            cx.local.propose(Topology::choice_of_async());
        }
    }
}
