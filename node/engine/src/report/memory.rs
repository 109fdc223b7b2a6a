//! Where the memory goes: INFO memory, MEMORY STATS, MEMORY DOCTOR.

use super::fields::{Fields, Value, human};
use super::{Source, keyspace};
use crate::cluster::spread::Holding;
use crate::stats::process;

/// See the module. Sizes are in bytes.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// Asked of the allocator.
    pub used: u64,
    /// The most that ever was.
    pub peak: u64,
    /// When that was, Unix time in seconds.
    pub peak_time_s: i64,
    /// Before the first client came.
    pub startup: u64,
    /// Of the process in real memory.
    pub resident: u64,
    /// Held by connections.
    pub clients: u64,
    /// How many connections.
    pub client_count: u64,
    /// Numbers of the databases that have keys, and the sizes of their tables.
    pub tables: Vec<(usize, u64)>,
    /// Keys in all databases.
    pub keys: u64,
    /// Of the replication stream.
    pub backlog: u64,
    /// What the append-only file has not got yet.
    pub unwritten: u64,
    /// What `maxmemory` does not count.
    pub uncounted: u64,
    /// Of scripts, and of functions.
    pub scripts: Programs,
    pub functions: Programs,
    /// Libraries of functions.
    pub libraries: u64,
    /// Of the machine; 0 = the system does not tell.
    pub machine: u64,
    /// `maxmemory`; 0 = none.
    pub limit: u64,
    /// `maxmemory-policy`.
    pub policy: String,
    /// Name and version of the allocator.
    pub allocator: String,
    /// Values that wait to be freed by another thread, and those that were.
    pub lazily_freed: (u64, u64),
}

/// What programs of one kind hold.
#[derive(Debug, Clone, Copy, Default)]
pub struct Programs {
    /// How many.
    pub count: u64,
    /// Their code.
    pub code: u64,
    /// Lua's own memory.
    pub machine: u64,
}

