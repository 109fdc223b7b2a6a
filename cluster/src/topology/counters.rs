//! The numbers of a topology that only rise. Debug builds check them around each log entry.
//!
//! CLUSTER RESET and a merge replace the log, and TAKEOVER may discard its end, so the numbers of different logs are
//! not compared.

use std::collections::BTreeMap;

use super::{Site, Topology};
use crate::id::ShardId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    CurrentEpoch,
    NextRaftId,
    GoalRevision,
    SettingsRevision,
    ShardEpoch(ShardId),
    ShardRevision(ShardId),
    SlotRevision,
    /// Starts again with each pairing.
    SiteEpoch,
    /// Starts again with each site epoch, which is the argument.
    SwitchNumber(u64),
}

/// The counters of a topology before a change.
#[derive(Debug)]
pub(crate) struct Counters(BTreeMap<Counter, u64>);

impl Counters {
    pub(crate) fn of(topology: &Topology) -> Counters {
        let mut all = BTreeMap::from([
            (Counter::CurrentEpoch, topology.current_epoch),
            (Counter::NextRaftId, topology.next_raft_id),
            (Counter::GoalRevision, topology.managed.goal_revision),
            (Counter::SettingsRevision, topology.settings().revision),
        ]);
        for (&id, shard) in &topology.shards {
            all.insert(Counter::ShardEpoch(id), shard.epoch);
            all.insert(Counter::ShardRevision(id), shard.revision);
        }
        if let Some(site) = topology.last_site() {
            all.insert(Counter::SlotRevision, site.slot_revision);
        }
        if let Some(site) = topology.site().filter(|site| site.epoch > 0) {
            all.insert(Counter::SiteEpoch, site.epoch);
            all.insert(Counter::SwitchNumber(site.epoch), site.switch.number);
        }
        Counters(all)
    }

    /// Checks that `after` is valid, that no slot is claimed twice in it, and that none of its counters has fallen.
    pub(crate) fn check_successor(&self, after: &Topology) -> Result<(), String> {
        after.check()?;
        if !after.last_site().is_none_or(Site::has_disjoint_claims) {
            return Err("two claims of the standby have the same slot".to_owned());
        }
        for (counter, now) in Counters::of(after).0 {
            if let Some(before) = self.0.get(&counter).filter(|&&before| before > now) {
                return Err(format!("{counter:?} has fallen from {before} to {now}"));
            }
        }
        Ok(())
    }
}
