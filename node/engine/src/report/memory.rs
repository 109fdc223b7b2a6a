//! Memory usage for INFO memory, MEMORY STATS and MEMORY DOCTOR.

use almandine_catalog::params::kind::Keywords;
use almandine_platform::process;
use almandine_storage::keyspace::compression::CompressionStats;

use super::Source;
use super::fields::{Fields, Figure, Value, human};

/// A breakdown of memory usage. Sizes are in bytes.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// Total requested from the allocator.
    pub used: u64,
    /// Highest value of `used`.
    pub peak: u64,
    /// Time of the peak in Unix seconds.
    pub peak_time_s: i64,
    /// Usage before the first client connected.
    pub startup: u64,
    /// Resident set size.
    pub resident: u64,
    /// Held by connections.
    pub clients: u64,
    pub client_count: u64,
    /// Index and hash table size of each non-empty database.
    pub tables: Vec<(usize, u64)>,
    /// Keys in all databases.
    pub keys: u64,
    /// Size of the replication backlog.
    pub backlog: u64,
    /// Bytes pending for the AOF.
    pub unwritten: u64,
    /// Bytes exempt from `maxmemory`.
    pub exempt: u64,
    pub scripts: LuaMemory,
    pub functions: LuaMemory,
    /// Number of function libraries.
    pub libraries: u64,
    /// Physical memory of the host, or 0 if unknown.
    pub system_total: u64,
    /// `maxmemory`; 0 means no limit.
    pub limit: u64,
    /// The higher limit that the node keeps since its promotion, or 0.
    pub inherited_limit: u64,
    /// The policy of the reader's database. Job libraries check that it is `noeviction`.
    pub policy: String,
    /// Name and version of the allocator.
    pub allocator: String,
    /// Number of objects pending lazy free, and number already freed.
    pub lazily_freed: (u64, u64),
    pub is_compacting: bool,
    /// The `value-compression` parameter.
    pub compression_setting: &'static str,
    pub compression: CompressionStats,
}

/// Memory used by either scripts or functions.
#[derive(Debug, Clone, Copy, Default)]
pub struct LuaMemory {
    pub count: u64,
    /// Size of the source code.
    pub code: u64,
    /// Memory of the Lua VM.
    pub vm: u64,
}

impl Memory {
    pub fn collect(source: &mut Source<'_>) -> Memory {
        let (node, params) = (source.shared.node, source.shared.params);
        let (used, exempt) = node.journal.used_and_exempt();
        source.stats.update_peak(used, source.now_ms);
        let used = used as u64;
        let mut clients = node.clients.all();
        clients.extend(node.clients.entries());
        let usage = clients
            .iter()
            .map(|client| client.memory(&client.profile()));
        let databases = || {
            source
                .dbs
                .iter()
                .enumerate()
                .filter(|(_, db)| db.tables.visible_len() > 0)
        };
        let scripts = &mut source.scripting.scripts;
        let scripts = LuaMemory {
            count: scripts.len() as u64,
            code: scripts.source_memory() as u64,
            vm: scripts.vm_memory() as u64,
        };
        let libraries = source.scripting.functions.libraries().len() as u64;
        let functions = &mut source.scripting.functions;
        let functions = LuaMemory {
            count: functions.count() as u64,
            code: functions.source_memory() as u64,
            vm: functions.vm_memory() as u64,
        };
        let policy = (source.db).map_or(params.maxmemory_policy, |db| params.policy_of(db));
        let (pending, freed) = node.lazyfree.counts();
        Memory {
            scripts,
            functions,
            libraries,
            used,
            peak: source.stats.peak.0 as u64,
            peak_time_s: source.stats.peak.1 / 1000,
            startup: source.stats.startup_memory as u64,
            resident: process::resident_memory().map_or(used, |bytes| bytes as u64),
            clients: usage.sum(),
            client_count: clients.len() as u64,
            tables: databases()
                .map(|(number, db)| (number, db.tables.memory() as u64))
                .collect(),
            keys: databases()
                .map(|(_, db)| db.tables.visible_len() as u64)
                .sum(),
            backlog: node.journal.backlog().1 as u64,
            unwritten: node.journal.unwritten_len() as u64,
            exempt: exempt as u64,
            system_total: process::total_memory().unwrap_or(0),
            limit: params.maxmemory,
            inherited_limit: node.inherited_limit(),
            policy: policy.keyword().to_owned(),
            allocator: node.process.allocator.name.clone(),
            is_compacting: source.stats.keyspace.compaction.since_ms.is_some(),
            compression_setting: params.value_compression.keyword(),
            compression: source.dbs.compression_stats(),
            lazily_freed: (pending, freed - source.stats.baseline.lazyfreed),
        }
    }

