//! Keeps a session attached without requests: to the home shard, where CLIENT LIST shows it, and to every shard whose
//! messages it needs.

use super::{Phase, Relay};
use crate::Routes;
use crate::lane::Work;
use crate::stall::Stall;

impl Relay {
    /// A client that listens is disconnected after `endpoint-timeout` without an owner, because no error would reach it.
    pub(super) fn maintain_presence(&mut self, now_ms: u64, routes: &mut impl Routes) {
        let shards = routes.layout().len();
        let needed = if self.session.listens_everywhere() {
            shards
        } else {
            shards.min(1)
        };
        for nth in 0..needed {
            self.lane(routes.layout()[nth].0);
        }
        let mut is_present = shards > 0;
        for index in 0..self.lanes.len() {
            let lane = &self.lanes[index];
            let rank = routes.layout()[..needed]
                .iter()
                .position(|(shard, _)| *shard == lane.shard);
            if rank.is_none() && lane.attachment().is_none() {
                continue;
            }
            let has_feeds = lane.has_feeds(&self.session, rank == Some(0));
            let is_confirmed = has_feeds && (lane.is_idle() || lane.work().is_some());
            is_present &= is_confirmed || (rank.is_none() && !self.is_spreading);
            if !has_feeds && self.absence.may_retry(now_ms) {
                self.start(lane.shard, Work::presence(), now_ms, routes);
            }
        }
        if is_present {
            self.is_spreading = false;
            self.absence = Stall::default();
        } else if self.session.listens() || self.is_spreading {
            self.absence.start(now_ms);
            // Requests in flight get their replies or errors first.
            let is_waiting = !self.is_spreading && !self.backlog.is_empty();
            if self.absence.is_overdue(now_ms, self.timeout_ms) && !is_waiting {
                self.phase = Phase::Closed;
            }
        }
    }
}
