//! MEMORY STATS: a breakdown of memory usage.

use crate::commands::NodeCall;
use crate::report::memory::Memory;

pub(super) fn reply(memory: &Memory, call: &mut NodeCall<'_>) {
    let header = call.reply.reserve();
    let mut fields = Fields { call, count: 0 };
    fields.numbers(&[
        ("peak.allocated", memory.peak),
        ("total.allocated", memory.used),
        ("startup.allocated", memory.startup),
        ("replication.backlog", memory.backlog),
        ("replica.fullsync.buffer", 0),
        ("clients.slaves", 0),
        ("clients.normal", memory.clients),
        ("cluster.links", 0),
        ("aof.buffer", memory.unwritten),
        ("lua.caches", memory.scripts.code),
        ("functions.caches", memory.functions.code),
        ("script.VMs", memory.scripts.vm + memory.functions.vm),
    ]);
    for (number, bytes) in &memory.tables {
        fields.name(&format!("db.{number}"));
        let reply = &mut fields.call.reply;
        reply.map(2);
        reply.bulk(b"overhead.hashtable.main");
        reply.integer(*bytes as i64);
        // TTLs are stored with the values; there is no separate table.
        reply.bulk(b"overhead.hashtable.expires");
        reply.integer(0);
    }
    fields.numbers(&[
        ("overhead.db.hashtable.lut", memory.tables()),
        ("overhead.db.hashtable.rehashing", 0),
        ("overhead.total", memory.overhead()),
        ("db.dict.rehashing.count", 0),
        ("keys.count", memory.keys),
        (
            "keys.bytes-per-key",
            // `net` is the memory used above the startup baseline.
            memory.net().checked_div(memory.keys).unwrap_or(0),
        ),
        ("dataset.bytes", memory.dataset()),
    ]);
    fields.double("dataset.percentage", memory.dataset_percentage());
    fields.double("peak.percentage", memory.peak_percentage());
    fields.numbers(&[
        ("allocator.allocated", memory.used),
        ("allocator.active", memory.resident),
        ("allocator.resident", memory.resident),
        ("allocator.muzzy", 0),
    ]);
    for name in ["allocator-fragmentation", "allocator-rss", "rss-overhead"] {
        fields.double(&format!("{name}.ratio"), 1.0);
        fields.number(&format!("{name}.bytes"), 0);
    }
    fields.double("fragmentation", memory.fragmentation());
    fields.number("fragmentation.bytes", memory.fragmentation_bytes());
    let count = fields.count;
    call.reply.fill_map(header, count);
}

/// Writes and counts the fields of a map reply.
struct Fields<'a, 'b> {
    call: &'a mut NodeCall<'b>,
    count: usize,
}

impl Fields<'_, '_> {
    fn name(&mut self, name: &str) {
        self.count += 1;
        self.call.reply.bulk(name.as_bytes());
    }

    fn number(&mut self, name: &str, value: i64) {
        self.name(name);
        self.call.reply.integer(value);
    }

    fn numbers(&mut self, fields: &[(&str, u64)]) {
        for (name, value) in fields {
            self.number(name, i64::try_from(*value).unwrap_or(i64::MAX));
        }
    }

    fn double(&mut self, name: &str, value: f64) {
        self.name(name);
        self.call.reply.double(value);
    }
}
