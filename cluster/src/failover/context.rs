//! What the voter, the primary, the replica and the Raft leader share. A query gives the same kind of answer for this
//! node as for a peer.

use super::standing::{Gap, Stop};
use super::waiting::has_stopped_ahead;
use super::{
    Authority, DataState, Detector, FailoverHistory, Impairment, LocalView, Report, ShardSize,
    Standing, Standings, Status,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};
use crate::view::Verdict;

/// The shared state, as a step sees it. A step changes nothing in it but the outbox.
pub(super) struct Context<'a> {
    /// The monotonic time.
    pub(super) now: u64,
    pub(super) own: OwnState,
    /// Whether every valid lease was granted by the current voters.
    pub(super) are_voters_settled: bool,
    pub(super) local: &'a mut LocalView,
    pub(super) detector: &'a Detector,
    pub(super) standings: &'a Standings,
    pub(super) history: &'a FailoverHistory,
}

/// A copy of what [`Primary`](super::Primary) knows about this node. After a step that changes any of it,
/// [`Failover`](super::Failover) creates a new context.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnState {
    pub(super) authority: Authority,
    /// Whether this node has served since its promotion or its restart.
    pub(super) has_served: bool,
    /// When it last claimed its lease, or 0.
    pub(super) claimed_at: u64,
    /// If it is a primary that cannot claim its lease, when it became the primary.
    pub(super) blocked_primary_since: Option<u64>,
    /// The state of its dataset, as it reports that.
    pub(super) data: Option<DataState>,
    pub(super) impairment: Option<Impairment>,
    pub(super) is_stopping: bool,
    pub(super) stop: Option<Stop>,
}