    /// Returns the total size of the hash tables.
    pub fn tables(&self) -> u64 {
        self.tables.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the bytes used for anything but the dataset.
    pub fn overhead(&self) -> u64 {
        self.startup + self.clients + self.tables() + self.backlog + self.unwritten
    }

    /// Returns the bytes used by the dataset.
    pub fn dataset(&self) -> u64 {
        self.used.saturating_sub(self.overhead())
    }

    /// Returns the usage above the startup baseline, at least 1.
    pub fn net(&self) -> u64 {
        self.used.saturating_sub(self.startup).max(1)
    }

    /// Returns the dataset as a percentage of [`Memory::net`].
    pub fn dataset_percentage(&self) -> f64 {
        self.dataset() as f64 * 100.0 / self.net() as f64
    }

    /// Returns the current usage as a percentage of the peak.
    pub fn peak_percentage(&self) -> f64 {
        self.used as f64 * 100.0 / self.peak.max(1) as f64
    }

    /// Returns the ratio of RSS to used memory.
    pub fn fragmentation(&self) -> f64 {
        self.resident as f64 / self.used.max(1) as f64
    }

    /// Returns RSS minus used memory, which is negative while allocated pages are untouched.
    pub fn fragmentation_bytes(&self) -> i64 {
        self.resident as i64 - self.used as i64
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.size("used_memory", self.used);
        out.size("used_memory_rss", self.resident);
        out.size("used_memory_peak", self.peak);
        out.field("used_memory_peak_time", Value::Integer(self.peak_time_s));
        out.field(
            "used_memory_peak_perc",
            Value::Percentage(self.peak_percentage()),
        );
        out.numbers(&[
            ("used_memory_overhead", self.overhead()),
            ("used_memory_startup", self.startup),
            ("used_memory_dataset", self.dataset()),
        ]);
        out.field(
            "used_memory_dataset_perc",
            Value::Percentage(self.dataset_percentage()),
        );
        out.numbers(&[
            ("allocator_allocated", self.used),
            ("allocator_active", self.resident),
            ("allocator_resident", self.resident),
            ("allocator_muzzy", 0),
        ]);
        out.size("total_system_memory", self.system_total);
        out.number("cgroup_memory_limit", process::memory_limit().unwrap_or(0));
        self.script_fields(out);
        out.size("maxmemory", self.limit);
        out.text("maxmemory_policy", &self.policy);
        out.number("maxmemory_inherited", self.inherited_limit);
        self.ratio_fields(out);
        out.numbers(&[
            ("mem_not_counted_for_evict", self.exempt),
            ("mem_replication_backlog", self.backlog),
            ("mem_total_replication_buffers", self.backlog),
            ("mem_replica_full_sync_buffer", 0),
            ("mem_clients_slaves", 0),
            ("mem_clients_normal", self.clients),
            ("mem_cluster_links", 0),
            ("mem_aof_buffer", self.unwritten),
        ]);
        out.text("mem_allocator", &self.allocator);
        let (pending, freed) = self.lazily_freed;
        out.numbers(&[
            ("mem_overhead_db_hashtable_rehashing", 0),
            ("active_defrag_running", self.is_compacting.into()),
            ("lazyfree_pending_objects", pending),
            ("lazyfreed_objects", freed),
        ]);
        out.text("value_compression", self.compression_setting);
        for figure in self.compression_figures() {
            out.number(figure.name, figure.value);
        }
    }

    /// Returns the figures that are both INFO fields and metrics.
    pub fn compression_figures(&self) -> [Figure; 6] {
        let stats = &self.compression;
        let figures = [
            (
                "compressed_values",
                stats.values,
                "Values that are compressed in memory.",
            ),
            (
                "compressed_plain_bytes",
                stats.plain_bytes,
                "Size of those values before compression.",
            ),
            (
                "compressed_stored_bytes",
                stats.stored_bytes,
                "Size of those values after compression.",
            ),
            (
                "compression_saved_bytes",
                stats.saved_bytes(),
                "Memory that compression saves.",
            ),
            (
                "compression_dictionaries",
                stats.dictionaries,
                "Dictionaries in use.",
            ),
            (
                "compression_dictionary_bytes",
                stats.dictionary_bytes,
                "Memory of the dictionaries.",
            ),
        ];
        figures.map(|(name, value, help)| Figure {
            name,
            help,
            value: value as u64,
        })
    }

    fn script_fields(&self, out: &mut dyn Fields) {
        let (scripts, functions) = (&self.scripts, &self.functions);
        out.number("used_memory_lua", scripts.vm);
        out.number("used_memory_vm_eval", scripts.vm);
        out.text("used_memory_lua_human", &human(scripts.vm));
        out.numbers(&[
            ("used_memory_scripts_eval", scripts.code),
            ("number_of_cached_scripts", scripts.count),
            ("number_of_functions", functions.count),
            ("number_of_libraries", self.libraries),
            ("used_memory_vm_functions", functions.vm),
        ]);
        out.size("used_memory_vm_total", scripts.vm + functions.vm);
        out.number("used_memory_functions", functions.code + functions.vm);
        out.size("used_memory_scripts", scripts.code + functions.code);
    }

    /// Writes the fragmentation fields. There are no allocator statistics, so the entire difference from RSS goes into
    /// `mem_fragmentation_*`.
    fn ratio_fields(&self, out: &mut dyn Fields) {
        for name in ["allocator_frag", "allocator_rss", "rss_overhead"] {
            out.field(&[name, "_ratio"].concat(), Value::Ratio(1.0));
            out.number(&[name, "_bytes"].concat(), 0);
        }
        out.field(
            "mem_fragmentation_ratio",
            Value::Ratio(self.fragmentation()),
        );
        out.field(
            "mem_fragmentation_bytes",
            Value::Integer(self.fragmentation_bytes()),
        );
    }
}