impl Memory {
    /// How it is now.
    pub fn take(source: &mut Source<'_>) -> Memory {
        let (node, params) = (source.shared.node, source.shared.params);
        let (used, exempt) = node.journal.used_and_exempt();
        source.stats.note_memory(used, source.now_ms);
        let used = used as u64;
        let clients = node.clients.all();
        let held = clients
            .iter()
            .map(|client| client.memory(&client.profile()));
        let numbers = 0..source.dbs.count();
        let databases = numbers.map(|number| (number, keyspace::held(source, number)));
        let databases = databases.filter(|(_, held)| held.keys > 0);
        let databases: Vec<(usize, Holding)> = databases.collect();
        let scripts = &mut source.scripting.scripts;
        let scripts = Programs {
            count: scripts.len() as u64,
            code: scripts.source_memory() as u64,
            machine: scripts.machine_memory() as u64,
        };
        let libraries = source.scripting.functions.libraries().len() as u64;
        let functions = &mut source.scripting.functions;
        let functions = Programs {
            count: functions.count() as u64,
            code: functions.source_memory() as u64,
            machine: functions.machine_memory() as u64,
        };
        let policy = params.get("maxmemory-policy").unwrap_or_default();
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
            clients: held.sum(),
            client_count: clients.len() as u64,
            tables: databases
                .iter()
                .map(|(number, held)| (*number, held.tables))
                .collect(),
            keys: databases.iter().map(|(_, held)| held.keys).sum(),
            backlog: node.journal.backlog().1 as u64,
            unwritten: node.journal.unwritten_len() as u64,
            uncounted: exempt as u64,
            machine: process::total_memory().unwrap_or(0),
            limit: params.maxmemory,
            policy: String::from_utf8_lossy(&policy).into_owned(),
            allocator: node.origin.allocator.name.clone(),
            lazily_freed: (pending, freed - source.stats.zero.lazyfreed),
        }
    }

    /// All tables.
    pub fn tables(&self) -> u64 {
        self.tables.iter().map(|(_, bytes)| bytes).sum()
    }

    /// What is no data.
    pub fn overhead(&self) -> u64 {
        self.startup + self.clients + self.tables() + self.backlog + self.unwritten
    }

    /// What is data.
    pub fn dataset(&self) -> u64 {
        self.used.saturating_sub(self.overhead())
    }

    /// What has come since the start.
    pub fn net(&self) -> u64 {
        self.used.saturating_sub(self.startup).max(1)
    }

    /// Data, of what has come since the start.
    pub fn dataset_percentage(&self) -> f64 {
        self.dataset() as f64 * 100.0 / self.net() as f64
    }

    /// What is used, of the most that ever was.
    pub fn peak_percentage(&self) -> f64 {
        self.used as f64 * 100.0 / self.peak.max(1) as f64
    }

    /// Real memory for each byte used.
    pub fn fragmentation(&self) -> f64 {
        self.resident as f64 / self.used.max(1) as f64
    }

    /// Real memory beyond what is used; negative while untouched pages are missing.
    pub fn fragmentation_bytes(&self) -> i64 {
        self.resident as i64 - self.used as i64
    }

    /// As INFO shows them.
    pub fn fields(&self, to: &mut dyn Fields) {
        to.size("used_memory", self.used);
        to.size("used_memory_rss", self.resident);
        to.size("used_memory_peak", self.peak);
        to.field("used_memory_peak_time", Value::Integer(self.peak_time_s));
        to.field(
            "used_memory_peak_perc",
            Value::Percentage(self.peak_percentage()),
        );
        to.numbers(&[
            ("used_memory_overhead", self.overhead()),
            ("used_memory_startup", self.startup),
            ("used_memory_dataset", self.dataset()),
        ]);
        to.field(
            "used_memory_dataset_perc",
            Value::Percentage(self.dataset_percentage()),
        );
        to.numbers(&[
            ("allocator_allocated", self.used),
            ("allocator_active", self.resident),
            ("allocator_resident", self.resident),
            ("allocator_muzzy", 0),
        ]);
        to.size("total_system_memory", self.machine);
        self.script_fields(to);
        to.size("maxmemory", self.limit);
        to.text("maxmemory_policy", &self.policy);
        self.ratio_fields(to);
        to.numbers(&[
            ("mem_not_counted_for_evict", self.uncounted),
            ("mem_replication_backlog", self.backlog),
            ("mem_total_replication_buffers", self.backlog),
            ("mem_replica_full_sync_buffer", 0),
            ("mem_clients_slaves", 0),
            ("mem_clients_normal", self.clients),
            ("mem_cluster_links", 0),
            ("mem_aof_buffer", self.unwritten),
        ]);
        to.text("mem_allocator", &self.allocator);
        let (pending, freed) = self.lazily_freed;
        to.numbers(&[
            ("mem_overhead_db_hashtable_rehashing", 0),
            ("active_defrag_running", 0),
            ("lazyfree_pending_objects", pending),
            ("lazyfreed_objects", freed),
        ]);
    }

    fn script_fields(&self, to: &mut dyn Fields) {
        let (scripts, functions) = (&self.scripts, &self.functions);
        to.number("used_memory_lua", scripts.machine);
        to.number("used_memory_vm_eval", scripts.machine);
        to.text("used_memory_lua_human", &human(scripts.machine));
        to.numbers(&[
            ("used_memory_scripts_eval", scripts.code),
            ("number_of_cached_scripts", scripts.count),
            ("number_of_functions", functions.count),
            ("number_of_libraries", self.libraries),
            ("used_memory_vm_functions", functions.machine),
        ]);
        to.size("used_memory_vm_total", scripts.machine + functions.machine);
        to.number("used_memory_functions", functions.code + functions.machine);
        to.size("used_memory_scripts", scripts.code + functions.code);
    }

    /// The allocator does not tell what it holds, so the whole difference to real memory stands in the last two.
    fn ratio_fields(&self, to: &mut dyn Fields) {
        for name in ["allocator_frag", "allocator_rss", "rss_overhead"] {
            to.field(&format!("{name}_ratio"), Value::Ratio(1.0));
            to.number(&format!("{name}_bytes"), 0);
        }
        to.field(
            "mem_fragmentation_ratio",
            Value::Ratio(self.fragmentation()),
        );
        to.field(
            "mem_fragmentation_bytes",
            Value::Integer(self.fragmentation_bytes()),
        );
    }
}
