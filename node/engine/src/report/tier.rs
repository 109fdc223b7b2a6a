//! INFO tier, and the metrics of the same names.

use super::fields::{Fields, Figure};
use crate::node::Node;

#[derive(Debug, Clone)]
pub struct Tier {
    /// The bytes in use, and their limit.
    pub usage: (u64, u64),
    pub is_exhausted: bool,
    pub has_damage: bool,
    pub gauges: Vec<Figure>,
    pub counters: Vec<Figure>,
}

impl Tier {
    pub fn collect(node: &Node) -> Option<Tier> {
        let tier = node.tier.as_ref()?;
        let (store, counts) = (&tier.store, &tier.store.counters);
        let (usage, is_exhausted) = ((counts.live.get(), store.capacity()), tier.is_exhausted());
        let figure = |(name, value, help)| Figure { name, help, value };
        let gauges = [
            ("tier_keys", counts.values.get(), "Keys with cold values."),
            ("tier_parts", counts.parts.get(), "Parts of long values."),
            ("tier_used_bytes", usage.0, "Size of values and parts."),
            (
                "tier_capacity_bytes",
                usage.1,
                "Size at which the tier is full.",
            ),
            (
                "tier_disk_bytes",
                counts.allocated.get(),
                "Disk space in use, including dead values.",
            ),
            (
                "tier_buffer_bytes",
                store.buffer_memory() as u64,
                "Memory of the tier's I/O buffers.",
            ),
            (
                "tier_exhausted",
                is_exhausted.into(),
                "Whether memory is full and nothing in it can move.",
            ),
            (
                "tier_damaged_keys",
                counts.damaged.get(),
                "Keys whose values are known to be unreadable.",
            ),
        ];
        let counters = [
            (
                "tier_reads",
                counts.reads.finished.get(),
                "Reads from the tier's disk.",
            ),
            (
                "tier_blocking_reads",
                counts.blocking_reads.get(),
                "Reads that all clients waited for.",
            ),
            ("tier_spills", counts.spills.get(), "Values moved to disk."),
            (
                "tier_written_bytes",
                counts.written.get(),
                "Bytes written to the tier's disk.",
            ),
            (
                "tier_errors",
                counts.errors.get(),
                "Failed reads and writes of the tier.",
            ),
        ];
        Some(Tier {
            usage,
            is_exhausted,
            has_damage: node.has_damaged_values(),
            gauges: gauges.map(figure).into(),
            counters: counters.map(figure).into(),
        })
    }

    pub fn fields(&self, out: &mut impl Fields) {
        self.gauges
            .iter()
            .chain(&self.counters)
            .for_each(|it| out.number(it.name, it.value));
    }
}
