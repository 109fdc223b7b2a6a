//! Keeps a session attached without requests: to the home shard, where CLIENT LIST shows it, and to every shard whose
//! messages it needs. A client that may have missed a message is disconnected, as it would be by the end of one server.

use almandine_cluster::id::ShardId;
use almandine_forwarding::wire::Login;

use super::{Phase, Relay};
use crate::Routes;
use crate::lane::{Lane, Work};
use crate::stall::Stall;

/// How long a client of a whole database waits for the other shards to learn of its subscription.
const OTHER_SHARDS_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Presence {
    /// Runs while an owner that should send messages is not attached.
    pub(super) absence: Stall,
    /// Output waits until all shards have a new subscription, so that its confirmation is true.
    pub(super) is_spreading: bool,
    /// When it stops waiting for the shards of other databases.
    spreads_until_ms: Option<u64>,
    /// Whether a message may be missing. No later one is delivered.
    pub(super) has_gap: bool,
    /// Whether an owner has accepted the client's credentials.
    pub(super) is_logged_in: bool,
    /// When an owner that had accepted them was last lost.
    detached_ms: Option<u64>,
    /// The home shard and [`Routes::lost_primaries`] at the last check, unless shards journal their messages.
    seen: Option<(ShardId, u64)>,
    /// If they do, the shards that a subscriber has been listening to.
    shards: Vec<ShardId>,
}

impl Presence {
    pub(super) fn next_ms(&self, now_ms: u64) -> Option<u64> {
        self.spreads_until_ms.filter(|&at| at > now_ms)
    }
}

impl Relay {
    pub(super) fn login(&self, now_ms: u64) -> Login {
        let is_recent = |at_ms| now_ms <= at_ms + self.timeouts.outage_ms();
        let is_attached = self.lanes.iter().any(Lane::is_confirmed);
        match self.presence.is_logged_in {
            false => Login::Unknown,
            true if is_attached || self.presence.detached_ms.is_some_and(is_recent) => Login::Held,
            true => Login::Lapsed,
        }
    }

    /// Closes the connection as soon as no request is unanswered.
    pub(super) fn report_gap(&mut self, routes: &mut impl Routes) {
        (self.presence.has_gap, self.presence.is_spreading) = (true, false);
        self.stop(routes);
    }

    /// Called before the attachment of `lane` is lost. In a group, the next owner finds out what a subscriber has missed.
    /// In a cluster it can only if [`Routes::journals_messages`].
    pub(super) fn before_loss(&mut self, lane: usize, now_ms: u64, routes: &mut impl Routes) {
        let (lane, session) = (&self.lanes[lane], &self.session);
        if lane.is_confirmed() {
            self.presence.detached_ms = Some(now_ms);
        }
        let is_home = self
            .presence
            .seen
            .is_some_and(|(home, _)| home == lane.shard);
        let is_missed = match self.policies.is_cluster {
            true => session.follows_every_shard() || (is_home && session.is_subscribed_at_home()),
            false => session.options().is_monitor,
        };
        if is_missed && lane.is_heard() {
            self.report_gap(routes);
        }
    }

    /// Finds the gaps that cost a cluster's subscriber no attachment: a new home, a new shard, and the failure of a shard
    /// on which a script may have published.
    pub(super) fn follow_layout(&mut self, routes: &mut impl Routes) {
        let current = (routes.layout().first()).map(|(home, _)| (*home, routes.lost_primaries()));
        let current = current.filter(|_| !routes.journals_messages());
        let seen = std::mem::replace(&mut self.presence.seen, current);
        if self.hears_every_shard(routes) {
            self.follow_shards(routes);
        } else {
            self.presence.shards.clear();
        }
        if !self.policies.is_cluster || !self.session.listens() {
            return;
        }
        let is_new = |(shard, _): &(ShardId, u64)| {
            !(self.lanes.iter()).any(|lane| lane.shard == *shard && lane.has_been_used())
        };
        if (seen != current && self.session.is_subscribed_at_home())
            || (!self.presence.is_spreading
                && self.session.follows_every_shard()
                && routes.layout().iter().any(is_new))
        {
            self.report_gap(routes);
        }
    }

    fn hears_every_shard(&self, routes: &impl Routes) -> bool {
        self.session.is_subscribed_at_home() && routes.journals_messages()
    }

