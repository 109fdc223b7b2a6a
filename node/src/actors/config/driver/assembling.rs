//! How nodes of a replication group become one: whoever joins becomes a replica, and what it had is replaced. So a node asks others to
//! take it in only while it takes no writes and has no keys.
//!
//! ```text
//!   another node says hello ──▶ has keys ───────────────────────────▶ the machine judges: nobody joins with keys
//!                           └─▶ writes are paused, a moment to hear more ──▶ the machine judges: it joins, or writes go on
//! ```
//!
//! Two groups may have begun while nobody knew of all: the replicas of the one without keys leave it for the other.

use std::collections::BTreeMap;
use std::net::IpAddr;

use almandine_cluster::failover::Beat;
use almandine_cluster::frame::{Body, Frame, Hello};
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Event;
use almandine_cluster::refusal::Obstacle;
use almandine_engine::clients::pause::Purpose;
use almandine_engine::cluster::Cluster;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::LinkState;
use tracing::{info, warn};

use super::ClusterDriver;
use crate::actors::shard::messages::{PauseWrites, WritesPaused};

/// Ticks for which a node without keys listens who else there is, before it joins another one that has none (200 ms).
const LISTENS: u32 = 8;
/// How long writes are paused at most for it.
const PAUSE_MS: i64 = 2000;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct GroupFormation {
    /// What others have said, until writes stand still.
    heard: Vec<(Frame, Option<IpAddr>)>,
    stage: Stage,
    /// Whom this node cannot be with, and why, as the log has it.
    told: BTreeMap<NodeId, Obstacle>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The node takes writes, if it leads.
    #[default]
    Open,
    /// It was told to stop that.
    Pausing,
    /// It has stopped, so many ticks ago.
    Still(u32),
}

impl ClusterDriver {
    /// Whether the node is of a replication group.
    pub(super) fn is_in_group(&self) -> bool {
        self.machine.identity().group.is_some()
    }

    /// A node has said hello: of a group or of a cluster, to a node of a group or of a cluster.
    pub(super) fn greeted(&mut self, frame: Frame, hello: &Hello, seen: Option<IpAddr>) {
        let stays_apart = self.note_obstacle(&frame, hello, seen);
        if !self.may_meet(&frame, hello, seen) {
            return;
        }
        let is_ours = frame.cluster == self.machine.identity().cluster;
        if !self.is_in_group() || is_ours || stays_apart {
            return self.handle(Event::Received { frame, seen });
        }
        let Some(cluster) = self.shared() else { return };
        if self.shard.is_none() {
            // It has not read its files: nobody knows whether it has keys.
            return;
        }
        if self.machine.gives_way_to(frame.cluster, hello) && self.has_a_copy_of_nothing() {
            info!(of = %frame.from, "This node leaves its group, which has no keys, for another one of the same name");
            let client = self.requests.own();
            return self.handle(Event::Reset {
                client,
                is_hard: true,
            });
        }
        if !self.is_alone() || cluster.holds_keys() {
            return self.handle(Event::Received { frame, seen });
        }
        self.assembling.heard.push((frame, seen));
        if self.assembling.stage == Stage::Open {
            self.assembling.stage = Stage::Pausing;
            self.pause_writes(PauseWrites {
                round: Beat::default(),
                until_ms: now_ms().saturating_add(PAUSE_MS),
                tell: self.me.clone().recipient(),
            });
        }
    }

    /// Whether this replica is up to date, and its primary has nothing.
    fn has_a_copy_of_nothing(&self) -> bool {
        let upstream = self.node.replication.upstream();
        let is_linked = upstream
            .as_ref()
            .is_some_and(|upstream| upstream.state == LinkState::Connected);
        is_linked && !self.shared().is_some_and(Cluster::holds_keys)
    }

    /// Whether the two nodes cannot be together. Operators look for that in the log when nodes do not find each other.
    fn note_obstacle(&mut self, frame: &Frame, hello: &Hello, seen: Option<IpAddr>) -> bool {
        let obstacle = self.machine.obstacle(frame.cluster, hello);
        let stays_apart = obstacle.is_some();
        let known = match &obstacle {
            Some(obstacle) => self.assembling.told.insert(frame.from, obstacle.clone()),
            None => self.assembling.told.remove(&frame.from),
        };
        if let Some(reason) = obstacle.filter(|obstacle| known.as_ref() != Some(obstacle)) {
            let ip = hello.address.ip.or(seen);
            let ip = ip.map_or_else(String::new, |ip| ip.to_string());
            let port = hello.address.port;
            let own = self.machine.identity().group.as_deref();
            let own = own.unwrap_or("none, but a cluster");
            warn!(ip, port, group = own, %reason, "This node and another one stay apart");
        }
        stays_apart
    }

    /// No write is under way any more.
    pub(in super::super) fn stands_still(&mut self, _: WritesPaused) {
        if self.assembling.stage == Stage::Pausing {
            self.assembling.stage = Stage::Still(0);
            self.tick_assembling(0);
        }
    }

    pub(super) fn tick_assembling(&mut self, ticks: u32) {
        let Stage::Still(age) = &mut self.assembling.stage else {
            return;
        };
        *age += ticks;
        let is_late = *age >= LISTENS;
        // Who has keys, or is not alone, is the right one to join whoever else there is.
        let is_settled = |frame: &Frame| match &frame.body {
            Body::Hello(hello) => hello.standing.holds_data || hello.standing.members > 1,
            _ => false,
        };
        let mut heard = self.assembling.heard.iter();
        if !is_late && !heard.any(|(frame, _)| is_settled(frame)) {
            return;
        }
        let mut heard = std::mem::take(&mut self.assembling.heard);
        heard.sort_by_key(|(frame, _)| !is_settled(frame));
        let holds_keys = self.shared().is_some_and(Cluster::holds_keys);
        self.handle(Event::HoldsKeys(holds_keys));
        for (frame, seen) in heard {
            self.handle(Event::Received { frame, seen });
        }
        self.assembling.stage = Stage::Open;
        // While it asks to be taken in it takes no writes: see ClusterDriver::part.
        self.tell_part();
        self.node.pause.end(Purpose::Failover);
    }
}
