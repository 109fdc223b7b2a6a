//! The record that the primary of a pair has acknowledged writes that its in-sync replica may lack.
//!
//! The empty file `CLUSTER-CONFIG-FILE.alone` is stored before the first such reply, and removed once the replica has
//! caught up. If the primary's AOF is found damaged, only this file shows whether the replica may take over.

use std::collections::BTreeSet;
use std::io;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use almandine_catalog::params::Params;
use almandine_cluster::failover::Failover;
use almandine_cluster::id::NodeId;
use almandine_storage::formats::disk::replace_file;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::FailureDetectorActor;
use crate::actors::state_files::{self, solo_record_path};

#[derive(Debug)]
pub(super) struct SoloRecord {
    state: State,
    /// The replicas that the state machine waits for.
    wanted: BTreeSet<NodeId>,
    /// The replicas that it has left behind, and that replies wait for until the record is stored.
    retained: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Absent,
    /// The last attempt to store the record has failed.
    Failed,
    /// The file is being stored or removed.
    Changing,
    /// `end` is an offset after the last write without the replica, once the primary waits for that replica again.
    Stored {
        end: Option<u64>,
    },
}

impl SoloRecord {
    pub(super) fn read(params: &Params) -> SoloRecord {
        SoloRecord {
            state: if solo_record_path(params).exists() {
                State::Stored { end: None }
            } else {
                State::Absent
            },
            wanted: BTreeSet::new(),
            retained: BTreeSet::new(),
        }
    }

    pub(super) fn is_stored(&self) -> bool {
        matches!(self.state, State::Stored { .. })
    }
}

impl FailureDetectorActor {
    /// Makes replies wait for `replicas`, and for those that are left behind until the record is stored.
    pub(super) fn want_replicas(&mut self, replicas: BTreeSet<NodeId>) {
        self.solo.wanted = replicas;
        self.solo.retained = self.replicas_to_retain();
        self.await_replicas(&self.solo.wanted | &self.solo.retained);
    }

    /// Stores or removes the record if that is due.
    pub(super) fn update_solo_record(&mut self, ctx: &mut Context<Self>) {
        if self.replicas_to_retain() != self.solo.retained {
            self.want_replicas(self.solo.wanted.clone());
        }
        let is_alone = !self.left_behind().is_empty();
        match self.solo.state {
            State::Absent | State::Failed if is_alone => self.store_solo_record(ctx),
            State::Failed => {
                self.solo.state = State::Absent;
                self.observe(|status| status.lacks_solo_record = false);
            }
            State::Stored { .. } if is_alone => self.solo.state = State::Stored { end: None },
            State::Stored { .. } if self.replicates_from_member() => self.remove_solo_record(ctx),
            State::Stored { end: None } if self.authority.is_valid(self.node.uptime_ms()) => {
                let end = Some(self.node.journal.offset());
                self.solo.state = State::Stored { end };
            }
            State::Stored { end: Some(end) } if self.is_confirmed_by_set(end) => {
                self.remove_solo_record(ctx);
            }
            State::Absent | State::Changing | State::Stored { .. } => {}
        }
    }

    /// Returns the in-sync set if this node is its primary.
    fn in_sync(&self) -> Option<&BTreeSet<NodeId>> {
        let view = self.driver.view()?;
        let shard = view.own_shard().filter(|it| it.primary == view.myself)?;
        Some(&shard.in_sync)
    }

    fn left_behind(&self) -> BTreeSet<NodeId> {
        self.driver.failover().map_or_default(Failover::left_behind)
    }

    fn replicas_to_retain(&self) -> BTreeSet<NodeId> {
        if self.solo.is_stored() {
            return BTreeSet::new();
        }
        self.left_behind()
    }

    fn replicates_from_member(&self) -> bool {
        self.in_sync().is_none() && self.node.replication.is_linked()
    }

    /// An empty set does not count: after a restart, the node would replay its log through the earlier one.
    fn is_confirmed_by_set(&self, end: u64) -> bool {
        let confirmed = self.node.replication.confirmed();
        let has_reached = |replica| confirmed.get(replica).is_some_and(|it| *it >= end);
        (self.in_sync()).is_some_and(|it| !it.is_empty() && it.iter().all(has_reached))
    }

    fn store_solo_record(&mut self, ctx: &mut Context<Self>) {
        let before = std::mem::replace(&mut self.solo.state, State::Changing);
        let path = solo_record_path(&self.node.params());
        let stored = spawn_blocking(move || replace_file(&path, &[])).into_actor(self);
        ctx.spawn(stored.map(move |result, me, ctx| {
            let result = result.map_err(io::Error::other).flatten();
            me.observe(|status| status.lacks_solo_record = result.is_err());
            let Err(error) = result else {
                me.solo.state = State::Stored { end: None };
                return me.update_solo_record(ctx);
            };
            if before != State::Failed {
                warn!(%error, "Cannot record that this primary continues alone; writes wait for its replica");
            }
            me.solo.state = State::Failed;
        }));
    }

    fn remove_solo_record(&mut self, ctx: &mut Context<Self>) {
        self.solo.state = State::Changing;
        let path = solo_record_path(&self.node.params());
        let removed = spawn_blocking(move || state_files::remove(&path)).into_actor(self);
        // If the file stays, the next start removes it.
        ctx.spawn(removed.map(|_, me, _| me.solo.state = State::Absent));
    }
}