impl Context<'_> {
    pub(super) fn reaches_quorum(&self) -> bool {
        self.detector.reaches_quorum(self.local)
    }

    pub(super) fn report(&self) -> Report {
        let suspects = match self.local.is_voter(self.local.id()) {
            true => self.detector.suspects(),
            false => Vec::new(),
        };
        Report {
            seq: self.local.seq(),
            data: self.reported_data(self.local.id()),
            suspects,
        }
    }

    /// Returns the dataset state that a node last reported.
    pub(super) fn reported_data(&self, node: NodeId) -> Option<DataState> {
        match node == self.local.id() {
            true => self.own.data,
            false => self.detector.report(node)?.data,
        }
    }

    /// The report of a node that is reachable and has loaded its files.
    pub(super) fn fresh_report(&self, node: NodeId) -> Option<DataState> {
        let is_responsive = node == self.local.id() || self.detector.is_responsive(node, self.now);
        self.reported_data(node).filter(|_| is_responsive)
    }

    pub(super) fn has_lost_data(&self, node: NodeId) -> bool {
        self.reported_data(node)
            .is_some_and(|data| !data.is_complete)
    }

    /// Returns whether a running primary has not requested its lease for too long, for example while loading its files.
    pub(super) fn is_not_serving(&self, primary: NodeId) -> bool {
        let for_ms = self.local.settings().node_timeout_ms;
        match primary == self.local.id() {
            true => {
                (self.own.blocked_primary_since).is_some_and(|since| self.now >= since + for_ms)
            }
            false => self.detector.is_not_claiming(primary, self.now, for_ms),
        }
    }

    pub(super) fn standing_of(&self, node: NodeId) -> Standing {
        if node == self.local.id() {
            return Standing {
                gap: self.own_gap(),
                is_harmful: self.local.health().is_harmful,
                stop: self.own.stop,
                emptied: self.emptied_members(),
                has_unfit_standby: self.local.health().has_unfit_standby,
                would_change_mode: self.would_change_mode(),
            };
        }
        self.standings.peer_standing(node, self.now)
    }

    fn would_change_mode(&self) -> bool {
        let local = &*self.local;
        local.settings().is_durable_by_default()
            && local.is_linked()
            && !local.is_durable()
            && (local.topology()).is_some_and(|it| it.is_async() && !it.has_chosen_async())
    }

    fn own_gap(&self) -> Option<Gap> {
        let (standings, data) = (self.standings, self.local.data()?);
        let (_, primary) = self.local.shard_and_primary()?;
        if primary == self.local.id() || data.is_linked {
            return None;
        }
        let has_restarted = self.local.seq().incarnation > 1 && !standings.has_been_active();
        if !data.is_complete {
            return (has_restarted && standings.snapshot().has_lost_tail).then_some(Gap::LostTail);
        }
        let is_harmful = self.local.health().is_harmful;
        if has_stopped_ahead(primary, data.position.offset, is_harmful, self) {
            return Some(Gap::PrimaryStopped);
        }
        let gap = match self.local.health().follows_clean_stop {
            true => Gap::Stopped,
            false => Gap::Crashed,
        };
        (has_restarted && !Bug::ForgottenRestart.is_planted()).then_some(gap)
    }

    fn emptied_members(&self) -> Vec<NodeId> {
        if !self.local.is_voter(self.local.id()) {
            return Vec::new();
        }
        let mut absent = self.detector.suspects();
        absent.retain(|&node| self.local.is_diskless(node) && self.detector.may_have_ended(node));
        absent
    }

    pub(super) fn status_of(&self, node: NodeId) -> Status {
        if node == self.local.id() {
            return Status {
                impairment: self.own.impairment,
                is_spare: self.local.is_spare(),
                has_keys_at_risk: self.has_keys_at_risk(),
            };
        }
        self.standings.peer_status(node, self.now)
    }

    /// Whether this node has keys that the planner would destroy by giving it slots, or by removing the node that has
    /// them on disk.
    fn has_keys_at_risk(&self) -> bool {
        let is_at_risk = match self.local.primary_shard() {
            Some(shard) => self.local.health().holds_keys && !self.local.holds_data(shard),
            None => self.local.health().lacks_snapshot,
        };
        let goal = self.local.topology().and_then(|topology| topology.goal());
        is_at_risk && goal.is_some()
    }

    /// The shard of a failed member, if it has fewer live nodes than declared.
    pub(super) fn vacancy(&self, failed: NodeId) -> Option<ShardId> {
        let ShardSize::Replicas(wanted) = self.local.shard_size() else {
            return None;
        };
        let shard = self.local.role(failed)?.shard()?;
        let members = self.local.topology()?.members().iter();
        let live = members.filter(|(node, member)| {
            member.shard == shard && self.detector.verdict(**node) != Verdict::Failed
        });
        (self.local.holds_data(shard) && live.count() <= wanted).then_some(shard)
    }

    pub(super) fn is_served(&self, shard: ShardId) -> bool {
        (self.own).sees_served(shard, self.now, self.local, self.detector, self.standings)
    }
}

impl OwnState {
    /// Whether the shard's primary serves clients. Only meaningful on voters and on members of the shard.
    pub(super) fn sees_served(
        &self,
        shard: ShardId,
        now: u64,
        local: &LocalView,
        detector: &Detector,
        standings: &Standings,
    ) -> bool {
        let Some(&Shard { primary, .. }) = local.shard(shard) else {
            return false;
        };
        if primary == local.id() {
            return self.authority.is_valid(now) && self.impairment.is_none();
        }
        !detector.suspects_node(primary)
            && detector.claims_lease(primary)
            && standings.peer_status(primary, now).impairment.is_none()
    }
}

/// Returns whether a replica that reports complete `data` has the writes that the shard's mode requires of a successor.
///
/// In durable mode the in-sync set decides. In async mode the replica must have completed a sync with the current
/// primary, and must not be stale.
pub(super) fn is_recent(shard: &Shard, replica: NodeId, data: DataState) -> bool {
    match shard.ack_mode {
        AckMode::Durable => shard.in_sync.contains(&replica),
        AckMode::Async => {
            let has_synced = data.position.epoch == shard.epoch || Bug::OutdatedSync.is_planted();
            has_synced && (!shard.is_stale(replica) || Bug::IgnoredStaleness.is_planted())
        }
    }
}

/// Whether a replica may take over from a primary that steps down.
pub(super) fn may_succeed(shard: &Shard, replica: NodeId, data: DataState) -> bool {
    data.is_complete && data.is_promotable() && is_recent(shard, replica, data)
}
