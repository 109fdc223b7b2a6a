//! Execution time and client traffic per slot, for CLUSTER SLOT-STATS.

use std::collections::HashMap;
use std::time::Duration;

use almandine_catalog::Description;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Homes;
use almandine_cluster::view::SlotUsage;

use super::ExecutedCommand;

#[derive(Debug, Default)]
pub struct SlotStats(HashMap<Slot, Cost>);

#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    /// Not rounded, because most commands take less than a microsecond.
    took: Duration,
    bytes_in: u64,
    bytes_out: u64,
}

impl SlotStats {
    /// Charges a command to the slot of its keys or shard channels, if it has any.
    pub(super) fn count(
        &mut self,
        command: &Description,
        executed: &ExecutedCommand<'_>,
        homes: &Homes,
    ) {
        if let Some(slot) = executed.slot(command, homes) {
            let cost = Cost {
                took: executed.took,
                bytes_in: executed.request_bytes as u64,
                bytes_out: executed.reply_bytes as u64,
            };
            self.add(slot, cost);
        }
    }

    fn add(&mut self, slot: Slot, cost: Cost) {
        let sum = self.0.entry(slot).or_default();
        sum.took += cost.took;
        sum.bytes_in += cost.bytes_in;
        sum.bytes_out += cost.bytes_out;
    }

    /// Resets the counters of the slots that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(Slot) -> bool) {
        self.0.retain(|slot, _| keeps(*slot));
    }

    /// Returns the counters of `slot`, without its key count.
    pub fn usage(&self, slot: Slot) -> SlotUsage {
        let Cost {
            took,
            bytes_in,
            bytes_out,
        } = self.0.get(&slot).copied().unwrap_or_default();
        SlotUsage {
            keys: 0,
            cpu_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            bytes_in,
            bytes_out,
        }
    }
}
