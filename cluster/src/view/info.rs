//! CLUSTER INFO, and whether the cluster is up.

use super::{Verdict, View};
use crate::slot::SLOTS;

/// `cluster_state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Ok,
    Fail,
}

/// Whether this node can reach a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumSide {
    Majority,
    Minority,
}

/// `cluster-require-full-coverage`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The cluster is down if any slot is not served.
    Full,
    /// The remaining slots stay available.
    Partial,
}

/// Cluster bus message counts, by type.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traffic {
    pub sent: Vec<(&'static str, u64)>,
    pub received: Vec<(&'static str, u64)>,
    /// Links that were dropped because they could not keep up.
    pub links_dropped: u64,
}

/// Slot counts by whether their owners are reachable, suspected (PFAIL) or failed (FAIL).
#[derive(Default)]
struct SlotCounts {
    ok: usize,
    suspected: usize,
    failed: usize,
}

impl View<'_> {
    /// Returns `cluster_state`. The Raft quorum replaces Redis's majority of slot-owning primaries.
    pub fn state(&self, side: QuorumSide, coverage: Coverage) -> State {
        let SlotCounts { ok, suspected, .. } = self.slot_counts();
        let needed = match coverage {
            Coverage::Full => SLOTS,
            Coverage::Partial => 1,
        };
        match side == QuorumSide::Majority && ok + suspected >= needed {
            true => State::Ok,
            false => State::Fail,
        }
    }

    fn slot_counts(&self) -> SlotCounts {
        let mut slot_counts = SlotCounts::default();
        for shard in self.topology.shards().values() {
            let count = match self.verdict(shard.primary) {
                Verdict::Reachable => &mut slot_counts.ok,
                Verdict::Suspected => &mut slot_counts.suspected,
                Verdict::Failed => &mut slot_counts.failed,
            };
            *count += shard.slots.len();
        }
        slot_counts
    }

    /// CLUSTER INFO.
    pub fn info(&self, state: State, traffic: &Traffic) -> String {
        let state = match state {
            State::Ok => "ok",
            State::Fail => "fail",
        };
        let mut text = format!("cluster_state:{state}\r\n");
        for (name, value) in self.info_fields(traffic) {
            text += &format!("{name}:{value}\r\n");
        }
        text
    }

    /// Returns the numeric fields of CLUSTER INFO.
    pub fn info_fields(&self, traffic: &Traffic) -> Vec<(String, u64)> {
        let SlotCounts {
            ok,
            suspected,
            failed,
        } = self.slot_counts();
        let shards = self.topology.shards();
        let with_slots = shards.values().filter(|shard| !shard.slots.is_empty());
        let mine = self.my_shard().and_then(|shard| shards.get(&shard));
        let mut info_fields: Vec<(String, u64)> = [
            ("slots_assigned", (ok + suspected + failed) as u64),
            ("slots_ok", ok as u64),
            ("slots_pfail", suspected as u64),
            ("slots_fail", failed as u64),
            ("known_nodes", self.data_members().count() as u64),
            ("size", with_slots.count() as u64),
            ("current_epoch", self.topology.current_epoch),
            ("my_epoch", mine.map_or(0, |shard| shard.epoch)),
        ]
        .map(|(name, value)| (format!("cluster_{name}"), value))
        .to_vec();
        for (direction, counts) in [("sent", &traffic.sent), ("received", &traffic.received)] {
            let name = |kind: &str| format!("cluster_stats_messages_{kind}{direction}");
            let counted = counts.iter().filter(|(_, count)| *count > 0);
            info_fields.extend(counted.map(|(kind, count)| (name(&format!("{kind}_")), *count)));
            info_fields.push((name(""), counts.iter().map(|(_, count)| count).sum()));
        }
        let migrations = self.topology.migrations().active().iter();
        let own = migrations.filter(|it| it.has_primary(self.myself));
        let dropped = traffic.links_dropped;
        info_fields.push(("total_cluster_links_buffer_limit_exceeded".into(), dropped));
        info_fields.push((
            "cluster_slot_migration_active_tasks".into(),
            own.count() as u64,
        ));
        info_fields.push(("cluster_version".into(), self.topology.version().0.into()));
        info_fields
    }
}
