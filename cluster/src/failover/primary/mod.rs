//! The primary: it decides whether this node may serve and which replicas may succeed it, and hands over its role.

mod authority;
mod delays;
mod home;
mod in_sync;
mod incomplete_data;
mod lags;
mod minimum;
mod mode;
mod pause;
mod predecessor;
mod readmission;
mod restart;
mod retention;
mod shutdown;
mod solo;
mod staleness;
mod step_down;

use std::collections::BTreeSet;

use self::authority::Lease;
use self::home::Home;
use self::in_sync::InSyncTracker;
use self::pause::Pause;
use self::shutdown::Shutdown;
use self::staleness::Staleness;
use self::step_down::Health;
use crate::failover::context::OwnState;
use crate::failover::{Context, LocalView, Priority};
use crate::id::NodeId;
use crate::topology::AckMode;

pub use self::authority::{Authority, Reason};
pub use self::in_sync::ReplicationProgress;
pub use self::shutdown::ShutdownOutcome;

/// A node's state as a primary. A replica has it too, because its past decides how it may start to serve.
#[derive(Debug)]
pub(super) struct Primary {
    lease: Lease,
    in_sync: InSyncTracker,
    staleness: Staleness,
    /// Writes are paused for at most one replica.
    pause: Option<Pause>,
    shutdown: Shutdown,
    health: Health,
    home: Home,
}

impl Primary {
    pub(super) fn new(incarnation: u64, ack_mode: AckMode) -> Primary {
        Primary {
            lease: Lease::new(incarnation),
            in_sync: InSyncTracker::new(ack_mode),
            staleness: Staleness::default(),
            pause: None,
            shutdown: Shutdown::default(),
            health: Health::default(),
            home: Home::default(),
        }
    }

    pub(super) fn authority(&self) -> Authority {
        self.lease.authority()
    }

    pub(super) fn own_state(&self, local: &LocalView) -> OwnState {
        let is_stopping = self.shutdown.is_requested();
        let mut data = self.lease.advertised_data(local);
        // Writes that a stopping replica received after its final snapshot began would be lost with its promotion.
        if let Some(data) = &mut data
            && is_stopping
            && local.primary_shard().is_none()
            && data.priority != Priority::Never
        {
            data.priority = Priority::Unverified;
        }
        OwnState {
            authority: self.lease.authority(),
            has_served: self.lease.has_served(),
            claimed_at: self.lease.claimed_at(),
            blocked_primary_since: self.lease.blocked_primary_since(),
            data,
            impairment: self.health.impairment,
            is_stopping,
            stop: self.shutdown.stop(),
        }
    }

    /// Follows the log and the dataset. Returns whether the lease claim has changed.
    pub(super) fn update(&mut self, cx: &mut Context<'_>) -> bool {
        self.in_sync.minimum.update(cx);
        self.in_sync.update(cx.now, cx.local);
        let is_handing_over = self.pause.is_some() || self.health.is_stepping_down();
        self.in_sync.track_handover(is_handing_over, cx.local);
        self.staleness.update_role(cx.local);
        let mut claim_changed = self.update_lease(cx);
        if self.settle_incomplete_data(cx) {
            claim_changed |= self.update_lease(cx);
        }
        if self.lease.lacks_data_to_start() {
            self.in_sync.reinstate_predecessor(cx.now, cx.local);
        }
        claim_changed
    }

    fn update_lease(&mut self, cx: &mut Context<'_>) -> bool {
        let claim_changed = self.lease.update_role(&self.health, cx);
        self.update_authority(cx);
        claim_changed
    }

    pub(super) fn update_authority(&mut self, cx: &mut Context<'_>) {
        self.lease.update(cx);
    }

    /// Returns whether this primary was waiting for replicas with better data.
    pub(super) fn accept_own_data(&mut self, local: &mut LocalView) -> bool {
        self.lease.accept_own_data(local)
    }

    pub(super) fn repeat_acceptance(&self, local: &mut LocalView) {
        self.lease.repeat_acceptance(local);
    }

    pub(super) fn on_progress(&mut self, progress: &ReplicationProgress, cx: &mut Context<'_>) {
        if self.lease.can_claim() {
            self.in_sync.on_progress(progress, cx);
            self.staleness.on_progress(progress, cx);
        }
    }

    pub(super) fn left_behind(&self) -> BTreeSet<NodeId> {
        self.in_sync.left_behind()
    }

    pub(super) fn has_open_handover(&self) -> bool {
        self.in_sync.has_open_handover()
    }

    pub(super) fn lacks_min_insync(&self) -> bool {
        self.in_sync.lacks_min_insync()
    }
}

#[cfg(test)]
impl Primary {
    pub(super) fn can_claim(&self) -> bool {
        self.lease.can_claim()
    }

    pub(super) fn min_insync(&self, local: &LocalView) -> usize {
        self.in_sync.minimum.nodes(local)
    }

    pub(super) fn is_data_accepted(&self) -> bool {
        self.lease.is_data_accepted()
    }
}
