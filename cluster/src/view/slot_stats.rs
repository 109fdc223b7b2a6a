//! CLUSTER SLOT-STATS.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use super::{ReplyValue, View};
use crate::slot::Slot;

/// A per-slot metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    KeyCount,
    CpuUsec,
    NetworkBytesIn,
    NetworkBytesOut,
}

/// The sort order of ORDERBY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortOrder {
    Ascending,
    Descending,
}

/// The counters of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SlotUsage {
    pub keys: u64,
    pub cpu_us: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

impl Metric {
    pub const ALL: [Metric; 4] = [
        Metric::KeyCount,
        Metric::CpuUsec,
        Metric::NetworkBytesIn,
        Metric::NetworkBytesOut,
    ];

    /// The metrics that are available without `cluster-slot-stats-enabled`.
    pub const ALWAYS: [Metric; 1] = [Metric::KeyCount];

    pub fn name(self) -> &'static str {
        match self {
            Metric::KeyCount => "key-count",
            Metric::CpuUsec => "cpu-usec",
            Metric::NetworkBytesIn => "network-bytes-in",
            Metric::NetworkBytesOut => "network-bytes-out",
        }
    }

    fn of(self, usage: SlotUsage) -> u64 {
        match self {
            Metric::KeyCount => usage.keys,
            Metric::CpuUsec => usage.cpu_us,
            Metric::NetworkBytesIn => usage.bytes_in,
            Metric::NetworkBytesOut => usage.bytes_out,
        }
    }
}

impl View<'_> {
    /// SLOTSRANGE: this shard's slots in the range, each with `metrics`.
    pub fn slot_range(
        &self,
        range: RangeInclusive<Slot>,
        metrics: &[Metric],
        usage: impl Fn(Slot) -> SlotUsage,
    ) -> ReplyValue {
        let slots = self.my_slots().filter(|slot| range.contains(slot));
        let entries = slots.map(|slot| entry(slot, usage(slot), metrics));
        ReplyValue::Array(entries.collect())
    }

    /// ORDERBY: at most `limit` of this shard's slots. The slot number breaks ties.
    pub fn slots_by(
        &self,
        by: Metric,
        order: SortOrder,
        limit: usize,
        metrics: &[Metric],
        usage: impl Fn(Slot) -> SlotUsage,
    ) -> ReplyValue {
        let mut slots: Vec<(Slot, SlotUsage)> =
            self.my_slots().map(|slot| (slot, usage(slot))).collect();
        match order {
            SortOrder::Ascending => slots.sort_by_key(|&(_, usage)| by.of(usage)),
            SortOrder::Descending => slots.sort_by_key(|&(_, usage)| Reverse(by.of(usage))),
        }
        slots.truncate(limit);
        let entries = slots
            .into_iter()
            .map(|(slot, usage)| entry(slot, usage, metrics));
        ReplyValue::Array(entries.collect())
    }

    /// Returns the slots of this node's shard, also on a replica.
    fn my_slots(&self) -> impl Iterator<Item = Slot> {
        let shards = self.topology.shards();
        let mine = self.my_shard().and_then(|shard| shards.get(&shard));
        mine.into_iter().flat_map(|shard| shard.slots.iter())
    }
}

fn entry(slot: Slot, usage: SlotUsage, metrics: &[Metric]) -> ReplyValue {
    let pairs = metrics
        .iter()
        .map(|metric| (metric.name(), metric.of(usage).into()));
    ReplyValue::Array(vec![
        u16::from(slot).into(),
        ReplyValue::Map(pairs.collect()),
    ])
}