    /// Publishers can reach a new shard before its subscribers do, and a shard that has left repeats nothing.
    fn follow_shards(&mut self, routes: &mut impl Routes) {
        let shards = routes.layout().iter().map(|(shard, _)| *shard);
        if routes.layout().is_empty() || shards.clone().eq(self.presence.shards.iter().copied()) {
            return;
        }
        let known = std::mem::replace(&mut self.presence.shards, shards.collect());
        let has_left = |shard| known.contains(&shard) && !self.presence.shards.contains(&shard);
        if (self.lanes.iter()).any(|lane| has_left(lane.shard) && lane.awaits_messages()) {
            self.report_gap(routes);
        }
        let is_new = |shard: &ShardId| !known.is_empty() && !known.contains(shard);
        for shard in Vec::from_iter(self.presence.shards.iter().copied().filter(is_new)) {
            let lane = self.lane(shard);
            let lane = &mut self.lanes[lane];
            if lane.attachment().is_none() {
                lane.hear_from_start();
            } else if !lane.has_feeds(&self.session, true) {
                self.report_gap(routes);
            }
        }
    }

    /// Returns the shard of the client's whole database, if the client can do without the others for a while. Their next
    /// owners deliver what it has missed, or close the connection.
    fn own_shard(&self, routes: &impl Routes) -> Option<ShardId> {
        let slot = routes.whole_database(self.session.options().db)?;
        let is_independent = routes.journals_messages() && !self.session.follows_every_shard();
        routes.owner(slot).filter(|_| is_independent)
    }

    fn go_on_without_other_shards(&mut self, now_ms: u64) {
        let presence = &mut self.presence;
        presence.absence.extend(now_ms);
        if presence.is_spreading {
            let until_ms = presence
                .spreads_until_ms
                .unwrap_or(now_ms + OTHER_SHARDS_MS);
            presence.is_spreading = now_ms < until_ms;
            presence.spreads_until_ms = presence.is_spreading.then_some(until_ms);
        }
    }

    /// Returns how long a client that listens may be without an owner.
    pub(super) fn absence_max_ms(&self) -> u64 {
        /// Longer than any outage, and safe to add to a time.
        const UNLIMITED_MS: u64 = 365 * 86_400_000;
        // A cache would stay stale meanwhile, and a new subscription holds the client's replies back.
        let may_wait = self.session.options().tracker.is_none() && !self.presence.is_spreading;
        match self.timeouts.region_delay_ms {
            // The next owner delivers what a subscriber has missed, or closes the connection if it cannot.
            Some(_) if may_wait => UNLIMITED_MS,
            _ => self.timeouts.outage_ms(),
        }
    }

    /// A client that listens is disconnected if it has no owner for too long, because no error would reach it.
    pub(super) fn maintain_presence(&mut self, now_ms: u64, routes: &mut impl Routes) {
        if self.presence.has_gap {
            return;
        }
        let shards = routes.layout().len();
        let needed = if self.session.listens_everywhere() || self.hears_every_shard(routes) {
            shards
        } else {
            shards.min(1)
        };
        for nth in 0..needed {
            self.lane(routes.layout()[nth].0);
        }
        let own_shard = self.own_shard(routes);
        let (mut is_present, mut has_own_shard) = (shards > 0, false);
        for index in 0..self.lanes.len() {
            let lane = &self.lanes[index];
            let rank = routes.layout()[..needed]
                .iter()
                .position(|(shard, _)| *shard == lane.shard);
            if rank.is_none() && lane.attachment().is_none() {
                if routes.journals_messages() && shards > 0 {
                    self.lanes[index].forget_heard();
                }
                continue;
            }
            let is_home = rank == Some(0) || routes.journals_messages();
            let has_feeds = lane.has_feeds(&self.session, is_home);
            let is_confirmed = has_feeds && (lane.is_idle() || lane.work().is_some());
            has_own_shard |= is_confirmed && own_shard == Some(lane.shard);
            let has_left = || routes.layout().iter().all(|it| it.0 != lane.shard);
            is_present &= is_confirmed
                || (rank.is_none() && !self.presence.is_spreading)
                || (routes.journals_messages() && has_left());
            if !has_feeds && self.presence.absence.may_retry(now_ms) {
                self.start(lane.shard, Work::presence(), now_ms, routes);
            }
        }
        if is_present {
            (self.presence.is_spreading, self.presence.spreads_until_ms) = (false, None);
            self.presence.absence = Stall::default();
        } else if has_own_shard {
            self.go_on_without_other_shards(now_ms);
        } else if self.session.listens() || self.presence.is_spreading {
            self.presence.absence.start(now_ms);
            // Requests in flight get their replies or errors first.
            let is_waiting = !self.presence.is_spreading && !self.backlog.is_empty();
            if self
                .presence
                .absence
                .is_overdue(now_ms, self.absence_max_ms())
                && !is_waiting
            {
                self.phase = Phase::Closed;
            }
        }
    }
}
