//! The primary: it decides whether this node may serve and which replicas may succeed it, and hands over its role.

mod authority;
mod home;
mod in_sync;
mod incomplete_data;
mod pause;
mod predecessor;
mod readmission;
mod restart;
mod retention;
mod shutdown;
mod staleness;
mod step_down;

use self::authority::Lease;
use self::home::Home;
use self::in_sync::InSyncTracker;
use self::incomplete_data::settle_incomplete_data;
use self::pause::WritePause;
use self::shutdown::Shutdown;
use self::staleness::Staleness;
use self::step_down::Health;
use crate::failover::context::OwnState;
use crate::failover::{
    Claim, Context, Detector, Effect, FailoverHistory, LocalView, Position, Priority, SeqNo,
    SwitchoverMessage,
};
use crate::id::NodeId;
use crate::topology::AckMode;
use crate::view::HomeWait;

pub use self::authority::{Authority, Reason};
pub use self::in_sync::ReplicationProgress;
pub use self::shutdown::ShutdownOutcome;

/// A node's state as a primary. A replica has it too, because its past decides how it may start to serve.
#[derive(Debug)]
pub(super) struct Primary {
    lease: Lease,
    in_sync: InSyncTracker,
    staleness: Staleness,
    pause: WritePause,
    shutdown: Shutdown,
    health: Health,
    home: Home,
}

/// The lease.
impl Primary {
    pub(super) fn new(incarnation: u64, ack_mode: AckMode) -> Primary {
        Primary {
            lease: Lease::new(incarnation),
            in_sync: InSyncTracker::new(ack_mode),
            staleness: Staleness::default(),
            pause: WritePause::default(),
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
        self.in_sync.update(cx.now, cx.local);
        self.staleness.update_role(cx.local);
        let mut claim_changed = self.update_lease(cx);
        if settle_incomplete_data(&mut self.lease, &mut self.in_sync, cx) {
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

    pub(super) fn ping_interval(&self, now: u64, local: &LocalView, detector: &Detector) -> u64 {
        self.lease.ping_interval(now, local, detector)
    }

    /// Records the start of a ping cycle, and returns the claim that its pings carry.
    pub(super) fn start_cycle(
        &mut self,
        now: u64,
        local: &LocalView,
        history: &FailoverHistory,
    ) -> Option<Claim> {
        self.lease.record_cycle(now, local);
        self.lease.claim(local, history)
    }

    pub(super) fn record_grant(&mut self, voter: NodeId, cycle: u64, length_ms: u64) {
        self.lease.record_grant(voter, cycle, length_ms);
    }

    /// Returns whether this primary was waiting for replicas with better data.
    pub(super) fn accept_own_data(&mut self, local: &mut LocalView) -> bool {
        self.lease.accept_own_data(local)
    }

    pub(super) fn repeat_acceptance(&self, local: &mut LocalView) {
        self.lease.repeat_acceptance(local);
    }

    pub(super) fn on_late_promotion(&mut self, local: &LocalView) {
        self.lease.on_late_promotion(local);
    }
}

/// The replicas that may be promoted.
impl Primary {
    pub(super) fn request_mode(&mut self, mode: AckMode, local: &LocalView) {
        self.in_sync.request_mode(mode, local);
    }

    pub(super) fn on_progress(&mut self, progress: &ReplicationProgress, cx: &mut Context<'_>) {
        if self.lease.can_claim() {
            self.in_sync.on_progress(progress, cx);
            self.staleness.on_progress(progress, cx);
        }
    }

    pub(super) fn lacks_min_insync(&self) -> bool {
        self.in_sync.lacks_min_insync()
    }

    /// Binds this node, which is about to replace `primary`, to the promise of `retention.rs`.
    pub(super) fn promise_retention(&mut self, primary: NodeId, local: &mut LocalView) {
        self.in_sync.promise_retention(primary, local);
    }

    pub(super) fn on_retention_promised(
        &mut self,
        from: NodeId,
        revision: u64,
        local: &mut LocalView,
    ) {
        if local.is_in_every_quorum() {
            local.emit(Effect::Retained(from, revision));
        }
        self.in_sync.on_retention_promised(from, revision, local);
    }

    pub(super) fn retain_former_primary(&mut self, cx: &mut Context<'_>) {
        self.in_sync.retain_former_primary(cx);
    }
}

/// Handing over.
impl Primary {
    pub(super) fn on_switchover_message(
        &mut self,
        from: NodeId,
        message: SwitchoverMessage,
        now: u64,
        local: &mut LocalView,
    ) {
        if let SwitchoverMessage::Requested {
            attempt,
            epoch,
            offer,
        } = message
        {
            let request = (attempt, epoch, offer);
            self.pause
                .on_request(from, request, now, local, &self.shutdown);
        } else if let SwitchoverMessage::Cancelled { attempt } = message {
            self.pause.on_cancelled(from, attempt, local);
        }
    }

    pub(super) fn is_pausing(&self) -> bool {
        self.pause.is_active()
    }

    pub(super) fn on_paused(&mut self, attempt: SeqNo, position: Position, local: &mut LocalView) {
        self.pause.on_paused(attempt, position, local);
    }

    pub(super) fn abort(&mut self, client: u64, now: u64, local: &mut LocalView) {
        self.pause.abort(Some(client), now, local);
    }

    pub(super) fn check_pause(&mut self, now: u64, local: &mut LocalView) {
        self.pause.check(now, local);
    }

    pub(super) fn prepare_shutdown(&mut self, timeout_ms: u64, now: u64, local: &mut LocalView) {
        self.shutdown.prepare(timeout_ms, now, local);
    }

    pub(super) fn cancel_shutdown(&mut self, now: u64, local: &mut LocalView) {
        self.shutdown.cancel(now, local, &mut self.pause);
    }

    /// Returns whether there are peers to tell.
    pub(super) fn announce_stop(&mut self, offset: u64, cx: &mut Context<'_>) -> bool {
        self.shutdown.announce_stop(offset, cx)
    }

    pub(super) fn check_shutdown(&mut self, cx: &mut Context<'_>) {
        self.shutdown.check(&self.pause, cx);
    }

    /// Steps down if this node has been impaired for too long.
    pub(super) fn check_health(&mut self, step_downs: u32, cx: &mut Context<'_>) {
        self.health
            .observe(step_downs, &self.lease, &self.in_sync, cx);
    }

    pub(super) fn check_home(&mut self, cx: &mut Context<'_>) {
        self.home.check(&self.pause, cx);
    }

    pub(super) fn order_move_home(&mut self) {
        self.home.order_move();
    }

    pub(super) fn home_wait(&self) -> Option<HomeWait> {
        self.home.wait()
    }
}

#[cfg(test)]
impl Primary {
    pub(super) fn can_claim(&self) -> bool {
        self.lease.can_claim()
    }

    pub(super) fn is_data_accepted(&self) -> bool {
        self.lease.is_data_accepted()
    }
}
